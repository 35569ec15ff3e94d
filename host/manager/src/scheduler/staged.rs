//! A validated command that is not durable yet, consisting of its unit of work and the steps to run
//! after the commit. This module also has the queue in which commands wait to be executed.

use std::collections::{BTreeSet, VecDeque};

use oncue_core::names::QueueName;
use oncue_core::time::Timestamp;
use oncue_core::unit_of_work::{RecordChange, Unit};
use oncue_store::Commit;

use super::main_loop::Manager;
use crate::contract::command::{Answer, Command};
use crate::contract::error::ApiError;

/// A callback that the scheduler runs with the result of a command's write.
pub(crate) type Finish<T> =
    Box<dyn FnOnce(&mut Manager, Result<(), ApiError>, Timestamp) -> Result<T, ApiError> + Send>;

#[must_use]
pub(crate) struct Staged<T> {
    /// The changes to commit to the store.
    ///
    /// Nothing is committed if the unit has neither records nor puts. Other changes to messages
    /// must therefore be accompanied by at least one metadata record.
    pub(super) unit: Unit,
    /// The queues to suspend until `unit` has been committed.
    ///
    /// A suspended queue starts no tasks and makes no scheduled puts. The scheduler also does not
    /// save the queue's state, which could overwrite the changes in `unit`.
    pub(super) frozen: BTreeSet<QueueName>,
    pub(super) finish: Finish<T>,
}

impl Staged<()> {
    pub(crate) fn write(rows: Vec<RecordChange>) -> Self {
        Self {
            unit: Unit {
                records: rows,
                ..Unit::default()
            },
            frozen: BTreeSet::new(),
            finish: Box::new(|_, written, _| written),
        }
    }

    pub(crate) fn nothing() -> Self {
        Self::write(Vec::new())
    }

    pub(crate) fn with(mut self, mut work: Unit) -> Self {
        let mut records = self.unit.records;
        records.append(&mut work.records);
        self.unit = Unit { records, ..work };
        self
    }

    pub(crate) fn freezing(mut self, queue: &QueueName) -> Self {
        self.frozen.insert(queue.clone());
        self
    }

    /// Adds a step that runs after a successful write and cannot fail.
    pub(crate) fn after(self, next: impl FnOnce(&mut Manager, Timestamp) + Send + 'static) -> Self {
        self.finally(|manager, before, now| before.map(|()| next(manager, now)))
    }

    /// Chains a callback to run after the commit. It runs only if the commit and all earlier
    /// callbacks succeeded.
    pub(crate) fn then<U>(
        self,
        next: impl FnOnce(&mut Manager, Timestamp) -> Result<U, ApiError> + Send + 'static,
    ) -> Staged<U> {
        self.finally(|manager, before, now| before.and_then(|()| next(manager, now)))
    }
}

impl<T: 'static> Staged<T> {
    /// Chains a callback to run after the commit, whether or not the commit succeeded. `next`
    /// receives the result of the previous callback, or of the commit if there is none.
    pub(crate) fn finally<U, F>(self, next: F) -> Staged<U>
    where
        F: FnOnce(&mut Manager, Result<T, ApiError>, Timestamp) -> Result<U, ApiError>,
        F: Send + 'static,
    {
        let before = self.finish;
        Staged {
            unit: self.unit,
            frozen: self.frozen,
            finish: Box::new(|manager, written, now| {
                let result = before(manager, written, now);
                next(manager, result, now)
            }),
        }
    }
}

pub(super) fn at_once<T: Send + 'static>(value: T) -> Staged<T> {
    Staged::nothing().then(|_, _| Ok(value))
}

/// Arranges for the result of the pending commit `staged` to be sent to `answer` when the commit
/// completes.
///
/// If `staged` is a validation error, the error is sent immediately.
pub(super) fn answering<T: Send + 'static, E: From<ApiError> + Send + 'static>(
    staged: Result<Staged<T>, E>,
    answer: Answer<Result<T, E>>,
) -> Staged<()> {
    match staged {
        Ok(staged) => staged.finally(|_, result, _| {
            let _ = answer.send(result.map_err(E::from));
            Ok(())
        }),
        Err(refusal) => {
            let _ = answer.send(Err(refusal));
            Staged::nothing()
        }
    }
}

/// Sends a reply. It is not an error if the caller has stopped waiting.
pub(super) fn reply<T>(answer: Answer<T>, value: T) {
    let _ = answer.send(value);
}

/// The scheduler's pending commands. One command at a time is committed to the store, and the
/// others wait in order.
#[derive(Default)]
pub(crate) struct CommandQueue {
    pub(super) writing: Option<(Commit, Finish<()>)>,

    /// The commands that are waiting for an earlier command's commit to finish. They still count
    /// towards the scheduler's limit on queued commands.
    pub(super) waiting: VecDeque<Command>,
}

impl CommandQueue {
    pub(crate) fn is_idle(&self) -> bool {
        self.writing.is_none() && self.waiting.is_empty()
    }
}
