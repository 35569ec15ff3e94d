//! Estimates how long a client's frames may have waited in the socket because the connection had
//! stopped reading. A retry that waits too long can miss its idempotency key.
//!
//! The methods take the clock as a function, because most calls need not read it.

use std::time::Duration;

use tokio::time::Instant;

/// The longest wait that is ordinary back pressure.
const SHORT: Duration = Duration::from_secs(5);

/// How long a connection may take to read the frames that have waited during a long pause.
const CATCH_UP_TIME: Duration = Duration::from_secs(10);

/// The longest gap between two pauses for the rate limit that belong to one backlog.
const RATE_GAP: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct InputDelay {
    /// The start of the current pause, and whether the rate limit has caused it.
    pause: Option<(Instant, bool)>,
    /// The start of the last backlog, and the time by which it should have been read.
    backlog: Option<(Instant, Instant)>,
    /// Whether only the rate limit has caused that backlog.
    is_throttled_only: bool,
}

impl InputDelay {
    /// Records that the connection has stopped reading, unless it was paused already.
    pub(super) fn pause(&mut self, is_rate_limit: bool, now: impl Fn() -> Instant) {
        (self.pause).get_or_insert_with(|| (now(), is_rate_limit));
    }

    /// Records that the connection is about to process a frame.
    pub(super) fn resume(&mut self, now: impl Fn() -> Instant) {
        let Some((since, is_rate_limit)) = self.pause.take() else {
            return;
        };
        let now = now();
        let lasts = match (now - since > SHORT, is_rate_limit) {
            (true, _) => CATCH_UP_TIME,
            (false, true) => RATE_GAP,
            (false, false) => return,
        };
        let earlier = self.backlog.filter(|(_, end)| since < *end);
        self.is_throttled_only = lasts == RATE_GAP && (earlier.is_none() || self.is_throttled_only);
        let (began, end) = earlier.unwrap_or((since, now));
        self.backlog = Some((began, end.max(now + lasts)));
    }

    /// Records that the socket was empty, which ends a backlog behind the rate limit. After a long
    /// pause, the client's own buffer may still hold old frames.
    pub(super) fn note_drained(&mut self) {
        if self.is_throttled_only {
            self.backlog = None;
        }
    }

    /// Returns how long the current frame may have waited, if that is unusually long.
    pub(super) fn wait(&mut self, now: impl Fn() -> Instant) -> Option<Duration> {
        self.backlog.take_if(|(_, end)| *end <= now());
        let (began, _) = self.backlog?;
        Some(now() - began).filter(|wait| *wait > SHORT)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wait_after(pauses: u32, millis: u64, is_rate_limit: bool) -> Option<u64> {
        let (mut delay, mut now) = (InputDelay::default(), Instant::now());
        for _ in 0..pauses {
            delay.pause(is_rate_limit, || now);
            now += Duration::from_millis(millis);
            delay.resume(|| now);
        }
        let wait = delay.wait(|| now);
        delay.note_drained();
        assert_eq!(delay.wait(|| now), wait.filter(|_| !is_rate_limit));
        assert_eq!(delay.wait(|| now + CATCH_UP_TIME), None);
        wait.map(|it| it.as_secs())
    }

    #[test]
    fn only_long_pauses_and_rate_limits_delay_frames() {
        assert_eq!(wait_after(2, 40_000, false), Some(80));
        assert_eq!(wait_after(100, 200, true), Some(20));
        assert_eq!(wait_after(100, 200, false), None);
        assert_eq!(wait_after(10, 200, true), None);
    }
}
