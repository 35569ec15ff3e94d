//! Checks a task's grants on queues and databases.
//!
//! The checks are here and not in the sandbox, so a sandbox that only translates calls cannot give
//! a guest more than it was granted.

use std::sync::Arc;

use oncue_core::names::{DatabaseName, QueueName};
use oncue_core::sql::SqlError;

use super::task::Task;
use crate::contract::port::PortError;
use crate::queues::QueueState;
use crate::queues::homes::elsewhere;

impl Task {
    /// Records that the handler lacks permission for an operation on a queue, and returns the error
    /// for the handler.
    #[cold]
    pub(super) fn not_granted(&self, verb: &str, queue: &QueueName) -> PortError {
        self.refused(&format!("{verb} {queue}"));
        let action = match verb {
            "put" => "put to",
            "get" => "get from",
            other => other,
        };
        let how = match queue.is_reserved() {
            true => " by name, because * does not match queues that start with \"oncue.\"",
            false => "",
        };
        PortError::NotGranted(format!(
            "process \"{process}\" has no grant to {action} queue \"{queue}\"; add it to \
             grants.{verb}{how} (a value set by oncue process alter overrides the manifest) \
             [not-granted]",
            process = self.spec.process
        ))
    }

    /// Looks up a local queue for a handler's operation `verb`.
    ///
    /// `granted` says whether the handler has permission for the operation. If it is false, the
    /// denial is recorded and an error is returned.
    fn granted(
        &self,
        verb: &str,
        granted: bool,
        queue: &QueueName,
    ) -> Result<Arc<QueueState>, PortError> {
        if !granted {
            return Err(self.not_granted(verb, queue));
        }
        let queue_state = self.shared.look_up(queue, Arc::clone);
        if self.shared.homes.is_used()
            && let Some(home) = self.shared.home_elsewhere(queue)
        {
            return Err(PortError::Other(elsewhere(queue, &home).message));
        }
        queue_state.ok_or_else(|| {
            let fact = match queue.is_remote() {
                true if !self.shared.localized(queue).is_remote() => {
                    "includes this queue manager's own name, which only a put may do; use the \
                    name without the \"@\" part"
                }
                true => {
                    "belongs to another queue manager, so it only accepts puts and a handler \
                    here cannot read from it"
                }
                false => "is not defined; define it first",
            };
            PortError::UnknownQueue(format!("queue \"{queue}\" {fact} [unknown-queue]"))
        })
    }

    pub(super) fn may_get(&self, queue: &QueueName) -> Result<Arc<QueueState>, PortError> {
        let granted = *queue == self.spec.queue || self.spec.attributes.grants.may_get(queue);
        self.granted("get", granted, queue)
    }

    /// Checks that the handler may read a queue's depth. Any permission on the queue is sufficient.
    pub(super) fn may_count(&self, queue: &QueueName) -> Result<Arc<QueueState>, PortError> {
        let grants = &self.spec.attributes.grants;
        let named = *queue == self.spec.queue
            || grants.may_browse(queue)
            || grants.may_get(queue)
            || grants.may_put(queue);
        self.granted("browse", named, queue)
    }

    /// Checks that the handler may use the database `name`, and returns that database's name. If
    /// `name` is `None`, the handler's default database is used.
    pub(super) fn may_query(&self, name: Option<&str>) -> Result<&DatabaseName, SqlError> {
        let (grants, process) = (&self.spec.attributes.grants, &self.spec.process);
        let mut all = grants
            .database
            .iter()
            .chain(&grants.databases_at_least_once);
        let found = match name {
            Some(name) => all.find(|granted| granted.as_str() == name),
            None if grants.database.is_none() && grants.databases_at_least_once.len() > 1 => {
                return Err(SqlError::Refused(format!(
                    "process \"{process}\" has several databases and no default; name the database \
                     in the call"
                )));
            }
            None => all.next(),
        };
        found.ok_or_else(|| {
            let what = name.map_or("a database".to_owned(), |it| format!("database {it:.64}"));
            self.refused(&format!("use {what}"));
            SqlError::NotGranted(format!(
                "process \"{process}\" has no grant to use {what}; set grants.database (one \
                 database, with exactly-once commits), or add it to grants.databases-at-least-once \
                 (a retry may repeat its writes) [not-granted]"
            ))
        })
    }

    pub(super) fn may_browse(&self, queue: &QueueName) -> Result<Arc<QueueState>, PortError> {
        let granted = *queue == self.spec.queue || self.spec.attributes.grants.may_browse(queue);
        self.granted("browse", granted, queue)
    }
}
