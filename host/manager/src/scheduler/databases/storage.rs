//! Tracks failures of a database's disk or files, such as a full disk.
//!
//! Such a failure may affect a single table, so no health check can detect it or its end. The alarm
//! therefore follows the failures that tasks report, and no queue is held.

use oncue_core::names::DatabaseName;
use oncue_core::time::{Millis, Timestamp};

use super::health::ALARM_AFTER;
use crate::queues::databases::MAX_UNCOUNTED;

/// How long after the last failure the problem is considered solved, in milliseconds.
const QUIET_PERIOD: Millis = 120_000;

/// The latest series of storage failures of one database.
#[derive(Default)]
pub(super) struct StorageFailures(Option<Series>);

struct Series {
    first: Timestamp,
    last: Timestamp,
    error: String,
}

impl StorageFailures {
    fn current(&self, now: Timestamp) -> Option<&Series> {
        (self.0.as_ref()).filter(|it| now.since(it.last) < QUIET_PERIOD)
    }

    /// Records a failure, and logs a warning if it is the first of a series.
    pub(super) fn record(&mut self, name: &DatabaseName, error: String, now: Timestamp) {
        let first = self.current(now).map(|it| it.first);
        if first.is_none() {
            tracing::warn!(database = %name, %error,
                "the database's storage has failed; check the server's disk and log");
        }
        self.0 = Some(Series {
            first: first.unwrap_or(now),
            last: now,
            error,
        });
    }

    /// Returns the alarm text, or `None` unless failures have recurred for long enough.
    pub(super) fn alarm(&self, now: Timestamp) -> Option<String> {
        let Series { first, last, error } = self.current(now)?;
        (last.since(*first) >= ALARM_AFTER).then(|| {
            format!(
                "{error}. Check the server's disk and log. Unlike an outage, this counts as a \
                 failed attempt once a message has been interrupted {MAX_UNCOUNTED} times, so \
                 pause the queue if the repair takes long"
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn isolated_failures_raise_no_alarm() {
        let name = DatabaseName::new("ledger").expect("a name");
        let mut failures = StorageFailures::default();
        for now in [Timestamp(0), Timestamp(0).after(QUIET_PERIOD)] {
            failures.record(&name, "full".to_owned(), now);
            assert_eq!(failures.alarm(now.after(ALARM_AFTER)), None);
        }
    }
}
