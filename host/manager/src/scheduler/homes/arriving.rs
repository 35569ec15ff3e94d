//! The receiving side of a queue move. Each batch of messages is committed together with the move's
//! progress.

use oncue_core::canary::canary;
use oncue_core::definition::Delivery;
use oncue_core::home::{Move, MovePhase, Needs, PART_MESSAGES};
use oncue_core::names::{ManagerName, QueueName};
use oncue_core::time::Timestamp;
use oncue_core::unit_of_work::{DOUBTFUL_DIGEST, Unit, UsedKey};

use super::backouts::misordering;
use super::holds::users_of;
use super::precautions::{unmet_precautions, would_discard};
use super::{HomeTable, MAX_MOVES, MoveRow};
use crate::contract::error::ApiError;
use crate::contract::home::{HomeAnswer, MoveStep};
use crate::queues::ManagerState;
use crate::scheduler::catalog::Catalog;
use crate::scheduler::consumed::has_consumed_row;
use crate::scheduler::declared::pinned_because;
use crate::scheduler::main_loop::Manager;
use crate::scheduler::staged::{Staged, at_once};
use crate::scheduler::targets::Targets;

/// The error text for rejecting an incoming queue move. The destination queue has AMQP options that
/// could discard the moved messages.
const WOULD_DISCARD: &str = "the destination queue could lose messages. Unlike the source queue, \
    it was declared by an AMQP client or a definitions file, so it would discard some messages, \
    such as rejected ones. Replace that queue. Deletion also removes the bindings, so list them \
    first with \"oncue exchange bindings\" and restore them afterwards. Delete the destination's \
    queue, then create it with \"oncue queue define\"";

/// Returns the error text for a manager that tries to continue a queue move that has already
/// finished. This can happen if that manager, `from`, was restored from a backup taken during the
/// move.
fn has_left(queue: &QueueName, from: &ManagerName, home: &str) -> String {
    format!(
        "the move is no longer pending, and the queue is already stored at \"{home}\". Finishing \
         the move could send duplicates. First stop the channel, and remove from \"{from}\" any \
         messages that \"{home}\" has already handled. Then run \"oncue queue move {queue} --to \
         {home} --force\" at \"{from}\""
    )
}

/// Explains why a store that was restored or repaired does not confirm the last part of a move.
fn may_lack_last_part(queue: &QueueName) -> String {
    format!(
        "the store was restored or repaired during the move, so it cannot confirm the last \
         messages, and the source keeps its copies. Choose either queue manager as the queue's \
         HOME, and run \"oncue queue move {queue} --to HOME --force\" at both. Up to \
         {PART_MESSAGES} messages can then be duplicated"
    )
}

/// Returns the error text for a cancel that cannot send back all the messages that had arrived.
fn may_not_return(queue: &QueueName) -> String {
    format!(
        "the store was restored or repaired during the move, or the queue was deleted, so messages \
         that had arrived may be lost. Choose either queue manager as the queue's HOME, and run \
         \"oncue queue move {queue} --to HOME --force\" at both"
    )
}

/// Why a volatile host refuses a queue from a durable one.
const VOLATILE: &str = "a restart would lose the messages (start that host without --volatile)";

/// Returns the error text for a move whose two ends disagree about its progress.
fn out_of_step(queue: &QueueName, mine: &Move, theirs: &Move) -> String {
    format!(
        "the move's progress differs from the source's: {arrived} messages have arrived, and \
         {sent} were sent. One queue manager was restored to an earlier state, so messages or \
         idempotency keys may be lost or duplicated. Choose either queue manager as the queue's \
         HOME, and run \"oncue queue move {queue} --to HOME --force\" at both",
        arrived = mine.messages,
        sent = theirs.messages
    )
}

impl HomeTable {
    pub(super) fn check_arrival(
        &self,
        catalog: &Catalog,
        targets: &Targets,
        queue: &QueueName,
        from: &ManagerName,
        needs: &Needs,
    ) -> HomeAnswer {
        let Some(entry) = catalog.queues.get(queue) else {
            return HomeAnswer::Refused(format!(
                "the queue is not defined. Define it there, and set its home attribute to \
                 \"{from}\", which stores the queue until it has moved"
            ));
        };
        // No other fix can work until this queue is replaced.
        if let Some(reason) = pinned_because(&catalog.shared, queue) {
            return HomeAnswer::Refused(replacement_advice(&reason, from));
        }
        let row = self.row(queue);
        let mut unmet = needs.unmet(from, &entry.attributes, catalog.handler_of(entry).is_some());
        let is_moving = row.current.is_some();
        let is_busy = catalog.shared.homes.moves.read().len() >= MAX_MOVES;
        let is_volatile = catalog.shared.volatility.is_volatile;
        // A declared queue can move only if it has no arguments, so it has no priorities.
        let needs_fifo = needs.precautions.as_ref().is_some_and(|it| it.is_declared);
        for (lacks, cure) in [
            (
                is_moving,
                "the queue's previous move is still in progress (wait for it to finish, or end \
                 it with --force)",
            ),
            (
                entry.counts.depth() > 0,
                "the queue already has messages (they may be the only copies, so wait until they \
                 have been forwarded to the source)",
            ),
            (
                would_discard(&catalog.shared, queue, needs.precautions.as_ref()),
                WOULD_DISCARD,
            ),
            (
                needs_fifo && entry.attributes.delivery != Delivery::Fifo,
                "the move would change the order of messages. The destination delivers by \
                 priority, but the source queue was declared without priorities. To keep the \
                 order, set delivery=fifo at the destination",
            ),
            (needs.is_durable && is_volatile, VOLATILE),
            (
                catalog.host.store_stopped,
                "the store is not accepting writes (that host's log gives the cause)",
            ),
            (
                is_busy,
                "too many queues are already moving (wait for a move to finish)",
            ),
        ] {
            unmet.extend(lacks.then(|| cure.to_owned()));
        }
        unmet.extend(stopped_return_channel(catalog, from));
        if let Some(precautions) = &needs.precautions {
            let missing = unmet_precautions(catalog, targets, entry, from, precautions);
            unmet.extend(missing);
        }
        match unmet.is_empty() {
            true if needs.precautions.is_some() => HomeAnswer::FitsSafely(row.turn),
            true => HomeAnswer::Fits(row.turn),
            false => HomeAnswer::Refused(unmet.join("; ")),
        }
    }

    /// Marks the keys in `unit` as doubtful if a repair or a restart may have lost their messages.
    fn with_doubts(&self, queue: &QueueName, unit: Box<Unit>, was_repaired: bool) -> Box<Unit> {
        if was_repaired {
            with_doubtful_keys(unit, |_| true)
        } else if self.restarted.may_have_dropped_messages(queue) {
            with_doubtful_keys(unit, |used| !used.is_durable)
        } else {
            unit
        }
    }

    fn flushed(
        &mut self,
        shared: &ManagerState,
        queue: QueueName,
        from: &ManagerName,
    ) -> Result<HomeAnswer, ApiError> {
        let store = &shared.store;
        let next = || store.next_id().sequence;
        let end = *self.flush_ends.entry(queue).or_insert_with(next);
        if let Some(channel) = shared.channels.get(from)
            && let Some(first) = store.earliest(&channel.queue, 1, 0)?.first()
            && first.message.header.id.sequence < end
        {
            if canary("move-skips-flush") {
                return Ok(HomeAnswer::Done);
            }
            let (own, state) = (&shared.name, channel.status.lock().word());
            let why = format!(
                "the move is waiting for the channel from \"{own}\" to \"{from}\", which is {state}"
            );
            return Ok(HomeAnswer::Waits(why));
        }
        Ok(HomeAnswer::Done)
    }
}

impl Manager {
    pub(super) fn arrival_step(
        &mut self,
        queue: &QueueName,
        theirs: Move,
        step: MoveStep<Box<Unit>>,
        now: Timestamp,
    ) -> Staged<HomeAnswer> {
        let mut row = self.homes.row(queue);
        let Some(mut mine) = side_of(&self.shared, queue, &row, &theirs) else {
            return at_once(self.answer_unknown_move(queue, &row, &theirs, &step));
        };
        let origin = self.shared.store.next_id().origin;
        if row.current.is_none() {
            row.origin = Some(origin);
        }
        let was_repaired = row.origin.is_some_and(|it| it != origin);
        let has_keys = !was_repaired && !row.awaits_keys;
        if let Some(why) = self.homes.restarted.wait_for_keys(queue, &step, has_keys) {
            return at_once(HomeAnswer::Waits(why));
        }
        row.awaits_keys = !matches!(step, MoveStep::Keys(_) | MoveStep::Cancel);
        let is_ahead = mine.parts.checked_sub(1) == Some(theirs.parts);
        let (mut work, mut home, mut answer) = (Box::<Unit>::default(), None, HomeAnswer::Done);
        match step {
            MoveStep::Cancel
                if mine.parts < theirs.parts || (was_repaired && mine.messages > 0) =>
            {
                return at_once(HomeAnswer::Refused(may_not_return(queue)));
            }
            MoveStep::Cancel => {
                // A source of an earlier release removes the listed messages.
                let last = std::mem::take(&mut row.last);
                answer = HomeAnswer::Taken(if is_ahead { last } else { Vec::new() });
                (row.current, row.turn) = (None, row.turn + 1);
            }
            MoveStep::Part(_, unit) if canary("move-part-taken-twice") && is_ahead => {
                (work, answer) = (unit, HomeAnswer::Taken(row.last.clone()));
            }
            // The source still has this part, and its copies may be the only intact ones.
            _ if is_ahead && was_repaired => {
                return at_once(HomeAnswer::Refused(may_lack_last_part(queue)));
            }
            _ if is_ahead => return at_once(HomeAnswer::Taken(row.last)),
            _ if mine.parts != theirs.parts => {
                return at_once(HomeAnswer::Refused(out_of_step(queue, &mine, &theirs)));
            }
            MoveStep::Part(shipped, unit) => {
                if let Some(why) = misordering(&self.cx.catalog, queue, &theirs, &unit) {
                    return at_once(HomeAnswer::Waits(why));
                }
                if !shipped.is_empty() {
                    row.received = Some((mine.other.clone(), self.shared.now()));
                }
                mine.parts += 1;
                mine.messages += shipped.len() as u64;
                (work, answer) = (unit, HomeAnswer::Taken(shipped.clone()));
                (row.current, row.last) = (Some(mine), shipped);
            }
            MoveStep::Flush => return self.flush(queue, row, mine, now),
            MoveStep::Keys(unit) => work = self.keys_to_commit(queue, unit, was_repaired),
            MoveStep::Open => {
                row = row.opened();
                home = ManagerName::new(&self.shared.name).ok();
            }
        }
        let staged = self.stage_move(queue, row, home, now);
        with_work(staged, queue, *work).then(|_, _| Ok(answer))
    }

    /// Completes the commit that stores a page of an arriving queue's idempotency keys.
    fn keys_to_commit(&self, queue: &QueueName, keys: Box<Unit>, was_repaired: bool) -> Box<Unit> {
        let mut unit = self.homes.with_doubts(queue, keys, was_repaired);
        unit.records.extend(self.shared.channels.windows.row());
        unit
    }

    /// Returns the response to a step of a move that is not in progress here.
    fn answer_unknown_move(
        &self,
        queue: &QueueName,
        row: &MoveRow,
        theirs: &Move,
        step: &MoveStep<Box<Unit>>,
    ) -> HomeAnswer {
        let home = self.shared.home_elsewhere(queue);
        let is_from_home = home.as_ref() == Some(&theirs.other);
        match step {
            // Otherwise each manager would name the other as the home.
            MoveStep::Open if is_from_home => HomeAnswer::Refused(format!(
                "the move was abandoned for good. To keep the queue at \"{source}\", run \
                 \"oncue queue move {queue} --to {source} --force\" at \"{source}\"",
                source = theirs.other
            )),
            MoveStep::Open if row.turn > theirs.turn => HomeAnswer::Done,
            // Cancelling would leave the queue with two homes.
            _ if self.cx.catalog.queues.get(queue).is_some() && !is_from_home => {
                let home = home.map_or(self.shared.name.clone(), |home| home.to_string());
                HomeAnswer::Refused(has_left(queue, &theirs.other, &home))
            }
            // Ending the move would have advanced the turn, so its record was lost.
            MoveStep::Cancel if theirs.messages > 0 && row.turn <= theirs.turn => {
                HomeAnswer::Refused(may_not_return(queue))
            }
            // The messages that had arrived may have returned or been lost since, so none is
            // listed.
            MoveStep::Cancel => HomeAnswer::Taken(Vec::new()),
            _ => HomeAnswer::Refused(
                "this move is unknown; cancel it at the source queue manager".to_owned(),
            ),
        }
    }

    /// Stops new local puts to a queue that is moving to this manager. Reports whether all earlier
    /// local puts have reached the manager that the queue is leaving.
    fn flush(
        &mut self,
        queue: &QueueName,
        mut row: MoveRow,
        mine: Move,
        now: Timestamp,
    ) -> Staged<HomeAnswer> {
        // Until the move ends, puts made here are forwarded to the source manager. They must arrive
        // there in time to move with the queue, or later puts could overtake them.
        let (queue, from) = (queue.clone(), mine.other.clone());
        if mine.phase != MovePhase::Flushing {
            row.current = Some(Move {
                phase: MovePhase::Flushing,
                ..mine
            });
            let waits = HomeAnswer::Waits(
                "the destination queue manager is waiting for its own clients and handlers to \
                 finish their puts to the queue"
                    .to_owned(),
            );
            let staged = self.stage_move(&queue, row, None, now);
            return staged.then(|_, _| Ok(waits));
        }
        if let Some(users) = users_of(&self.cx, &queue) {
            return at_once(HomeAnswer::Waits(users));
        }
        // Commits are ordered, so every earlier put is visible after one more write.
        let written = match self.homes.flush_ends.contains_key(&queue) {
            true => Staged::nothing(),
            false => self.stage_move(&queue, row, None, now),
        };
        written.then(move |manager, _| manager.homes.flushed(&manager.shared, queue, &from))
    }
}

/// Marks the selected idempotency keys that `unit` adopts, so that a put with one of them is
/// refused instead of being confirmed as the repeat of a message that may be lost.
fn with_doubtful_keys(mut unit: Box<Unit>, is_selected: fn(&UsedKey) -> bool) -> Box<Unit> {
    for (_, used) in unit.adopted.iter_mut().flat_map(|it| &mut it.keys) {
        if is_selected(used) {
            used.key.body_digest = Some(DOUBTFUL_DIGEST);
        }
    }
    unit
}

/// Adds the store changes in `work` to the pending commit `staged`. Used while `queue` is being
/// moved here from another manager.
fn with_work(staged: Staged<()>, queue: &QueueName, work: Unit) -> Staged<()> {
    // If the source reported that consumers have used the queue, note that in memory too.
    let consumed = has_consumed_row(&work, queue).then(|| queue.clone());
    staged
        .with(work)
        .after(|manager, _| manager.cx.consumed.insert_saved(consumed))
}

/// Returns the receiver's record of an incoming queue move, creating it if the move is just
/// beginning. `theirs` is the sender's record, and `row` is this manager's stored data about the
/// queue's moves.
///
/// Returns `None` if a different move is in progress or the sender's information is out of date.
fn side_of(shared: &ManagerState, queue: &QueueName, row: &MoveRow, theirs: &Move) -> Option<Move> {
    // The sender is out of date if it is wrong about where the queue is stored, or about how often
    // the queue has moved here.
    if let Some(mine) = &row.current {
        let is_same = (mine.id, &mine.other) == (theirs.id, &theirs.other);
        return (is_same && mine.phase.is_arriving()).then(|| mine.clone());
    }
    let is_from_home = shared.home_elsewhere(queue).as_ref() == Some(&theirs.other);
    (is_from_home && row.turn == theirs.turn).then(|| Move {
        phase: MovePhase::Receiving,
        parts: 0,
        messages: 0,
        ..theirs.clone()
    })
}

/// Returns an error text if the channel back to the manager `from` is stopped.
///
/// A queue move from that manager needs the return channel in its last step. Without it, the move
/// would hang while the queue's handlers and puts are blocked.
fn stopped_return_channel(catalog: &Catalog, from: &ManagerName) -> Option<String> {
    let channel = catalog.shared.channels.get(from)?;
    let is_stopped = channel.status.lock().progress.stop.is_some();
    is_stopped.then(|| format!("the channel back to \"{from}\" is stopped (start the channel)"))
}

/// Returns the refusal for a destination queue that must be replaced before it can receive a move.
fn replacement_advice(reason: &str, from: &ManagerName) -> String {
    format!(
        "{reason}. Replace that queue. Deletion also removes the bindings, so list them first with \
         \"oncue exchange bindings\" and restore them afterwards. Drain and delete the queue, then \
         recreate it without those options to match the source queue. Then set its home to \
         \"{from}\", which stores the queue until it has moved"
    )
}
