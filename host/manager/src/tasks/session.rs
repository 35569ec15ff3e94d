//! The session through which a sandbox accesses the queue manager. It passes each operation to the
//! real store (a live session), to a replay, or from a worker to its host. It has no queueing rules
//! of its own.

use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use oncue_core::message::MessageId;
use oncue_core::names::QueueName;
use oncue_core::outcome::Outcome;
use oncue_core::sql::{SqlRequest, SqlResult};
use oncue_core::time::Millis;
use oncue_store::Page;
use tokio::sync::oneshot;

use super::live::session::LiveSession;
use super::mode::Mode as _;
use super::output::OutputRoom;
use super::proxy::ProxySession;
use super::replay::session::ReplaySession;
use super::round_trips::RoundTrips;
use super::task::Task;
use super::worker_session::WorkerSession;
use crate::contract::port::{GetOptions, Got, PortError, PutOptions, PutRequest};
use crate::contract::recording::{Answer, Call, GuestClock, Recording};
use crate::contract::replay::{AbortRules, Replayed};
use crate::contract::routing::Publish;
use crate::contract::task::{Delivered, TaskCost, TaskSpec};
use crate::queues::{ManagerState, QueueState};

/// The handle through which a running task accesses the queue manager. The sandbox and the manager
/// share it.
///
/// A task can run locally, on a remote worker, or as a replay of a recorded run. The methods common
/// to all three are on [`Task`], to which this type dereferences.
pub struct TaskSession {
    pub(super) kind: Kind,
    finished: AtomicBool,
}

#[expect(
    clippy::large_enum_variant,
    reason = "a box would add an allocation to each task's start"
)]
pub(super) enum Kind {
    Live(LiveSession),
    Replay(Box<ReplaySession>),
    Proxy(Box<ProxySession>),
}

/// Forwards a call of a `Mode` trait method to the session's implementation: `Live`, `Proxy` or
/// `Replay`.
///
/// The `Proxy` and `Replay` futures are boxed, so that they do not increase the size of a `Live`
/// task's future.
macro_rules! dispatch {
    ($session:expr, $method:ident($($argument:expr),*).await) => {{
        use $crate::tasks::session::Kind;
        match &$session.kind {
            Kind::Live(live) => live.$method($($argument),*).await,
            Kind::Replay(replay) => Box::pin(replay.$method($($argument),*)).await,
            Kind::Proxy(proxy) => Box::pin(proxy.$method($($argument),*)).await,
        }
    }};
    ($session:expr, $method:ident($($argument:expr),*)) => {
        match &$session.kind {
            Kind::Live(live) => live.$method($($argument),*),
            Kind::Replay(replay) => replay.$method($($argument),*),
            Kind::Proxy(proxy) => proxy.$method($($argument),*),
        }
    };
}
pub(super) use dispatch;

impl Deref for TaskSession {
    type Target = Task;

    #[inline]
    fn deref(&self) -> &Task {
        dispatch!(self, task())
    }
}

impl std::fmt::Debug for TaskSession {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("TaskSession").field(&self.spec.id).finish()
    }
}

impl TaskSession {
    /// Creates the session for a new task that reads and writes the store directly.
    #[must_use]
    pub fn new(
        shared: Arc<ManagerState>,
        queue_state: Arc<QueueState>,
        spec: TaskSpec,
    ) -> Arc<Self> {
        let task = Task::new(shared, queue_state, spec);
        Self::of(Kind::Live(LiveSession::new(task)))
    }

    /// Creates a session that replays a recording, and returns it with the receiver of its result.
    pub(crate) fn replay(
        shared: Arc<ManagerState>,
        queue_state: Arc<QueueState>,
        spec: TaskSpec,
        recording: Recording,
        rules: AbortRules,
    ) -> (Arc<Self>, oneshot::Receiver<Replayed>) {
        let (done, result) = oneshot::channel();
        let task = Task::new(shared, queue_state, spec);
        let replay = ReplaySession::new(task, recording, rules, done);
        (Self::of(Kind::Replay(Box::new(replay))), result)
    }

    pub(crate) fn proxy(proxy: ProxySession) -> Arc<Self> {
        Self::of(Kind::Proxy(Box::new(proxy)))
    }

    #[inline]
    fn of(kind: Kind) -> Arc<Self> {
        let finished = AtomicBool::new(false);
        Arc::new(Self { kind, finished })
    }

    pub(super) fn live(&self) -> Option<&LiveSession> {
        match &self.kind {
            Kind::Live(live) => Some(live),
            _ => None,
        }
    }

    /// Records that the task is about to start on a worker.
    pub(crate) fn place_on(&self, worker: &Arc<WorkerSession>) {
        if let Some(live) = self.live() {
            live.worker.get_or_init(|| Arc::clone(worker));
            live.progress.lock().worker = Some(worker.name.clone());
        }
    }

    /// Notifies the task that another queue is waiting for its database connection. The task frees
    /// the connection by ending when its time slice expires.
    pub(crate) fn want_connection(&self) {
        if let Some(sql) = self.live().and_then(|live| live.sql.as_ref()) {
            sql.is_wanted.store(true, Ordering::Relaxed);
            self.recheck_end();
        }
    }

    /// Returns whether the task should end instead of beginning another unit of work.
    #[must_use]
    pub fn should_end(&self) -> bool {
        self.live().is_some_and(LiveSession::should_end)
    }

    /// Records that the running handler was preempted at the end of its time slice, and is not
    /// blocked. Unless the call has already run for long, the queue manager then expects the task
    /// to be ready for another message soon.
    pub fn gives_way(&self) {
        if let Some(live) = self.live() {
            live.polling.guest_yields(live);
        }
    }

    /// Resolves when the handler must be terminated because the host is stopping. No failed attempt
    /// is counted.
    pub async fn stopped(&self) {
        dispatch!(self, stopped().await);
    }

    /// Gets a message from a queue, as part of the task's current transaction (its unit of work).
    ///
    /// # Errors
    /// See [`PortError`].
    pub async fn get(&self, options: GetOptions) -> Result<Got, PortError> {
        dispatch!(self, get(options).await)
    }

    /// Returns a page of committed messages without taking them.
    ///
    /// # Errors
    /// See [`PortError`].
    pub async fn browse(
        &self,
        queue: &QueueName,
        cursor: Option<String>,
        max: u32,
    ) -> Result<Page, PortError> {
        dispatch!(self, browse(queue, cursor, max).await)
    }

    /// Returns the number of committed messages on a queue.
    ///
    /// # Errors
    /// See [`PortError`].
    pub async fn depth(&self, queue: &QueueName) -> Result<u64, PortError> {
        dispatch!(self, depth(queue).await)
    }

    /// Sends a request message and waits for the reply. Unlike a put, the request is sent
    /// immediately instead of when the task's transaction commits.
    ///
    /// # Errors
    /// See [`PortError`].
    pub async fn request(
        &self,
        request: PutRequest,
        wait: Millis,
    ) -> Result<Arc<Delivered>, PortError> {
        dispatch!(self, request(request, wait).await)
    }

    /// Runs a SQL operation for the handler, in the database transaction of the current unit of
    /// work.
    ///
    /// # Errors
    /// The handler must be terminated after any [`PortError`]. Failures that the message did not
    /// cause, such as a deadlock or a lost connection, are returned as [`PortError::Cancelled`].
    pub async fn sql(&self, request: SqlRequest) -> Result<SqlResult, PortError> {
        dispatch!(self, sql(request).await)
    }

    /// Commits the unit of work and begins another.
    ///
    /// # Errors
    /// [`PortError::Conflict`] if a state key has changed meanwhile, or another error if the store
    /// refuses the commit. The unit is undone in either case.
    pub async fn commit(&self) -> Result<(), PortError> {
        dispatch!(self, commit().await)
    }

    /// Backs out the unit of work as a failed attempt, and begins another.
    pub async fn backout(&self) {
        dispatch!(self, backout().await);
    }

    /// Reads up to `length` bytes of a body, starting at `offset`.
    ///
    /// # Errors
    /// See [`PortError`].
    pub fn read_body(
        &self,
        message: &Delivered,
        offset: u64,
        length: u64,
    ) -> Result<Bytes, PortError> {
        dispatch!(self, read_body(message, offset, length))
    }

    /// Puts a message within the unit of work, and returns its id. The commit makes it visible.
    ///
    /// # Errors
    /// See [`PortError`].
    pub fn put(&self, request: PutRequest) -> Result<MessageId, PortError> {
        dispatch!(self, put(request))
    }

    /// The asynchronous version of [`Self::put`]. Tasks on a remote worker must use the `_async`
    /// methods, because their calls may go over the network.
    pub async fn put_async(&self, request: PutRequest) -> Result<MessageId, PortError> {
        match &self.kind {
            Kind::Proxy(proxy) => Box::pin(proxy.send_put(request)).await,
            _ => self.put(request),
        }
    }

    /// Publishes a message within the unit of work, and returns the number of queues that get a
    /// copy.
    ///
    /// # Errors
    /// See [`PortError`].
    pub async fn publish(&self, publish: Publish) -> Result<u32, PortError> {
        dispatch!(self, publish(publish).await)
    }

    /// Puts a handler's return value on a queue, as the response to `message`. This is for handlers
    /// that have no API for putting messages.
    ///
    /// The destination is the process definition's `output` queue, or else the reply-to queue of
    /// `message`. Returns `None` if neither is set.
    ///
    /// The new message's correlation id is taken from `message`.
    ///
    /// # Errors
    /// See [`PortError`].
    pub fn put_output(
        &self,
        message: &Delivered,
        body: Bytes,
        options: PutOptions,
    ) -> Result<Option<MessageId>, PortError> {
        let request = self.output_request(message, body, options);
        request.map(|request| self.put(request)).transpose()
    }

    /// The asynchronous version of [`Self::put_output`], which puts a handler's result on its
    /// output or reply queue. Tasks on a remote worker must use this version.
    pub async fn put_output_async(
        &self,
        message: &Delivered,
        body: Bytes,
        options: PutOptions,
    ) -> Result<Option<MessageId>, PortError> {
        let Some(request) = self.output_request(message, body, options) else {
            return Ok(None);
        };
        self.put_async(request).await.map(Some)
    }

    /// Returns the queue that receives the handler's return value for `message`, and that queue's
    /// message size limit. Returns `None` if neither an `output` queue nor a reply-to queue is set.
    #[must_use]
    pub fn output_room(&self, message: &Delivered) -> Option<OutputRoom> {
        self.room_for_output(message, || dispatch!(self, max_output()))
    }

    /// Puts a copy of a message, with its properties, to another queue. The body never enters the
    /// handler.
    ///
    /// # Errors
    /// See [`PortError`].
    pub fn forward(&self, message: &Delivered, queue: &QueueName) -> Result<MessageId, PortError> {
        let body = self.read_body(message, 0, message.message.header.size)?;
        self.put(self.forward_request(message, body, queue))
    }

    /// The asynchronous version of [`Self::forward`], which also works on a remote worker.
    pub async fn forward_async(
        &self,
        message: &Delivered,
        queue: &QueueName,
    ) -> Result<MessageId, PortError> {
        let body = self.read_body(message, 0, message.message.header.size)?;
        self.put_async(self.forward_request(message, body, queue))
            .await
    }

    /// Returns the clock value to give to the handler. `real` is the clock's actual value, which a
    /// replay replaces with the recorded value.
    pub fn read_clock(&self, clock: GuestClock, real: u64) -> u64 {
        dispatch!(self, read_clock(clock, real))
    }

    /// Records the random `bytes` that the handler is about to receive, so that the run can be
    /// replayed. During a replay, overwrites `bytes` with the recorded bytes instead.
    pub fn pass_random(&self, bytes: &mut [u8]) {
        dispatch!(self, pass_random(bytes));
    }

    /// Returns whether the task replays a recording. A replay must not access any external system.
    #[must_use]
    pub fn is_replay(&self) -> bool {
        matches!(self.kind, Kind::Replay(_))
    }

    /// Returns the recorded result of `call` when replaying an earlier run. Repeated calls get
    /// their results in the recorded order.
    ///
    /// Returns `None` if the recording has no result left for `call`, or if the task is not a
    /// replay.
    pub fn recorded_answer(&self, call: &Call) -> Option<Answer> {
        match &self.kind {
            Kind::Replay(replay) => replay.recorded_answer(call),
            _ => None,
        }
    }

    /// Ends a replay because the handler attempted an operation that is not in the recording.
    pub fn unanswered(&self, call: &Call) {
        if let Kind::Replay(replay) = &self.kind {
            replay.unanswered(call);
        }
    }

    /// Aborts the replay of a recorded run because the handler needs an input that was not
    /// recorded. `what` describes the missing input.
    pub fn diverge(&self, what: &str) {
        if let Kind::Replay(replay) = &self.kind {
            replay.diverge(what);
        }
    }

    /// Returns the secrets that the queue manager sent with the task to a remote worker, or `None`
    /// if the task is not on a worker.
    ///
    /// A worker must give the task only these secrets, and none of its own.
    #[must_use]
    pub fn sent_secrets(&self) -> Option<&[(String, String)]> {
        matches!(self.kind, Kind::Proxy(_)).then(|| self.notes.secrets())
    }

    /// Returns the tracker of the time that a handler on a remote worker spends waiting for the
    /// queue manager. Returns `None` if the task is not on a worker.
    #[must_use]
    pub fn round_trips(&self) -> Option<Arc<RoundTrips>> {
        match &self.kind {
            Kind::Proxy(proxy) => Some(Arc::clone(&proxy.round_trips)),
            _ => None,
        }
    }

    /// Ends the task. Work that is still open is undone without counting a failed attempt. Later
    /// calls do nothing.
    pub fn finish(&self, cost: TaskCost) {
        if !self.mark_finished() {
            dispatch!(self, finish(cost));
        }
    }

    /// Finishes a task that could not be started. This does not count as a failed attempt for any
    /// message.
    pub fn fail_start(&self, why: String) {
        self.progress
            .lock()
            .fail(None, Outcome::StartFailed, why, None);
        self.finish(TaskCost::default());
    }

    /// Marks a task as finished after its start was refused. The scheduler is not notified.
    pub(crate) fn abandon(&self) {
        self.mark_finished();
    }

    /// Marks the task as finished. Returns true if it already was.
    fn mark_finished(&self) -> bool {
        let was_finished = self.finished.swap(true, Ordering::SeqCst);
        if !was_finished {
            self.shared.running.fetch_sub(1, Ordering::SeqCst);
        }
        was_finished
    }
}

impl Drop for TaskSession {
    fn drop(&mut self) {
        if !self.finished.load(Ordering::SeqCst) {
            // After a panic or the end of a worker, the unit must be undone and the loop notified.
            self.fail_start(
                "the task ended unexpectedly without a result, so its uncommitted work \
                was rolled back; see the host's log"
                    .to_owned(),
            );
        }
    }
}
