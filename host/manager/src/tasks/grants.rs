//! What a task may use, and the record of what it was refused, without its secrets.
//!
//! Grants are checked here: a sandbox that translates calls faithfully cannot give a guest more.

use std::sync::Arc;

use oncue_core::names::QueueName;

use super::task::Task;
use crate::contract::port::PortError;
use crate::queues::QueueState;
use crate::queues::homes::elsewhere;

impl Task {
    /// Records a refusal.
    #[cold]
    pub(super) fn not_granted(&self, verb: &str, queue: &QueueName) -> PortError {
        self.refused(&format!("{verb} {queue}"));
        PortError::NotGranted(format!(
            "process \"{}\" has no grant to {verb} queue \"{queue}\"; add it to grants.{verb} \
             [not-granted]",
            self.spec.process
        ))
    }

    /// The state of a queue that the task may use so; a refusal is recorded.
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
                true => "is another manager's, and takes only puts from here",
                false => "is not defined; define it first",
            };
            PortError::UnknownQueue(format!("queue \"{queue}\" {fact} [unknown-queue]"))
        })
    }

    pub(super) fn may_get(&self, queue: &QueueName) -> Result<Arc<QueueState>, PortError> {
        let granted = *queue == self.spec.queue || self.spec.attributes.grants.may_get(queue);
        self.granted("get", granted, queue)
    }

    /// Any grant on a queue lets a handler ask for its depth.
    pub(super) fn may_count(&self, queue: &QueueName) -> Result<Arc<QueueState>, PortError> {
        let grants = &self.spec.attributes.grants;
        let named = *queue == self.spec.queue
            || grants.may_browse(queue)
            || grants.may_get(queue)
            || grants.may_put(queue);
        self.granted("browse", named, queue)
    }

    pub(super) fn may_browse(&self, queue: &QueueName) -> Result<Arc<QueueState>, PortError> {
        let granted = *queue == self.spec.queue || self.spec.attributes.grants.may_browse(queue);
        self.granted("browse", granted, queue)
    }
}
