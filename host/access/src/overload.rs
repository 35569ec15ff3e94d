//! Decides when refusals at the host's limits call for the alarm `clients-refused`.
//!
//! A burst that briefly reaches a limit is normal, and clients retry. Refusals that continue mean
//! that clients are locked out, for example by an application that leaks connections.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// How long refusals must continue before the alarm is raised.
const RAISE_AFTER: Duration = Duration::from_secs(30);

/// The time without a refusal that ends a series. It exceeds the usual backoff of a client.
const QUIET_TIME: Duration = Duration::from_secs(120);

/// The number of refusals in a series, at least a second apart, that the alarm needs. Two unrelated
/// bursts therefore do not raise it.
const MIN_REFUSALS: u32 = 4;

/// The recent refusals at each of a host's limits. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Overload(Arc<Mutex<BTreeMap<&'static str, Series>>>);

#[derive(Debug)]
struct Series {
    first: Instant,
    last: Instant,
    count: u32,
    /// The reason for the first refusal. It is not updated, so that the alarm's text is stable.
    reason: String,
}

impl Overload {
    /// Records that a client was refused at the limit named `limit`.
    pub fn note(&self, limit: &'static str, reason: &str) {
        self.note_at(limit, reason, Instant::now());
    }

    fn note_at(&self, limit: &'static str, reason: &str, now: Instant) {
        let mut all = self.0.lock();
        all.retain(|_, series| now.duration_since(series.last) < QUIET_TIME);
        let series = all.entry(limit).or_insert_with(|| Series {
            first: now,
            last: now,
            count: 1,
            reason: reason.to_owned(),
        });
        if now.duration_since(series.last) >= Duration::from_secs(1) {
            (series.last, series.count) = (now, series.count.saturating_add(1));
        }
    }

    /// Returns the reason for the alarm, or `None` if it should not be raised.
    #[must_use]
    pub fn alarm(&self) -> Option<String> {
        self.alarm_at(Instant::now())
    }

    fn alarm_at(&self, now: Instant) -> Option<String> {
        let all = self.0.lock();
        let lasting = all.values().filter(|series| {
            series.count >= MIN_REFUSALS
                && series.last.duration_since(series.first) >= RAISE_AFTER
                && now.duration_since(series.last) < QUIET_TIME
        });
        let reasons: Vec<&str> = lasting.map(|series| &*series.reason).collect();
        (!reasons.is_empty()).then(|| format!("clients keep being refused: {}", reasons.join(". ")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_raised(refusals: &[u64], at: u64) -> bool {
        let (overload, start) = (Overload::default(), Instant::now());
        let time = |seconds| start + Duration::from_secs(seconds);
        for seconds in refusals {
            overload.note_at("connections", "full", time(*seconds));
        }
        overload.alarm_at(time(at)).is_some()
    }

    #[test]
    fn only_continuing_refusals_raise_the_alarm() {
        assert!(is_raised(&[0, 10, 20, 30], 30));
        assert!(is_raised(&[0, 60, 120, 180], 299));
        assert!(!is_raised(&[0, 60, 120, 180], 300));
        assert!(!is_raised(&[0, 1, 2, 3, 29], 60));
        assert!(!is_raised(&[0, 0, 0, 40, 40, 40], 40));
        assert!(!is_raised(&[0, 10, 20, 140, 150], 150));
    }
}
