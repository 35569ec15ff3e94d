//! How long a guest on a worker has waited for the owner, beyond what it chose to. The sandbox
//! leaves that out of `deadline`.

use std::sync::Arc;

use oncue_core::time::Millis;
use parking_lot::Mutex;

use crate::contract::clock::Clock;

/// The waits of one message or unit.
#[derive(Debug)]
pub struct RoundTrips {
    clock: Arc<dyn Clock>,
    waits: Mutex<Waits>,
}

#[derive(Debug, Default)]
struct Waits {
    ended: Millis,
    /// From when on the open one counts, by `Clock::ran`.
    due: Option<Millis>,
}

impl RoundTrips {
    #[must_use]
    pub fn new(clock: Arc<dyn Clock>) -> Self {
        Self {
            clock,
            waits: Mutex::default(),
        }
    }

    /// A question leaves, for whose answer the guest chose to wait so long.
    pub fn begin(&self, chosen: Millis) {
        self.waits.lock().due = Some(self.clock.ran() + chosen);
    }

    /// The wait is over; answers what counts of it.
    pub fn end(&self) -> Millis {
        let mut waits = self.waits.lock();
        let delay = self.since(waits.due.take());
        waits.ended += delay;
        delay
    }

    /// All of them, with the one that is open.
    #[must_use]
    pub fn millis(&self) -> Millis {
        let waits = self.waits.lock();
        waits.ended + self.since(waits.due)
    }

    /// A new message or unit begins.
    pub fn reset(&self) {
        *self.waits.lock() = Waits::default();
    }

    fn since(&self, due: Option<Millis>) -> Millis {
        due.map_or(0, |due| self.clock.ran().saturating_sub(due))
    }
}
