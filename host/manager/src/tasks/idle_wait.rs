//! A task that has emptied its queue waits a moment for the next message, before it ends.
//!
//! Under a load that leaves the queue empty now and then, each message would else cost a turn of
//! the loop, a start and an end, and two threads would have to wake for it one after the other. The
//! rules are in `host/docs/design/wake-ups.md`: only what the trigger rule would start at once is
//! waited for, one task a queue waits, and nobody else's start is held up by it.

use std::future::Future;
use std::pin::pin;
use std::sync::atomic::Ordering;

use oncue_core::definition::TriggerType;

use super::session::TaskSession;
use crate::queues::wake::CountedWait;

/// How a task has waited since the last message that it was given.
#[derive(Debug, Default)]
pub(crate) struct Waited {
    /// It has looked once more.
    pub(super) looked_again: bool,
    /// It has waited beside another.
    extra_waiter: bool,
}

impl TaskSession {
    /// Has puts wake the task before they are durable, if it may begin on those.
    fn uncommitted_wait(&self) -> Option<CountedWait<'_>> {
        let wakeups = self.queue_state.wakeups();
        self.may_take_uncommitted()
            .then(|| wakeups.begin_uncommitted_wait())
    }

    /// Waits until a message is put or becomes ready, since the last look for one.
    pub(crate) async fn put_comes(&self, waited: &mut Waited) {
        let mut arrival = pin!(self.queue_state.arrivals.notified());
        arrival.as_mut().enable();
        let _uncommitted = self.uncommitted_wait();
        if !self.looks_again(&mut waited.looked_again) {
            arrival.await;
        }
    }

    /// Waits until another message may be there, at most until `idle_timeout` is over. False when
    /// the task is to end.
    pub(crate) async fn another_comes(
        &self,
        idle_timeout: impl Future<Output = ()>,
        waited: &mut Waited,
    ) -> bool {
        // One that waited beside another and was given nothing then is not needed.
        if !self.may_idle_wait() || waited.extra_waiter {
            return false;
        }
        let commands = self.shared.inbox.commands_heard();
        let mut arrival = pin!(self.queue_state.arrivals.notified());
        let mut boundary = pin!(self.boundary().notified());
        let mut stop = pin!(self.shared.stop.notified());
        // Registered before it is told, so that what comes from then on is not missed.
        arrival.as_mut().enable();
        boundary.as_mut().enable();
        stop.as_mut().enable();
        let first = self.queue_state.wakeups().begin_idle_wait();
        let extra = || {
            self.queue_state
                .wakeups()
                .begin_extra_wait(self.shared.workers.load(Ordering::Relaxed))
        };
        let extra_waiter = first.is_none().then(extra).flatten();
        if first.is_none() && extra_waiter.is_none() {
            return false;
        }
        waited.extra_waiter = extra_waiter.is_some();
        let _uncommitted = self.uncommitted_wait();
        let comes = async {
            tokio::select! {
                biased;
                () = arrival => true,
                () = boundary => true,
                () = stop => false,
                () = idle_timeout => false,
            }
        };
        // What came since the last look was left to this task, perhaps.
        let comes = self.looks_again(&mut waited.looked_again) || self.stand_by(pin!(comes)).await;
        drop((first, extra_waiter));
        // What an operator has said meanwhile may forbid what was to be waited for.
        comes && commands == self.shared.inbox.commands_heard() && self.may_idle_wait()
    }

    /// Whether the next message would start a task at once, as far as is known without the loop:
    /// of type `first` at any priority, with no consumer outside and nobody in want of this task's
    /// slot. A task that has done nothing yet has nothing to wait for.
    fn may_idle_wait(&self) -> bool {
        let attributes = self.queue_state.attributes.load();
        attributes.trigger == TriggerType::First
            && self.spec.queue_attributes.trigger == TriggerType::First
            && attributes.trigger_priority == 0
            && attributes.get
            && self.served.load(Ordering::Relaxed) > 0
            && !self.is_room_wanted()
            && self.queue_state.waiting_inputs.load(Ordering::SeqCst) == 0
            && self.queue_state.last_input_closed.load(Ordering::SeqCst) == 0
            && !self.should_end()
    }
}
