//! A rate limit for warnings that clients can cause at will.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// The least time between two warnings of one kind.
const PAUSE: Duration = Duration::from_secs(10);

/// When a warning was last written.
#[derive(Debug, Default)]
pub struct Throttle(Mutex<Option<Instant>>);

impl Throttle {
    /// Whether the warning is to be written this time.
    pub fn is_due(&self) -> bool {
        let mut last = self.0.lock();
        let is_due = last.is_none_or(|last| last.elapsed() >= PAUSE);
        if is_due {
            *last = Some(Instant::now());
        }
        is_due
    }
}
