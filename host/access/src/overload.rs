//! Decides when refusals at the host's limits call for the alarm `clients-refused`.
//!
//! A burst that briefly reaches a limit is normal, and clients retry. Refusals that continue mean
//! that clients are locked out, for example by an application that leaks connections.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::quota::Holder;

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

/// The maximum number of locked-out clients that are tracked for one limit.
const MAX_LOCKOUTS: usize = 64;

/// A test of whether a limit would still refuse a client.
type Probe = Box<dyn Fn() -> bool + Send>;

struct Series {
    first: Instant,
    last: Instant,
    count: u32,
    /// The reason for the first refusal. It is not updated, so that the alarm's text is stable.
    reason: String,
    /// The refused clients for which every check since has found the limit exhausted.
    lockouts: HashMap<Holder, Probe>,
}

impl std::fmt::Debug for Series {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(&self.reason)
    }
}

impl Series {
    fn note(&mut self, now: Instant) {
        if now.duration_since(self.last) >= Duration::from_secs(1) {
            (self.last, self.count) = (now, self.count.saturating_add(1));
        }
    }
}

impl Overload {
    /// Records that a client was refused at the limit named `limit`.
    pub fn note(&self, limit: &'static str, reason: &str) {
        self.note_at(limit, reason, Instant::now());
    }

    /// Like [`Self::note`], but the refusal counts as continuing while `is_exhausted` returns true,
    /// because `client` may retry only rarely.
    pub fn note_lockout(
        &self,
        limit: &'static str,
        reason: &str,
        client: Holder,
        is_exhausted: impl Fn() -> bool + Send + 'static,
    ) {
        self.note(limit, reason);
        let mut all = self.0.lock();
        if let Some(series) = all
            .get_mut(limit)
            .filter(|it| it.lockouts.len() < MAX_LOCKOUTS)
        {
            series.lockouts.insert(client, Box::new(is_exhausted));
        }
    }

    fn note_at(&self, limit: &'static str, reason: &str, now: Instant) {
        let mut all = self.0.lock();
        all.retain(|_, series| now.duration_since(series.last) < QUIET_TIME);
        let series = all.entry(limit).or_insert_with(|| Series {
            first: now,
            last: now,
            count: 1,
            reason: reason.to_owned(),
            lockouts: HashMap::new(),
        });
        series.note(now);
    }

    /// Returns the reason for the alarm, or `None` if it should not be raised. Call this about
    /// once per second.
    #[must_use]
    pub fn alarm(&self) -> Option<String> {
        self.alarm_at(Instant::now())
    }

    fn alarm_at(&self, now: Instant) -> Option<String> {
        let mut all = self.0.lock();
        for series in all.values_mut() {
            series.lockouts.retain(|_, is_exhausted| is_exhausted());
            if !series.lockouts.is_empty() {
                series.note(now);
            }
        }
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
    fn one_refusal_raises_the_alarm_while_the_pool_stays_exhausted() {
        let (overload, start) = (Overload::default(), Instant::now());
        let pool = crate::quota::Pool::new(1, "connections", None, &overload);
        let holder = Holder::default();
        let leaked = pool.take_one(holder).expect("room");
        assert!(pool.take_one(holder).is_err());
        overload.note_lockout("connections", "full", Holder::named("other"), || false);
        let is_raised = |seconds| overload.alarm_at(start + Duration::from_secs(seconds));
        let raised = (1..600).filter_map(is_raised).count();
        assert!((500..590).contains(&raised), "{raised}");
        drop(leaked);
        assert_eq!((600..800).map(is_raised).next_back(), Some(None));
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
