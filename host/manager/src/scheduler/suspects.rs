//! Queues that wait their turn after an unclean end.
//!
//! Suspects run one at a time on a host, so that a second crash names its cause, and nothing
//! overtakes them. A task whose queue begins with a suspect finds nothing while another is in
//! flight, and its queue backs off. Here that back-off is ended as soon as the way is free.

use oncue_core::names::QueueName;
use oncue_core::time::Millis;

use super::main_loop::Manager;

/// Longest time between two turns while a queue waits, milliseconds: that a suspect was settled
/// does not wake the loop.
pub(crate) const LOOK_PERIOD: Millis = 20;

impl Manager {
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
