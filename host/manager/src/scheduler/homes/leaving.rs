//! The sending side of a queue move: handles the operator's command and records the progress of
//! [`super::mover`].

use oncue_core::code::Code;
use oncue_core::definition::{TriggerType, Usage};
use oncue_core::home::{Move, MovePhase, Needs};
use oncue_core::message::{MessageId, Sequence};
use oncue_core::names::{ManagerName, QueueName};
use oncue_core::process_table::ComponentState;
use oncue_core::queue_table::QueueEntry;
use oncue_core::time::Timestamp;
use oncue_core::unit_of_work::OwnerId;

use super::MAX_MOVES;
use super::MoveRow;
use super::precautions::plugin_with_state;
use super::safeguards::{check_no_overdue_run, precautions_of, refused};
use super::settings::MoveSettings;
use super::strays::removal;
use crate::contract::error::ApiError;
use crate::contract::home::{Agreement, MoveOrder, Shipped};
use crate::queues::ManagerState;
use crate::queues::homes::{Shipment, elsewhere, moving};
use crate::scheduler::catalog::Catalog;
use crate::scheduler::consumed::consumed_row;
use crate::scheduler::main_loop::Manager;
use crate::scheduler::schedules::is_run;
use crate::scheduler::staged::{Staged, at_once};
use crate::scheduler::targets::Targets;

impl Manager {
    /// Validates an operator's request to move a queue to another manager, and prepares the commit
    /// that records it.
    ///
    /// Starting a move takes two calls. With `agreement` set to `None`, this commits nothing and
    /// returns the requirements to send to the destination. Call it again with the destination's
    /// `agreement` to start the move.
    pub(super) fn order_move(
        &mut self,
        queue: &QueueName,
        order: MoveOrder,
        agreement: Option<Agreement>,
        now: Timestamp,
    ) -> Result<Staged<Option<Needs>>, ApiError> {
        let entry = self.cx.catalog.queue(queue)?;
        if queue.is_reserved() || entry.attributes.usage != Usage::Normal {
            return Err(refused(
                queue,
                "reserved queues and transmission queues always stay on their own queue manager",
            ));
        }
        if let Some(reason) = crate::scheduler::declared::pinned_because(&self.shared, queue) {
            let fix = "declare the queue on the destination queue manager, connect its clients \
                 there, and drain the local queue";
            return Err(refused(queue, format!("{reason}; instead, {fix}")));
        }
        let own = ManagerName::new(&self.shared.name).map_err(|error| refused(queue, error))?;
        if order.to != own {
            self.shared.channels.named(&order.to)?;
        }
        let mut home = entry.attributes.home.clone().unwrap_or_else(|| own.clone());
        let mut row = self.homes.row(queue);
        match &mut row.current {
            _ if order.force => {
                abandon(&mut row);
                home = order.to;
            }
            None if home == order.to => return Ok(at_once(None)),
            _ if home != own => return Err(elsewhere(queue, &home)),
            Some(it) if it.other == order.to && it.phase != MovePhase::Cancelling => {
                if !relax(it, row.settings.as_mut(), &order) {
                    return Ok(at_once(None));
                }
            }
            Some(it) if order.to == own && it.phase != MovePhase::Opening => {
                check_cancel(entry, it, row.settings.as_ref(), &order)?;
                it.phase = MovePhase::Cancelling;
            }
            Some(it) => return Err(already_moving(queue, &it.other)),
            None => {
                self.shared.check_confirmed(queue)?;
                check_no_overdue_run(&self.shared, &self.schedules, entry)?;
                let needs = needs_of(&self.cx.catalog, &self.targets, entry, &order)?;
                let Some(Agreement { turn, safeguards }) = agreement else {
                    return Ok(at_once(Some(needs)));
                };
                row.set_destination(&order.to);
                row.safeguards = safeguards;
                let mut settings = MoveSettings::of(&self.cx.catalog, &self.targets, entry);
                settings.leaves_state = order.leave_state;
                row.settings = Some(settings);
                row.current = Some(Move {
                    id: self.random.u64(..),
                    other: order.to,
                    turn,
                    phase: MovePhase::Copying,
                    parts: 0,
                    messages: 0,
                    keeps_order: !order.allow_reorder,
                });
            }
        }
        let presumed = presumes_consumers(entry, &own, &home).then(|| queue.clone());
        let staged = self.stage_move(queue, row, Some(home), now);
        Ok(with_consumers(staged, presumed).then(|_, _| Ok(None)))
    }

    pub(super) fn advance_move(
        &mut self,
        queue: &QueueName,
        mut record: Move,
        part: Option<Vec<Shipped>>,
        phase: Option<MovePhase>,
        now: Timestamp,
    ) -> Result<Staged<()>, ApiError> {
        let mut row = self.homes.row(queue);
        if row.current.as_ref() != Some(&record) {
            return Err(moving(queue));
        }
        let (owner, mut held) = (self.shared.new_owner(), Vec::new());
        if let Some(part) = part {
            let taken = take_part(&self.shared, owner, queue, &part, &mut held);
            let run = taken.inspect_err(|_| self.shared.store.release(owner, &held))?;
            if let Some(settings) = &mut row.settings {
                settings.sent_run = run.or(settings.sent_run);
            }
            // A move that an earlier release began has already sent messages.
            let (id, messages) = (record.id, record.messages);
            let shipment = row.shipment.get_or_insert(Shipment { id, messages });
            // The destination wrote `part`, so only the messages that were found here count.
            shipment.messages += held.len() as u64;
            record.parts += 1;
            record.messages += part.len() as u64;
        }
        let has_left = phase.is_none() && record.phase == MovePhase::Opening;
        let home = has_left.then(|| record.other.clone());
        row.current = phase.map(|phase| Move { phase, ..record });
        let work = removal(owner, &held);
        let staged = self.stage_move(queue, row, home, now).with(work);
        Ok(staged.finally(move |manager, written, _| {
            written.inspect_err(|_| manager.shared.store.release(owner, &held))
        }))
    }
}

/// Applies the options of a repeated command to the move `record`. Returns whether any is new.
fn relax(record: &mut Move, settings: Option<&mut MoveSettings>, order: &MoveOrder) -> bool {
    let mut is_new = order.allow_reorder && std::mem::take(&mut record.keeps_order);
    if let Some(settings) = settings.filter(|it| order.leave_state && !it.leaves_state) {
        (settings.leaves_state, is_new) = (true, true);
    }
    is_new
}

/// Fails if cancelling the move `record` would send messages back, because they would arrive behind
/// the queue's later messages. The operator can allow that in `order`.
fn check_cancel(
    entry: &QueueEntry,
    record: &Move,
    settings: Option<&MoveSettings>,
    order: &MoveOrder,
) -> Result<(), ApiError> {
    // The source keeps a batch until the destination acknowledges it. A move that an earlier
    // release began has no settings.
    let may_have_arrived = settings.is_none_or(|it| it.has_begun) && entry.counts.depth() > 0;
    let is_allowed = order.allow_reorder || record.phase == MovePhase::Cancelling;
    if is_allowed || (record.messages == 0 && !may_have_arrived) {
        return Ok(());
    }
    let text = format!(
        "cancelling the move of queue \"{queue}\" could reorder its messages, even within a group. \
         Messages that have reached \"{destination}\" would return behind later ones. Until they \
         have, a schedule with overlap=skip cannot see them, and may put a second run. To avoid \
         both, let the move finish and then move the queue back. To cancel anyway, repeat the \
         command with --allow-reorder",
        queue = entry.name,
        destination = record.other
    );
    Err(ApiError::new(Code::MoveRefused, text))
}

/// Returns whether to assume that a queue has external consumers after an operator forces it to
/// move to `new_home`. Alarms use this to detect missing consumers.
fn presumes_consumers(entry: &QueueEntry, own: &ManagerName, new_home: &ManagerName) -> bool {
    // In a forced move, the previous manager cannot report whether there were consumers. They are
    // assumed if the queue moves to this manager (`own`) and has no handler.
    let attributes = &entry.attributes;
    new_home == own
        && attributes.home_elsewhere(own.as_str()).is_some()
        && (attributes.process.is_none() || attributes.trigger == TriggerType::None)
}

/// Records in the pending commit `staged` that `queue` has had a consumer, so that alarms can
/// detect if its consumers do not return. Does nothing if `queue` is `None`.
fn with_consumers(mut staged: Staged<()>, queue: Option<QueueName>) -> Staged<()> {
    staged.unit.records.extend(queue.as_ref().map(consumed_row));
    staged.after(|manager, _| manager.cx.consumed.insert_saved(queue))
}

fn needs_of(
    catalog: &Catalog,
    targets: &Targets,
    entry: &QueueEntry,
    order: &MoveOrder,
) -> Result<Needs, ApiError> {
    let (queue, handler) = (&entry.name, catalog.handler_of(entry));
    if catalog.shared.homes.moves.read().len() >= MAX_MOVES {
        let why = format!("{MAX_MOVES} queues are already moving; wait for one to finish");
        return Err(refused(queue, why));
    }
    if is_plugin_loading(catalog, entry) {
        let why = "the queue's plugin is still loading, so the move could miss a rollback; run \
                   \"oncue plugin wait\" and try again";
        return Err(refused(queue, why));
    }
    if !order.leave_state
        && let Some(plugin) = plugin_with_state(catalog, entry)?
    {
        let why = format!(
            "plugin \"{plugin}\" has key-value state here. A move does not copy that state to \
             \"{destination}\". To move the queue without the state, confirm with --leave-state",
            destination = order.to
        );
        return Err(refused(queue, why));
    }
    Ok(Needs {
        depth: catalog.shared.depth(queue),
        max_message_length: entry.attributes.max_message_length,
        is_served: handler.is_some(),
        takes_puts: entry.attributes.put,
        is_durable: !catalog.shared.volatility.is_volatile,
        precautions: Some(precautions_of(catalog, targets, entry, order)?),
    })
}

fn is_plugin_loading(catalog: &Catalog, entry: &QueueEntry) -> bool {
    let process = entry.attributes.process.as_ref();
    let process = process.and_then(|name| catalog.processes.get(name));
    process.is_some_and(|it| it.component == ComponentState::Compiling)
}

/// Ends any move in `row` without the other manager's agreement.
fn abandon(row: &mut MoveRow) {
    row.turn += u64::from(row.current.take().is_some_and(|it| it.phase.is_arriving()));
    row.is_unconfirmed = false;
    row.last.clear();
}

/// Locks the local copies of messages that a queue move has already transferred, so that the caller
/// can remove them.
///
/// `part` lists the transferred messages, and the locked ones are appended to `held`. Messages that
/// have expired or were lost in a restart are skipped. Returns the id of a scheduled message among
/// them, if there is one.
fn take_part(
    shared: &ManagerState,
    owner: OwnerId,
    queue: &QueueName,
    part: &[Shipped],
    held: &mut Vec<(QueueName, Sequence)>,
) -> Result<Option<MessageId>, ApiError> {
    let (store, mut run) = (&shared.store, None);
    for Shipped(id, put_time) in part {
        let place = (queue.clone(), id.sequence);
        match store.take_any(owner, queue, *id)? {
            Some(message) if message.header.put_time == *put_time => {
                run = run.or(is_run(&message).then_some(*id));
                held.push(place);
            }
            Some(_) => store.release(owner, &[place]),
            None if store.find(queue, *id)?.is_none() => {}
            None => {
                let text = format!("message {id} is in use");
                return Err(ApiError::new(Code::MessageInUse, text));
            }
        }
    }
    Ok(run)
}

fn already_moving(queue: &QueueName, destination: &ManagerName) -> ApiError {
    let why = format!(
        "the queue is already moving to \"{destination}\"; wait for that move to end. If that \
         move cannot finish, use --force at both queue managers"
    );
    refused(queue, why)
}
