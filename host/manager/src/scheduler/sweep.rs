//! The periodic sweep, which evaluates every queue once per period in random order, in case a
//! notification was lost.
//!
//! A host may have very many queues, most of them idle. The sweep is therefore split into slices of
//! bounded size, and skips a queue that has not changed since it was found idle. This is safe
//! because an empty queue cannot trigger, and its shared state shows every change even if the
//! notification was lost.

use std::sync::Arc;

use oncue_core::backout::{self, Case, Culprit};
use oncue_core::message::MessageId;
use oncue_core::names::QueueName;
use oncue_core::time::{Millis, Timestamp};
use oncue_core::unit_of_work::{Disposition, Settle};
use oncue_store::{Browse, MessageState};

use super::context::Context;
use super::notes::Notes;
use crate::queues::{ManagerState, QueueState};

/// The maximum number of messages to read in one search of a queue for parked messages. A failed
/// message is parked if no backout or dead-letter queue can accept it.
const PARKED_LOOK: usize = 1000;

/// The target number of queues per batch in the scheduler's periodic check of all queues.
///
/// With very many queues, batches grow beyond this size, because they must be at least
/// [`SLICE_GAP`] milliseconds apart.
const SLICE_QUEUES: usize = 1000;

/// The minimum time between two batches of the scheduler's periodic check of all queues, in
/// milliseconds.
const SLICE_GAP: Millis = 10;

/// The state of the sweep, which is the scheduler's periodic check of every queue. The sweep is
/// spread over its period in batches of queues.
pub(crate) struct Sweep {
    /// The time in which every queue is checked once, in milliseconds.
    pub(crate) period: Millis,
    /// The time at which the next batch of queues is to be checked.
    pub(crate) next: Timestamp,
    /// All queues. The current sweep has already visited those before index `at`.
    queue_states: Vec<Arc<QueueState>>,
    at: usize,
    /// Whether every queue has been checked at least once since the host started.
    pub(super) has_finished_round: bool,
}

impl Sweep {
    pub(crate) fn new(period: Millis, now: Timestamp) -> Self {
        let period = period.max(1);
        Self {
            period,
            next: now.after(period),
            queue_states: Vec::new(),
            at: 0,
            has_finished_round: false,
        }
    }

    /// Adds a queue to the sweep. Deleted queues are removed automatically.
    pub(crate) fn add(&mut self, queue_state: Arc<QueueState>) {
        self.queue_states.push(queue_state);
    }

    /// Splits one sweep over all queues into batches. Returns the number of batches and the
    /// interval between them.
    fn slices(&self) -> (usize, Millis) {
        let most = usize::try_from(self.period / SLICE_GAP).unwrap_or(usize::MAX);
        let wanted = self.queue_states.len().div_ceil(SLICE_QUEUES);
        let slices = wanted.clamp(1, most.max(1));
        (slices, self.period / slices as u64)
    }

    /// Returns the size of the next batch in the periodic check of all queues, or `None` if no
    /// batch is due yet. An overdue batch is enlarged to make up for the delay.
    pub(super) fn due(&mut self, now: Timestamp) -> Option<usize> {
        if now < self.next {
            return None;
        }
        let (slices, gap) = self.slices();
        let late = usize::try_from(now.since(self.next) / gap.max(1)).unwrap_or(usize::MAX);
        self.next = now.after(gap);
        let all = self.queue_states.len();
        let due = all.div_ceil(slices).saturating_mul(late.saturating_add(1));
        Some(due.min(all))
    }

    /// Returns whether every queue has been visited in the current pass. If so, also starts a new
    /// pass.
    pub(super) fn finish_round(&mut self) -> bool {
        let is_complete = self.at >= self.queue_states.len();
        if is_complete {
            self.at = 0;
            self.has_finished_round = true;
        }
        is_complete
    }

    /// Returns the next queue to check in the current batch, in random order. Skips queues that
    /// were idle at their last check and have not changed.
    ///
    /// `due` is the remaining batch size. Each visited or skipped queue decrements it.
    #[inline(never)]
    pub(super) fn next_changed(
        &mut self,
        random: &mut fastrand::Rng,
        due: &mut usize,
    ) -> Option<Arc<QueueState>> {
        // Inlining is disabled so that the speed of this loop does not depend on the caller's code.
        for remaining in (0..std::mem::take(due)).rev() {
            let queue_state = self.draw(random)?;
            if !queue_state.is_idle() {
                *due = remaining;
                return Some(Arc::clone(queue_state));
            }
        }
        None
    }

    /// Returns a random queue that has not been checked in the current period.
    #[inline]
    fn draw(&mut self, random: &mut fastrand::Rng) -> Option<&Arc<QueueState>> {
        while self.at < self.queue_states.len() {
            let drawn = random.usize(self.at..self.queue_states.len());
            if self.queue_states.get(drawn).is_some_and(|it| it.is_gone()) {
                self.queue_states.swap_remove(drawn);
                continue;
            }
            self.queue_states.swap(self.at, drawn);
            self.at += 1;
            return self.queue_states.get(self.at - 1);
        }
        None
    }
}

/// Returns some of the parked messages on `queue`. A failed message is parked if no backout or
/// dead-letter queue can accept it.
///
/// Each call examines up to [`PARKED_LOOK`] messages, continuing from a cursor kept in `notes`.
fn some_parked(
    shared: &ManagerState,
    notes: &mut Notes,
    queue: &QueueName,
    now: Timestamp,
) -> Vec<MessageId> {
    // Parked messages sort last, so starting over each time might never reach them.
    let note = notes.note(queue);
    let browse = Browse {
        queue: queue.clone(),
        cursor: note.parked_from.take(),
        max: PARKED_LOOK,
        now,
        ready_only: false,
    };
    let Ok(page) = shared.store.browse(&browse) else {
        return Vec::new();
    };
    note.parked_from = page.next;
    let messages = page.messages.iter();
    messages
        .filter(|browsed| browsed.state == MessageState::Parked)
        .map(|browsed| browsed.message.header.id)
        .collect()
}

/// Moves parked messages to their backout or dead-letter queue, if that queue now has room. A
/// failed message is parked when neither queue can accept it.
pub(super) fn retry_parked(cx: &mut Context, notes: &mut Notes, queue: &QueueName, now: Timestamp) {
    let Some(queue_state) = cx.shared.queue_state(queue) else {
        return;
    };
    let room = crate::queues::dead_letters::room(&cx.shared, &queue_state.attributes.load());
    if cx.catalog.host.store_stopped || !(room.backout_queue || room.dead_letter_queue) {
        return;
    }
    let owner = cx.shared.new_owner();
    let mut settles = Vec::new();
    for id in some_parked(&cx.shared, notes, queue, now) {
        let taken = cx.shared.store.take_any(owner, queue, id);
        let Ok(Some(message)) = taken else { continue };
        let attributes = queue_state.attributes.load();
        let case = Case {
            queue,
            attributes: &attributes,
            attempts: message.attempts,
            culprit: &Culprit::default(),
            room,
            now,
            random: 0,
        };
        let sequence = id.sequence;
        let moved = backout::from_parked(&case).map(|it| backout::inheriting(it, &message));
        match moved.filter(|it| !matches!(it, Disposition::Park(_))) {
            Some(disposition) => {
                cx.shared.metrics.moved(&disposition);
                settles.push(Settle {
                    queue: queue.clone(),
                    sequence,
                    disposition,
                });
            }
            None => cx.shared.store.release(owner, &[(queue.clone(), sequence)]),
        }
    }
    if !settles.is_empty() {
        cx.commits.settle(owner, settles, Vec::new());
    }
}
