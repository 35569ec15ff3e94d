//! The scheduler's events and its inbox.
//!
//! The inbox has two inputs. *Events* are infrequent, such as the end of a task or an operator's
//! command. The *dirty list* holds the queues whose state changed. A queue is listed at most once,
//! so the list is bounded by the number of queues and never loses a change.
//!
//! A change that cannot start a task does not wake the scheduler. It waits for the next iteration,
//! which runs within [`crate::scheduler::main_loop::MAX_SLEEP`].

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use oncue_core::names::{DatabaseName, QueueName, TargetName};
use oncue_core::time::{Millis, Timestamp};
use oncue_store::StopReason;
use parking_lot::{Condvar, Mutex};

use super::databases::intent::Doubt;
use super::pending::Pending;
use super::state::QueueState;
use crate::contract::command::{Answer, Command};
use crate::contract::error::ApiError;
use crate::contract::task::TaskId;
use crate::contract::task_record::TaskRecord;
use crate::observe::stored_recordings::StoredRecordings;
use crate::observe::traces::call::TriggerTrace;

/// The maximum number of pending commands. Further commands fail with `too-many-requests`. Task
/// events are bounded by the number of task slots and are never rejected.
pub const MAX_WAITING_COMMANDS: usize = 4096;

/// An event for the scheduler to process.
#[derive(Debug)]
pub enum Event {
    /// A task has completed its first attempt to get a message, which ends its startup.
    FirstGet(TaskId),
    /// A task is waiting for a reply from the given queue's handler. While it waits, it does not
    /// count towards the limit on concurrent tasks.
    TaskWaits(TaskId, QueueName),
    /// A task is no longer waiting for a reply.
    ///
    /// The scheduler signals the [`Answer`] once the limit on concurrent tasks lets the task
    /// continue. There is no `Answer` if the wait ended because the handler was terminated.
    TaskResumes(TaskId, Option<Answer<()>>),
    /// A handler call has opened or closed the circuit breaker of this target (an external
    /// service).
    CircuitChanged(TargetName),
    /// A task has ended, successfully or not.
    TaskEnded(Box<TaskEnd>),
    /// The task that sends this transmission queue's messages to another queue manager has ended.
    /// The flag is true if that manager confirmed at least one batch.
    ChannelEnded(TaskId, QueueName, bool),
    /// A task was dropped before these commits completed, so the scheduler must collect their
    /// results.
    Orphaned(Vec<Pending>),
    /// These messages' database transactions may or may not have committed. The scheduler must
    /// query the database and then settle the messages.
    InDoubt(Vec<Doubt>),
    /// This database must be checked, because a task could not begin a transaction on it, or
    /// because it may have lost commits while the host was down.
    DatabaseFailed(DatabaseName),
    /// A database refused a handler's write because it is read-only. The second field is the
    /// maximum delay before the handler is retried.
    WriteRefused(DatabaseName, Millis),
    /// A database reported a failure of its disk or files. The second field is the error message,
    /// without connection details.
    DatabaseStorageFailed(DatabaseName, String),
    /// A declared queue is to be emptied and deleted. The answer is sent once it is gone.
    DeleteDeclared(Arc<QueueState>, Option<Answer<Result<u64, ApiError>>>),
    /// A command from an operator, an application or the plugins directory.
    Command(Box<Command>),
    /// The store stopped accepting writes for the given reason, or resumed (`None`).
    StoreStopped(Option<StopReason>),
}

/// The scheduler's queue of events and changed queues. The scheduler sleeps on it when idle.
#[derive(Debug, Default)]
pub struct Inbox {
    state: Mutex<InboxState>,
    wake: Condvar,
    /// A counter that the scheduler increments before it executes or replies to a command.
    ///
    /// Other threads watch it to notice that a command may have changed something, for example by
    /// pausing a queue.
    heard: AtomicU64,
}

#[derive(Debug, Default)]
struct InboxState {
    events: VecDeque<Event>,
    commands: usize,
    /// The number of commands that the scheduler has dequeued but not yet executed, because an
    /// earlier write is still in progress.
    deferred: usize,
    dirty: VecDeque<Arc<QueueState>>,
    /// Whether the scheduler should wake up. Non-urgent events do not set this flag.
    wanted: bool,
    closed: bool,
    /// Empty buffers that are reused to avoid allocation.
    spare: (VecDeque<Event>, VecDeque<Arc<QueueState>>),
}

/// The reason why the scheduler's inbox rejected a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InboxRefused {
    /// Too many commands are pending.
    Full,
    /// The manager has stopped.
    Closed,
}

impl Inbox {
    /// Adds an event and wakes the scheduler.
    ///
    /// The event queue is unbounded, so callers must not produce events without limit.
    pub fn push(&self, event: Event) {
        self.add(true, |state| state.events.push_back(event));
    }

    /// Adds an event without waking the scheduler. Use this for events that cannot start a task.
    pub fn push_quietly(&self, event: Event) {
        self.add(false, |state| state.events.push_back(event));
    }

    /// Adds a command and wakes the scheduler.
    ///
    /// # Errors
    /// [`InboxRefused`] if too many commands are pending or the manager has stopped.
    pub fn command(&self, command: Command) -> Result<(), InboxRefused> {
        let mut state = self.state.lock();
        if state.closed {
            return Err(InboxRefused::Closed);
        }
        if state.commands + state.deferred >= MAX_WAITING_COMMANDS {
            return Err(InboxRefused::Full);
        }
        state.commands += 1;
        state.events.push_back(Event::Command(Box::new(command)));
        state.wanted = true;
        drop(state);
        self.wake.notify_one();
        Ok(())
    }

    /// Adds a queue to the list of changed queues. Also wakes the scheduler if `wanted` is true.
    ///
    /// To avoid duplicate entries, call this only after changing the queue's dirty flag from clean
    /// to dirty.
    pub fn ready(&self, queue_state: Arc<QueueState>, wanted: bool) {
        self.add(wanted, |state| state.dirty.push_back(queue_state));
    }

    /// Wakes the scheduler.
    pub fn wake_loop(&self) {
        self.add(true, |_| ());
    }

    fn add(&self, wanted: bool, add: impl FnOnce(&mut InboxState)) {
        let mut state = self.state.lock();
        add(&mut state);
        // The scheduler sleeps only while `wanted` is false, so only the first request must notify
        // it.
        let wakes = wanted && !state.wanted;
        state.wanted |= wanted;
        drop(state);
        if wakes {
            self.wake.notify_one();
        }
    }

    /// Removes and returns all pending events and changed queues.
    pub fn take(&self) -> (VecDeque<Event>, VecDeque<Arc<QueueState>>) {
        let mut state = self.state.lock();
        state.wanted = false;
        if state.commands > 0 {
            self.note_command();
        }
        state.commands = 0;
        let (events, dirty) = std::mem::take(&mut state.spare);
        (
            std::mem::replace(&mut state.events, events),
            std::mem::replace(&mut state.dirty, dirty),
        )
    }

    /// Signals to other threads that a command is about to take effect, by incrementing
    /// [`Self::commands_heard`].
    pub(crate) fn note_command(&self) {
        self.heard.fetch_add(1, Ordering::SeqCst);
    }

    /// Sets the number of commands that the scheduler has taken but not yet executed.
    pub(crate) fn set_deferred(&self, commands: usize) {
        self.state.lock().deferred = commands;
    }

    /// Returns a counter that changes whenever the scheduler takes a command.
    pub fn commands_heard(&self) -> u64 {
        self.heard.load(Ordering::SeqCst)
    }

    /// Returns the emptied buffers from [`Self::take`] to the inbox for reuse.
    pub fn give_back(&self, events: VecDeque<Event>, dirty: VecDeque<Arc<QueueState>>) {
        debug_assert!(events.is_empty() && dirty.is_empty(), "something is lost");
        self.state.lock().spare = (events, dirty);
    }

    /// Blocks until the scheduler is woken or `millis` milliseconds have passed.
    pub fn wait(&self, millis: u64) {
        let mut state = self.state.lock();
        if !state.wanted {
            let limit = std::time::Duration::from_millis(millis);
            self.wake
                .wait_while_for(&mut state, |state| !state.wanted, limit);
        }
    }

    /// Returns the number of changed queues that the scheduler has not collected yet.
    pub fn dirty_len(&self) -> usize {
        self.state.lock().dirty.len()
    }

    /// Discards the list of changed queues, to simulate lost notifications in tests. The queues
    /// stay flagged as changed, so only the scheduler's periodic check of all queues finds them.
    pub fn lose_dirty_list(&self) {
        self.state.lock().dirty.clear();
    }

    /// Returns whether a wake-up of the scheduler is pending.
    pub fn is_wanted(&self) -> bool {
        self.state.lock().wanted
    }

    /// Polls a future with a waker that wakes the scheduler.
    pub(crate) fn poll<F: Future + Unpin>(self: &Arc<Self>, future: &mut F) -> Poll<F::Output> {
        let waker = Waker::from(Arc::clone(self));
        Pin::new(future).poll(&mut Context::from_waker(&waker))
    }

    /// Returns whether the inbox is closed, which tells the scheduler to exit.
    pub fn is_closed(&self) -> bool {
        self.state.lock().closed
    }

    /// Rejects all further commands and drops the pending commands, so that their callers stop
    /// waiting.
    pub fn close(&self) {
        let mut state = self.state.lock();
        state.closed = true;
        state.events.clear();
    }
}

impl Wake for Inbox {
    fn wake(self: Arc<Self>) {
        self.wake_loop();
    }
}

/// A timer that makes the scheduler evaluate a queue at a given time.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Timer {
    pub at: Timestamp,
    pub queue: QueueName,
}

/// The report that the scheduler receives when a task ends.
#[derive(Debug)]
pub struct TaskEnd {
    /// The task's record. Its `steps` field is still empty, and the scheduler fills it in.
    pub record: TaskRecord,
    /// The digest of the new component version, if that version caused the task's latest failure
    /// during a gradual rollout.
    pub failed_version: Option<Box<str>>,
    /// Whether the task committed the removal or postponement of at least one message.
    pub progressed: bool,
    /// Whether the task tried to get messages but never received any.
    pub found_none: bool,
    /// Whether the task reached its `task-deadline`.
    pub is_out_of_time: bool,
    /// The data for the tracing span that describes why the task was started. It is `None` unless
    /// the task handled a message that was sampled for tracing.
    pub trigger: Option<TriggerTrace>,
    /// The recorded inputs of the task's failed handler calls, to be stored with `record`.
    pub(crate) recordings: StoredRecordings,
}
