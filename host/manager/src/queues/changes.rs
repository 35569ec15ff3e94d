//! Applies the store's changes in message counts to each [`QueueState`], and reports changed queues
//! to the scheduler. [`super::wake`] decides whether a change also wakes the scheduler.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use oncue_core::canary::canary;
use oncue_core::names::QueueName;
use oncue_core::queue::Counts;
use oncue_store::{ChangeSink, CommitError, StopReason};

use super::event::Event;
use super::wake::{CountChange, WakeTarget};
use super::{ManagerState, QueueState};

impl ChangeSink for ManagerState {
    fn changed(&self, queue: &QueueName, delta: &Counts) {
        let changed = self.look_up(queue, |queue_state| {
            self.queue_state_changed(queue_state, delta)
        });
        match changed {
            Some(None) => {}
            Some(_) if canary("arrival-wakes-no-get") => {}
            // Notify outside `look_up`, because the woken code may look up queues too.
            Some(Some(queue_state)) => queue_state.arrivals.notify_waiters(),
            None => {
                tracing::error!(queue = %queue, "internal error: the store reported a change to \
                     the messages of a queue that is not defined; the notification is ignored")
            }
        }
    }

    fn stopped(&self, why: Option<StopReason>) {
        self.note_store_stop(why);
        if why.is_none() {
            // Deliveries wait while the lease on a shared store is unconfirmed.
            self.consumers.wake_all();
        }
        self.inbox.push(Event::StoreStopped(why));
    }
}

impl ManagerState {
    /// Adds a queue to the scheduler's list of changed queues, unless it is already listed, and
    /// wakes the scheduler.
    pub fn mark(&self, queue_state: &Arc<QueueState>) {
        queue_state.wakeups().mark(true, &ToLoop(self, queue_state));
    }

    /// Records a get without a filter, or a subscription that `get=disabled` refused, so that the
    /// alarms expect the queue to be consumed. Only the first call notifies the scheduler.
    #[inline]
    pub(crate) fn note_poll(&self, queue_state: &Arc<QueueState>) {
        if !queue_state.was_polled() {
            queue_state.polled.store(true, Ordering::SeqCst);
            self.mark(queue_state);
        }
    }

    /// Applies `delta` to a queue's message counts.
    ///
    /// Returns the queue if messages became ready, in which case the caller must wake its waiting
    /// consumers.
    fn queue_state_changed(
        &self,
        queue_state: &Arc<QueueState>,
        delta: &Counts,
    ) -> Option<Arc<QueueState>> {
        let depth = delta.depth();
        if depth != 0 {
            queue_state.moving.depth.fetch_add(depth, Ordering::Relaxed);
        }
        if depth < 0 {
            queue_state.moving.removals.fetch_add(1, Ordering::Relaxed);
        }
        *queue_state.moving.delta.lock() += delta;
        let change = CountChange {
            ready: delta.ready.iter().sum(),
            arrived: delta.ready.iter().any(|n| *n > 0),
            moves_time: moves_time(delta),
        };
        queue_state
            .wakeups()
            .changed(change, &ToLoop(self, queue_state));
        if (queue_state.declared.as_ref()).is_some_and(|it| it.changed(delta)) {
            self.mark(queue_state);
        }
        change.arrived.then(|| Arc::clone(queue_state))
    }

    /// Sets whether newly ready messages on this queue wake the scheduler. The scheduler turns this
    /// off while new messages cannot start a task.
    pub(crate) fn set_wakes_on_messages(&self, queue_state: &QueueState, wakes: bool) {
        if queue_state.wakeups().set_wakes_loop(wakes) {
            self.inbox.wake_loop();
        }
    }

    /// Records a commit that failed because a queue is full or has used up its share of the store's
    /// capacity, so that the scheduler can raise an alarm. Other errors are ignored.
    pub(crate) fn note_refusal(&self, error: &CommitError) {
        match error {
            CommitError::QueueFull { queue, .. } => self.refused_for_room(queue),
            CommitError::ShareFull { queue, resource } => {
                self.share_refusals.note(queue, resource, self.now());
            }
            _ => {}
        }
    }

    /// Records that a put was rejected because the queue is full. The scheduler checks the queue's
    /// alarm in its next iteration.
    pub fn refused_for_room(&self, queue: &QueueName) {
        if let Some(queue_state) = self.queue_state(queue)
            && !queue_state.refused.swap(true, Ordering::Relaxed)
        {
            queue_state
                .wakeups()
                .mark(false, &ToLoop(self, &queue_state));
        }
    }
}

/// Returns whether `delta` may affect the scheduler's timers or its decision to start a task.
///
/// This is the case if the number of messages in a waiting state, such as leased or delayed, has
/// changed. The caller checks for ready messages separately.
fn moves_time(delta: &Counts) -> bool {
    // Destructured so that a new field cannot be forgotten here.
    let Counts {
        ready: _,
        in_unit: _,
        bytes: _,
        leased,
        leased_open,
        delayed,
        retrying,
        deferred,
        group_held,
        parked,
    } = *delta;
    leased | leased_open | delayed | retrying | deferred | group_held | parked != 0
}

/// Delivers one queue's change notifications to the scheduler.
struct ToLoop<'a>(&'a ManagerState, &'a Arc<QueueState>);

impl WakeTarget for ToLoop<'_> {
    fn note_time(&self) {
        let (shared, moving) = (self.0, &self.1.moving);
        if moving.marked.load(Ordering::Relaxed) == 0 {
            // Store in the order of reading, so that a reader who sees `marked` has both values.
            let micros = shared.micros();
            moving.marked_micros.store(micros, Ordering::Relaxed);
            moving.marked.store(shared.now().0, Ordering::Relaxed);
        }
    }

    fn list(&self, mut wake: bool) {
        if canary("arrival-wakes-no-loop") {
            wake = false;
        }
        self.0.inbox.ready(Arc::clone(self.1), wake);
    }

    fn wake(&self) {
        self.0.inbox.wake_loop();
    }

    fn are_all_polling(&self) -> bool {
        let polling = self.0.about_to_poll.load(Ordering::SeqCst);
        polling >= self.0.running.load(Ordering::SeqCst)
    }
}
