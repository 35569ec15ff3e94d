//! Detects that this host was suspended, for example by SIGSTOP. A request that is read just
//! afterwards may have waited in its socket for the whole suspension.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// The longest normal gap between two checks.
const MAX_GAP: Duration = Duration::from_secs(5);

/// How long a resumed host may take to read and forward the requests that have waited for it.
const CATCH_UP_TIME: Duration = Duration::from_secs(10);

#[derive(Default)]
pub(super) struct Suspension(Mutex<State>);

#[derive(Default)]
struct State {
    last_check: Option<Instant>,
    /// The start and the end of the last suspension.
    last: Option<(Instant, Instant)>,
}

impl Suspension {
    /// Counts the time since `start` as a suspension, if no check follows soon after it.
    pub(super) fn begin_at(&self, start: Instant) {
        self.0.lock().last_check = Some(start);
    }

    /// Checks for a suspension once per second, until the future is dropped.
    pub(super) async fn watch(&self) {
        loop {
            self.earliest_sending(Instant::now(), Instant::now());
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }

    /// Returns the earliest time at which a request that was read at `arrived` may have been sent.
    pub(super) fn earliest_sending(&self, arrived: Instant, now: Instant) -> Instant {
        let mut state = self.0.lock();
        let previous = state.last_check.replace(now).unwrap_or(now);
        if now.saturating_duration_since(previous) > MAX_GAP {
            let earlier = state
                .last
                .filter(|(_, end)| previous < *end + CATCH_UP_TIME);
            state.last = Some((earlier.map_or(previous, |(began, _)| began), now));
        }
        let recent = state.last.filter(|(_, end)| arrived < *end + CATCH_UP_TIME);
        recent.map_or(arrived, |(began, _)| began.min(arrived))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_that_are_read_soon_after_a_suspension_date_from_its_start() {
        let (suspension, start) = (Suspension::default(), Instant::now());
        let sent = |second| {
            let now = start + Duration::from_secs(second);
            (suspension.earliest_sending(now, now) - start).as_secs()
        };
        let read = [0, 4, 60, 64, 68, 72];
        assert_eq!(read.map(sent), [0, 4, 4, 4, 4, 72]);
    }
}
