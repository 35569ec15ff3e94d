//! Everything that can happen to the manager, as one closed list, and the inbox that it waits at.
//!
//! Two ways in. *Events* carry facts and are few: a task ended, an operator's command. The *dirty
//! list* carries queues whose state changed: a queue is on it at most once, so it is bounded by the
//! number of queues and no change can be lost, however fast changes come.
//!
//! Not everything is worth waking the loop for. A change that cannot start a task waits *quietly*
//! for the next turn, which comes within [`crate::scheduler::main_loop::MAX_SLEEP`] in any case.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use oncue_core::names::{QueueName, TargetName};
use oncue_core::time::Timestamp;
use oncue_store::StopReason;
use parking_lot::{Condvar, Mutex};

use super::pending::Pending;
use super::state::QueueState;
use crate::contract::command::{Answer, Command};
use crate::contract::task::TaskId;
use crate::contract::task_record::TaskRecord;
use crate::observe::stored_recordings::StoredRecordings;
use crate::observe::traces::call::TriggerTrace;

/// Commands that may wait at once. One more is refused with `too-many-requests`. Events of tasks
/// are bounded by the number of task slots instead, and are never refused.
pub const MAX_WAITING_COMMANDS: usize = 4096;

/// Something the manager must know.
#[derive(Debug)]
pub enum Event {
    /// A task's first get was answered: its start is no longer under way.
    FirstGet(TaskId),
    /// A task waits for the reply of a handler of that queue: its slot is free meanwhile.
    TaskWaits(TaskId, QueueName),
    /// It goes on as soon as it has a slot again, and is told so; nobody wants to be told when the
    /// call was ended.
    TaskResumes(TaskId, Option<Answer<()>>),
    /// A task's call has opened or closed the circuit of that target.
    CircuitChanged(TargetName),
    /// A task has ended, in any way.
    TaskEnded(Box<TaskEnd>),
    /// The task of that transmission queue has ended; true if a batch was confirmed.
    ChannelEnded(TaskId, QueueName, bool),
    /// Units of a task that its host has lost, not yet answered.
    Orphaned(Vec<Pending>),
    /// An operator, an application or the plugins directory asks for something.
    Command(Box<Command>),
    /// The store stopped writing, or writes again.
    StoreStopped(Option<StopReason>),
}

/// Where the manager waits.
#[derive(Debug, Default)]
pub struct Inbox {
    state: Mutex<InboxState>,
    wake: Condvar,
    /// Grows with each turn that has taken commands, before it has answered one.
    heard: AtomicU64,
}

#[derive(Debug, Default)]
struct InboxState {
    events: VecDeque<Event>,
    commands: usize,
    /// Orders that the loop has taken and that wait for a write before them.
    deferred: usize,
    dirty: VecDeque<Arc<QueueState>>,
    /// A turn is wanted. What waits quietly does not set it.
    wanted: bool,
    closed: bool,
    /// Empty buffers for what comes next.
    spare: (VecDeque<Event>, VecDeque<Arc<QueueState>>),
}

/// The inbox takes no more commands now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum InboxRefused {
    /// Too many wait.
    Full,
    /// The manager has ended.
    Closed,
}

impl Inbox {
    /// Adds an event that is bounded elsewhere.
    pub fn push(&self, event: Event) {
        self.add(true, |state| state.events.push_back(event));
    }

    /// Adds an event that can start nothing: the next turn is early enough.
    pub fn push_quietly(&self, event: Event) {
        self.add(false, |state| state.events.push_back(event));
    }

    /// Adds a command.
    ///
    /// # Errors
    /// [`InboxRefused`] when too many wait, or nobody reads any more.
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

    /// Puts a queue on the dirty list. The caller has just set its dirty bit. `wanted` asks for a
    /// turn; else the next one is early enough.
    pub fn ready(&self, queue_state: Arc<QueueState>, wanted: bool) {
        self.add(wanted, |state| state.dirty.push_back(queue_state));
    }

    /// Asks for a turn.
    pub fn wake_loop(&self) {
        self.add(true, |_| ());
    }

    fn add(&self, wanted: bool, add: impl FnOnce(&mut InboxState)) {
        let mut state = self.state.lock();
        add(&mut state);
        // The loop sleeps only while no turn is wanted, so the first wish alone has to wake it.
        let wakes = wanted && !state.wanted;
        state.wanted |= wanted;
        drop(state);
        if wakes {
            self.wake.notify_one();
        }
    }

    /// Takes all that waits.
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

    /// A command is about to take effect.
    pub(crate) fn note_command(&self) {
        self.heard.fetch_add(1, Ordering::SeqCst);
    }

    /// So many commands that were taken still wait.
    pub(crate) fn set_deferred(&self, commands: usize) {
        self.state.lock().deferred = commands;
    }

    /// Differs from what it was when the loop has heard a command since.
    pub fn commands_heard(&self) -> u64 {
        self.heard.load(Ordering::SeqCst)
    }

    /// Gives back what [`Self::take`] answered, emptied: a turn allocates nothing for it.
    pub fn give_back(&self, events: VecDeque<Event>, dirty: VecDeque<Arc<QueueState>>) {
        debug_assert!(events.is_empty() && dirty.is_empty(), "something is lost");
        self.state.lock().spare = (events, dirty);
    }

    /// Waits until a turn is wanted, or for `millis`.
    pub fn wait(&self, millis: u64) {
        let mut state = self.state.lock();
        if !state.wanted {
            let limit = std::time::Duration::from_millis(millis);
            self.wake
                .wait_while_for(&mut state, |state| !state.wanted, limit);
        }
    }

    /// Queues on the dirty list.
    pub fn dirty_len(&self) -> usize {
        self.state.lock().dirty.len()
    }

    /// Loses what is on the dirty list: fault injection. The queues' dirty bits stay set, so that
    /// only a sweep finds them.
    pub fn lose_dirty_list(&self) {
        self.state.lock().dirty.clear();
    }

    /// True when a turn is wanted.
    pub fn is_wanted(&self) -> bool {
        self.state.lock().wanted
    }

    /// Polls a future for the loop, which is woken when the future can make progress.
    pub(crate) fn poll<F: Future + Unpin>(self: &Arc<Self>, future: &mut F) -> Poll<F::Output> {
        let waker = Waker::from(Arc::clone(self));
        Pin::new(future).poll(&mut Context::from_waker(&waker))
    }

    /// True when the loop should end.
    pub fn is_closed(&self) -> bool {
        self.state.lock().closed
    }

    /// Refuses commands from now on; drops those that wait, which answers their senders.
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

/// A queue to look at again at a point in time.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Timer {
    pub at: Timestamp,
    pub queue: QueueName,
}

/// The news of a task's end, as the manager gets it.
#[derive(Debug)]
pub struct TaskEnd {
    /// The record, whole but for the steps.
    pub record: TaskRecord,
    /// A message left the counted set durably.
    pub progressed: bool,
    /// It looked for messages and was given none, in all its time.
    pub found_none: bool,
    /// It has used up its `task-deadline`.
    pub is_out_of_time: bool,
    /// The trigger in the trace of its first recorded message.
    pub trigger: Option<TriggerTrace>,
    /// To be stored with the record.
    pub(crate) recordings: StoredRecordings,
}
