//! Checks at the source that moving a queue to another manager does not undo a pause or the order
//! of a message group, does not drop a scheduled run or a handler's output, and does not repeat a
//! handler's request. The move is refused or delayed until it is safe.

use std::sync::Arc;

use oncue_core::canary::canary;
use oncue_core::channel::envelope;
use oncue_core::code::Code;
use oncue_core::home::{MovePhase, Precautions};
use oncue_core::message::{Message, MessageId, Sequence};
use oncue_core::names::QueueName;
use oncue_core::queue_table::QueueEntry;
use oncue_core::schedule::on_clocks_of;
use oncue_store::{MessageState, StoreError};

use super::backouts::wait_for_backouts;
use super::holds::{LOOKED_THROUGH, users_of};
use super::precautions::{self, process_of, safeguards_of};
use super::{HomeTable, MoveRow};
use crate::contract::channel::BATCH_BYTES;
use crate::contract::error::ApiError;
use crate::contract::home::MoveOrder;
use crate::queues::ManagerState;
use crate::queues::channel::Channel;
use crate::queues::channel::blocked_groups::any_blocker;
use crate::queues::databases::unsettled;
use crate::scheduler::catalog::Catalog;
use crate::scheduler::context::Context;
use crate::scheduler::schedules::Schedules;
use crate::scheduler::targets::Targets;
use crate::tasks::request_marks;

/// The maximum number of request marks to examine before a queue move, counted across all queues.
///
/// A request mark records that a handler has made a request/reply call while processing a message.
/// That message cannot be moved. Any such message that the search misses is detected during the
/// transfer.
const MARKS_EXAMINED: usize = 1_000;

impl HomeTable {
    /// Returns the record of an outgoing move without the safeguards that have been lifted since it
    /// began, or `None` if there are none.
    ///
    /// A pause that was lifted here may have been lifted at the destination too, so a later pause
    /// must count as new.
    pub(super) fn without_lifted_safeguards(
        &self,
        catalog: &Catalog,
        targets: &Targets,
        queue: &QueueName,
    ) -> Option<MoveRow> {
        let present = safeguards_of(catalog, targets, catalog.queues.get(queue)?);
        let mut row = self.row(queue);
        let before = row.safeguards.len();
        row.safeguards.retain(|it| present.contains(it));
        (row.safeguards.len() < before).then_some(row)
    }

    /// Returns a description of what an outgoing queue move is waiting for, or `None` if the move
    /// can continue.
    ///
    /// # Errors
    /// Fails if continuing would be unsafe, for example because an operator paused the queue after
    /// the move began. The move then stops blocking puts to the queue, unless it is in its last
    /// step.
    pub(super) fn wait_before_step(
        &mut self,
        cx: &Context,
        targets: &Targets,
        schedules: &Schedules,
        queue: &QueueName,
    ) -> Result<Option<String>, ApiError> {
        if let Some(users) = users_of(cx, queue) {
            return Ok(Some(users));
        }
        let row = self.row(queue);
        let (Some(record), Some(entry)) = (row.current, cx.catalog.queues.get(queue)) else {
            return Ok(None);
        };
        // The mover may have read its record before the cancel, and must not send another batch.
        if record.phase == MovePhase::Cancelling {
            return Ok(Some("the move is being cancelled".to_owned()));
        }
        let present = safeguards_of(&cx.catalog, targets, entry);
        if let Some(brake) = present.difference(&row.safeguards).find(|it| it.is_brake()) {
            let why = format!(
                "after the move began, an operator chose to {action} at the source, and the move \
                 would not carry that change over. To continue the move, first {action} at \
                 \"{destination}\" too. Then undo the change at the source",
                action = brake.instruction(),
                destination = record.other
            );
            return Err(refused(queue, why));
        }
        if let Some(settings) = &row.settings {
            settings.check(&cx.catalog, targets, entry, &record.other)?;
        }
        if record.phase == MovePhase::Opening {
            return Ok(None);
        }
        check_no_blocked_group(&cx.shared, queue)?;
        check_no_restored_message(&cx.catalog, entry)?;
        // The destination suspends its schedule before the switchover begins, so it makes up for a
        // run that falls due during the switchover.
        if record.phase != MovePhase::Switching {
            check_no_overdue_run(&cx.shared, schedules, entry)?;
        }
        if record.parts > 0 {
            return Ok(None);
        }
        if let Some(id) = message_with_request(&cx.shared, queue)? {
            return Ok(Some(request_stall(&cx.shared, queue, id)));
        }
        if let Some(why) = wait_for_backouts(&cx.shared, entry)? {
            return Ok(Some(why));
        }
        // The queue's tasks have ended, so all their outputs have a lower sequence.
        let next = || cx.shared.store.next_id().sequence;
        let end = *self.flush_ends.entry(queue.clone()).or_insert_with(next);
        let waiting = channels_with_outputs(&cx.catalog, entry, end)?;
        Ok(waiting.first().map(|channel| {
            let (name, state) = (&channel.name, channel.status.lock().word());
            format!(
                "the move is waiting for channel \"{name}\", which is {state}. This channel must \
                 first send the messages that the queue's handler put or that have failed, so that \
                 newer messages cannot overtake them"
            )
        }))
    }
}

/// Returns the queue's settings that the destination manager must also have before the queue can
/// move there. Examples are a pause, a limit and the plugin version.
///
/// Fails if the queue cannot be moved safely now, for example because its messages could be
/// duplicated or reordered.
pub(super) fn precautions_of(
    catalog: &Catalog,
    targets: &Targets,
    entry: &QueueEntry,
    order: &MoveOrder,
) -> Result<Precautions, ApiError> {
    let queue = &entry.name;
    if let Some(target) = targets.of_queue(queue).map(|it| it.lock())
        && target.circuit.outage().is_some()
    {
        let why = format!(
            "the circuit of target \"{0}\" is open. Moving the queue now would restart calls to a \
             target that may be down. Wait for the circuit to close, or run \"oncue target close \
             {0}\"",
            target.name()
        );
        return Err(refused(queue, why));
    }
    check_no_blocked_group(&catalog.shared, queue)?;
    check_no_restored_message(catalog, entry)?;
    if let Some(id) = message_with_request(&catalog.shared, queue)? {
        let why = format!(
            "a request would be sent twice. A handler has sent a request to another queue while \
             handling message {id}, and would send it again at the destination. Wait until the \
             message has been handled here, or remove the message. To allow a second request, \
             replace the message with a copy: \"oncue message resend {queue} {id} --remove\""
        );
        return Err(refused(queue, why));
    }
    // The queue is not served while its move waits, so it must not wait for a broken channel.
    for channel in channels_with_outputs(catalog, entry, Sequence(u64::MAX))? {
        let state = channel.status.lock().word();
        if matches!(state, "stopped" | "retrying") {
            let why = format!(
                "channel \"{channel}\" is {state}. That channel may still hold messages that the \
                 queue's handler put or that have failed, and newer messages could overtake them \
                 after a move. See \"oncue channel show {channel}\"",
                channel = channel.name
            );
            let summary = format!(
                "queue \"{queue}\" cannot move, because a channel is failing and may still hold \
                 messages from the queue or its handler, which newer messages could overtake. Try \
                 again when the channel is running"
            );
            let text = format!("queue \"{queue}\" cannot move: {why}");
            return Err(ApiError::restricted(Code::MoveRefused, summary, text));
        }
    }
    precautions::describe(catalog, targets, entry, order)
}

/// Fails if `queue` cannot move to another manager because a dead letter is blocking one of its
/// message groups.
///
/// The dead letter would stay behind. The destination would then deliver the group's later messages
/// ahead of it.
fn check_no_blocked_group(shared: &ManagerState, queue: &QueueName) -> Result<(), ApiError> {
    let Some(blocker) = any_blocker(shared, queue)? else {
        return Ok(());
    };
    let why = format!(
        "dead letter {blocker} blocks a message group of the queue. Dead letters do not move, so \
         the destination would deliver that group out of order. First redrive or discard the \
         queue's dead letters",
        blocker = blocker.id
    );
    Err(refused(queue, why))
}

/// Fails if the queue's schedule has a run that is due but has not been put. A schedule's progress
/// does not move with its queue, so the destination might never make that run.
pub(super) fn check_no_overdue_run(
    shared: &ManagerState,
    schedules: &Schedules,
    entry: &QueueEntry,
) -> Result<(), ApiError> {
    let queue = &entry.name;
    let overdue = schedules.overdue(queue, shared.wall());
    let (Some(first), Some(schedule)) = (overdue, &entry.attributes.schedule) else {
        return Ok(());
    };
    let why = format!(
        "the run scheduled for {time} is overdue, and the move could drop it. If the queue or the \
         host is paused, resume it at both queue managers until the run has been put. Otherwise, \
         see \"oncue alarms\" for why the put is refused. To give up the run instead, remove the \
         schedule at the source",
        time = on_clocks_of(schedule.zone, first).unwrap_or_default()
    );
    Err(refused(queue, why))
}

/// Fails if moving the queue to another manager could cause a message to be processed twice.
fn check_no_restored_message(catalog: &Catalog, entry: &QueueEntry) -> Result<(), ApiError> {
    // The handler may already have committed a message's changes to its database, for example if
    // the message was restored from a backup. The database detects such duplicates by message id,
    // but a move changes the id. A restore or a repair changes the store's origin, and the older
    // messages sort first.
    let store = &catalog.shared.store;
    let oldest = store.earliest(&entry.name, 1, 0)?;
    let oldest = oldest.first().map(|it| it.message.header.id);
    let Some(id) = oldest else {
        return Ok(());
    };
    // The message may reach a database through another queue, so the hold covers every queue.
    let fix = "The destination would give it a new id, and could not detect that";
    (catalog.shared.check_accepted(id, "moved", fix))
        .map_err(|error| refused(&entry.name, error.message))?;
    let database = process_of(catalog, entry).and_then(|it| it.grants.database.as_ref());
    let Some(database) = database else {
        return Ok(());
    };
    let event = if id.origin != store.next_id().origin {
        "a restore or a repair"
    } else if unsettled::may_include(&catalog.shared, &entry.name, id)? {
        "another message was dead-lettered with an unknown commit result"
    } else {
        return Ok(());
    };
    let why = format!(
        "message {id} could be handled twice after a move. It was put before {event}, so database \
         \"{database}\" may have committed it already, and the destination could not detect that. \
         Wait until all such messages have been handled here"
    );
    Err(refused(&entry.name, why))
}

/// Searches `queue` for a message that cannot be moved to another manager, and returns its id.
///
/// A message cannot be moved if a handler has made a request/reply call while processing it,
/// because the destination would repeat the call.
///
/// The search is bounded and can miss a message, so each message must be checked again when it is
/// sent.
fn message_with_request(
    shared: &ManagerState,
    queue: &QueueName,
) -> Result<Option<MessageId>, StoreError> {
    // Finding a message early spares the operator from cancelling a partly finished move. In-flight
    // messages are ignored, because the move waits for their tasks.
    let store = &shared.store;
    let keys = store.state_keys(request_marks::NAMESPACE, None, MARKS_EXAMINED)?;
    let mut ids = keys.iter().filter_map(|key| key.parse::<MessageId>().ok());
    // An unreadable message may belong to another queue, so it must not prevent this move.
    Ok(ids.find(|id| {
        let found = store.find(queue, *id).ok().flatten();
        found.is_some_and(|it| it.state != MessageState::InUnit)
    }))
}

/// Returns the text that explains why message `id` blocks a queue move. A handler made a request to
/// another queue while handling the message, and a retry at the destination would repeat that
/// request.
pub(super) fn request_stall(shared: &ManagerState, queue: &QueueName, id: MessageId) -> String {
    format!(
        "a handler has sent a request to another queue while handling message {id}, and would send \
         it again at the destination. Cancel the move with \"oncue queue move {queue} --to \
         {own}\". Move the queue again once the message has been handled here",
        own = shared.name
    )
}

/// Returns the channels that may have unsent messages that the handler of queue `entry` put, or
/// that are on the way to its backout queue. Messages with a sequence number of `end` or higher are
/// ignored.
///
/// A channel is also included if its backlog is too long to search.
fn channels_with_outputs(
    catalog: &Catalog,
    entry: &QueueEntry,
    end: Sequence,
) -> Result<Vec<Arc<Channel>>, StoreError> {
    if canary("move-overtakes-outputs") {
        return Ok(Vec::new());
    }
    let process = entry.attributes.process.as_ref();
    let may_put = process.is_some()
        && process_of(catalog, entry).is_none_or(|it| {
            it.output.is_some() || !it.grants.put.is_empty() || !it.grants.publish.is_empty()
        });
    let backout = entry.attributes.backout_queue.as_ref();
    let backout_home = backout.and_then(|it| catalog.shared.home_elsewhere(it));
    if process.is_none() && backout_home.is_none() {
        return Ok(Vec::new());
    }
    let (putter, mut holding) = (process.map(|it| format!("process/{it}")), Vec::new());
    let is_output = |it: &Message| {
        (putter.is_some() && it.header.put_by == putter)
            || envelope::target(&it.header).is_some_and(|to| Some(&to.local()) == backout)
    };
    for channel in catalog.shared.channels.all() {
        let depth = catalog.shared.depth(&channel.queue);
        let store = &catalog.shared.store;
        let mut earlier = store.earliest(&channel.queue, LOOKED_THROUGH, BATCH_BYTES)?;
        let searched = earlier.len();
        earlier.retain(|it| it.message.header.id.sequence < end);
        let is_used = may_put || backout_home.as_ref() == Some(&channel.name);
        let may_have_more = is_used && earlier.len() == searched && depth > searched as u64;
        if may_have_more || earlier.iter().any(|it| is_output(&it.message)) {
            holding.push(channel);
        }
    }
    Ok(holding)
}

pub(super) fn refused(queue: &QueueName, why: impl std::fmt::Display) -> ApiError {
    let text = format!("queue \"{queue}\" cannot move: {why}");
    ApiError::new(Code::MoveRefused, text)
}
