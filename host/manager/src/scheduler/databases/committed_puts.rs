//! Adapts the puts in an inbox row, so that the store cannot refuse them.
//!
//! A put that cannot safely go to its queue becomes a dead letter.

use std::collections::BTreeSet;

use oncue_core::definition::Usage;
use oncue_core::message::{Body, DeadLetter, DeadLetterReason, Sequence};
use oncue_core::names::{ProcessName, QueueName};
use oncue_core::unit_of_work::{DOUBTFUL_DIGEST, PendingPut, Put};
use oncue_store::StoreError;
use oncue_store::embedded::SEQUENCE_BITS;

use crate::queues::ManagerState;
use crate::queues::databases::advice::PUT_LOST_OUTPUT;
use crate::scheduler::catalog::Catalog;

/// The process definitions whose handlers detect duplicate messages. They look up each message in
/// the inbox table, a database table of the messages already handled.
pub(crate) struct InboxUsers(BTreeSet<ProcessName>);

impl InboxUsers {
    pub(crate) fn of(catalog: &Catalog) -> Self {
        let processes = catalog.processes.iter();
        let users = processes.filter(|(_, it)| it.attributes.grants.database.is_some());
        Self(users.map(|(name, _)| name.clone()).collect())
    }
}

/// Prepares a put from an interrupted commit for replay, so that the store cannot reject it.
/// Returns `None` if the put is a duplicate that the store might no longer detect.
///
/// The handler's database transaction has already committed, so the put must not fail. An
/// undeliverable put becomes a dead letter instead.
///
/// The put's message id must not be in use yet.
pub(super) fn accepted(shared: &ManagerState, put: Put) -> Result<Option<Put>, StoreError> {
    // A put that is too old for a reliable duplicate check is a known duplicate only if the store
    // still has its idempotency key. Otherwise `possible_duplicate` decides.
    let known = match &put.key {
        Some(key) => shared
            .store
            .key(&put.queue, &key.key, put.header.put_time)?,
        None => None,
    };
    let is_known = known.is_some();
    let (first, is_persistent) = (known.and_then(|it| it.body_digest), put.header.persistent);
    let is_reused = (put.key.as_ref()).is_some_and(|it| it.conflicts_with(first, is_persistent));
    let problem = match shared.queue_state(&put.queue) {
        _ if put.dead_letter.is_some() => return Ok(Some(put)),
        None => "the destination queue is no longer defined",
        Some(queue) if !queue.attributes.load().put => "put is disabled for the destination queue",
        Some(_) if is_reused && first == Some(DOUBTFUL_DIGEST) => {
            "a repair may have lost the first message with this idempotency key. If that message \
             is queued or was processed, discard this one. Otherwise, redrive it"
        }
        Some(_) if is_reused => {
            "the message's idempotency key was already used for another message with a different \
             body or persistence"
        }
        Some(queue) if queue.attributes.load().idempotency_window > 0 && is_late(shared, &put) => {
            // A duplicate is dropped here, because its key could expire before the store checks it.
            return Ok((!is_known).then(|| possible_duplicate(shared, put)));
        }
        Some(_) => return Ok(Some(put)),
    };
    let reason = DeadLetterReason::Undeliverable;
    Ok(Some(dead_letter(shared, put, reason, problem)))
}

/// Returns whether `put` is too old for a reliable duplicate check, which is once half of its
/// idempotency window has passed.
fn is_late(shared: &ManagerState, put: &Put) -> bool {
    // Waiting for the full window would be unsafe. A concurrent task may have used the same key
    // earlier, and the store forgets the key when that earlier window ends.
    let put_time = put.header.put_time;
    let window = put.key.as_ref().map_or(0, |it| it.until.since(put_time));
    window > 0 && shared.now().since(put_time).saturating_mul(2) >= window
}

fn is_delayed(shared: &ManagerState, put: &Put) -> bool {
    put.due.is_some_and(|due| due > shared.now())
}

/// Converts a replayed put to an `in-doubt` dead letter, because its idempotency key may have
/// expired and it could be a duplicate.
///
/// Grouped and delayed messages must arrive in order and on time. They are returned unchanged, and
/// an alarm is raised instead.
fn possible_duplicate(shared: &ManagerState, mut put: Put) -> Put {
    if put.header.group.is_some() || is_delayed(shared, &put) {
        tracing::warn!(queue = %put.queue, message_id = %put.header.id,
            "a handler's output message may be a duplicate. The host read it back from the \
             handler's database after an interrupted commit, and by then its idempotency key was \
             too old to check");
        shared.databases.late_puts.lock().insert(put.queue.clone());
        return put;
    }
    let key = put.key.as_ref().map_or("", |it| it.key.as_str());
    let detail = format!(
        "this message may be a duplicate. The host read it back from a handler's database after an \
         interrupted commit. By then, at least half of the queue's idempotency-window had passed, \
         so duplicates could not be detected reliably. If a message with idempotency key {key:?} \
         was already delivered or redriven, discard this message. Otherwise, redrive it by its id"
    );
    let queue = std::mem::replace(&mut put.queue, QueueName::dead_letter());
    let mut record = shared.restored_record(queue, detail);
    record.pending = PendingPut::take_from(&mut put);
    put.dead_letter = Some(record);
    put
}

/// Prepares a handler's put for replay when it may already have been delivered, for example after
/// the store was restored from a backup.
///
/// Returns `None` if the put is known to be a duplicate. Returns a dead letter if it may be a
/// duplicate that its receiver could not detect. Any other put is checked by [`accepted`].
pub(super) fn reapplied(
    shared: &ManagerState,
    mut put: Put,
    inbox_users: &InboxUsers,
) -> Result<Option<Put>, StoreError> {
    let (old, new) = (put.header.id, shared.store.next_id());
    let queue = shared.queue_state(&put.queue);
    // A repair can bring back a message whose puts are still there.
    if queue.is_some()
        && let Some(found) = shared.store.find(&put.queue, old)?
        && found.message.header.put_time == put.header.put_time
    {
        return Ok(None);
    }
    // A snapshot of the data directory has the same origin, and issues the same ids again.
    let is_before_start = shared.now().since(put.header.put_time) > shared.clock.ran();
    let is_from_copy = old.origin != new.origin || old.sequence >= new.sequence || is_before_start;
    // The put keeps its id if possible, so that the next handler's inbox recognizes it too.
    let keeps_id = is_free(shared, old.sequence, new.sequence);
    let forwards = queue
        .as_ref()
        .is_some_and(|it| it.has_dead_letter_exchange());
    let attributes = queue.map(|queue| queue.attributes.load_full());
    let process = attributes.as_ref().and_then(|it| it.process.as_ref());
    let is_remote = attributes
        .as_ref()
        .is_some_and(|it| it.usage == Usage::Transmission);
    let has_inbox = process.is_some_and(|it| inbox_users.0.contains(it));
    let is_relayed = !has_inbox && (process.is_some() || forwards);
    // A message that is not due yet has reached no handler. It waits like any restored message.
    let is_passed_on = is_remote || (is_relayed && !is_delayed(shared, &put));
    let problem = if !is_from_copy || put.dead_letter.is_some() {
        None
    } else if is_passed_on {
        Some(format!(
            "if the store was restored, the message is probably a duplicate, which the next \
             channel or handler could not detect. If it was already delivered (under the id \
             {old}), discard it and {PUT_LOST_OUTPUT}. Otherwise, redrive it by its id"
        ))
    } else if !keeps_id {
        Some(format!(
            "a restore changed the message's id, so it could be processed twice. In the receiving \
             handler's database, look up the original id {old} in the table oncue_inbox. If a row \
             exists and its value is not null, the message was already handled, so discard it and \
             {PUT_LOST_OUTPUT}. Otherwise, redrive it by its new id"
        ))
    } else {
        None
    };
    if !keeps_id || problem.is_some() {
        put.header.id = new;
    }
    let Some(problem) = problem else {
        return accepted(shared, put);
    };
    let mut put = dead_letter(shared, put, DeadLetterReason::InDoubt, &problem);
    if let Some(record) = &mut put.dead_letter {
        // A process without a task tells a redrive that the message has a new id. If the queue has
        // no process, the record names the one that put the message.
        let putter = put.header.put_by.as_deref().unwrap_or_default();
        let putter = putter.trim_start_matches("process/");
        record.process = Some(process.map_or(putter, |it| it.as_str()).to_owned());
    }
    Ok(Some(put))
}

/// Returns whether a recovered message can keep its sequence number without colliding with an
/// existing or future message.
///
/// `fresh` must be a sequence number that the store has just issued.
fn is_free(shared: &ManagerState, sequence: Sequence, fresh: Sequence) -> bool {
    // The high bits of `fresh` identify the range from which the store now issues numbers. A number
    // from an earlier range is never issued again.
    let body = Body::Stored { sequence, size: 1 };
    sequence.0 >> SEQUENCE_BITS < fresh.0 >> SEQUENCE_BITS
        && shared.store.read_body(&body, 0, 0).is_err()
}

fn dead_letter(
    shared: &ManagerState,
    mut put: Put,
    reason: DeadLetterReason,
    problem: &str,
) -> Put {
    let detail = format!(
        "a handler put this message and committed its database transaction, but the message was \
         dead-lettered instead of delivered. Cause: {problem}"
    );
    let queue = std::mem::replace(&mut put.queue, QueueName::dead_letter());
    let mut record = DeadLetter::of_channel(reason, queue, detail, shared.now());
    record.pending = PendingPut::take_from(&mut put);
    put.dead_letter = Some(record);
    put
}
