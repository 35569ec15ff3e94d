//! The backstop: every queue is asked once a period, in a random order, whatever was or was not
//! heard of it.
//!
//! A host may have very many queues, most of them idle. So the period is gone through in slices,
//! each a bounded piece of one turn, and a queue that was found idle is passed over at the cost of
//! a look at its state: with nothing on it the rule cannot fire, whatever else has changed, and its
//! state shows every change, also one whose event was lost.

use std::sync::Arc;

use oncue_core::backout::{self, Case, Culprit};
use oncue_core::canary::canary;
use oncue_core::message::MessageId;
use oncue_core::names::QueueName;
use oncue_core::time::{Millis, Timestamp};
use oncue_core::unit_of_work::{Settle, Unit};
use oncue_store::{Browse, MessageState};

use super::main_loop::Manager;
use crate::queues::QueueState;

/// Messages looked at for parked ones, per queue and sweep.
const PARKED_LOOK: usize = 1000;

/// Queues of one slice, unless slices would come too fast.
const SLICE_QUEUES: usize = 1000;

/// Least time between two slices, in milliseconds.
const SLICE_GAP: Millis = 10;

/// Where the sweep is.
pub(crate) struct Sweep {
    /// How long it takes to look at every queue, milliseconds.
    pub(crate) period: Millis,
    /// When the next slice is due.
    pub(crate) next: Timestamp,
    /// Those before `at` have had their turn in this period.
    queue_states: Vec<Arc<QueueState>>,
    at: usize,
}

impl Sweep {
    pub(crate) fn new(period: Millis, now: Timestamp) -> Self {
        let period = period.max(1);
        Self {
            period,
            next: now.after(period),
            queue_states: Vec::new(),
            at: 0,
        }
    }

    /// Takes in a queue. One that is deleted is left out by itself.
    pub(crate) fn add(&mut self, queue_state: Arc<QueueState>) {
        self.queue_states.push(queue_state);
    }

    /// How many slices a period has, and the time between two of them.
    fn slices(&self) -> (usize, Millis) {
        let most = usize::try_from(self.period / SLICE_GAP).unwrap_or(usize::MAX);
        let slices = self
            .queue_states
            .len()
            .div_ceil(SLICE_QUEUES)
            .clamp(1, most.max(1));
        (slices, self.period / slices as u64)
    }

    /// How many queues are due now; none before the next slice is. A late one takes over what those
    /// that it has delayed would have done.
    fn due(&mut self, now: Timestamp) -> Option<usize> {
        if now < self.next {
            return None;
        }
        let (slices, gap) = self.slices();
        let late = usize::try_from(now.since(self.next) / gap.max(1)).unwrap_or(usize::MAX);
        self.next = now.after(gap);
        let slice = self.queue_states.len().div_ceil(slices);
        Some(
            slice
                .saturating_mul(late.saturating_add(1))
                .min(self.queue_states.len()),
        )
    }

    /// The next queue, drawn from those that have not had their turn.
    #[inline]
    fn draw(&mut self, random: &mut fastrand::Rng) -> Option<&Arc<QueueState>> {
        while self.at < self.queue_states.len() {
            let drawn = random.usize(self.at..self.queue_states.len());
            if self
                .queue_states
                .get(drawn)
                .is_some_and(|queue_state| queue_state.is_gone())
            {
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

impl Manager {
    /// Takes the gathered change of the queues whose turn it is and has them asked; tries parked
    /// messages again. True when every queue has had its turn.
    pub(crate) fn sweep(&mut self, now: Timestamp) -> bool {
        let Some(due) = self.sweep.due(now) else {
            return false;
        };
        for _ in 0..due {
            let Some(queue_state) = self.sweep.draw(&mut self.random) else {
                break;
            };
            if !queue_state.is_idle() {
                let queue_state = Arc::clone(queue_state);
                self.sweep_one(&queue_state, now);
            }
        }
        let all = self.sweep.at >= self.sweep.queue_states.len();
        if all {
            self.sweep.at = 0;
            self.check_idle_stalls(now);
            self.check_dead_letter_alarms(now);
            self.check_alarm_delivery(now);
        }
        all
    }

    fn sweep_one(&mut self, queue_state: &Arc<QueueState>, now: Timestamp) {
        self.absorb(queue_state, now);
        if !self.host.draining && !canary("sweep-checks-no-alarms") {
            self.check_alarms(&queue_state.name, now);
            self.check_progress(queue_state, now);
        }
        self.alarms.dead_letters.watch(&queue_state.name);
        self.ready.push(&queue_state.name);
        let Some(entry) = self.queues.get_mut(&queue_state.name) else {
            return;
        };
        if entry.counts.counted(0) > 0 && (entry.waiting_inputs > 0 || entry.gate.running() > 0) {
            // A get may wait behind a suspect whose turn has come, and no arrival tells it.
            queue_state.arrivals.notify_waiters();
        }
        if entry.is_idle() {
            entry.counts.trim();
            queue_state.rest();
        } else if entry.attributes.home_elsewhere(&self.shared.name).is_some() {
            self.relay_strays(&queue_state.name);
        } else if entry.counts.parked > 0 && self.shared.check_no_move(&entry.name).is_ok() {
            self.retry_parked(&queue_state.name, now);
        }
    }

    /// Parked messages among the next [`PARKED_LOOK`] of a queue. They stand behind all others, so
    /// each sweep goes on where the one before stopped.
    fn some_parked(&mut self, queue: &QueueName, now: Timestamp) -> Vec<MessageId> {
        let note = self.notes.entry(queue.clone()).or_default();
        let browse = Browse {
            queue: queue.clone(),
            cursor: note.parked_from.take(),
            max: PARKED_LOOK,
            now,
            ready_only: false,
        };
        let Ok(page) = self.shared.store.browse(&browse) else {
            return Vec::new();
        };
        note.parked_from = page.next;
        let messages = page.messages.iter();
        messages
            .filter(|browsed| browsed.state == MessageState::Parked)
            .map(|browsed| browsed.message.header.id)
            .collect()
    }

    /// Moves parked messages to where they belong, if something can take them now.
    fn retry_parked(&mut self, queue: &QueueName, now: Timestamp) {
        let Some(queue_state) = self.shared.queue_state(queue) else {
            return;
        };
        let room = crate::queues::dead_letters::room(&self.shared, &queue_state.attributes.load());
        if self.host.store_stopped || !(room.backout_queue || room.dead_letter_queue) {
            return;
        }
        let owner = self.shared.new_owner();
        let mut settles = Vec::new();
        for id in self.some_parked(queue, now) {
            let taken = self.shared.store.take_any(owner, queue, id);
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
            match backout::from_parked(&case) {
                Some(disposition) => {
                    self.shared.metrics.moved(&disposition);
                    settles.push(Settle {
                        queue: queue.clone(),
                        sequence,
                        disposition,
                    });
                }
                None => self
                    .shared
                    .store
                    .release(owner, &[(queue.clone(), sequence)]),
            }
        }
        if settles.is_empty() {
            return;
        }
        let places = settles
            .iter()
            .map(|s| (s.queue.clone(), s.sequence))
            .collect();
        let unit = Unit {
            owner: Some(owner),
            settles,
            ..Unit::default()
        };
        self.submit(unit, Some((owner, places)));
    }
}
