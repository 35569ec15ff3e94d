//! Lists task records, combining running tasks, recent tasks in memory and older failed tasks in
//! the store.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;

use oncue_core::code::Code;
use oncue_core::names::QueueName;
use oncue_core::outcome::Outcome;

use super::handle::Tasks;
use crate::contract::command::Command;
use crate::contract::error::ApiError;
use crate::contract::status::VisibleQueues;
use crate::contract::task::TaskId;
use crate::contract::task_record::{RunningTasks, TaskRecord};

/// The maximum number of task records in one response.
pub const MAX_TASKS: usize = 1000;

/// The number of task records that are read from the store at a time.
const ROWS: usize = 100;

/// Selects the task records to list.
#[derive(Clone, Debug, Default)]
pub struct TaskFilter {
    /// The queues whose tasks the caller is allowed to see.
    pub seen: VisibleQueues,
    /// Selects only tasks of this queue.
    pub queue: Option<QueueName>,
    /// Selects only tasks with this outcome.
    pub outcome: Option<Outcome>,
    /// Selects only tasks that failed.
    pub failed: bool,
    /// Selects only tasks that started before this task.
    pub before: Option<TaskId>,
    /// The maximum number of records to return. 0 means [`MAX_TASKS`].
    pub max: usize,
}

impl TaskFilter {
    fn wants(&self, record: &TaskRecord) -> bool {
        let of_queue = |queue: &QueueName| record.queue == *queue;
        let with_outcome = |outcome| record.outcome == Some(outcome);
        self.queue.as_ref().is_none_or(of_queue)
            && self.outcome.is_none_or(with_outcome)
            && (!self.failed || record.has_failed())
            && self.before.is_none_or(|before| record.id < before)
            && self.seen.has(&record.queue)
    }

    fn max(&self) -> usize {
        match self.max {
            0 => MAX_TASKS,
            max => max.min(MAX_TASKS),
        }
    }
}

impl Tasks<'_> {
    /// Returns task records, newest first. The list covers running tasks, recently ended tasks and
    /// older failed tasks. A page with fewer records than requested is the last page.
    ///
    /// # Errors
    /// The store could not be read.
    pub async fn list(self, filter: TaskFilter) -> Result<Vec<TaskRecord>, ApiError> {
        let max = filter.max();
        let running = self.running_tasks().await?;
        let recent = self.shared.records.newest_first();
        let known = running.records.into_iter().map(Arc::new).chain(recent);
        // Sort by id, because tasks do not end in the order in which they started.
        let mut found = BTreeMap::new();
        // Prefer records in memory, because a stored record may be the partial one from the
        // failure's commit.
        let mut in_memory = HashSet::new();
        for record in known {
            in_memory.insert(record.id);
            if filter.wants(&record) {
                found.insert(Reverse(record.id), record);
            }
        }
        let mut before = filter.before.unwrap_or(running.next).min(running.next).0;
        // Add the failed tasks that are only in the store. Their ids may lie between those in
        // memory.
        loop {
            let floor = found.keys().nth(max - 1).map(|Reverse(id)| id.0);
            if floor.is_some_and(|floor| before <= floor) {
                break;
            }
            let rows = self.shared.store.tasks(Some(before), ROWS)?;
            let Some((last, _)) = rows.last() else {
                break;
            };
            before = *last;
            for record in rows.iter().filter_map(|(_, row)| read(row)) {
                if filter.wants(&record) && !in_memory.contains(&record.id) {
                    found.insert(Reverse(record.id), Arc::new(record));
                }
            }
            // Yield, because many rows may not match the filter.
            tokio::task::yield_now().await;
        }
        let found = found.into_values().take(max);
        let records = found.map(Arc::unwrap_or_clone).collect();
        Ok(self.shared.to_wall(records))
    }

    /// Returns one task's record.
    ///
    /// # Errors
    /// `unknown-task`.
    pub async fn get(self, id: TaskId) -> Result<TaskRecord, ApiError> {
        let record = self.find_task(id).await?;
        Ok(self.shared.to_wall(record))
    }

    /// Returns the running tasks. Also waits until the records of tasks that have just ended are
    /// saved, so that a listing misses no task.
    async fn running_tasks(self) -> Result<RunningTasks, ApiError> {
        let running = self.ask(Command::Running).await?;
        if running.is_any_ending {
            self.ask(Command::Running).await?;
        }
        Ok(running)
    }

    async fn find_task(self, id: TaskId) -> Result<TaskRecord, ApiError> {
        let recent = || self.shared.records.find(id).map(Arc::unwrap_or_clone);
        if let Some(record) = recent() {
            return Ok(record);
        }
        let mut running = self.running_tasks().await?.records.into_iter();
        if let Some(record) = recent().or_else(|| running.find(|record| record.id == id)) {
            return Ok(record);
        }
        let mut rows = self.shared.store.tasks(Some(id.0.saturating_add(1)), 1)?;
        let row = rows.pop_if(|(found, _)| *found == id.0);
        row.and_then(|(_, row)| read(&row)).ok_or_else(|| {
            let text = format!(
                "task {id} is not known; old task records are deleted, so choose one from \
                     \"oncue tasks\""
            );
            ApiError::new(Code::UnknownTask, text)
        })
    }
}

fn read(row: &[u8]) -> Option<TaskRecord> {
    serde_json::from_slice(row).ok()
}
