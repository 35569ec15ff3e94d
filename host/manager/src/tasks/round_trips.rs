//! Measures how long a guest on a worker has waited for the owner, beyond the waits that it asked
//! for. The sandbox does not count that time against `deadline`.

use std::sync::Arc;

use oncue_core::time::Millis;
use parking_lot::Mutex;

use crate::contract::clock::Clock;

/// The waits during one message or unit.
#[derive(Debug)]
pub struct RoundTrips {
    clock: Arc<dyn Clock>,
    waits: Mutex<Waits>,
}

#[derive(Debug, Default)]
struct Waits {
    ended: Millis,
    /// The time, by `Clock::ran`, from which the current wait counts.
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

    /// Begins a wait. The guest asked to wait for `chosen` milliseconds, which do not count.
    pub fn begin(&self, chosen: Millis) {
        self.waits.lock().due = Some(self.clock.ran() + chosen);
    }

    /// Ends the current wait, and returns the part of it that counts.
    pub fn end(&self) -> Millis {
        let mut waits = self.waits.lock();
        let delay = self.since(waits.due.take());
        waits.ended += delay;
        delay
    }

    /// Returns the total of all waits, including the current one.
    #[must_use]
    pub fn millis(&self) -> Millis {
        let waits = self.waits.lock();
        waits.ended + self.since(waits.due)
    }

    /// Resets the total for a new message or unit.
    pub fn reset(&self) {
        *self.waits.lock() = Waits::default();
    }

    fn since(&self, due: Option<Millis>) -> Millis {
        due.map_or(0, |due| self.clock.ran().saturating_sub(due))
    }
}
