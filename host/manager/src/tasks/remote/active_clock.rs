//! The time by which a worker is judged. It stands still while the owner does: a frozen or
//! overloaded owner has heard nothing, and neither the worker nor a message is to blame for that.

use std::sync::Arc;

use oncue_core::time::Millis;
use parking_lot::Mutex;

use crate::contract::clock::Clock;

pub(super) struct ActiveClock {
    clock: Arc<dyn Clock>,
    /// An owner that runs asks for the time at least so often.
    period: Millis,
    times: Mutex<Times>,
}

struct Times {
    /// By `Clock::ran`.
    last_read: Millis,
    elapsed: Millis,
}

impl ActiveClock {
    pub(super) fn new(clock: Arc<dyn Clock>, period: Millis) -> Self {
        let times = Mutex::new(Times {
            last_read: clock.ran(),
            elapsed: 0,
        });
        Self {
            clock,
            period,
            times,
        }
    }

    /// For how long the owner has listened.
    pub(super) fn now(&self) -> Millis {
        let mut times = self.times.lock();
        let ran = self.clock.ran();
        let gap = ran.saturating_sub(std::mem::replace(&mut times.last_read, ran));
        times.elapsed += gap.min(2 * self.period);
        times.elapsed
    }
}
