//! Applies the delay and idempotency key of a dead letter that never reached its queue, when that
//! dead letter is redriven. A duplicate is deliberately left for the operator to discard.
//!
//! The queue manager that stores the queue always checks the key. A redrive to another queue
//! manager therefore sends the key with the message.

use std::collections::{BTreeMap, BTreeSet};

use oncue_core::message::{DeadLetter, DeadLetterReason, Message};
use oncue_core::names::QueueName;
use oncue_core::time::Timestamp;
use oncue_core::unit_of_work::{Adopted, IdempotencyKey, Put, UsedKey};
use oncue_store::StoreError;

use super::dead_letters::{DeadLetterFilter, SkipReason, group_of};
use crate::contract::put::LOST_KEY;
use crate::queues::ManagerState;

/// Returns the idempotency key of a put that was diverted to the dead-letter queue instead of its
/// destination. The key is not used for deduplication until the message is redriven.
pub(super) fn pending_key(message: &Message) -> Option<&IdempotencyKey> {
    message.dead_letter.as_ref()?.pending.as_ref()?.key.as_ref()
}

/// Returns the local queue that stores a dead letter's idempotency key in a redrive to `to`, and
/// the key, set to expire one `idempotency_window` from now.
///
/// Returns `None` if the message has no key, if only another queue manager checks the key, or if
/// the local queue has deduplication turned off.
fn renewed_key(
    shared: &ManagerState,
    to: &QueueName,
    message: &Message,
) -> Option<(QueueName, IdempotencyKey)> {
    let (mut queue, mut key) = (to.clone(), pending_key(message)?.clone());
    if let Ok(route) = shared.route(to)
        && route.remote().is_some()
    {
        // Only the transmission queue knows the keys of other puts to `QUEUE@MANAGER`. A message
        // that has already been on that queue would match its own key there.
        let was_never_queued = message.dead_letter.as_ref()?.reason == DeadLetterReason::HopLimit;
        if !was_never_queued || route.attributes.home.is_some() {
            return None;
        }
        (queue, key) = (route.queue.name.clone(), route.scoped(key));
    }
    let window = shared
        .queue_state(&queue)?
        .attributes
        .load()
        .idempotency_window;
    if !message.header.persistent {
        key.mark_non_persistent();
    }
    key.until = shared.now().after(window);
    (window > 0).then_some((queue, key))
}

/// Returns whether `queue` may have accepted a retry of the put of `message`, although no key
/// proves it. `message` has wall-clock times.
fn may_be_duplicate(shared: &ManagerState, queue: &QueueName, message: &Message) -> bool {
    let Some(key) = pending_key(message) else {
        return message.dead_letter.as_deref().is_some_and(has_lost_key);
    };
    // This host cannot tell what a remote queue remembers.
    let Some(route) = shared.route(queue).ok().filter(|it| it.remote().is_none()) else {
        return true;
    };
    let (window, put_time) = (route.attributes.idempotency_window, message.header.put_time);
    // A non-persistent retry may have been handled, but it is no substitute for this message.
    if let Ok(Some(retry)) = shared.store.key(queue, &key.key, put_time)
        && !key.conflicts_with(retry.body_digest, false)
    {
        return true;
    }
    let complete_since = shared.to_wall(shared.key_history.complete_since(queue));
    // Only a channel's receiver checks the key before it diverts a put. Any other dead letter may
    // itself repeat an earlier put, whose key expires sooner.
    let reason = message.dead_letter.as_ref().map(|it| it.reason);
    let was_checked = reason == Some(DeadLetterReason::Undeliverable)
        && (message.header.put_by.as_ref()).is_some_and(|it| it.starts_with("channel/"));
    let (now, age) = (shared.now(), shared.wall().since(put_time));
    let put_at = Timestamp(now.0.saturating_sub(age));
    let is_late = shared.channels.windows.is_late(queue, window, put_at, now);
    window > 0 && (!was_checked || put_time < complete_since || is_late)
}

pub(super) fn has_lost_key(record: &DeadLetter) -> bool {
    record.detail.contains(LOST_KEY)
}

/// Returns why the dead letters behind the duplicate `message` must stay, if they could overtake
/// the later put that repeated it.
fn hold_behind_retry(
    shared: &ManagerState,
    queue: &QueueName,
    message: &Message,
) -> Option<SkipReason> {
    let (store, header) = (&shared.store, &message.header);
    let retry = store
        .key(queue, &pending_key(message)?.key, header.put_time)
        .ok()??
        .id;
    if retry.sequence <= header.id.sequence
        || matches!(store.has_message(retry.sequence), Ok(false))
    {
        return None;
    }
    Some(match store.find(queue, retry) {
        Ok(Some(_)) => SkipReason::AwaitsResentCopy,
        // The retry has failed, and is a dead letter too.
        _ => SkipReason::UncertainOrder,
    })
}

/// What the idempotency key of a dead letter shows about a retry of its put.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Retry {
    /// A retry was stored, and has yet to be handled.
    Unhandled,
    /// The key of a retry may have been forgotten.
    Unknown,
}

/// Returns `None` if no retry of the put of `message` can still be waiting.
pub(super) fn retry_of(
    shared: &ManagerState,
    message: &Message,
    record: &DeadLetter,
) -> Result<Option<Retry>, StoreError> {
    let queue = shared.localized(&record.queue);
    Ok(
        match PendingChecks::default().check_key(shared, &queue, message)? {
            true => hold_behind_retry(shared, &queue, message).map(|_| Retry::Unhandled),
            false => may_be_duplicate(shared, &queue, message).then_some(Retry::Unknown),
        },
    )
}

/// Returns the record that a dead letter keeps after a redrive, ready to be stored. `browsed` is
/// its current record, with wall-clock times.
pub(super) fn kept_record(shared: &ManagerState, browsed: &DeadLetter) -> Option<Box<DeadLetter>> {
    let mut record = browsed.after_redrive(shared.now())?;
    if let Some(due) = record.pending.as_mut().and_then(|it| it.due.as_mut()) {
        *due = shared.time.skew().to_steady(*due);
    }
    Some(record)
}

/// The state that a redrive needs for puts that were diverted to the dead-letter queue instead of
/// their destination.
///
/// The redrive skips such a message if its idempotency key shows that it is a duplicate, or if its
/// delivery delay cannot be preserved.
#[derive(Default)]
pub(super) struct PendingChecks {
    /// The idempotency keys seen so far in this redrive, used to detect duplicates. Maps `(queue,
    /// key)` to the body hash of the first message with that key.
    digests: BTreeMap<(QueueName, String), Option<[u8; 32]>>,
    /// The message groups that are blocked for the rest of this redrive, each with the reason.
    ///
    /// A group is blocked once one of its messages cannot be redriven yet, so that later messages
    /// do not overtake it.
    waiting: BTreeMap<(QueueName, String), SkipReason>,
}

impl PendingChecks {
    /// Checks that a dead letter may be redriven now, or returns the reason to skip it.
    ///
    /// Call this for each dead letter in order, oldest first. `record` has wall-clock times.
    pub(super) fn admit(
        &mut self,
        shared: &ManagerState,
        message: &Message,
        record: &DeadLetter,
        filter: &DeadLetterFilter,
    ) -> Result<(), SkipReason> {
        // Order matters in two ways. A message that must wait blocks the later messages of its
        // group. Of several messages with one idempotency key, the first is kept and the rest are
        // duplicates.
        if record.pending.is_none() && !has_lost_key(record) && self.waiting.is_empty() {
            return Ok(());
        }
        let queue = shared.localized(&record.queue);
        let route = shared.route(&queue).ok();
        let is_local = route.as_ref().is_none_or(|it| it.remote().is_none());
        let group = group_of(message, record).map(|(to, name)| (shared.localized(&to), name));
        // A delay needs a new id, but the id orders a group and identifies a restored message.
        let keeps_id =
            message.header.group.is_some() || shared.is_restored(message) || route.is_none();
        let blocked = group.as_ref().and_then(|it| self.waiting.get(it)).copied();
        // The operator has already checked a message that is in doubt.
        let needs_proof = !filter.include_unchecked && record.reason != DeadLetterReason::InDoubt;
        let reason = if is_local && keeps_id && record.due_after(shared.wall()).is_some() {
            SkipReason::NotDue
        } else if pending_key(message).is_some() && shared.check_no_move(&queue).is_err() {
            // The queue's keys may already have been copied to the other queue manager.
            SkipReason::KeyUnreadable
        } else {
            match (self.check_key(shared, &queue, message), blocked) {
                (Err(_), _) => SkipReason::KeyUnreadable,
                (Ok(true), _) => SkipReason::Duplicate,
                (Ok(false), Some(reason)) => reason,
                (Ok(false), None) if needs_proof && may_be_duplicate(shared, &queue, message) => {
                    SkipReason::KeyUnchecked
                }
                (Ok(false), None) => {
                    self.remember_key(shared, &queue, message);
                    return Ok(());
                }
            }
        };
        if let Some(group) = group.filter(|_| blocked.is_none()) {
            if reason != SkipReason::Duplicate {
                self.waiting.insert(group, reason);
            } else if filter.ids.is_empty()
                && let Some(hold) = hold_behind_retry(shared, &queue, message)
            {
                self.waiting.insert(group, hold);
            }
        }
        Err(reason)
    }

    fn remember_key(&mut self, shared: &ManagerState, queue: &QueueName, message: &Message) {
        if let Some((queue, key)) = renewed_key(shared, queue, message) {
            self.digests
                .entry((queue, key.key))
                .or_insert(key.body_digest);
        }
    }

    /// Returns whether redriving `message` would create a duplicate on `queue`.
    ///
    /// A duplicate has the same idempotency key and content as an earlier put, or as an earlier
    /// message of this redrive.
    fn check_key(
        &self,
        shared: &ManagerState,
        queue: &QueueName,
        message: &Message,
    ) -> Result<bool, StoreError> {
        let Some((queue, key)) = renewed_key(shared, queue, message) else {
            return Ok(false);
        };
        let put_time = message.header.put_time;
        let stored = shared.store.key(&queue, &key.key, put_time)?;
        // A message that was saved from a queue finds its own key there if the queue has survived.
        let stored = stored.filter(|it| it.id != message.header.id);
        let name = (queue, key.key.clone());
        let earlier = [
            stored.map(|it| it.body_digest),
            self.digests.get(&name).copied(),
        ];
        let mut earlier = earlier.into_iter().flatten();
        Ok(earlier.any(|it| !key.conflicts_with(it, message.header.persistent)))
    }
}

/// The idempotency keys to store during a redrive, so that a retry of an original put is recognized
/// as a duplicate.
///
/// These keys were not stored earlier, because their puts were diverted to the dead-letter queue.
#[derive(Default)]
pub(super) struct RedrivenKeys {
    seen: BTreeSet<(QueueName, String)>,
    /// The idempotency keys to add to the commit explicitly. Moving a dead letter back to its queue
    /// does not store its key, whereas a new put would.
    pub(super) adopted: Option<Box<Adopted>>,
}

impl RedrivenKeys {
    /// Adds a dead letter's idempotency key to the redrive's commit, so that `queue` recognizes a
    /// retry of the original put as a duplicate. Does nothing if the queue already has the key for
    /// this message or for different content.
    ///
    /// `replacement` is the new put, if the dead letter is redriven as a copy instead of being
    /// moved. The key is then set on that put.
    pub(super) fn record(
        &mut self,
        shared: &ManagerState,
        queue: &QueueName,
        message: &Message,
        replacement: Option<&mut Put>,
    ) -> Result<(), StoreError> {
        let Some((queue, key)) = renewed_key(shared, queue, message) else {
            return Ok(());
        };
        let header = replacement
            .as_ref()
            .map_or(&message.header, |it| &it.header);
        let stored = shared.store.key(&queue, &key.key, header.put_time)?;
        let is_taken = stored.is_some_and(|it| {
            it.id == message.header.id || key.conflicts_with(it.body_digest, header.persistent)
        });
        if is_taken || !self.seen.insert((queue.clone(), key.key.clone())) {
            return Ok(());
        }
        if let Some(put) = replacement {
            put.key = Some(key);
        } else {
            let (adopted, id) = (self.adopted.get_or_insert_default(), message.header.id);
            adopted.keys.push((
                queue,
                UsedKey {
                    key,
                    id,
                    is_durable: message.header.persistent,
                },
            ));
        }
        Ok(())
    }
}
