//! Runs other message queues and oncue under the same load, each through its native client.
//!
//! Every contender confirms a put only once the message is on disk, unless its name says otherwise.
//! To handle a message, a contender durably puts a copy and durably acknowledges the original. This
//! module installs nothing; the script `install-peers` does that.

mod amqp;
mod celery;
mod light;
mod nats;
mod oncue;
mod postgres;
mod rabbit;
mod redis;
mod server;

use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use futures_core::Stream;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

use crate::callers::{Called, Caller, Load, closed, quantile};

pub(crate) use amqp::{Amqp, Broker, QueueType};
pub(crate) use celery::Celery;
pub(crate) use light::Light;
pub(crate) use nats::{Nats, Sync};
pub(crate) use oncue::{InProcess, OverHttp};
pub(crate) use postgres::Postgres;
pub(crate) use rabbit::Node;
pub(crate) use redis::Redis;
pub(crate) use server::find;

/// The length of a message body, in bytes.
pub(crate) const LENGTH: usize = 1 << 10;

/// The number of connections that producers share, if the client supports sharing. Otherwise each
/// producer has its own.
const CONNECTIONS: usize = 16;

/// The number of messages to keep between their put and the end of their handling.
pub(crate) const IN_FLIGHT: usize = 128;

/// The timeout for the last messages of a load to be handled.
const STUCK: Duration = Duration::from_secs(30);

fn body() -> Vec<u8> {
    vec![b'x'; LENGTH]
}

/// The queue to which a producer puts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Queue {
    /// A queue without a consumer, where messages accumulate.
    Kept,
    /// A queue whose messages a consumer handles.
    Handled,
}

/// A message queue system that takes part in the comparison.
pub(crate) trait Contender {
    /// A producer, whose call puts one message and waits until it is durable.
    type Put: Caller;

    /// Creates `count` producers for `queue`.
    async fn putters(&self, queue: Queue, count: usize) -> anyhow::Result<Vec<Self::Put>>;

    /// Returns the number of messages stored in [`Queue::Kept`] since the last call.
    async fn kept(&mut self) -> anyhow::Result<u64>;

    /// Starts the consumers, which report each handled message to `progress`. Dropping the returned
    /// value stops them.
    async fn consume(
        &self,
        progress: &Arc<Progress>,
    ) -> anyhow::Result<JoinSet<anyhow::Result<()>>>;

    /// Returns the number of messages that the consumers have put since the last call. Fails if
    /// unhandled messages remain.
    async fn handled(&mut self) -> anyhow::Result<u64>;

    /// Returns the CPU time that the server has used, in seconds, if the contender measures it.
    fn spent(&self) -> Option<f64> {
        None
    }
}

/// The number of handled messages, and the permits that limit the messages in flight.
#[derive(Debug)]
pub(crate) struct Progress {
    handled: AtomicU64,
    room: Semaphore,
    /// The microseconds from each put to the end of its handling, if the consumers report them.
    latencies: Mutex<Vec<u32>>,
}

impl Progress {
    fn add(&self, count: u64) {
        self.handled.fetch_add(count, Ordering::SeqCst);
        self.room
            .add_permits(usize::try_from(count).unwrap_or(usize::MAX));
    }

    fn record(&self, latency: u32) {
        let mut latencies = self
            .latencies
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        latencies.push(latency);
    }

    /// Returns the 99th percentile of the latencies in milliseconds, if there are any.
    fn p99(&self) -> Option<f64> {
        let mut latencies = self
            .latencies
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        latencies.sort_unstable();
        (!latencies.is_empty()).then(|| quantile(&latencies, 0.99))
    }

    fn count(&self) -> u64 {
        self.handled.load(Ordering::SeqCst)
    }
}

/// The result of one load on a contender.
pub(crate) struct Measured {
    /// Messages per second.
    pub(crate) rate: f64,
    /// The median latency, in milliseconds.
    pub(crate) p50: Option<f64>,
    /// The 99th percentile of the latency, in milliseconds.
    pub(crate) p99: Option<f64>,
    /// The server's CPU time per message, in microseconds.
    pub(crate) cpu: Option<f64>,
}

/// Returns the server's CPU microseconds per message of `load`, which began at the time `before`.
#[expect(clippy::cast_precision_loss, reason = "counts of millions at most")]
fn cpu_since(contender: &impl Contender, before: Option<f64>, load: &Load) -> Option<f64> {
    Some((contender.spent()? - before?) * 1e6 / load.done as f64)
}

/// Measures durable puts from the given number of concurrent producers.
pub(crate) async fn puts(
    contender: &mut impl Contender,
    producers: usize,
    time: Duration,
) -> anyhow::Result<Measured> {
    let putters = contender.putters(Queue::Kept, producers).await?;
    let before = contender.spent();
    let mut load = closed(putters, time).await?;
    let cpu = cpu_since(contender, before, &load);
    let kept = contender.kept().await?;
    anyhow::ensure!(
        kept == load.done,
        "{} puts were answered, {kept} were kept",
        load.done
    );
    Ok(Measured {
        rate: load.rate(),
        p50: Some(load.quantile(0.5)),
        p99: Some(load.quantile(0.99)),
        cpu,
    })
}

/// Measures the messages handled per second, with [`IN_FLIGHT`] messages in flight.
pub(crate) async fn handled(
    contender: &mut impl Contender,
    time: Duration,
) -> anyhow::Result<Measured> {
    let progress = Arc::new(Progress {
        handled: AtomicU64::new(0),
        room: Semaphore::new(IN_FLIGHT),
        latencies: Mutex::default(),
    });
    let mut consumers = contender.consume(&progress).await?;
    let putters = contender.putters(Queue::Handled, IN_FLIGHT).await?;
    let putters = putters.into_iter().map(|inner| Gated {
        inner,
        progress: Arc::clone(&progress),
    });
    let (warm, before) = (time / 3, contender.spent());
    let load = tokio::spawn(closed(putters.collect(), time + warm));
    tokio::time::sleep(warm).await;
    let (begun, from) = (Instant::now(), progress.count());
    tokio::time::sleep(time).await;
    let (seconds, count) = (begun.elapsed().as_secs_f64(), progress.count() - from);
    let stuck = tokio::time::sleep(STUCK);
    tokio::pin!(stuck);
    let mut load = load;
    let load = tokio::select! {
        load = &mut load => load??,
        // A consumer exits early only if it fails.
        ended = consumers.join_next() => {
            let ended = ended.context("no consumer")??;
            return Err(ended.err().unwrap_or_else(|| anyhow::anyhow!("a consumer has ended")));
        }
        () = stuck => anyhow::bail!("nothing is handled any more"),
    };
    let begun = Instant::now();
    while progress.count() < load.done {
        anyhow::ensure!(
            begun.elapsed() < STUCK,
            "{} of {}",
            progress.count(),
            load.done
        );
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    let cpu = cpu_since(contender, before, &load);
    consumers.shutdown().await;
    let handled = contender.handled().await?;
    anyhow::ensure!(
        handled == load.done,
        "{} messages were put, {handled} handled",
        load.done
    );
    #[expect(clippy::cast_precision_loss, reason = "a count of some thousands")]
    let rate = count as f64 / seconds;
    Ok(Measured {
        rate,
        p50: None,
        p99: progress.p99(),
        cpu,
    })
}

/// A producer that acquires an in-flight permit before each put.
struct Gated<C> {
    inner: C,
    progress: Arc<Progress>,
}

impl<C: Caller> Caller for Gated<C> {
    async fn call(&mut self) -> anyhow::Result<Called> {
        // The semaphore is never closed.
        if let Ok(permit) = self.progress.room.acquire().await {
            permit.forget();
        }
        let called = self.inner.call().await?;
        if called != Called::Done {
            self.progress.room.add_permits(1);
        }
        Ok(called)
    }
}

/// Waits for the next item of a stream.
async fn next<S: Stream + Unpin>(stream: &mut S) -> Option<S::Item> {
    std::future::poll_fn(|context| Pin::new(&mut *stream).poll_next(context)).await
}
