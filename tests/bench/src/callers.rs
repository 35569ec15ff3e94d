//! A closed-loop load generator. Each caller waits for a response before it makes its next call.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use crate::http::{self, Client};

/// The delay before a caller retries a call that was refused for lack of capacity.
const AGAIN: Duration = Duration::from_millis(2);

/// The result of one call by a load generator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Called {
    /// The call succeeded.
    Done,
    /// The server had no capacity, so the call will be retried.
    Refused,
    /// The caller has no more work.
    Over,
}

/// A client that makes one call at a time.
pub(crate) trait Caller: Send + 'static {
    /// Makes one call and waits for its result.
    fn call(&mut self) -> impl Future<Output = anyhow::Result<Called>> + Send;
}

/// The combined results of all callers in one measurement.
#[derive(Debug, Default)]
pub(crate) struct Load {
    /// The number of successful calls.
    pub(crate) done: u64,
    /// The number of calls that were refused for lack of capacity.
    pub(crate) refused: u64,
    /// The time from the first call to the last response, in seconds.
    pub(crate) seconds: f64,
    /// The latency of each successful call, in microseconds.
    latencies: Vec<u32>,
}

impl Load {
    /// Returns the number of successful calls per second.
    #[expect(clippy::cast_precision_loss, reason = "counts of millions at most")]
    pub(crate) fn rate(&self) -> f64 {
        self.done as f64 / self.seconds
    }

    /// Returns the latency at quantile `part` (0 to 1), in milliseconds.
    pub(crate) fn quantile(&mut self, part: f64) -> f64 {
        self.latencies.sort_unstable();
        quantile(&self.latencies, part)
    }

    fn add(&mut self, other: Self) {
        self.done += other.done;
        self.refused += other.refused;
        self.latencies.extend(other.latencies);
    }
}

/// Returns the quantile `part` (0 to 1) of sorted microsecond latencies, in milliseconds.
#[expect(
    clippy::cast_precision_loss,
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "places in a list of millions at most"
)]
pub(crate) fn quantile(sorted: &[u32], part: f64) -> f64 {
    let place = (sorted.len() as f64 * part) as usize;
    let place = place.min(sorted.len().saturating_sub(1));
    sorted
        .get(place)
        .map_or(f64::NAN, |micros| f64::from(*micros) / 1e3)
}

/// Converts a duration to microseconds, saturating at `u32::MAX`.
pub(crate) fn micros(time: Duration) -> u32 {
    u32::try_from(time.as_micros()).unwrap_or(u32::MAX)
}

/// Runs all callers concurrently for `time`, and then waits for the calls still in flight.
pub(crate) async fn closed<C: Caller>(callers: Vec<C>, time: Duration) -> anyhow::Result<Load> {
    let start = Instant::now();
    let end = start + time;
    let running: Vec<_> = callers
        .into_iter()
        .map(|caller| tokio::spawn(one(caller, end)))
        .collect();
    let mut load = Load::default();
    for caller in running {
        load.add(caller.await??);
    }
    load.seconds = start.elapsed().as_secs_f64();
    Ok(load)
}

async fn one<C: Caller>(mut caller: C, end: Instant) -> anyhow::Result<Load> {
    let mut load = Load::default();
    let mut begun = Instant::now();
    while begun < end {
        match caller.call().await? {
            Called::Done => {
                let now = Instant::now();
                load.done += 1;
                load.latencies.push(micros(now - begun));
                begun = now;
            }
            Called::Refused => {
                load.refused += 1;
                tokio::time::sleep(AGAIN).await;
                begun = Instant::now();
            }
            Called::Over => break,
        }
    }
    Ok(load)
}

/// A caller that puts one message per call over HTTP.
pub(crate) struct HttpPut {
    client: Client,
    request: Vec<u8>,
}

impl HttpPut {
    pub(crate) async fn connect(
        address: SocketAddr,
        queue: &str,
        body: &[u8],
    ) -> anyhow::Result<Self> {
        Ok(Self {
            client: Client::connect(address).await?,
            request: Self::request(queue, body),
        })
    }

    pub(crate) fn request(queue: &str, body: &[u8]) -> Vec<u8> {
        let path = format!("/v1/queues/{queue}/messages");
        http::request("POST", &path, "application/octet-stream", body)
    }
}

impl Caller for HttpPut {
    async fn call(&mut self) -> anyhow::Result<Called> {
        match self.client.send(&self.request).await? {
            201 => Ok(Called::Done),
            429 => Ok(Called::Refused),
            status => {
                let text = String::from_utf8_lossy(self.client.body());
                anyhow::bail!("a put was answered {status}: {text}")
            }
        }
    }
}
