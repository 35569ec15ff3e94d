//! The seam to time: the system's clock, and one that a test moves by hand.

#![expect(
    clippy::disallowed_methods,
    reason = "the one place that asks the system"
)]

use std::pin::Pin;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use oncue_core::time::{Millis, Timestamp};
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

/// A timer: ends when its time has gone by.
pub type Sleep<'a> = Pin<Box<dyn Future<Output = ()> + Send + 'a>>;

/// Every clock and timer of the store and the manager.
pub trait Clock: std::fmt::Debug + Send + Sync + 'static {
    /// The wall clock, which may be set at any moment: milliseconds since the Unix epoch.
    fn now(&self) -> Timestamp;

    /// How long this clock has been running, milliseconds, at least 1. Nobody sets it, so it is
    /// what lengths of time go by; it stands still while the machine sleeps.
    fn ran(&self) -> Millis;

    /// A fine clock for measuring, from any beginning.
    fn stopwatch(&self) -> Duration;

    /// Ends when the stopwatch is so much further. The system's needs a tokio runtime.
    fn sleep(&self, time: Duration) -> Sleep<'_>;

    /// How long the machine has been up, where the system tells.
    fn uptime(&self) -> Option<Uptime> {
        None
    }
}

impl dyn Clock {
    /// The result of `work`, or `None` when `limit` is over first.
    pub async fn timeout<T>(&self, limit: Duration, work: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            done = work => Some(done),
            // No timer is made for work that is done at once.
            () = async { self.sleep(limit).await } => None,
        }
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
    #[must_use]
    pub fn since(&self, earlier: &Self) -> Option<Millis> {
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
        let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
        // A clock before 1970 is a broken machine; time zero keeps the manager running on it.
        Timestamp(since.map_or(0, |d| u64::try_from(d.as_millis()).unwrap_or(u64::MAX)))
    }

    fn ran(&self) -> Millis {
        let ran = BEGUN.elapsed().as_millis();
        u64::try_from(ran).unwrap_or(u64::MAX).saturating_add(1)
    }

    fn stopwatch(&self) -> Duration {
        BEGUN.elapsed()
    }

    fn sleep(&self, time: Duration) -> Sleep<'_> {
        Box::pin(tokio::time::sleep(time))
    }

    #[cfg(target_os = "linux")]
    fn uptime(&self) -> Option<Uptime> {
        static BOOT: LazyLock<Option<String>> =
            LazyLock::new(|| std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok());
        let boot = BOOT.as_ref()?.trim().to_owned();
        let up = rustix::time::clock_gettime(rustix::time::ClockId::Boottime);
        let up = Duration::try_from(up).ok()?;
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
    advanced: Notify,
    has_real_timers: bool,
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
            advanced: Notify::new(),
            has_real_timers: false,
        }
    }

    /// The same with the system's stopwatch and timers: for real guests and clients, whose waits
    /// must end although the date stands still.
    #[must_use]
    pub fn with_real_timers(start: Timestamp) -> Self {
        Self {
            has_real_timers: true,
            ..Self::new(start)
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
        self.advanced.notify_waiters();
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

    fn stopwatch(&self) -> Duration {
        match self.has_real_timers {
            true => SystemClock.stopwatch(),
            false => Duration::from_millis(self.ran()),
        }
    }

    fn sleep(&self, time: Duration) -> Sleep<'_> {
        if self.has_real_timers {
            return SystemClock.sleep(time);
        }
        let end = self.stopwatch().saturating_add(time);
        Box::pin(async move {
            loop {
                // Made before the look, so an advance in between is not missed.
                let advanced = self.advanced.notified();
                if self.stopwatch() >= end {
                    return;
                }
                advanced.await;
            }
        })
    }

    fn uptime(&self) -> Option<Uptime> {
        Some(Uptime {
            boot: self.boots.load(Ordering::SeqCst).to_string(),
            millis: self.ran() + self.slept.load(Ordering::SeqCst),
        })
    }
}
