//! Measures a lightly loaded queue while many other queues have tasks that only wait. The waiting
//! tasks' fuel limits add up to ten times the host's.

use std::time::Duration;

use anyhow::Context as _;
use oncue_manager::Handle;
use oncue_runtime::Sandbox;

use super::Scenario;
use crate::host::{self, Serving, Setup};
use crate::open_loop::{self, Arrivals, Entries, Latencies};
use crate::run::{Bound, Run};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "waiting",
    what: "a light queue alone, and beside 1000 queues whose tasks only wait",
    run,
};

/// The length of a message body, in bytes.
const LENGTH: usize = 1024;

/// The number of messages per second on the lightly loaded queue.
const RATE: f64 = 500.0;

/// The number of queues that each have one waiting task.
const WAITERS: u32 = 1000;

/// The timeout for the waiting tasks to start. This and one round must fit into their one-minute
/// wait.
const START: Duration = Duration::from_secs(30);

/// The duration of two sweep intervals, in microseconds.
const TWO_SWEEPS: f64 = 2e6;

fn run(run: &mut Run) -> anyhow::Result<()> {
    let sandbox = host::sandbox(WAITERS + 100)?;
    let mut setup = Setup::echo(&host::load_echo(&sandbox)?, false);
    setup.serving.push(Serving {
        name: "sleeps",
        loaded: host::load(&sandbox, oncue_artifacts::SLEEPS)?,
        process: vec![("memory", "4 MiB"), ("deadline", "2m")],
        queue: Vec::new(),
    });
    let time = run.size(Duration::from_secs(20), Duration::from_secs(4));
    run.note(
        "light",
        "500 arrivals a second, at random, non-persistent, memory store; to the guest's entry",
    );
    run.note(
        "waiters",
        "1000 queues, each with a task of 4 MiB that waits in a get",
    );
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()?;
    for round in 0..run.rounds() {
        for turn in run.order(round, 2) {
            let (name, waiters) = if turn == 0 {
                ("alone", 0)
            } else {
                ("with-waiters", WAITERS)
            };
            let taken = measure(&sandbox, &runtime, setup.clone(), waiters, time)?;
            for (place, per_mille) in [("p50", 500), ("p99", 990), ("max", 1000)] {
                run.sample(&format!("{name}.{place}"), taken.us(per_mille), "us");
            }
        }
    }
    run.ratio("with-waiters.p50", "alone.p50");
    run.ratio("with-waiters.p99", "alone.p99");
    run.verdict("start", "with-waiters.max", Bound::AtMost(TWO_SWEEPS));
    Ok(())
}

fn measure(
    sandbox: &Sandbox,
    runtime: &tokio::runtime::Runtime,
    mut setup: Setup,
    waiters: u32,
    time: Duration,
) -> anyhow::Result<Latencies> {
    let arrivals = Arrivals::new(RATE, time);
    setup.probe = Some(Entries::probe(&arrivals));
    let manager = runtime.block_on(host::start_with(host::memory(), sandbox, &setup))?;
    let handle = manager.handle();
    runtime.block_on(async {
        let started = tokio::time::timeout(START, start_waiters(&handle, &setup, waiters));
        started
            .await
            .context("start a task on every waiting queue")?
    })?;
    let taken = open_loop::puts(&handle, "echo", LENGTH, &arrivals)?;
    runtime.block_on(async {
        host::wait_for(&handle, "echo.out", arrivals.len()).await?;
        host::check_done(&handle, "echo", "echo.out", arrivals.len()).await?;
        let running = handle.status().await?.running;
        anyhow::ensure!(
            running >= u64::from(waiters),
            "{running} tasks of {waiters} still wait"
        );
        manager.shutdown(Duration::ZERO).await;
        anyhow::Ok(())
    })?;
    Ok(taken)
}

/// Defines `waiters` queues, and returns once each queue's task has received its message.
async fn start_waiters(handle: &Handle, setup: &Setup, waiters: u32) -> anyhow::Result<()> {
    let queues: Vec<_> = (0..waiters)
        .map(|number| format!("sleeps.{number}"))
        .collect();
    for queue in &queues {
        let patch = host::queue_patch(setup, &[("process", "sleeps")])?;
        handle.queues().define(host::name(queue), patch).await?;
        host::put_all(handle, queue, 1, LENGTH, 1).await?;
    }
    for queue in &queues {
        while handle.queues().get(host::name(queue)).await?.counts.in_unit == 0 {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    }
    Ok(())
}
