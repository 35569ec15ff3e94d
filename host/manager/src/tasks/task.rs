//! The state that is common to all kinds of task session. The scheduler controls a running task
//! through this state.
//!
//! Nothing here commits or waits. The checks on a handler's operations are in `grants`, `puts` and
//! `state`, so that a replay applies the same rules as a live task.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use oncue_core::message::Message;
use oncue_core::outcome::{CallEnd, Outcome};
use oncue_core::target::Target;
use oncue_core::time::{Millis, Timestamp};
use oncue_core::unit_of_work::OwnerId;
use oncue_store::{Select, Take};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::memory::MemoryAccount;
use super::notes::Notes;
use super::open_unit::{OpenUnit, TakenMessage};
use super::progress::{Progress, outcome};
use super::recorder::{Recorder, Slot};
use super::rollout::Rollout;
use super::traces::TaskTraces;
use crate::contract::port::PortError;
use crate::contract::probe::SessionCall;
use crate::contract::recording::{Answer, BodyEnd, Call};
use crate::contract::task::{ComponentVersion, Delivered, TaskSpec};
use crate::observe::traces::call::CallTrace;
use crate::queues::{ManagerState, Moment, Phase, QueueState};

/// The state of a running task, such as its open transaction, progress and memory use. Every
/// [`TaskSession`](super::TaskSession) contains one.
pub struct Task {
    pub(crate) shared: Arc<ManagerState>,
    pub(crate) spec: TaskSpec,
    pub(crate) queue_state: Arc<QueueState>,
    pub(crate) started: Timestamp,
    pub(crate) unit: Mutex<OpenUnit>,
    pub(crate) progress: Mutex<Progress>,
    /// The fuel (roughly, WebAssembly instructions) that the task has consumed so far. Used for
    /// fair scheduling.
    pub(crate) fuel: AtomicU64,
    /// Whether this host's lease on the shared store expired while the task was running. If so, a
    /// handler failure is not counted against the message.
    pub(crate) met_lapse: AtomicBool,
    /// The limits and circuit breaker for the external service that the handler calls. Set before
    /// the task starts, if the queue is configured with such a service.
    pub(crate) target: OnceLock<Arc<Mutex<Target>>>,
    /// The gradual rollout that sends some of this task's messages to a new plugin version, if any.
    /// Set before the task starts.
    pub(crate) rollout: OnceLock<Arc<Rollout>>,
    /// Whether the running handler call uses the rollout's new version.
    pub(super) runs_next_version: AtomicBool,
    /// Whether a request was refused because another plugin version sent it with different content.
    /// A rollout clears this before it calls the current version.
    pub(super) has_request_conflict: AtomicBool,
    pub(super) signals: Signals,
    pub(super) memory: MemoryAccount,
    pub(super) notes: Notes,
    pub(super) traces: TaskTraces,
    /// Records the inputs of the current handler call, so that the call can be replayed. No other
    /// lock is taken while this one is held.
    pub(super) recorder: Mutex<Recorder>,
}

/// The flags that decide when a task ends.
#[derive(Default)]
pub(super) struct Signals {
    /// Whether the scheduler has asked the task to end after its current unit of work.
    pub(super) stop_at_boundary: AtomicBool,
    /// Whether the task's wait for a reply was cancelled to break a deadlock: this task was waiting
    /// for a handler that cannot start until this task ends.
    request_cancelled: AtomicBool,
    /// Whether the task has tried to take a message at least once.
    pub(super) tried: AtomicBool,
    /// Wakes a waiting task, so that it checks again whether it should end.
    pub(super) changed: Notify,
}

impl Task {
    #[inline]
    pub(super) fn new(
        shared: Arc<ManagerState>,
        queue_state: Arc<QueueState>,
        mut spec: TaskSpec,
    ) -> Self {
        // Every delivered message clones this name, so it gets a reference count of its own.
        spec.queue = spec.queue.apart();
        shared.shift_to_wall(&mut spec.trigger);
        shared.running.fetch_add(1, Ordering::SeqCst);
        Self {
            unit: Mutex::new(OpenUnit::new(shared.new_owner())),
            started: shared.now(),
            progress: Mutex::default(),
            fuel: AtomicU64::new(0),
            met_lapse: AtomicBool::new(false),
            target: OnceLock::new(),
            rollout: OnceLock::new(),
            runs_next_version: AtomicBool::new(false),
            has_request_conflict: AtomicBool::new(false),
            signals: Signals::default(),
            memory: MemoryAccount::new(spec.attributes.memory),
            notes: Notes::default(),
            traces: TaskTraces::default(),
            recorder: Mutex::new(Recorder::new(spec.attributes.recordings)),
            shared,
            spec,
            queue_state,
        }
    }

    /// Returns the description of the task.
    #[must_use]
    pub fn spec(&self) -> &TaskSpec {
        &self.spec
    }

    /// Returns the new plugin version that handles some of this task's messages, if a rollout is in
    /// progress.
    #[must_use]
    pub fn next_version(&self) -> Option<&ComponentVersion> {
        self.rollout.get().map(|rollout| &rollout.next)
    }

    /// Returns the plugin's name, which is the namespace of the task's keys in the key-value store.
    #[must_use]
    pub(crate) fn namespace(&self) -> &str {
        self.spec.component.plugin.as_str()
    }

    /// Records the time of the queue event that triggered the task, such as a message's arrival.
    /// The task's start latency is measured from this time.
    pub(crate) fn begun_by(&self, event: Moment) {
        self.traces.triggered_at(event);
    }

    /// Records the task's start latency. Call it between instantiating the handler and calling it.
    pub fn guest_begins(&self) {
        self.traces.guest_begins(&self.shared);
    }

    /// Records that the handler is about to be called for a message. Also notifies the probe (a
    /// test hook), if one is installed.
    pub fn entered(&self, message: &Delivered) {
        self.guest_begins();
        if let Some(probe) = &self.shared.probe {
            probe.entered(message);
        }
    }

    /// Lets the probe (an optional test hook) observe or refuse an operation of the handler.
    pub(crate) fn probe(&self, call: SessionCall<'_>) -> Result<(), PortError> {
        match &self.shared.probe {
            None => Ok(()),
            Some(probe) => probe.before(call),
        }
    }

    /// Asks the task to end after its current unit of work, and wakes the task if it is waiting for
    /// the first message of a new unit.
    pub fn stop_at_boundary(&self) {
        self.signals.stop_at_boundary.store(true, Ordering::SeqCst);
        self.signals.changed.notify_waiters();
    }

    /// Wakes a waiting get request, so that it checks again whether the task's time slice is used
    /// up.
    pub(crate) fn recheck_end(&self) {
        self.signals.changed.notify_waiters();
    }

    /// Cancels the task's wait for a reply, in order to break a deadlock.
    ///
    /// Use this when the task that would send the reply cannot start until this task ends.
    pub(crate) fn cancel_request(&self) {
        self.signals.request_cancelled.store(true, Ordering::SeqCst);
        self.signals.changed.notify_waiters();
    }

    /// Returns whether the scheduler has cancelled this task's wait for a reply, in order to break
    /// a deadlock.
    pub(crate) fn is_request_cancelled(&self) -> bool {
        self.signals.request_cancelled.load(Ordering::SeqCst)
    }

    /// Returns whether the host is cancelling all running tasks.
    #[must_use]
    pub fn stop_requested(&self) -> bool {
        self.shared.phase() == Phase::Cancelling
    }

    /// Returns the outcome of a handler call that ended with `end`.
    ///
    /// `CallEnd::HostFailed` counts as a cancellation if the task was asked to stop or its wait for
    /// a reply was cancelled.
    pub(crate) fn outcome(&self, end: &CallEnd) -> Outcome {
        let cut_off = self.is_request_cancelled() || self.stop_requested();
        match end {
            CallEnd::HostFailed(_) if cut_off => Outcome::Cancelled,
            end => outcome(end),
        }
    }

    pub(super) fn take(
        &self,
        owner: OwnerId,
        queue_state: &QueueState,
        select: Select,
        max: usize,
    ) -> Result<Vec<Message>, PortError> {
        let take = self.take_request(owner, queue_state, select, max);
        Ok(self.shared.store.take(&take)?)
    }

    pub(super) fn take_request(
        &self,
        owner: OwnerId,
        queue_state: &QueueState,
        select: Select,
        max: usize,
    ) -> Take {
        self.signals.tried.store(true, Ordering::Relaxed);
        Take {
            queue: queue_state.name.clone(),
            owner,
            select,
            max,
            fifo: queue_state.attributes.load().delivery == oncue_core::definition::Delivery::Fifo,
            skip_suspects: false,
            now: self.shared.now(),
        }
    }

    /// Returns messages to their queues, and removes them from the record of messages in flight.
    pub(super) fn release(&self, owner: OwnerId, messages: &[TakenMessage]) {
        for taken in messages {
            self.shared.in_flight.clear(taken.in_flight);
        }
        if !messages.is_empty() {
            let places = Vec::from_iter(messages.iter().map(TakenMessage::place));
            self.shared.store.release(owner, &places);
        }
    }

    pub(super) fn read_stored_body(
        &self,
        message: &Delivered,
        offset: u64,
        length: u64,
    ) -> Result<Bytes, PortError> {
        Ok(self
            .shared
            .store
            .read_body(&message.message.body, offset, length)?)
    }

    /// Returns the limit, in bytes, that applies separately to each of these:
    ///
    /// - The messages that one unit of work gets.
    /// - The data that one unit of work writes.
    /// - The host memory used by the handler's open resources.
    #[must_use]
    pub fn byte_limit(&self) -> u64 {
        self.memory.byte_limit()
    }

    /// Records how many bytes the sandbox uses for the handler's memory and handles.
    ///
    /// # Errors
    /// [`PortError::Cancelled`] if the task needs more memory than it was allotted, and other tasks
    /// have used up the shared reserve.
    pub fn sandbox_holds(&self, bytes: u64) -> Result<(), PortError> {
        self.memory.sandbox.store(bytes, Ordering::Relaxed);
        let unit = self.unit.lock().bytes();
        self.memory.cover(&self.shared, unit)
    }

    /// Registers the task's secrets as name-value pairs, so that their values are redacted from the
    /// task history.
    pub fn hide(&self, secrets: Vec<(String, String)>) {
        self.notes.set_secrets(secrets);
    }

    /// Records that the handler was denied an operation because it lacks permission. `what`
    /// describes the operation.
    pub fn refused(&self, what: &str) {
        self.notes.refused(what, 1);
    }

    /// Records that the handler asked for a configuration value that is not set.
    pub fn config_is_unset(&self, name: &str) {
        self.notes.config_is_unset(name);
    }

    /// Records that a program exited with a failure status.
    pub fn exited(&self, status: i32) {
        self.notes.noticed.lock().exit_status = Some(status);
    }

    /// Notes in the replay recording that the failed handler call ran in a reused WebAssembly
    /// instance. Earlier calls may have changed that instance's memory, so a replay may behave
    /// differently.
    pub fn instance_was_reused(&self) {
        self.recorder.lock().is_reused = true;
    }

    /// Adds an operation to the replay recording before its result is known. Returns `None` if the
    /// operation is not recorded.
    pub fn record_call(&self, call: Call) -> Option<Slot> {
        self.recorder.lock().add(call, Answer::Pending)
    }

    /// Stores an operation's result in the replay recording. `slot` is the entry that
    /// [`Self::record_call`] returned for the operation.
    pub fn record_answer(&self, slot: Slot, answer: Answer) {
        self.recorder.lock().answer(slot, answer);
    }

    /// Records a chunk of an HTTP response body for later replay. Returns `false` if no more of the
    /// body can be recorded.
    ///
    /// `slot` identifies the HTTP request, and `piece` holds the chunk's arrival time and data.
    /// `end` says whether and how the body has ended.
    pub fn record_body(&self, slot: Slot, piece: Option<(Millis, &[u8])>, end: BodyEnd) -> bool {
        self.recorder.lock().add_body(slot, piece, end)
    }

    /// Emits the tracing spans of a handler call, once its result has been written durably.
    pub(super) fn emit_trace(&self, trace: CallTrace) {
        if let Some(tracer) = &self.shared.tracer {
            let spans = trace.spans(&self.spec);
            spans.into_iter().for_each(|span| tracer.emit(span));
        }
    }
}
