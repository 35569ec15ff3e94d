//! Keeps the right `define` from undoing an override of a value in a plugin's manifest.
//!
//! Resetting an attribute restores the manifest's value, and so does deleting the queue and
//! defining it again. The caller must be allowed to set that value. Nothing is checked if the
//! manifest has no value, or if its value is already in effect. Operators are exempt.

use oncue_access::identity::Right;
use oncue_core::code::Code;
use oncue_core::definition::{Patch as _, QueueDefinition, QueuePatch, Raw};
use oncue_core::names::QueueName;
use oncue_manager::ApiError;

use super::Definitions;
use super::definitions::REFUSING_ATTRIBUTES;
use crate::error::Result;

/// Returns whether `value` resets an attribute, or a part of one such as `target.rate`.
pub(super) fn has_reset(value: &Raw) -> bool {
    match value {
        Raw::Table(parts) => parts.iter().any(|(_, part)| has_reset(part)),
        other => matches!(other, Raw::Null),
    }
}

/// Returns the manifest's values that apply in `after` and differ from the values in `before`.
fn restored_values(before: &QueueDefinition, after: &QueueDefinition) -> Vec<(&'static str, Raw)> {
    let current = before.resolve().entries();
    let mut values = after.resolve().entries();
    values.retain(|it| after.base.sets(it.0) && !after.overlay.sets(it.0) && !current.contains(it));
    values
}

impl Definitions<'_> {
    /// Fails if a reset in `patch` would restore a value that the client may not set.
    pub(super) async fn check_resets(self, queue: &QueueName, patch: &QueuePatch) -> Result<()> {
        if !has_reset(&patch.to_raw()) {
            return Ok(());
        }
        let Some(before) = self.guarded_definition(queue).await? else {
            return Ok(());
        };
        let mut after = before.clone();
        after.alter(patch);
        self.check_restored(queue, &restored_values(&before, &after))
    }

    /// Fails if deleting `queue` and defining it again would restore a value that the client may
    /// not set.
    pub(super) async fn check_overrides_of_deletion(self, queue: &QueueName) -> Result<()> {
        // The deletion is checked because nothing records the overrides after it.
        let Some(before) = self.guarded_definition(queue).await? else {
            return Ok(());
        };
        let after = QueueDefinition::from_manifest(QueuePatch::clone(&before.base));
        let mut values = restored_values(&before, &after);
        if self.handle().declared().declaration(queue).is_some() {
            // The limits of a declared queue are guarded for the sake of its bindings, which are
            // deleted with it.
            values.retain(|(name, _)| !REFUSING_ATTRIBUTES.contains(name));
        }
        self.check_restored(queue, &values)
    }

    /// Returns the definition of `queue`, or `None` if the queue is missing or the client's role
    /// may remove any override.
    async fn guarded_definition(self, queue: &QueueName) -> Result<Option<QueueDefinition>> {
        if self.identity().role.gives(Right::Define) {
            return Ok(None);
        }
        self.handle().queues().definition(queue.clone()).await
    }

    fn check_restored(self, queue: &QueueName, values: &[(&str, Raw)]) -> Result<()> {
        let refused = values
            .iter()
            .find(|(name, value)| self.check_attribute(queue, name, value).is_err());
        let Some((attribute, _)) = refused else {
            return Ok(());
        };
        // Name only `queue`, because the client may not be allowed to see the manifest's value.
        let text = format!(
            "token \"{token}\" may not remove the override of \"{attribute}\" on queue \
             \"{queue}\", by a reset or by deleting the queue. That would restore the value in a \
             plugin's manifest, which the token lacks the rights to set. Ask an operator to make \
             the change",
            token = self.identity().name
        );
        Err(ApiError::new(Code::NotPermitted, text))
    }
}
