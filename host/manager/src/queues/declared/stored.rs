//! The stored form of a declaration, and the mark in it that lets a restart finish a deletion.
//!
//! A mark is submitted before its queue is hidden. The store commits in order, so a commit that
//! skips the queue completes after the mark.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::task::Poll;

use oncue_core::declared::Declaration;
use oncue_core::message::Sequence;
use oncue_core::names::QueueName;
use oncue_core::unit_of_work::{RecordChange, RecordKind, Unit};
use oncue_store::Commit;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::DeclaredQueue;
use crate::queues::{ManagerState, QueueState};

/// The key prefix for stored queue declarations. The queue's name follows it.
pub(crate) const ROW_PREFIX: &str = "declared/";

/// A client's queue declaration, as saved in the store.
#[derive(Serialize, Deserialize)]
pub(crate) struct DeclaredRow {
    pub(crate) declaration: Declaration,
    pub(crate) token: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) deletion: Option<DeletionMark>,
}

/// Records that a queue's deletion has begun.
#[derive(Serialize, Deserialize)]
pub(crate) struct DeletionMark {
    /// The messages that the deletion may destroy. All others are dead-lettered. `None` allows all
    /// of them to be destroyed.
    ///
    /// See [`DeclaredQueue::deletable`].
    pub(crate) deletable: Option<Vec<Sequence>>,
    /// The newest message that the deletion must save, because a consumer may have rejected it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) unsettled: Option<Sequence>,
}

pub(crate) fn row_name(queue: &QueueName) -> String {
    format!("{ROW_PREFIX}{queue}")
}

/// The pending write of each queue's deletion marker. The marker lets recovery finish a deletion
/// that a crash interrupted.
#[derive(Debug, Default)]
pub(super) struct PendingMarks(Mutex<BTreeMap<QueueName, Commit>>);

impl ManagerState {
    /// Marks a queue for deletion and hides it. Returns whether the queue was already marked.
    pub(super) fn mark_deleting(&self, queue: &QueueState, declared: &DeclaredQueue) -> bool {
        let mut marks = self.declared.marks.0.lock();
        // A restart deletes a non-durable queue anyway.
        if declared.declaration.durable && !queue.is_deleting() && !queue.is_gone() {
            marks.insert(queue.name.clone(), self.submit_mark(&queue.name, declared));
        }
        declared.is_deleting.swap(true, Ordering::SeqCst)
    }

    /// Returns whether any queue deletion is visible to clients but could still be undone by a
    /// crash.
    ///
    /// If so, a request must wait for a commit before replying, and submit an empty one if
    /// necessary. Commits complete in order, so this makes the deletion durable.
    pub(crate) fn has_pending_deletion_mark(&self) -> bool {
        !self.declared.marks.0.lock().is_empty()
    }

    /// Checks whether the start of the deletion of `queue` has been saved to the store, and retries
    /// the write if it failed.
    pub(crate) fn poll_deletion_mark(&self, queue: &QueueState) {
        let mut marks = self.declared.marks.0.lock();
        if let Some(declared) = &queue.declared
            && let Some(mut commit) = marks.remove(&queue.name)
        {
            let pending = match self.inbox.poll(&mut commit) {
                Poll::Ready(Ok(_)) => return,
                Poll::Ready(Err(_)) => self.submit_mark(&queue.name, declared),
                Poll::Pending => commit,
            };
            marks.insert(queue.name.clone(), pending);
        }
    }

    /// Cleans up the deletion marker of `queue`. Call this once the queue is gone.
    ///
    /// Set `is_overtaken` if another command deleted the queue first.
    pub(crate) fn forget_deletion_mark(&self, queue: &QueueState, is_overtaken: bool) {
        // In that race, the marker may have been written after the queue was removed. Delete it
        // from the store, so that it cannot affect a new queue with the same name.
        self.declared.marks.0.lock().remove(&queue.name);
        if is_overtaken && queue.is_deleting() {
            drop(self.submit_declared_row(&queue.name, None));
        }
    }

    fn submit_mark(&self, queue: &QueueName, declared: &DeclaredQueue) -> Commit {
        let deletable = declared.deletable.get().cloned();
        let row = DeclaredRow {
            declaration: declared.declaration.clone(),
            token: declared.token.clone(),
            deletion: Some(DeletionMark {
                deletable,
                unsettled: declared.unsettled.newest(),
            }),
        };
        self.submit_declared_row(queue, Some(&row))
    }

    fn submit_declared_row(&self, queue: &QueueName, row: Option<&DeclaredRow>) -> Commit {
        let change = RecordChange {
            kind: RecordKind::Host,
            name: row_name(queue),
            value: row.map(|it| serde_json::to_vec(it).expect("rows are plain data").into()),
        };
        self.store.commit(Unit {
            records: vec![change],
            ..Unit::default()
        })
    }
}
