//! Messages that come while a task of their queue is about to look for the next one anyway.
//!
//! To wake the loop for each of them costs more than a short handler: a thread wakes, asks the rule
//! and finds the message taken. So a message is left to a task that is *about to poll*; the task
//! wakes the loop when more is left than it works off soon, and when it is not about to poll any
//! more. Soon is before another task, started for it, would begin ([`super::TaskHost::begins_in`]).
//! The rules are in `host/docs/design/wake-ups.md`.

use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::Poll;
use std::time::Duration;

use oncue_core::definition::TriggerType;
use oncue_core::message::Message;

use crate::tasks::task::Task;

/// What a session knows of it. Changed by the one task only.
#[derive(Debug, Default)]
pub(crate) struct Polling {
    /// It is counted on its queue as about to poll.
    is_polling: AtomicBool,
    /// It waits for its turn, or for a message: it looks for one as soon as it goes on.
    stands_by: AtomicBool,
    /// When its last call began, by the stopwatch.
    call_began: AtomicU64,
    /// What its last call took, in nanoseconds.
    call_nanos: AtomicU64,
}

impl Polling {
    /// Runs `drain`, which stays where it is, so that the task's future has it once. The task is
    /// about to poll only while it is on a worker, or stands by.
    pub(crate) async fn run<T>(
        &self,
        task: &Task,
        mut drain: Pin<&mut impl Future<Output = T>>,
    ) -> T {
        /// The drain is over, or was dropped.
        struct Over<'a>(&'a Polling, &'a Task);
        impl Drop for Over<'_> {
            fn drop(&mut self) {
                self.0.stop(self.1);
            }
        }
        let _over = Over(self, task);
        poll_fn(|context| {
            let polled = drain.as_mut().poll(context);
            if polled.is_pending() && !self.stands_by.swap(false, Ordering::Relaxed) {
                self.stop(task);
            }
            polled
        })
        .await
    }

    /// Awaits what ends with the task's turn, or when messages became ready: it stays about to
    /// poll.
    pub(crate) async fn stand_by<T>(&self, mut wait: Pin<&mut impl Future<Output = T>>) -> T {
        poll_fn(|context| {
            let polled = wait.as_mut().poll(context);
            let stands_by = polled.is_pending();
            self.stands_by.store(stands_by, Ordering::Relaxed);
            polled
        })
        .await
    }

    /// A call begins now.
    pub(crate) fn call_begins(&self, now: Duration) {
        let micros = crate::queues::micros_of(now);
        self.call_began.store(micros, Ordering::Relaxed);
    }

    /// The guest gives way to others, and goes on with the task's next turn: a tick has come. The
    /// task stays about to poll unless the call has lasted longer than another task would need to
    /// begin; most calls that a tick meets have just begun.
    pub(crate) fn guest_yields(&self, task: &Task) {
        let began = self.call_began.load(Ordering::Relaxed);
        let lasts = task.shared.micros().saturating_sub(began);
        if u128::from(lasts) < task.shared.begins_in.as_micros() {
            self.stands_by.store(true, Ordering::Relaxed);
        }
    }

    /// A call took so long, and the next one is thought to be like it. Only a task that would be
    /// started for one message is left any.
    pub(crate) fn call_took(&self, task: &Task, time: Duration) {
        let nanos = u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
        self.call_nanos.store(nanos, Ordering::Relaxed);
        if time >= task.shared.begins_in || task.spec.queue_attributes.trigger != TriggerType::First
        {
            self.stop(task);
        } else if !self.is_polling.swap(true, Ordering::Relaxed) {
            task.shared.about_to_poll.fetch_add(1, Ordering::SeqCst);
            task.queue_state.wakeups().start_polling();
        }
    }

    /// The task is not about to poll any more; the loop is woken for what was left to it.
    fn stop(&self, task: &Task) {
        if self.is_polling.swap(false, Ordering::Relaxed) {
            task.shared.about_to_poll.fetch_sub(1, Ordering::SeqCst);
            if task.queue_state.wakeups().stop_polling() {
                task.shared.mark(&task.queue_state);
            }
        }
    }

    /// Takes messages by `take`, and wakes the loop when too much of what was left to tasks that
    /// are about to poll is still there.
    pub(crate) fn take<E>(
        &self,
        task: &Task,
        take: impl FnOnce() -> Result<Vec<Message>, E>,
    ) -> Result<Vec<Message>, E> {
        let was_left = self.claim_backlog(task);
        let taken = take();
        self.wake_for_backlog(task, was_left, taken.as_ref().map_or(0, Vec::len));
        taken
    }

    /// The same before the next of so many messages that it has taken.
    pub(crate) fn check_backlog(&self, task: &Task, taken: usize) {
        self.wake_for_backlog(task, self.claim_backlog(task), taken);
    }

    /// Whether something was left. The note falls first: what comes from now on sets it again. One
    /// that is not about to poll leaves it to those that are.
    fn claim_backlog(&self, task: &Task) -> bool {
        self.is_polling.load(Ordering::Relaxed)
            && task.queue_state.wakeups().is_left()
            && task.queue_state.wakeups().take_left()
    }

    fn wake_for_backlog(&self, task: &Task, was_left: bool, taken: usize) {
        let stays = |about_to_poll| self.will_drain_soon(task, about_to_poll, taken);
        if was_left
            && task.queue_state.wakeups().ready() > 0
            && !task.queue_state.wakeups().leave(stays)
        {
            task.shared.mark(&task.queue_state);
        }
    }

    /// Whether another task would come too late for what is there: so many tasks that are about to
    /// poll work it off soon, this one after what it has `taken`, or they keep all workers busy.
    /// The message whose turn it is does not count: another task would not call its handler before.
    fn will_drain_soon(&self, task: &Task, about_to_poll: u32, taken: usize) -> bool {
        let ready = u128::try_from(task.queue_state.wakeups().ready()).unwrap_or(0);
        let before = taken.saturating_sub(1) as u128;
        let nanos = (ready + before) * u128::from(self.call_nanos.load(Ordering::Relaxed));
        about_to_poll > 0
            && (nanos <= task.shared.begins_in.as_nanos() * u128::from(about_to_poll)
                || about_to_poll as usize >= task.shared.workers.load(Ordering::Relaxed))
    }
}

/// Lets whoever else waits for this thread go first, once.
pub(crate) async fn yield_now() {
    let mut has_yielded = false;
    poll_fn(|context| {
        if std::mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}
