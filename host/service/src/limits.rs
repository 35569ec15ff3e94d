//! The permits and the memory that requests share, whichever protocol they arrive by.

use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use oncue_access::overload::Overload;
use oncue_access::quota::{Holder, Pool, Share};
use oncue_manager::contract::worker::MAX_WORKERS;
use tokio::sync::Mutex;

use crate::blocking::run_blocking;
use crate::change_lock::ChangeLock;
use crate::error::Result;
use crate::operation::{Admission, Effect, Operation};

/// The number of concurrent requests to allow per worker.
///
/// A worker can have two polls for tasks and one plugin download in progress. The fourth is a
/// spare, because a request can stay open after the worker has abandoned it.
const WORKER_REQUESTS: usize = 4;

/// The configured capacities and timeouts of the resource pools in [`Limits`].
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    /// The maximum number of concurrent read operations.
    pub reads: usize,
    /// The maximum number of concurrent write operations, across all clients.
    pub changes: usize,
    /// The maximum number of concurrent waiting gets and event streams.
    pub waiting: usize,
    /// The number of queues that access tokens share under their quotas. Each token may use three
    /// quarters of what the other tokens leave unused.
    ///
    /// The quota applies to queues declared over AMQP. It also applies to other queues if the
    /// token's role lacks the `define` right.
    pub queues: usize,
    /// The maximum size of one request body, in bytes.
    pub body_limit: usize,
    /// The total memory for request bodies, in bytes. Responses may use the same amount again.
    pub body_memory: usize,
    /// How long to wait for memory to become available for a body before the request fails.
    pub body_wait: Duration,
    /// How long a request may wait for a free thread to parse or encode a large body.
    pub thread_wait: Duration,
}

/// The bounded pools of request permits, memory and threads. Each caller may use only a share of
/// each pool.
pub struct Limits {
    /// The permits that limit the number of concurrent read requests.
    pub reads: Arc<Pool>,
    changes: Arc<Pool>,
    pub(crate) waiting: Arc<Pool>,
    workers: Arc<Pool>,
    /// The memory pool for request bodies.
    pub bodies: Arc<Pool>,
    /// The memory pool for large responses that have not been sent yet.
    pub answers: Arc<Pool>,
    /// Permits for threads that parse or encode large bodies. They are limited because parsed JSON
    /// takes much more memory than its text.
    threads: Arc<Pool>,
    /// The configured capacities and timeouts.
    pub bounds: Bounds,
    pub(crate) changing: ChangeLock,
    /// A lock that is held from reading an exchange's attributes until its change is applied. It
    /// keeps concurrent changes from overwriting each other. Take it before `changing`.
    pub(crate) altering_exchange: Mutex<()>,
}

impl Limits {
    pub(crate) fn new(bounds: Bounds, overload: &Overload) -> Self {
        let pool = |total, unit, setting| Pool::new(total, unit, setting, overload);
        let (connections, body_limit) = (Some("max-connections"), Some("body-limit"));
        let waiting = "permits for waiting requests (long polls and event streams)";
        // Use at least two threads, so that one token cannot occupy all of them.
        let cores = std::thread::available_parallelism().map_or(1, NonZeroUsize::get);
        Self {
            reads: pool(bounds.reads, "permits for reads", None),
            changes: pool(bounds.changes, "permits for changes", connections),
            waiting: pool(bounds.waiting, waiting, connections),
            workers: pool(MAX_WORKERS * WORKER_REQUESTS, "permits for workers", None),
            bodies: pool(bounds.body_memory, "bytes for bodies", body_limit),
            answers: pool(bounds.body_memory, "bytes for responses", body_limit),
            threads: pool(cores.clamp(2, 4), "threads for large bodies", None),
            bounds,
            changing: ChangeLock::default(),
            altering_exchange: Mutex::new(()),
        }
    }

    /// Acquires the concurrency permit that an operation holds while it runs. Returns `None` if the
    /// operation needs no permit.
    pub(crate) fn permit(&self, operation: Operation, holder: Holder) -> Result<Option<Share>> {
        let pool = match operation.admission() {
            Admission::Probe | Admission::Waiting | Admission::Unfinished => return Ok(None),
            Admission::Worker => &self.workers,
            Admission::Ordinary if operation.effect() == Effect::Read => &self.reads,
            Admission::Ordinary => &self.changes,
        };
        pool.take_one(holder).map(Some)
    }

    /// Runs expensive `work`, such as parsing a large request body, on a blocking thread.
    ///
    /// The number of threads is limited, both in total and per client (`holder`), so this may wait
    /// for a free one.
    ///
    /// # Errors
    /// Returns `too-many-requests` if no thread became free in time.
    pub async fn on_a_thread<T: Send + 'static>(
        &self,
        holder: Holder,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T> {
        self.on_a_thread_within(holder, self.bounds.thread_wait, work)
            .await
    }

    /// Runs `work` as [`Self::on_a_thread`] does, but waits at most `wait` for a free thread.
    ///
    /// # Errors
    /// Returns `too-many-requests` if no thread became free in time.
    pub async fn on_a_thread_within<T: Send + 'static>(
        &self,
        holder: Holder,
        wait: Duration,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T> {
        let mut permit = self.threads.share(holder);
        permit.grow(1, 1, wait).await?;
        run_blocking(move || {
            // The thread holds the permit, because it goes on when the caller disconnects.
            let _permit = permit;
            work()
        })
        .await
    }
}
