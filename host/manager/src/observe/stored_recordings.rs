//! Recordings in the store: one more field in the row of a failed task. So they are durable with
//! the failure's own commit, and are dropped with the record, by its bounds of age and bytes.

use std::collections::VecDeque;

use bytes::Bytes;
use oncue_core::unit_of_work::TaskRow;
use serde::Deserialize;

use crate::contract::recording::Recording;
use crate::contract::task_record::TaskRecord;

/// Bytes of the recordings in one row.
pub(crate) const MAX_BYTES: usize = 256 << 10;

/// The last recordings of a task, each as JSON.
#[derive(Debug, Default)]
pub(crate) struct StoredRecordings(VecDeque<Bytes>);

impl StoredRecordings {
    /// Adds one unless it is too large by itself; the oldest make room.
    pub(crate) fn add(&mut self, json: Bytes) {
        if json.len() <= MAX_BYTES {
            self.0.push_back(json);
        }
        while self.0.iter().map(Bytes::len).sum::<usize>() > MAX_BYTES {
            self.0.pop_front();
        }
    }

    /// The row of a task that has ended.
    pub(crate) fn row(&self, record: &TaskRecord) -> Option<TaskRow> {
        row(record, self.0.iter())
    }

    /// The row of a task that goes on. It is written at each failure, so it is kept short.
    pub(crate) fn row_with_last(&self, record: &TaskRecord) -> Option<TaskRow> {
        row(record, self.0.back().into_iter())
    }
}

fn row<'a>(record: &TaskRecord, recordings: impl Iterator<Item = &'a Bytes>) -> Option<TaskRow> {
    let mut value = serde_json::to_vec(record).ok()?;
    let recordings: Vec<&[u8]> = recordings.map(|json| &json[..]).collect();
    if !recordings.is_empty() {
        // In place of the closing brace: the manager's loop must not parse them to add them.
        value.pop();
        value.extend_from_slice(b",\"recordings\":[");
        value.extend(recordings.join(&b','));
        value.extend_from_slice(b"]}");
    }
    Some(TaskRow {
        id: record.id.0,
        value: value.into(),
    })
}

/// The recordings in a row, the oldest first.
pub(crate) fn read(row: &[u8]) -> Vec<Recording> {
    #[derive(Deserialize)]
    struct Row {
        recordings: Vec<Recording>,
    }
    serde_json::from_slice(row).map_or(Vec::new(), |row: Row| row.recordings)
}
