//! Measures the latency from a message's arrival to its handler call, at several fractions of the
//! maximum throughput.
//!
//! Arrival times are fixed in advance, and latency runs from the scheduled time until the guest has
//! been instantiated. The baseline passes the same arrivals through a channel, to as many threads
//! as the manager has workers. The durable baseline first syncs a record to a raw log.

use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use oncue_manager::contract::task::Delivered;
use oncue_runtime::bare::{Bare, Calling};
use oncue_runtime::{Loaded, Sandbox};

use super::Scenario;
use crate::floor;
use crate::host::{self, Flag, Setup};
use crate::open_loop::{self, Arrivals, Entries, Latencies};
use crate::path::{self, Storage, Way};
use crate::run::{Bound, Run};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "latency",
    what: "arrival to the handler's first instruction at 10, 50 and 90 % of saturation",
    run,
};

/// The length of a message body, in bytes.
const LENGTH: usize = 1024;

/// The approximate memory that a queued message uses, including indexes, in bytes.
const MESSAGE_BYTES: usize = 3 << 10;

/// The size of each chunk of memory that is touched before a measurement, in bytes.
const CHUNK_BYTES: usize = 1 << 20;
/// The maximum amount of memory that is touched before a measurement, in bytes.
const WARM_BYTES_MAX: usize = 2 << 30;

/// The attributes of the measured queue.
const QUEUE: &[Flag] = &[("max-tasks", "4")];

/// The loads to measure, as percentages of the maximum throughput.
const LOADS: [u32; 3] = [10, 50, 90];

/// The number of messages in flight with which the maximum throughput is measured.
const SATURATING: u64 = 256;

const KINDS: [(&str, Storage); 2] = [("memory", Storage::Memory), ("durable", Storage::Durable)];

struct Point {
    name: &'static str,
    kept: Storage,
    load: u32,
    /// The number of arrivals per second.
    rate: f64,
    is_floor: bool,
}

struct Ground {
    sandbox: Sandbox,
    echo: Arc<Loaded>,
    bare: Bare,
    message: Arc<Delivered>,
    threads: usize,
    time: Duration,
}

fn run(run: &mut Run) -> anyhow::Result<()> {
    let sandbox = host::sandbox(1000)?;
    let echo = host::load_echo(&sandbox)?;
    let ground = Ground {
        bare: Bare::new(&sandbox, &echo, Calling::Async)?,
        message: floor::message(LENGTH),
        threads: std::thread::available_parallelism().map_or(1, NonZeroUsize::get),
        time: run.size(Duration::from_secs(6), Duration::from_millis(900)),
        sandbox,
        echo,
    };
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()?;
    let points = points(run, &ground, &runtime)?;
    for round in 0..run.rounds() {
        for turn in run.order(round, points.len()) {
            let Some(point) = points.get(turn) else {
                continue;
            };
            let taken = measure(&ground, &runtime, point)?;
            sample(run, point, &taken);
        }
    }
    for (name, _) in KINDS {
        for load in LOADS {
            for place in ["p50", "p99", "p999"] {
                let of = format!("{name}-{load}.{place}");
                run.ratio(&of, &format!("{name}-floor-{load}.{place}"));
            }
        }
    }
    for place in ["p50", "p99"] {
        let ratio = format!("memory-50.{place}/memory-floor-50.{place}");
        run.verdict(place, &ratio, Bound::AtMost(3.0));
        let ratio = format!("durable-50.{place}/durable-floor-50.{place}");
        run.verdict(&format!("durable-{place}"), &ratio, Bound::AtMost(3.0));
    }
    Ok(())
}

/// Measures the maximum throughput, and derives from it the arrival rates to measure.
fn points(
    run: &mut Run,
    ground: &Ground,
    runtime: &tokio::runtime::Runtime,
) -> anyhow::Result<Vec<Point>> {
    let mut points = Vec::new();
    for (name, kept) in KINDS {
        if !run.wants(name) {
            continue;
        }
        let way = Way {
            kept,
            in_flight: SATURATING,
            length: LENGTH,
            workers: None,
            queue: QUEUE,
            process: &[],
            measure: ground.time,
        };
        let measured = path::measure(&ground.sandbox, &ground.echo, &way);
        let (taken, _) = runtime.block_on(measured)?;
        let most = 1e6 / taken.us();
        run.sample(&format!("{name}.saturation"), most, "messages/s");
        for load in LOADS {
            for is_floor in [false, true] {
                points.push(Point {
                    name,
                    kept,
                    load,
                    rate: most * f64::from(load) / 100.0,
                    is_floor,
                });
            }
        }
    }
    Ok(points)
}

/// Allocates, touches and frees the memory that a measurement on the memory store will need. On a
/// virtual machine, the first touch of a huge page takes up to 8 ms and blocks all users of the
/// store. A long-running host no longer pays that cost.
fn warm(point: &Point, time: Duration) {
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "a rate is positive, and bytes are bounded here"
    )]
    let messages = (point.rate * time.as_secs_f64()) as usize;
    let bytes = messages.saturating_mul(MESSAGE_BYTES).min(WARM_BYTES_MAX);
    let touched: Vec<Vec<u8>> = (0..bytes / CHUNK_BYTES)
        .map(|_| std::hint::black_box(vec![1; CHUNK_BYTES]))
        .collect();
    drop(touched);
}

fn measure(
    ground: &Ground,
    runtime: &tokio::runtime::Runtime,
    point: &Point,
) -> anyhow::Result<Latencies> {
    let directory = host::directory()?;
    if point.is_floor {
        let log = (point.kept == Storage::Durable).then_some((directory.path(), LENGTH));
        let arrivals = Arrivals::new(point.rate, ground.time);
        return open_loop::bare(
            &ground.bare,
            &ground.message,
            ground.threads,
            log,
            &arrivals,
        );
    }
    if point.kept != Storage::Durable {
        warm(point, ground.time);
    }
    let store = point.kept.store(directory.path())?;
    let mut setup = Setup::echo(&ground.echo, point.kept == Storage::Durable);
    for serving in &mut setup.serving {
        serving.queue = QUEUE.to_vec();
    }
    let arrivals = Arrivals::new(point.rate, ground.time);
    setup.probe = Some(Entries::probe(&arrivals));
    let manager = runtime.block_on(host::start_with(store, &ground.sandbox, &setup))?;
    let handle = manager.handle();
    let mut taken = open_loop::puts(&handle, "echo", LENGTH, &arrivals)?;
    runtime.block_on(async {
        let status = handle.status().await?;
        taken.loop_work = Some([status.triggers, status.asked]);
        host::wait_for(&handle, "echo.out", arrivals.len()).await?;
        host::check_done(&handle, "echo", "echo.out", arrivals.len()).await?;
        manager.shutdown(host::END).await;
        anyhow::Ok(())
    })?;
    Ok(taken)
}

fn sample(run: &mut Run, point: &Point, taken: &Latencies) {
    let floor = if point.is_floor { "floor-" } else { "" };
    let name = format!("{}-{floor}{}", point.name, point.load);
    run.sample(&format!("{name}.p50"), taken.us(500), "us");
    run.sample(&format!("{name}.p99"), taken.us(990), "us");
    run.sample(&format!("{name}.p999"), taken.us(999), "us");
    run.note(&format!("{name}.threads"), &taken.by_thread());
    if let Some([starts, asked]) = taken.loop_work {
        run.sample(
            &format!("{name}.starts"),
            taken.each(starts),
            "tasks/message",
        );
        run.sample(
            &format!("{name}.asked"),
            taken.each(asked),
            "questions/message",
        );
    }
    let late = taken.late_us(500);
    run.sample(&format!("{name}.late-p50"), late, "us late");
    let late = taken.late_us(990);
    run.sample(&format!("{name}.late-p99"), late, "us late");
}
