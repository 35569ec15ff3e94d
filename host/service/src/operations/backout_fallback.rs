//! Keeps the rights `define` and `operate` from revealing failed messages on the dead-letter queue.
//!
//! Messages reach the dead-letter queue in many ways: a backout queue is missing or refuses them, a
//! channel cannot deliver them, or a handler fails because its output queue refuses a put. A caller
//! that may read the dead-letter queue can therefore restrict only the queues that it may read.

use oncue_core::code::Code;
use oncue_core::definition::{Patch as _, QueueAttributes, QueuePatch, Raw};
use oncue_core::names::QueueName;
use oncue_manager::ApiError;

use super::Definitions;
use super::diversion::can_divert;
use super::manifest_values::has_reset;
use crate::error::Result;

/// Returns the attributes that result from setting `attribute`, or `None` if they are unknown.
fn changed(before: &QueueAttributes, attribute: &str, value: &Raw) -> Option<QueueAttributes> {
    // A reset can restore a manifest's value, which `before` does not show.
    if has_reset(value) {
        return None;
    }
    let change = Raw::Table(vec![(attribute.to_owned(), value.clone())]);
    let patch = QueuePatch::parse(&change).ok()?;
    let mut after = before.clone();
    patch.apply(&mut after);
    Some(after)
}

/// Returns whether `after` differs from `before` at most by a higher `max-depth`, or by enabling
/// puts, gets or the trigger.
fn only_relaxes(before: &QueueAttributes, after: &QueueAttributes) -> bool {
    let mut relaxed = before.clone();
    relaxed.max_depth = before.max_depth.max(after.max_depth);
    relaxed.put |= after.put;
    relaxed.get |= after.get;
    relaxed.trigger_control |= after.trigger_control;
    relaxed == *after
}

impl Definitions<'_> {
    /// Fails if deleting `queue` could expose failed messages to a client that may not read them.
    pub(super) fn check_fallback_of_deletion(self, queue: &QueueName) -> Result<()> {
        match self.gains_from_fallback(queue) {
            true => Err(self.fallback_refusal(queue)),
            false => Ok(()),
        }
    }

    /// Fails if setting `attribute` on `queue` could expose failed messages to a client that may
    /// not read them. A null `value` resets the attribute.
    pub(super) fn check_fallback_of_change(
        self,
        queue: &QueueName,
        attribute: &str,
        value: &Raw,
    ) -> Result<()> {
        if !can_divert(attribute) || !self.gains_from_fallback(queue) {
            return Ok(());
        }
        let Some(before) = self.handle().dead_letters().attributes(queue) else {
            return Ok(());
        };
        let after = changed(&before, attribute, value);
        // Most attributes can stall a queue's consumers until its messages expire or it
        // fills up, so only the changes that are known to be harmless pass.
        match after.is_some_and(|it| only_relaxes(&before, &it)) {
            true => Ok(()),
            false => Err(self.fallback_refusal(queue)),
        }
    }

    /// Fails if pausing `queue` or turning off its trigger could expose failed messages to a client
    /// that may not read them.
    pub(super) fn check_fallback_of_stop(self, queue: &QueueName) -> Result<()> {
        let exists = self.handle().dead_letters().attributes(queue).is_some();
        match exists && self.gains_from_fallback(queue) {
            true => Err(self.fallback_refusal(queue)),
            false => Ok(()),
        }
    }

    /// Returns whether the client would gain access to a message that moved from `queue` to the
    /// dead-letter queue.
    pub(super) fn gains_from_fallback(self, queue: &QueueName) -> bool {
        // The dead-letter queue can have a backout queue of its own.
        !self.may_read(queue) && self.could_read_along(queue, &QueueName::dead_letter())
    }

    /// Returns the `not-permitted` error for a client that tries to alter, stop or delete `queue`
    /// without the right to read it.
    fn fallback_refusal(self, queue: &QueueName) -> ApiError {
        // Name only `queue`, because the client may not be allowed to see its backout queue or its
        // sources.
        let text = format!(
            "token \"{token}\" lacks the right \"get\" or \"browse\" on queue \"{queue}\". \
             Altering, stopping or deleting the queue could send failed messages to the \
             dead-letter queue, where the token could read them. Ask an administrator to make the \
             change, or to grant one of these rights",
            token = self.identity().name
        );
        ApiError::new(Code::NotPermitted, text)
    }
}
