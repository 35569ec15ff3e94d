//! Limits task records by size and by age, in memory and in the store.
//!
//! The size limit is applied whenever a failed task's record is written. Old records are found
//! periodically by a binary search over the ids, which grow with time, and are dropped in batches.

use oncue_core::time::{Millis, Timestamp};
use oncue_core::unit_of_work::{KeepTasks, Unit};
use oncue_store::StoreError;

use super::context::Context;
use crate::contract::task_record::TaskRecord;

/// Longest time between two checks for old records, milliseconds. A short age shortens it.
const LOOK_PERIOD: Millis = 60_000;

/// When there are more than one unit may drop, the next one comes so soon, milliseconds.
const AGAIN: Millis = 1_000;

/// Bytes of records in memory at most, whatever the store keeps.
const MEMORY_MAX: u64 = 16 << 20;

/// What is kept of task records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retention {
    /// Bytes in the store, and in memory up to 16 MiB.
    pub bytes: u64,
    /// Milliseconds since the start of a task.
    pub age: Millis,
}

impl Default for Retention {
    fn default() -> Self {
        Self {
            bytes: 64 << 20,
            age: 7 * 86_400_000,
        }
    }
}

impl Retention {
    /// Bytes of records in memory.
    pub(crate) fn memory(&self) -> usize {
        usize::try_from(self.bytes.min(MEMORY_MAX)).unwrap_or(usize::MAX)
    }

    /// What stays in the store, of records from the id `from` on.
    pub(crate) fn keep(&self, from: u64) -> Option<KeepTasks> {
        Some(KeepTasks {
            bytes: self.bytes,
            from,
        })
    }
}

/// Enforces the retention policy on task records.
pub(crate) struct RecordRetention {
    pub(crate) policy: Retention,
    pub(crate) next_check: Timestamp,
}

impl RecordRetention {
    /// Drops records that are too old. The work of one call is bounded.
    pub(super) fn prune(&mut self, cx: &mut Context, now: Timestamp) {
        if now < self.next_check {
            return;
        }
        self.next_check = now.after(LOOK_PERIOD.min(self.policy.age / 60));
        let Some(limit) = now.0.checked_sub(self.policy.age).map(Timestamp) else {
            return;
        };
        cx.shared.records.drop_before(limit);
        cx.shared.failures.drop_before(cx.shared.to_wall(limit));
        if cx.catalog.host.store_stopped || cx.catalog.host.draining {
            return;
        }
        match oldest_kept(cx, limit) {
            Ok(Some(from)) => {
                let unit = Unit {
                    keep_tasks: self.policy.keep(from),
                    ..Unit::default()
                };
                cx.commits.submit(unit, None);
                // Until nothing is below it any more.
                self.next_check = now.after(AGAIN);
            }
            Ok(None) => {}
            Err(error) => tracing::warn!(%error, "old task records cannot be read"),
        }
    }
}

/// Returns the lowest id that is young enough to keep, or `None` if no record is too old.
fn oldest_kept(cx: &Context, limit: Timestamp) -> Result<Option<u64>, StoreError> {
    let store = &cx.shared.store;
    let newest_below = |id: u64| store.tasks(Some(id), 1).map(|mut rows| rows.pop());
    // Below `old` all are too old, from `young` on none is.
    let (mut old, mut young) = (0, cx.tasks.next_id.0);
    while old < young {
        let middle = old + (young - old) / 2;
        match newest_below(middle + 1)? {
            // One that cannot be read any more is of no use.
            Some((id, row)) if started(&row).is_some_and(|started| started >= limit) => {
                young = id;
            }
            _ => old = middle + 1,
        }
    }
    Ok(newest_below(old)?.map(|_| old))
}

fn started(row: &[u8]) -> Option<Timestamp> {
    let record = serde_json::from_slice::<TaskRecord>(row);
    record.ok().map(|record| record.started)
}
