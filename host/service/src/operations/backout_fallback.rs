//! Keeps the right `define` from revealing a queue's failed messages on the dead-letter queue.
//!
//! Failed messages fall back to the dead-letter queue if their backout queue is missing or refuses
//! them, and when they expire there. A caller that may read the dead-letter queue may cause that
//! only if it may already read those messages, on their queue or on its backout queue.

use oncue_core::code::Code;
use oncue_core::definition::{Patch as _, QueueAttributes, QueuePatch, Raw};
use oncue_core::names::QueueName;
use oncue_manager::ApiError;

use super::Definitions;
use crate::error::{Result, internal};

/// The queue attributes whose change can send failed messages to the dead-letter queue instead of a
/// backout queue.
///
/// - On the source queue, `backout-queue` selects the destination, and `default-expiry` can make
///   messages expire.
/// - On the backout queue, `max-depth` and `put` can make it reject messages.
const ATTRIBUTES: [&str; 4] = ["backout-queue", "default-expiry", "max-depth", "put"];

impl Definitions<'_> {
    /// Fails if deleting `queue` could expose failed messages to a client that may not read them.
    pub(super) fn check_fallback_of_deletion(self, queue: &QueueName) -> Result<()> {
        // Failed messages with no backout queue go to the dead-letter queue, which the client may
        // be able to read. The deletion removes this queue's own `backout-queue` setting, and also
        // affects every queue that uses it as a backout queue.
        if !self.gains_from_fallback(queue) {
            return Ok(());
        }
        self.check_as_source(queue)?;
        self.check_as_backout_queue(queue)
    }

    /// Fails if setting `attribute` on `queue` could expose failed messages to a client that may
    /// not read them. A null `value` resets the attribute.
    pub(super) fn check_fallback_of_change(
        self,
        queue: &QueueName,
        attribute: &str,
        value: &Raw,
    ) -> Result<()> {
        // Some changes, such as lowering a backout queue's `max-depth`, divert failed messages to
        // the dead-letter queue, which the client may be able to read.
        if !ATTRIBUTES.contains(&attribute) || !self.gains_from_fallback(queue) {
            return Ok(());
        }
        if matches!(value, Raw::Null) {
            // The caller does not choose the limit to which a reset returns.
            return match attribute {
                "backout-queue" => self.check_as_source(queue),
                _ => Ok(()),
            };
        }
        let Some(before) = self.handle().dead_letters().attributes(queue) else {
            return Ok(());
        };
        let change = Raw::Table(vec![(attribute.to_owned(), value.clone())]);
        let patch = QueuePatch::parse(&change).map_err(|_| internal())?;
        let mut after = QueueAttributes::clone(&before);
        patch.apply(&mut after);
        let lifetime = |it: &QueueAttributes| it.default_expiry.unwrap_or(u64::MAX);
        // Any other backout queue could be missing or full.
        if after.backout_queue != before.backout_queue || lifetime(&after) < lifetime(&before) {
            self.check_as_source(queue)?;
        }
        if after.max_depth < before.max_depth || (before.put && !after.put) {
            self.check_as_backout_queue(queue)?;
        }
        Ok(())
    }

    /// Returns whether the client would gain access to a message that moved from `queue` to the
    /// dead-letter queue.
    pub(super) fn gains_from_fallback(self, queue: &QueueName) -> bool {
        // The dead-letter queue can have a backout queue of its own.
        !self.may_read(queue) && self.could_read_along(queue, &QueueName::dead_letter())
    }

    /// Fails if `queue` has a backout queue that the client may not read.
    ///
    /// Call this only for a client that may not read `queue` itself.
    fn check_as_source(self, queue: &QueueName) -> Result<()> {
        // Changing `queue` could divert its failed messages to the dead-letter queue, where the
        // client might read them. That is harmless if the client can already read them on the
        // backout queue, or if they already go to the dead-letter queue.
        let letters = self.handle().dead_letters();
        let backout = letters.backout_queue(queue);
        match backout.filter(|it| letters.attributes(it).is_some()) {
            Some(backout) if !self.may_read(&backout) => Err(self.fallback_refusal(queue)),
            _ => Ok(()),
        }
    }

    /// Fails if `queue` is the backout queue of any queue that the client may not read.
    ///
    /// Call this only for a client that may not read `queue` itself.
    fn check_as_backout_queue(self, queue: &QueueName) -> Result<()> {
        // Changing a backout queue could divert its sources' failed messages to the dead-letter
        // queue, where the client might read them.
        let sources = self.handle().dead_letters().sources_of(queue);
        match sources.iter().all(|source| self.may_read(source)) {
            true => Ok(()),
            false => Err(self.fallback_refusal(queue)),
        }
    }

    /// Returns the `not-permitted` error for a client that tries to alter or delete `queue` without
    /// the right to read it.
    fn fallback_refusal(self, queue: &QueueName) -> ApiError {
        // Name only `queue`, because the client may not be allowed to see its backout queue or its
        // sources.
        let text = format!(
            "token \"{token}\" lacks the right \"get\" or \"browse\" on queue \"{queue}\". \
             Altering or deleting the queue could send failed messages to the dead-letter queue, \
             where the token could read them. Ask an administrator to make the change, or to grant \
             one of these rights",
            token = self.identity().name
        );
        ApiError::new(Code::NotPermitted, text)
    }
}
