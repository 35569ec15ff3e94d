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

use super::session::LiveSession;
use crate::queues::wake::CountedWait;

/// How a task has waited since the last message that it was given.
#[derive(Debug, Default)]
pub(super) struct IdleWait {
    /// It has looked once more.
    has_rechecked: bool,
    /// It has waited beside another.
    extra_waiter: bool,
}

impl IdleWait {
    /// Waits until a message is put or becomes ready, since the last look for one.
    pub(super) async fn wait_for_put(&mut self, session: &LiveSession) {
        let mut arrival = pin!(session.queue_state.arrivals.notified());
        arrival.as_mut().enable();
        let _uncommitted = uncommitted_wait(session);
        if !self.should_recheck(session) {
            arrival.await;
        }
    }

    /// Waits until another message may be there, at most until `idle_timeout` is over. False when
    /// the task is to end.
    pub(super) async fn wait_for_message(
        &mut self,
        session: &LiveSession,
        idle_timeout: impl Future<Output = ()>,
    ) -> bool {
        // One that waited beside another and was given nothing then is not needed.
        if !may_idle_wait(session) || self.extra_waiter {
            return false;
        }
        let commands = session.shared.inbox.commands_heard();
        let mut arrival = pin!(session.queue_state.arrivals.notified());
        let mut boundary = pin!(session.signals.changed.notified());
        let mut stop = pin!(session.shared.stop.notified());
        // Registered before it is told, so that what comes from then on is not missed.
        arrival.as_mut().enable();
        boundary.as_mut().enable();
        stop.as_mut().enable();
        let wakeups = session.queue_state.wakeups();
        let first = wakeups.begin_idle_wait();
        let extra = || wakeups.begin_extra_wait(session.shared.workers.load(Ordering::Relaxed));
        let extra_waiter = first.is_none().then(extra).flatten();
        if first.is_none() && extra_waiter.is_none() {
            return false;
        }
        self.extra_waiter = extra_waiter.is_some();
        let _uncommitted = uncommitted_wait(session);
        let has_arrived = async {
            tokio::select! {
                biased;
                () = arrival => true,
                () = boundary => true,
                () = stop => false,
                () = idle_timeout => false,
            }
        };
        // What came since the last look was left to this task, perhaps.
        let has_arrived =
            self.should_recheck(session) || session.polling.stand_by(pin!(has_arrived)).await;
        drop((first, extra_waiter));
        // What an operator has said meanwhile may forbid what was to be waited for.
        has_arrived && commands == session.shared.inbox.commands_heard() && may_idle_wait(session)
    }

    /// Whether a task that is about to wait for a message, and will be told of those that come, is
    /// to look for one again instead: what came since its last look was perhaps left to it. Once
    /// after each message that it was given; where what is ready cannot be taken it waits, and the
    /// loop is woken for what was left.
    fn should_recheck(&mut self, session: &LiveSession) -> bool {
        if session.queue_state.wakeups().ready() <= 0 {
            return false;
        }
        let again = !std::mem::replace(&mut self.has_rechecked, true);
        if !again && session.queue_state.wakeups().take_left() {
            session.shared.mark(&session.queue_state);
        }
        again
    }
}

/// Has puts wake the task before they are durable, if it may begin on those.
fn uncommitted_wait(session: &LiveSession) -> Option<CountedWait<'_>> {
    let wakeups = session.queue_state.wakeups();
    let may_take = session.pipeline.may_take_uncommitted(session);
    may_take.then(|| wakeups.begin_uncommitted_wait())
}

/// Whether the next message would start a task at once, as far as is known without the loop:
/// of type `first` at any priority, with no consumer outside and nobody in want of this task's
/// slot. A task that has done nothing yet has nothing to wait for.
fn may_idle_wait(session: &LiveSession) -> bool {
    let attributes = session.queue_state.attributes.load();
    attributes.trigger == TriggerType::First
        && session.spec.queue_attributes.trigger == TriggerType::First
        && attributes.trigger_priority == 0
        && attributes.get
        && session.pipeline.served.load(Ordering::Relaxed) > 0
        && !session.is_slot_wanted()
        && session.queue_state.waiting_inputs.load(Ordering::SeqCst) == 0
        && session.queue_state.last_input_closed.load(Ordering::SeqCst) == 0
        && !session.should_end()
}
