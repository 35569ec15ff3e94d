//! Recent task records in memory, bounded by bytes.

use std::collections::VecDeque;
use std::sync::Arc;

use oncue_core::time::Timestamp;
use parking_lot::Mutex;

use crate::contract::task::TaskId;
use crate::contract::task_record::TaskRecord;

/// Recent task records in memory, bounded by bytes.
#[derive(Debug)]
pub struct Records {
    bound: usize,
    kept: Mutex<(VecDeque<Arc<TaskRecord>>, usize)>,
}

impl Records {
    /// Keeps up to `bound` bytes of records.
    #[must_use]
    pub fn new(bound: usize) -> Self {
        Self {
            bound,
            kept: Mutex::new((VecDeque::new(), 0)),
        }
    }

    /// Adds a record and returns a shared reference to it. Evicts the oldest records if the size
    /// limit is exceeded.
    pub fn add(&self, record: TaskRecord) -> Arc<TaskRecord> {
        let record = Arc::new(record);
        let mut kept = self.kept.lock();
        kept.1 += size(&record);
        kept.0.push_back(Arc::clone(&record));
        while kept.1 > self.bound && kept.0.len() > 1 {
            if let Some(old) = kept.0.pop_front() {
                kept.1 -= size(&old);
            }
        }
        record
    }

    /// Drops the records of tasks that started before `limit`. Records are in the order in which
    /// the tasks ended, so an old one can be anywhere.
    pub fn drop_before(&self, limit: Timestamp) {
        let (records, bytes) = &mut *self.kept.lock();
        records.retain(|record| {
            let is_old = record.started < limit;
            if is_old {
                *bytes -= size(record);
            }
            !is_old
        });
    }

    /// Returns all records, newest first.
    #[must_use]
    pub fn newest_first(&self) -> Vec<Arc<TaskRecord>> {
        self.kept.lock().0.iter().rev().cloned().collect()
    }

    /// Returns the record of a task, if it is still in memory.
    #[must_use]
    pub fn find(&self, id: TaskId) -> Option<Arc<TaskRecord>> {
        self.kept
            .lock()
            .0
            .iter()
            .rev()
            .find(|record| record.id == id)
            .cloned()
    }
}

/// Estimates a record's size in bytes, as the length of its strings plus a fixed overhead.
fn size(record: &TaskRecord) -> usize {
    let texts = record.cost.log_tail.len()
        + record.detail.as_ref().map_or(0, String::len)
        + record.backtrace.as_ref().map_or(0, String::len);
    let messages: usize = record
        .messages
        .iter()
        .map(|m| 64 + m.detail.as_ref().map_or(0, String::len))
        .sum();
    512 + texts + messages
}
