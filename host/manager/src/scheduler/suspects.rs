//! Queues that wait their turn after an unclean end.
//!
//! Suspects run one at a time on a host, so that a second crash names its cause, and nothing
//! overtakes them. A task whose queue begins with a suspect finds nothing while another is in
//! flight, and its queue backs off. Here that back-off is ended as soon as the way is free.

use oncue_core::names::QueueName;
use oncue_core::time::{Millis, Timestamp};

use super::main_loop::Manager;

/// Longest time between two turns while a queue waits, milliseconds: that a suspect was settled
/// does not wake the loop.
pub(crate) const LOOK_PERIOD: Millis = 20;

/// How long one suspect holds up the others after a single crash, milliseconds.
const TURN: Millis = 3_000;

/// How long the suspect in flight may still run alone.
#[derive(Clone, Copy, Debug)]
pub(crate) enum SuspectTurn {
    /// None was in flight at the last sweep.
    Free,
    Until(Timestamp),
    /// The host crashed with a suspect in flight: only one that runs alone can be charged.
    Unlimited,
}

impl Manager {
    /// Lets the next suspect start beside one that is slow.
    pub(crate) fn limit_suspect_turn(&mut self, now: Timestamp) {
        self.suspect_turn = match self.suspect_turn {
            SuspectTurn::Unlimited => return,
            _ if !self.shared.store.has_suspect_in_flight() => SuspectTurn::Free,
            SuspectTurn::Free => SuspectTurn::Until(now.after(TURN)),
            SuspectTurn::Until(end) if now < end => return,
            SuspectTurn::Until(_) => {
                self.shared.store.mark_suspects_overdue();
                SuspectTurn::Free
            }
        };
    }

    /// A task got no message although some are ready on its queue.
    pub(crate) fn wait_if_behind_suspect(&mut self, queue: &QueueName) {
        if self.shared.store.has_suspect_in_flight() {
            self.behind_suspect.insert(queue.clone());
        }
    }

    /// Starts the next waiting queue once no suspect is in flight.
    pub(crate) fn admit_next_suspect(&mut self) {
        if self.behind_suspect.is_empty() {
            return;
        }
        if self.shared.store.has_suspect_in_flight() {
            // Its handler may await a reply from a queue that waits for it.
            for target in self.waits.values() {
                if self.behind_suspect.contains(target) {
                    self.make_way(target);
                }
            }
        } else if let Some(queue) = self.behind_suspect.pop_first()
            && let Some(entry) = self.queues.get_mut(&queue)
        {
            entry.gate.clear_hold();
            self.ready.push(&queue);
        }
    }
}
