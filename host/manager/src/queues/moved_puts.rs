//! Keeps a handler's put from hiding the age of the messages behind it from `trigger-max-wait`.
//!
//! On a queue with its own expiry, such a put takes the time of its commit but keeps the place that
//! it got at the put call. The store reports only the time of a queue's first message, so this
//! module remembers the times of the put calls. It stores nothing, and a restart forgets them.

use oncue_core::time::Timestamp;
use parking_lot::Mutex;

/// The maximum number of remembered puts. Further puts are merged into the last entry, which can
/// only make the trigger fire earlier.
const MAX_PUTS: usize = 256;

#[derive(Clone, Copy, Debug)]
struct MovedPut {
    called: Timestamp,
    committed: Timestamp,
}

/// The puts whose put time was moved, and which may still be on the queue. Both times increase
/// along the list.
#[derive(Debug, Default)]
pub(crate) struct MovedPuts(Mutex<Vec<MovedPut>>);

impl MovedPuts {
    /// Records a put. Call this before its commit, which makes the scheduler check the trigger.
    pub(crate) fn note(&self, called: Timestamp, mut committed: Timestamp) {
        let mut puts = self.0.lock();
        while let Some(covered) = puts.pop_if(|last| last.called >= called) {
            committed = committed.max(covered.committed);
        }
        let is_full = puts.len() >= MAX_PUTS;
        match puts.last_mut() {
            Some(last) if last.committed >= committed => {}
            Some(last) if is_full => last.committed = committed,
            _ => puts.push(MovedPut { called, committed }),
        }
    }

    /// Returns the time from which `trigger-max-wait` counts, given the put time that the store
    /// reports as the oldest. Forgets the puts from before that time, because they hide nothing.
    pub(crate) fn waiting_since(&self, oldest: Timestamp) -> Timestamp {
        let mut puts = self.0.lock();
        let gone = puts.partition_point(|put| put.committed < oldest);
        puts.drain(..gone);
        puts.first().map_or(oldest, |put| put.called.min(oldest))
    }
}
