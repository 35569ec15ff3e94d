//! Forwards messages that end up on this manager although another manager stores their queue. These
//! include backed-out messages, alarm notifications, puts that raced with a move of the queue, and
//! the remainder of a cancelled move.

use std::collections::BTreeSet;

use oncue_core::channel::envelope;
use oncue_core::home::PART_MESSAGES;
use oncue_core::message::{DeadLetterReason, Message, Sequence};
use oncue_core::names::QueueName;
use oncue_core::time::Timestamp;
use oncue_core::unit_of_work::{Disposition, OwnerId, Settle, Unit};
use oncue_store::{MessageState, StoreError};

use super::HomeTable;
use crate::contract::channel::BATCH_BYTES;
use crate::contract::error::ApiError;
use crate::queues::ManagerState;
use crate::queues::forward_failures::ForwardKind;
use crate::queues::pending::settlement;
use crate::queues::redriven::mark_redriven;
use crate::scheduler::context::Context;
use crate::tasks::request_marks::is_marked;

/// Forwards a batch of messages that are still stored locally although another manager now owns
/// `queue`. Called periodically.
///
/// Does nothing if the transmission queue to that manager is full, and raises an alarm if there
/// is no channel.
pub(crate) fn relay_strays(cx: &mut Context, homes: &HomeTable, queue: &QueueName) {
    let shared = &cx.shared;
    let home = shared
        .home_elsewhere(queue)
        .filter(|_| shared.check_no_move(queue).is_ok());
    let Some(home) = home else {
        return;
    };
    let Ok(route) = shared.route(&queue.at(&home)) else {
        let (strays, cause) = (
            (queue.clone(), ForwardKind::Strays),
            shared.no_channel(&home),
        );
        let failures = &shared.homes.forward_failures;
        return failures.record(&strays, &home, &cause, shared.now());
    };
    if cx.catalog.host.store_stopped || route.queue.depth() >= route.attributes.max_depth {
        return;
    }
    let (owner, mut held, mut puts) = (shared.new_owner(), Vec::new(), Vec::new());
    let mut kept = Vec::new();
    let mut gather = || -> Result<(), ApiError> {
        // A message that is in use delays only its own group.
        let mut groups_in_use = BTreeSet::new();
        for found in shared.store.earliest(queue, PART_MESSAGES, BATCH_BYTES)? {
            let id = found.message.header.id;
            let group = &found.message.header.group;
            let mut put = shared.replacement(&found.message, queue.clone())?;
            let stays = must_keep_id(shared, &found.message)?;
            if matches!(found.state, MessageState::Leased(_))
                || group.as_ref().is_some_and(|it| groups_in_use.contains(it))
                || shared.store.take_any(owner, queue, id)?.is_none()
            {
                groups_in_use.extend(group.clone());
                continue;
            }
            if stays {
                kept.push(to_dead_letter_queue(queue, found.message));
                continue;
            }
            shared.report_abandoned_request(queue, id);
            if let MessageState::Waiting(_, until) = found.state {
                put.due = Some(until);
            }
            if shared.must_report_expiry(queue, &found.message.header) {
                mark_redriven(&mut put.header);
            }
            let is_new = Some(arrival_of(&found.message)) > homes.received_until(queue, &home);
            put.dead_letter = found.message.dead_letter;
            route.address(&mut put);
            envelope::mark_stray(&mut put, is_new);
            held.push((queue.clone(), id.sequence));
            puts.push(put);
        }
        Ok(())
    };
    if let Err(error) = gather() {
        tracing::warn!(%queue, %error,
            "cannot forward a message to the queue manager that now stores its queue; the message \
             stays on this queue manager for now");
    }
    if !held.is_empty() || !kept.is_empty() {
        let mut unit = removal(owner, &held);
        unit.puts = puts;
        held.extend(kept.iter().map(|it| (it.queue.clone(), it.sequence)));
        unit.settles.extend(kept);
        cx.commits.submit(unit, Some((owner, held)));
    }
}

/// Returns the time at which `message` was put or backed out to its queue, at any manager.
fn arrival_of(message: &Message) -> Timestamp {
    (message.dead_letter.as_ref()).map_or(message.header.put_time, |it| it.time)
}

/// Returns whether `message` is a dead letter whose redrive is safe only under its current id. That
/// id is how the host recognises the handler's earlier request or database transaction.
fn must_keep_id(shared: &ManagerState, message: &Message) -> Result<bool, StoreError> {
    let Some(record) = &message.dead_letter else {
        return Ok(false);
    };
    let is_in_doubt = record.reason == DeadLetterReason::InDoubt && record.task.is_some();
    Ok(is_in_doubt || is_marked(&*shared.store, message.header.id)?)
}

fn to_dead_letter_queue(queue: &QueueName, message: Message) -> Settle {
    Settle {
        queue: queue.clone(),
        sequence: message.header.id.sequence,
        disposition: Disposition::Move {
            to: QueueName::dead_letter(),
            record: message.dead_letter,
            attempts: message.attempts,
        },
    }
}

pub(super) fn removal(owner: OwnerId, held: &[(QueueName, Sequence)]) -> Unit {
    let remove = |(queue, sequence)| Settle {
        queue,
        sequence,
        disposition: Disposition::Remove,
    };
    settlement(owner, held.iter().cloned().map(remove).collect())
}
