//! Defines, alters and deletes channels, each in one write with its transmission queue.

use std::collections::BTreeSet;
use std::ops::Bound;

use oncue_core::channel::StopCause;
use oncue_core::code::Code;
use oncue_core::definition::{
    Change, ChannelDefinition, ChannelPatch, Delivery, Fault, QueueDefinition, QueuePatch, Usage,
};
use oncue_core::exchange::Destination;
use oncue_core::names::{ManagerName, QueueName};
use oncue_core::time::Timestamp;
use oncue_core::unit_of_work::RecordKind;

use super::invalid;
use crate::contract::channel::{ChannelAction, ChannelOrder, MAX_CHANNELS};
use crate::contract::error::ApiError;
use crate::queues::ManagerState;
use crate::scheduler::catalog::Catalog;
use crate::scheduler::channels::{CHANNEL_ROW, ChannelTable, PlannedChannel};
use crate::scheduler::main_loop::Manager;
use crate::scheduler::rows::{delete_row, row};
use crate::scheduler::staged::{Staged, answering};

/// The maximum number of operator actions on channels that may be in progress at once.
const MAX_ACTIONS: usize = 1_000;

type PlannedQueue = (QueueName, QueueDefinition);

impl Manager {
    pub(crate) fn channel_command(
        &mut self,
        name: ManagerName,
        order: ChannelOrder,
        now: Timestamp,
    ) -> Staged<()> {
        match order {
            ChannelOrder::Define(patch, answer) => {
                answering(self.define_channel(name, &patch, now), answer)
            }
            ChannelOrder::Delete(answer) => answering(self.delete_channel(name, now), answer),
            ChannelOrder::Operate(_, answer) if self.channels.actions.len() >= MAX_ACTIONS => {
                let text = "too many channel commands are waiting, so this command was not run; \
                     try again";
                answering(Err(ApiError::new(Code::TooManyRequests, text)), answer)
            }
            ChannelOrder::Operate(action, answer) => match self.shared.channels.named(&name) {
                Ok(channel) => {
                    self.channels
                        .operate(&self.shared, channel, action, Some(answer));
                    Staged::nothing()
                }
                Err(error) => answering(Err(error), answer),
            },
        }
    }

    fn define_channel(
        &mut self,
        name: ManagerName,
        patch: &ChannelPatch,
        now: Timestamp,
    ) -> Result<Staged<bool>, ApiError> {
        let known = channel_definition(&self.shared, &name);
        let is_new = known.is_none();
        let mut definition = known.unwrap_or_default();
        definition.alter(patch);
        let what = format!("channel \"{name}\" is not valid");
        let (channels, mut queues) = (vec![(name, definition)], Vec::new());
        add_transmission_queues(&self.cx.catalog, &channels, &mut queues);
        let faults = check_channels(&self.cx.catalog, &self.channels, &channels, &queues);
        if !faults.is_empty() {
            let faults = faults.into_iter().map(|(_, fault)| fault).collect();
            return Err(invalid(what, faults));
        }
        let staged = self.stage_definitions(Vec::new(), queues, now);
        Ok(with_channels(staged, channels).then(move |_, _| Ok(is_new)))
    }

    fn delete_channel(&self, name: ManagerName, now: Timestamp) -> Result<Staged<()>, ApiError> {
        let queue = self.shared.channels.named(&name)?.queue.clone();
        let moves = self.shared.homes.moves.read().clone();
        if let Some((moving, _)) = moves.iter().find(|(_, it)| it.record.other == name) {
            let text = format!(
                "the move of queue \"{moving}\" needs channel \"{name}\"; wait for the move to \
                 finish, or abandon it by running \"oncue queue move\" with --force"
            );
            return Err(ApiError::new(Code::QueueInUse, text));
        }
        check_unbound(&self.shared, &name)?;
        let mut staged = match self.cx.catalog.queues.get(&queue) {
            Some(entry) if entry.gate.running() > 0 => {
                let text = format!(
                    "channel \"{name}\" cannot be deleted while it is waiting for a response from \
                     the other queue manager; stop the channel, then try again"
                );
                return Err(ApiError::new(Code::QueueInUse, text));
            }
            Some(entry) if entry.counts.depth() > 0 => {
                let text = format!(
                    "channel \"{name}\" cannot be deleted yet, because it still has messages on \
                     queue \"{queue}\". Wait until they are sent. To discard them instead, stop \
                     the channel, clear the queue, and reset the channel with --set-aside. The \
                     reset dead-letters any messages that the receiver has not confirmed, although \
                     it may have received them"
                );
                return Err(ApiError::new(Code::QueueNotEmpty, text));
            }
            Some(_) => self.stage_deletion(queue.clone(), now),
            None => Staged::nothing(),
        };
        let row = delete_row(RecordKind::Host, format!("{CHANNEL_ROW}{name}"));
        staged.unit.records.push(row);
        Ok(staged.after(move |manager, now| {
            manager.shared.channels.by_name.write().remove(&name);
            manager.channels.by_queue.remove(&queue);
            let channels = &manager.channels;
            channels.check_notices(&mut manager.cx, &queue, now);
            manager.cx.announce("channel", name.as_str(), now);
        }))
    }
}

/// Checks that the channel to the queue manager `name` can be deleted without breaking a binding.
///
/// Fails if an exchange is bound to a queue on that manager. Without the channel, every publish
/// that matches the binding would fail, even for the exchange's other queues.
fn check_unbound(shared: &ManagerState, name: &ManagerName) -> Result<(), ApiError> {
    let table = shared.exchanges.read();
    for (source, exchange) in table.range(Bound::Unbounded) {
        for (binding, _) in exchange.bindings() {
            if let Destination::Queue(queue) = &binding.destination
                && queue.manager().as_ref() == Some(name)
            {
                let text = format!(
                    "the binding from exchange \"{source}\" to queue \"{queue}\" needs channel \
                     \"{name}\"; remove the binding with \"oncue exchange unbind\" first"
                );
                return Err(ApiError::new(Code::QueueInUse, text));
            }
        }
    }
    Ok(())
}

pub(crate) fn channel_definition(
    shared: &ManagerState,
    name: &ManagerName,
) -> Option<ChannelDefinition> {
    let channel = shared.channels.get(name)?;
    Some(channel.status.lock().definition.clone())
}

/// Plans the creation of any transmission queues that `channels` need, by adding them to `queues`.
///
/// These queues default to `usage = "transmission"`, so a definitions file can omit that attribute.
pub(crate) fn add_transmission_queues(
    catalog: &Catalog,
    channels: &[PlannedChannel],
    queues: &mut Vec<PlannedQueue>,
) {
    let wanted = channels
        .iter()
        .filter_map(|(name, it)| it.resolve().queue_for(name));
    for queue in wanted.filter(|queue| catalog.queues.get(queue).is_none()) {
        let made = QueueDefinition::from_manifest(QueuePatch {
            usage: Some(Change::Set(Usage::Transmission)),
            delivery: Some(Change::Set(Delivery::Fifo)),
            ..QueuePatch::default()
        });
        match queues.iter_mut().find(|(name, _)| *name == queue) {
            Some((_, planned)) => planned.base = made.base,
            None => queues.push((queue, made)),
        }
    }
}

/// Validates channels against their own rules, each other and the planned queues.
pub(crate) fn check_channels<'a>(
    catalog: &Catalog,
    channels: &ChannelTable,
    planned: &'a [PlannedChannel],
    queues: &[PlannedQueue],
) -> Vec<(&'a ManagerName, Fault)> {
    let usage = |queue: &QueueName| match queues.iter().find(|(name, _)| name == queue) {
        Some((_, definition)) => Some(definition.resolve().usage),
        None => Some(catalog.queues.get(queue)?.attributes.usage),
    };
    let mut used: BTreeSet<_> = channels.by_queue.keys().cloned().collect();
    let mut faults = Vec::new();
    for (name, definition) in planned {
        let mut found = definition.check();
        let queue = definition.resolve().queue_for(name);
        let queue = queue.filter(|queue| !queue.is_remote() && !queue.is_reserved());
        let fault = match (queue, catalog.shared.channels.get(name)) {
            (None, _) => Some(
                "must be set to a local queue whose name does not start with \"oncue.\". If you \
                 did not set this attribute, its default (to.CHANNEL) is too long, so shorten the \
                 channel's name"
                    .to_owned(),
            ),
            (Some(queue), Some(known)) => (queue != known.queue)
                .then(|| "cannot be changed; delete the channel and define it again".to_owned()),
            (Some(queue), None) if usage(&queue) != Some(Usage::Transmission) => Some(format!(
                "is \"{queue}\", which is a normal queue and not a transmission queue; name \
                 another queue"
            )),
            (Some(_), None) if used.len() >= MAX_CHANNELS => Some(format!(
                "cannot be created: the maximum of {MAX_CHANNELS} channels is reached; delete a \
                 channel"
            )),
            (Some(queue), None) => (!used.insert(queue.clone()))
                .then(|| format!("is \"{queue}\", which another channel uses; name another queue")),
        };
        found.extend(fault.map(|fault| Fault::new("transmission-queue", fault)));
        if let Err(error) = ManagerName::new(&catalog.shared.name) {
            let message = format!(
                "needs this host's setting \"name\" to be a valid queue manager name. That setting \
                 {problem}",
                problem = error.fact()
            );
            found.push(Fault {
                path: Vec::new(),
                message,
            });
        }
        faults.extend(found.into_iter().map(|fault| (name, fault)));
    }
    faults
}

/// Adds validated channel definitions to the pending commit `staged`. The channels take effect once
/// the commit succeeds.
///
/// The caller must create the channels' transmission queues in the same commit.
pub(crate) fn with_channels(mut staged: Staged<()>, channels: Vec<PlannedChannel>) -> Staged<()> {
    for (name, definition) in &channels {
        let name = format!("{CHANNEL_ROW}{name}");
        staged
            .unit
            .records
            .push(row(RecordKind::Host, &name, definition));
    }
    staged.then(|manager, now| {
        for planned in channels {
            let is_new = manager.shared.channels.get(&planned.0).is_none();
            let channel = manager.channels.install(&mut manager.cx, planned, now)?;
            manager.cx.announce("channel", channel.name.as_str(), now);
            // The new definition may fix the cause. If it does not, the channel stops again.
            let curable = [StopCause::WrongManager, StopCause::NameTaken];
            let stop = channel.progress().stop;
            if stop.is_some_and(|stop| is_new || curable.contains(&stop.cause)) {
                let channels = &mut manager.channels;
                channels.operate(&manager.shared, channel, ChannelAction::Start, None);
            }
        }
        Ok(())
    })
}
