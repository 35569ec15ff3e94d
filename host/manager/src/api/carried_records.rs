//! Validates the record of a dead letter that arrives from another queue manager or from an import.
//! The caller decides which source queue the sender may claim.

use oncue_core::message::{DeadLetter, MessageId};
use oncue_core::message_limits::truncate_record;
use oncue_core::names::QueueName;
use oncue_core::time::Timestamp;
use oncue_core::unit_of_work::{PendingPut, PutAnswer};

use crate::contract::put::{COPY_KEY_PREFIX, LOST_KEY, MAX_DELAY, MAX_TEXT, is_valid_key};

/// The prefix added to a queue manager's name when the name cannot be verified.
///
/// For example, a remote sender may report that a dead letter came from `orders@paris`. Unless the
/// sender is authenticated as `paris`, the source is recorded as `orders@unverified.paris`.
pub(super) const UNVERIFIED: &str = "unverified.";

/// Why an imported dead letter loses its idempotency key.
const NOT_EXPORTED: &str = "an export does not contain the key";

fn is_unverified(queue: &QueueName) -> bool {
    let manager = queue.manager();
    manager.is_some_and(|it| it.as_str().starts_with(UNVERIFIED))
}

/// Bounds the record of the received message `id`, and converts its due time to the local clock.
/// Removes its idempotency key, with a warning, unless the key has a digest and the sender could
/// use the key itself.
///
/// `record.queue` must already be the local redrive target. `sent` is the time of the transfer on
/// the sender's clock, and `now` is that time on the local clock.
pub(super) fn sanitize(record: &mut DeadLetter, id: MessageId, sent: Timestamp, now: Timestamp) {
    if let Some(mut pending) = record.pending.take() {
        let left = pending.due.map(|due| due.since(sent).min(MAX_DELAY));
        pending.due = left.filter(|left| *left > 0).map(|left| now.after(left));
        // A planted key would make the queue drop another producer's put as a duplicate.
        let is_untrusted = is_unverified(&record.queue);
        let refused = pending
            .key
            .take_if(|it| is_untrusted || !is_transferable(&it.key));
        if refused.is_some() {
            report_lost_key(record, id, "the sending queue manager may not use it");
        }
        // Without a digest, the key would match a put with any content.
        if pending.key.take_if(|it| it.body_digest.is_none()).is_some() {
            report_lost_key(record, id, "it arrived without a digest of the message");
        }
        record.pending = (pending.due.is_some() || pending.key.is_some()).then_some(pending);
    }
    truncate_record(record);
}

/// Returns whether a channel accepts `key` on an ordinary message.
fn is_transferable(key: &str) -> bool {
    is_valid_key(key) || (key.starts_with(COPY_KEY_PREFIX) && key.len() <= MAX_TEXT)
}

/// Returns whether `record` or its first failure has an idempotency key.
pub(super) fn has_key(record: &DeadLetter) -> bool {
    let mut records = std::iter::once(record).chain(record.first.as_deref());
    records.any(|it| it.pending.as_ref().is_some_and(|it| it.key.is_some()))
}

/// Removes the idempotency keys from an imported record, and adds a warning to its error message.
///
/// A redrive of an imported key would let the importer block other puts, or test guesses about
/// their bodies without a limit.
pub(super) fn remove_imported_keys(record: &mut DeadLetter) {
    if !has_key(record) {
        return;
    }
    if let Some(first) = record.first.as_deref_mut() {
        remove_imported_keys(first);
    }
    if let Some(mut pending) = record.pending.take() {
        pending.key = None;
        record.pending = pending.due.is_some().then_some(pending);
    }
    add_warning(record, NOT_EXPORTED);
    truncate_record(record);
}

/// Logs the keys that a committed import removed. For each of `answers`, `keyed` has the source
/// queue of the dead letter if it had a key.
pub(super) fn log_imported_keys(keyed: &[Option<QueueName>], answers: &[PutAnswer]) {
    for (queue, answer) in keyed.iter().zip(answers) {
        if let Some(queue) = queue.as_ref().filter(|_| !answer.repeated) {
            log_lost_key(queue, answer.id, NOT_EXPORTED);
        }
    }
}

/// Reports that message `id` lost its idempotency key, in the log and in its record.
fn report_lost_key(record: &mut DeadLetter, id: MessageId, cause: &str) {
    log_lost_key(&record.queue, id, cause);
    add_warning(record, cause);
}

fn log_lost_key(queue: &QueueName, id: MessageId, cause: &str) {
    let warning = lost_key_warning(cause);
    tracing::warn!(queue = %queue, message_id = %id, "{warning}");
}

/// Puts the warning about a removed key at the start of the record's error message, where
/// truncation cannot remove it. Does nothing if such a warning is already there.
fn add_warning(record: &mut DeadLetter, cause: &str) {
    if !record.detail.starts_with(LOST_KEY) {
        let warning = lost_key_warning(cause);
        record.detail = format!("{warning}. Its error: {detail}", detail = record.detail);
    }
}

fn lost_key_warning(cause: &str) -> String {
    format!(
        "{LOST_KEY}, because {cause}. Check for a duplicate before you redrive or resend the \
         message"
    )
}

/// Merges the two failure records of message `id`, which arrived as a dead letter (`earlier`) and
/// was then refused by its destination queue (`refusal`).
///
/// The result has the reason and time of `refusal`, both error messages, the later due time, and
/// the idempotency key for the queue that a redrive would reach.
pub(super) fn combined(earlier: DeadLetter, refusal: DeadLetter, id: MessageId) -> Box<DeadLetter> {
    let detail = format!(
        "{detail}. Before this refusal, the message first failed on queue \"{queue}\": \
         {first_error}",
        detail = refusal.detail,
        queue = earlier.queue,
        first_error = earlier.detail
    );
    let mut record = Box::new(DeadLetter {
        reason: refusal.reason,
        detail,
        time: refusal.time,
        ..earlier
    });
    // No redrive could reach an unverified queue. Such a record has no key left.
    if is_unverified(&record.queue) {
        record.queue = refusal.queue.clone();
    }
    if let Some(refused) = refusal.pending {
        let PendingPut { mut due, mut key } = *refused;
        if key.take_if(|_| record.queue != refusal.queue).is_some() {
            let cause = "it applies only to the queue that refused the message";
            report_lost_key(&mut record, id, cause);
        }
        if let Some(own) = record.pending.take() {
            due = due.max(own.due);
            key = key.or(own.key);
        }
        record.pending =
            (due.is_some() || key.is_some()).then(|| Box::new(PendingPut { due, key }));
    }
    truncate_record(&mut record);
    record
}
