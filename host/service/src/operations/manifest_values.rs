//! Keeps the right `define` from undoing an override of a value in a plugin's manifest.
//!
//! Resetting an attribute restores the manifest's value, and so does deleting the queue and
//! defining it again. For `backout-queue` and `process`, the caller must be allowed to set that
//! value. Nothing is checked if the manifest has no value, or if its value is already in effect.

use oncue_access::identity::Right;
use oncue_core::code::Code;
use oncue_core::definition::{QueueAttributes, QueueDefinition, QueuePatch, Raw};
use oncue_core::names::QueueName;
use oncue_manager::ApiError;

use super::Definitions;
use crate::error::Result;

/// Returns whether setting `attribute` to `value` resets a queue's backout queue.
pub(super) fn resets_backout(attribute: &str, value: &Raw) -> bool {
    attribute == "backout-queue" && matches!(value, Raw::Null)
}

/// Returns the attributes that a queue would have without its overrides.
fn without_overrides(definition: &QueueDefinition) -> QueueAttributes {
    QueueDefinition::from_manifest(QueuePatch::clone(&definition.base)).resolve()
}

impl Definitions<'_> {
    /// Fails if resetting the `backout-queue` of `queue` would restore a value that the client may
    /// not set.
    pub(super) async fn check_backout_reset(self, queue: &QueueName) -> Result<()> {
        match self.handle().queues().definition(queue.clone()).await? {
            Some(definition) => self.check_restored_backout(queue, &definition),
            None => Ok(()),
        }
    }

    /// Fails if deleting `queue` and defining it again would restore a `process` or `backout-queue`
    /// that the client may not set.
    pub(super) async fn check_overrides_of_deletion(self, queue: &QueueName) -> Result<()> {
        // The deletion is checked because nothing records the overrides after it.
        let Some(definition) = self.handle().queues().definition(queue.clone()).await? else {
            return Ok(());
        };
        let restored = without_overrides(&definition).process;
        if restored.is_some()
            && restored != definition.resolve().process
            && !self.identity().may_on(Right::Bind, queue)
            && !self.identity().role.gives(Right::Define)
        {
            let text = format!(
                "token \"{token}\" lacks the right \"bind\" on queue \"{queue}\". The queue's \
                 \"process\" overrides the value in a plugin's manifest, and deleting the queue \
                 would remove the override. Ask an administrator to delete the queue, or to grant \
                 \"bind\"",
                token = self.identity().name
            );
            return Err(ApiError::new(Code::NotPermitted, text));
        }
        self.check_restored_backout(queue, &definition)
    }

    fn check_restored_backout(self, queue: &QueueName, definition: &QueueDefinition) -> Result<()> {
        let Some(restored) = without_overrides(definition).backout_queue else {
            return Ok(());
        };
        if definition.resolve().backout_queue.as_ref() == Some(&restored)
            || self.check_backout(queue, &restored).is_ok()
        {
            return Ok(());
        }
        // Name only `queue`, because the client may not be allowed to see the manifest's value.
        let text = format!(
            "token \"{token}\" may not remove the override of \"backout-queue\" on queue \
             \"{queue}\", by a reset or by deleting the queue. That would restore the backout \
             queue in a plugin's manifest, which the token lacks the rights to set. Ask an \
             administrator to make the change",
            token = self.identity().name
        );
        Err(ApiError::new(Code::NotPermitted, text))
    }
}
