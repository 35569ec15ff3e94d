//! Polls for a condition with a timeout. This is the only place where an end-to-end test may sleep.

use std::time::{Duration, Instant};

/// The timeout for a condition, which is far longer than any condition takes on a busy machine.
const BOUND: Duration = Duration::from_secs(120);

/// The interval at which a condition is polled.
const PAUSE: Duration = Duration::from_millis(20);

/// Waits until `condition` returns true, and fails the test if that takes too long.
pub fn until(what: &str, condition: impl FnMut() -> bool) {
    assert!(
        holds_within(BOUND, condition),
        "waited {BOUND:?} in vain for {what}"
    );
}

/// Returns whether `condition` became true within `bound`.
pub fn holds_within(bound: Duration, mut condition: impl FnMut() -> bool) -> bool {
    let start = Instant::now();
    loop {
        if condition() {
            return true;
        }
        if start.elapsed() > bound {
            return false;
        }
        std::thread::sleep(PAUSE);
    }
}
