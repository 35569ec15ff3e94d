//! Whom a change of a queue wakes: the loop, a waiting task, or nobody.
//!
//! Waking the loop costs more than a short handler, so a message is left to a task where one will
//! see it. Each such hand-over is a pair of flags: one side writes its own and reads the other's,
//! in `SeqCst`, so at least one of them sees the other. `tests/wake-model` compiles this
//! file over a model checker's atomics and tries the interleavings; it imports nothing else for
//! that reason.

use std::sync::atomic::Ordering::{Relaxed, SeqCst};

use super::atomic::{AtomicBool, AtomicI64, AtomicU8, AtomicU32};

/// Not on the dirty list.
const CLEAN: u8 = 0;
/// On the list; the next turn is early enough.
const LISTED: u8 = 1;
/// On the list, and the loop was woken for it.
const URGENT: u8 = 2;

/// The loop, as one queue's changes reach it.
pub(crate) trait WakeTarget {
    /// The loop is about to be woken for this queue: start latency counts from here.
    fn note_time(&self);
    /// Puts the queue on the dirty list, and wakes the loop if `wake`.
    fn list(&self, wake: bool);
    /// Wakes the loop for a queue that is on the list.
    fn wake(&self);
    /// Whether every running task of the host is about to poll, so none keeps a worker for long.
    fn are_all_polling(&self) -> bool;
}

/// What matters of a commit for waking.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CountChange {
    /// Ready messages more, or fewer.
    pub(crate) ready: i64,
    /// Some message became ready.
    pub(crate) arrived: bool,
    /// A delay, lease or hold began or ended: the loop's timers may be wrong.
    pub(crate) moves_time: bool,
}

/// All flags of one queue that decide who is woken.
#[derive(Debug)]
pub(crate) struct Wakeups {
    /// Committed messages that can be taken now.
    ready: AtomicI64,
    /// [`CLEAN`], [`LISTED`] or [`URGENT`].
    dirty: AtomicU8,
    /// An arrival could change what the rule said last. Only the loop writes it.
    wakes_loop: AtomicBool,
    /// A task has emptied the queue and waits for one more message.
    idle_wait: AtomicBool,
    /// Further tasks in an idle wait.
    extra_waits: AtomicU32,
    /// Waiting tasks that may begin on a put before it is durable.
    uncommitted_waits: AtomicU32,
    /// Tasks that are about to poll.
    polling: AtomicU32,
    /// Messages were left to those since one of them took some.
    left: AtomicBool,
}

/// The first idle wait of a queue, until this is dropped.
pub(crate) struct IdleWait<'a>(&'a AtomicBool);

impl Drop for IdleWait<'_> {
    fn drop(&mut self) {
        self.0.store(false, SeqCst);
    }
}

/// One of several waits, until this is dropped.
pub(crate) struct CountedWait<'a>(&'a AtomicU32);

impl Drop for CountedWait<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, SeqCst);
    }
}

/// The side of whoever changes the queue.
impl Wakeups {
    pub(crate) fn new(ready: i64) -> Self {
        Self {
            ready: AtomicI64::new(ready),
            dirty: AtomicU8::new(CLEAN),
            wakes_loop: AtomicBool::new(true),
            idle_wait: AtomicBool::new(false),
            extra_waits: AtomicU32::new(0),
            uncommitted_waits: AtomicU32::new(0),
            polling: AtomicU32::new(0),
            left: AtomicBool::new(false),
        }
    }

    /// Lists the queue, and wakes the loop unless a task sees to the change or the rule cannot
    /// care. After an arrival the caller wakes the waiting tasks.
    pub(crate) fn changed(&self, change: CountChange, target: &impl WakeTarget) {
        if change.ready != 0 {
            self.ready.fetch_add(change.ready, SeqCst);
        }
        let matters = || change.arrived && self.wakes_loop.load(SeqCst);
        if change.moves_time {
            self.mark(true, target);
        } else if change.arrived && change.ready == 1 && self.idle_wait.swap(false, SeqCst) {
            // The waiting task takes it. More than one are for more than one task.
            self.mark(false, target);
        } else if matters() {
            self.mark(!self.is_left_to_tasks(target), target);
        } else {
            self.mark(false, target);
            // Read again with the queue listed: either the loop, which begins to want arrivals,
            // sees it there, or this sees that the loop does.
            if matters() {
                self.mark(true, target);
            }
        }
    }

    /// Puts the queue on the dirty list, once; `wake` asks for a turn.
    pub(crate) fn mark(&self, wake: bool, target: &impl WakeTarget) {
        if wake {
            target.note_time();
        }
        let dirty = if wake { URGENT } else { LISTED };
        let before = self.dirty.fetch_max(dirty, SeqCst);
        if before == CLEAN {
            target.list(wake);
        } else if before < dirty {
            target.wake();
        }
    }

    /// Leaves an arrival to the tasks that are about to poll. False when there is none, when a task
    /// waits for one message and more came, and while other tasks may keep the workers from them.
    fn is_left_to_tasks(&self, target: &impl WakeTarget) -> bool {
        !self.idle_wait.load(SeqCst)
            && self.polling.load(SeqCst) > 0
            && target.are_all_polling()
            && self.leave(|polling| polling > 0)
    }

    /// Notes that something is left, and reads again whether so many polling tasks `suffice`: a
    /// task either sees the note or is seen to have gone. False: the caller wakes the loop.
    pub(crate) fn leave(&self, suffice: impl Fn(u32) -> bool) -> bool {
        self.left.store(true, SeqCst);
        suffice(self.polling.load(SeqCst)) || !self.take_left()
    }

    /// Whether a waiting task wants to be woken by a put that is not yet durable.
    pub(crate) fn has_uncommitted_waits(&self) -> bool {
        self.uncommitted_waits.load(SeqCst) > 0
    }
}

/// The loop's side.
impl Wakeups {
    /// Comes before the loop reads the counts, so that a change meanwhile lists the queue again.
    pub(crate) fn clean(&self) {
        self.dirty.store(CLEAN, SeqCst);
    }

    pub(crate) fn is_clean(&self) -> bool {
        self.dirty.load(SeqCst) == CLEAN
    }

    /// The rule was asked: whether arrivals can change its answer. True when the loop needs another
    /// turn, for arrivals that went by the old answer.
    #[must_use]
    pub(crate) fn set_wakes_loop(&self, wakes: bool) -> bool {
        if self.wakes_loop.load(Relaxed) == wakes {
            return false;
        }
        self.wakes_loop.store(wakes, SeqCst);
        wakes && !self.is_clean()
    }
}

/// A task's side.
impl Wakeups {
    pub(crate) fn ready(&self) -> i64 {
        self.ready.load(SeqCst)
    }

    pub(crate) fn start_polling(&self) {
        self.polling.fetch_add(1, SeqCst);
    }

    /// True when something was left to the task: the caller wakes the loop.
    #[must_use]
    pub(crate) fn stop_polling(&self) -> bool {
        self.polling.fetch_sub(1, SeqCst);
        self.take_left()
    }

    pub(crate) fn is_left(&self) -> bool {
        self.left.load(SeqCst)
    }

    /// Takes the note that something was left. Who gets it polls afterwards, or wakes the loop.
    #[must_use]
    pub(crate) fn take_left(&self) -> bool {
        self.left.swap(false, SeqCst)
    }

    /// `None` while another task has the idle wait.
    pub(crate) fn begin_idle_wait(&self) -> Option<IdleWait<'_>> {
        let taken = self.idle_wait.swap(true, SeqCst);
        (!taken).then(|| IdleWait(&self.idle_wait))
    }

    /// `None` when so many wait that they could not all be on a worker at the same time.
    pub(crate) fn begin_extra_wait(&self, workers: usize) -> Option<CountedWait<'_>> {
        let before = self.extra_waits.fetch_add(1, SeqCst);
        let wait = CountedWait(&self.extra_waits);
        (before as usize + 1 < workers).then_some(wait)
    }

    pub(crate) fn begin_uncommitted_wait(&self) -> CountedWait<'_> {
        self.uncommitted_waits.fetch_add(1, SeqCst);
        CountedWait(&self.uncommitted_waits)
    }
}
