//! Claims messages whose delay, lease or lifetime has ended.

use super::entry::Location;
use super::{Claimed, KEYS_FORGOTTEN_PER_CLAIM, Model, Over};
use crate::message::Sequence;
use crate::names::QueueName;
use crate::time::Timestamp;
use crate::unit_of_work::OwnerId;

impl Model {
    /// Takes up to `max` messages whose delay, lease or time to live has ended by `now`, earliest
    /// first. `owner` holds the returned messages until it settles or releases them.
    ///
    /// Each call also cleans up expired idempotency keys.
    pub fn claim_due(&mut self, owner: OwnerId, now: Timestamp, max: usize) -> Vec<Claimed> {
        self.forget_keys(now);
        let mut claimed = Vec::new();
        while claimed.len() < max
            && let Some(((time, sequence), queue)) = self.due.first_key_value()
            && *time <= now
        {
            let (queue, sequence) = (queue.clone(), *sequence);
            let over = self.over(&queue, sequence, now);
            let message = self.hand_out(&queue, sequence, owner);
            claimed.push((queue, message, over));
        }
        claimed
    }

    /// Returns the earliest time at which any message's delay, lease or lifetime ends.
    #[must_use]
    pub fn next_due(&self) -> Option<Timestamp> {
        self.due.first_key_value().map(|((time, _), _)| *time)
    }

    fn over(&self, queue: &QueueName, sequence: Sequence, now: Timestamp) -> Over {
        let entry = self.queues[queue].entry(sequence);
        match entry.location {
            Location::Leased { .. } if entry.has_expired(now) => Over::LeaseAndExpiry,
            _ if entry.has_expired(now) => Over::Expiry,
            Location::Waiting(wait, _) => Over::Wait(wait),
            Location::Leased { .. } => Over::Lease,
            Location::Free | Location::Parked => {
                unreachable!("a free or parked message becomes due only when it expires")
            }
        }
    }

    fn forget_keys(&mut self, now: Timestamp) {
        for _ in 0..KEYS_FORGOTTEN_PER_CLAIM {
            match self.key_ends.first() {
                Some((until, _, _)) if *until <= now => {}
                _ => return,
            }
            let Some((until, queue, key)) = self.key_ends.pop_first() else {
                return;
            };
            // The key may have been reused since, or its queue recreated. It then has a later
            // expiry.
            if let Some(contents) = self.queues.get_mut(&queue)
                && contents
                    .keys
                    .get(&key)
                    .is_some_and(|known| known.until == until)
            {
                contents.keys.remove(&key);
            }
        }
    }
}
