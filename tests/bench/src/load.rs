//! A closed-loop load, which keeps a constant number of messages between put and commit.
//!
//! The load runs on its own thread, so that its CPU time can be separated from the system's. It
//! puts through the in-process API, and detects output from the store's counts
//! ([`crate::watched`]). It measures the messages completed, the wall time and the CPU time over an
//! interval. Afterwards it checks that every message arrived.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use bytes::Bytes;
use oncue_manager::Handle;
use oncue_manager::contract::port::{PutOptions, PutRequest};
use tokio::task::JoinSet;

use crate::cpu::{self, Cpu, Spent};
use crate::host;
use crate::watched::Arrived;

/// The run fails if messages are in flight but none completes for this long.
const STUCK: Duration = Duration::from_secs(20);

/// The load thread sleeps until one in this many in-flight messages has completed, so that its own
/// wake-ups do not dominate the result. With one message in flight, it puts again immediately.
const PART: u64 = 8;

/// The parameters of a closed-loop load.
#[derive(Clone)]
pub(crate) struct Load {
    pub(crate) queue: &'static str,
    pub(crate) body: Bytes,
    /// The number of messages to keep between their put and the commit of their output.
    pub(crate) in_flight: u64,
    /// The warm-up time before the measurement starts.
    pub(crate) warm: Duration,
    pub(crate) measure: Duration,
}

/// The results of a closed-loop load.
pub(crate) struct Measurement {
    /// The number of messages whose output was committed during the measurement.
    pub(crate) messages: f64,
    pub(crate) seconds: f64,
    pub(crate) spent: Spent,
    /// The total number of messages put, including the warm-up.
    pub(crate) put: u64,
}

impl Measurement {
    /// Returns the wall time per message, in microseconds.
    pub(crate) fn us(&self) -> f64 {
        self.seconds * 1e6 / self.messages
    }
}

/// Runs the load to completion on a dedicated thread.
pub(crate) async fn run(
    handle: Handle,
    arrived: Arc<Arrived>,
    load: Load,
) -> anyhow::Result<Measurement> {
    let (sender, receiver) = tokio::sync::oneshot::channel();
    std::thread::Builder::new()
        .name(cpu::LOAD.to_owned())
        .spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_time()
                .build();
            let taken = match runtime {
                Ok(runtime) => runtime.block_on(drive(&handle, &arrived, &load)),
                Err(error) => Err(error.into()),
            };
            // The receiver is gone only if the run has already failed.
            let _ = sender.send(taken);
        })?;
    receiver.await.context("the load's thread ended")?
}

/// A snapshot of the clock and the counters at the start or end of the measurement.
struct Mark {
    at: Instant,
    arrived: u64,
    cpu: Cpu,
}

impl Mark {
    fn now(arrived: &Arrived) -> Self {
        Self {
            cpu: Cpu::now(),
            arrived: arrived.count(),
            at: Instant::now(),
        }
    }
}

async fn drive(handle: &Handle, arrived: &Arrived, load: &Load) -> anyhow::Result<Measurement> {
    let mut putting = JoinSet::new();
    let (begun, before) = (Instant::now(), arrived.count());
    let mut put = 0;
    let mut start: Option<Mark> = None;
    let taken = loop {
        while put - (arrived.count() - before) < load.in_flight {
            put_one(handle, load, &mut putting).await?;
            put += 1;
        }
        reap(&mut putting)?;
        let now = Instant::now();
        match &start {
            None if now >= begun + load.warm => start = Some(Mark::now(arrived)),
            Some(start) if now >= start.at + load.measure => {
                break taken(start, &Mark::now(arrived));
            }
            _ => {}
        }
        let room = (load.in_flight / PART).max(1);
        let next = before + put - load.in_flight + room;
        wait(arrived, next).await?;
    };
    wait(arrived, before + put).await?;
    while let Some(answer) = putting.join_next().await {
        answer??;
    }
    anyhow::ensure!(
        taken.messages > 0.0,
        "nothing was done while it was measured"
    );
    Ok(Measurement { put, ..taken })
}

fn taken(start: &Mark, end: &Mark) -> Measurement {
    #[expect(clippy::cast_precision_loss, reason = "a count of some thousands")]
    let messages = (end.arrived - start.arrived) as f64;
    Measurement {
        messages,
        seconds: end.at.duration_since(start.at).as_secs_f64(),
        spent: end.cpu.since(&start.cpu),
        put: 0,
    }
}

async fn wait(arrived: &Arrived, count: u64) -> anyhow::Result<()> {
    tokio::time::timeout(STUCK, arrived.reached(count))
        .await
        .with_context(|| {
            let now = arrived.count();
            format!("{now} messages arrived, {count} were waited for, and no more in {STUCK:?}")
        })
}

type Putting = JoinSet<anyhow::Result<()>>;

/// Submits one put. If the put does not complete immediately, it is added to `putting`.
async fn put_one(handle: &Handle, load: &Load, putting: &mut Putting) -> anyhow::Result<()> {
    let request = PutRequest {
        queue: host::name(load.queue),
        // Copy the body, as a put over a connection would. A shared body would make all cores
        // contend for its reference count.
        body: Bytes::copy_from_slice(&load.body),
        options: PutOptions::default(),
    };
    let handle = handle.clone();
    let mut put = Box::pin(async move {
        handle.put(vec![request], None).await?;
        anyhow::Ok(())
    });
    // Polled once here, so that messages are submitted in order.
    let first = std::future::poll_fn(|context| std::task::Poll::Ready(put.as_mut().poll(context)));
    match first.await {
        std::task::Poll::Ready(answer) => answer,
        std::task::Poll::Pending => {
            putting.spawn(put);
            Ok(())
        }
    }
}

/// Collects the puts that have completed, and returns the first error.
fn reap(putting: &mut Putting) -> anyhow::Result<()> {
    while let Some(answer) = putting.try_join_next() {
        answer??;
    }
    Ok(())
}
