//! Tracks a channel's use by forwarded requests and queue moves. Neither sends a batch, but both
//! leave messages that the receiver can lose in a restore.

use oncue_core::time::{Millis, Timestamp};

/// The minimum time between two comparisons of the channel's ends, in milliseconds.
const INTERVAL: Millis = 30_000;

#[derive(Debug, Default)]
pub(crate) struct Forwarding {
    has_forwarded: bool,
    /// Whether the channel has forwarded since the last comparison became due.
    needs_comparison: bool,
    next_comparison: Timestamp,
}

impl Forwarding {
    pub(crate) fn note_use(&mut self) {
        (self.has_forwarded, self.needs_comparison) = (true, true);
    }

    /// Returns whether the channel has forwarded anything.
    pub(crate) fn has_forwarded(&self) -> bool {
        self.has_forwarded
    }

    /// Returns whether a comparison is due. If so, the caller must start it.
    pub(crate) fn take_due_comparison(&mut self, now: Timestamp) -> bool {
        let is_due = self.needs_comparison && now >= self.next_comparison;
        if is_due {
            (self.needs_comparison, self.next_comparison) = (false, now.after(INTERVAL));
        }
        is_due
    }
}
