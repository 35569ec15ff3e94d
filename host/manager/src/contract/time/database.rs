//! The clock of a manager on a shared store. Its wall clock is the database's, so that all owners
//! go by one, however theirs are set.

use std::sync::Arc;
use std::time::Duration;

use oncue_core::time::{Millis, Timestamp};

use crate::contract::clock::{Clock, Sleep, Uptime};
use crate::contract::cluster::Member;

#[derive(Debug)]
pub(crate) struct DatabaseClock {
    pub(crate) machine: Arc<dyn Clock>,
    pub(crate) member: Arc<Member>,
}

impl Clock for DatabaseClock {
    fn now(&self) -> Timestamp {
        self.member
            .database_now()
            .unwrap_or_else(|| self.machine.now())
    }

    fn ran(&self) -> Millis {
        self.machine.ran()
    }

    fn stopwatch(&self) -> Duration {
        self.machine.stopwatch()
    }

    fn sleep(&self, time: Duration) -> Sleep<'_> {
        self.machine.sleep(time)
    }

    /// Comparable within this process only: machines cloned from a snapshot share the boot's name.
    fn uptime(&self) -> Option<Uptime> {
        Some(Uptime {
            boot: self.member.nonce().to_string(),
            millis: self.machine.uptime()?.millis,
        })
    }
}
