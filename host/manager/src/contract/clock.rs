//! The seam to time: the system's clock, and one that a test moves by hand.

use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use oncue_core::time::{Millis, Timestamp};
use serde::{Deserialize, Serialize};

/// The machine's clocks. The manager makes its own time of them: [`super::time`].
pub trait Clock: Send + Sync + 'static {
    /// The wall clock, which may be set at any moment: milliseconds since the Unix epoch.
    fn now(&self) -> Timestamp;

    /// How long this clock has been running, milliseconds, at least 1. Nobody sets it, so it is
    /// what lengths of time go by; it stands still while the machine sleeps.
    fn ran(&self) -> Millis;

    /// How long the machine has been up, where the system tells.
    fn uptime(&self) -> Option<Uptime> {
        None
    }
}

/// A reading of a clock that nobody sets and that goes on between processes and in sleep.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Uptime {
    /// Names one boot of one machine.
    pub boot: String,
    /// Milliseconds since that boot.
    pub millis: Millis,
}

impl Uptime {
    /// Milliseconds since an earlier reading of the same boot.
    pub(crate) fn since(&self, earlier: &Self) -> Option<Millis> {
        let passed = self.millis.checked_sub(earlier.millis);
        passed.filter(|_| self.boot == earlier.boot)
    }
}

/// When the process first asked how long it has been running.
static BEGUN: LazyLock<Instant> = LazyLock::new(Instant::now);

/// The system's clock.
#[derive(Debug, Default)]
pub struct SystemClock;

impl Clock for SystemClock {
    fn now(&self) -> Timestamp {
        #[expect(
            clippy::disallowed_methods,
            reason = "the one place that looks at the system's clock"
        )]
        let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
        // A clock before 1970 is a broken machine; time zero keeps the manager running on it.
        Timestamp(since.map_or(0, |d| u64::try_from(d.as_millis()).unwrap_or(u64::MAX)))
    }

    fn ran(&self) -> Millis {
        let ran = BEGUN.elapsed().as_millis();
        u64::try_from(ran).unwrap_or(u64::MAX).saturating_add(1)
    }

    #[cfg(target_os = "linux")]
    fn uptime(&self) -> Option<Uptime> {
        static BOOT: LazyLock<Option<String>> =
            LazyLock::new(|| std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok());
        let boot = BOOT.as_ref()?.trim().to_owned();
        let up = rustix::time::clock_gettime(rustix::time::ClockId::Boottime);
        let up = std::time::Duration::try_from(up).ok()?;
        let millis = u64::try_from(up.as_millis()).ok()?;
        Some(Uptime { boot, millis })
    }
}

/// A clock that stands still until a test moves it.
#[derive(Debug)]
pub struct ManualClock {
    /// The wall clock less `ran`, wrapping: one write moves both.
    offset: AtomicU64,
    ran: AtomicU64,
    slept: AtomicU64,
    boots: AtomicU64,
}

impl ManualClock {
    /// A clock that shows `start`.
    #[must_use]
    pub fn new(start: Timestamp) -> Self {
        Self {
            offset: AtomicU64::new(start.0.wrapping_sub(1)),
            ran: AtomicU64::new(1),
            slept: AtomicU64::new(0),
            boots: AtomicU64::new(0),
        }
    }

    /// Shows another time, also an earlier one, as when a person sets a clock: none has gone by.
    pub fn set(&self, time: Timestamp) {
        self.offset
            .store(time.0.wrapping_sub(self.ran()), Ordering::SeqCst);
    }

    /// Moves time forward.
    pub fn advance(&self, millis: Millis) {
        self.ran.fetch_add(millis, Ordering::SeqCst);
    }

    /// Time goes by with the machine suspended.
    pub fn suspend(&self, millis: Millis) {
        self.slept.fetch_add(millis, Ordering::SeqCst);
        self.offset.fetch_add(millis, Ordering::SeqCst);
    }

    /// The machine boots again: its uptime says nothing of the time before.
    pub fn reboot(&self) {
        self.boots.fetch_add(1, Ordering::SeqCst);
    }
}

impl Clock for ManualClock {
    fn now(&self) -> Timestamp {
        Timestamp(self.offset.load(Ordering::SeqCst).wrapping_add(self.ran()))
    }

    fn ran(&self) -> Millis {
        self.ran.load(Ordering::SeqCst)
    }

    fn uptime(&self) -> Option<Uptime> {
        Some(Uptime {
            boot: self.boots.load(Ordering::SeqCst).to_string(),
            millis: self.ran() + self.slept.load(Ordering::SeqCst),
        })
    }
}
