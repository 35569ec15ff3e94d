//! Channels are made, altered and deleted, each in one write with its transmission queue.

use std::collections::BTreeSet;
use std::sync::Arc;

use oncue_core::channel::StopCause;
use oncue_core::code::Code;
use oncue_core::definition::{
    Change, ChannelDefinition, ChannelPatch, Delivery, Fault, QueueDefinition, QueuePatch, Usage,
};
use oncue_core::names::{ManagerName, QueueName};
use oncue_core::time::Timestamp;
use oncue_core::unit_of_work::{RecordChange, RecordKind};
use oncue_store::Recovered;

use super::invalid;
use crate::contract::channel::{ChannelAction, ChannelOrder, MAX_CHANNELS};
use crate::contract::error::ApiError;
use crate::queues::channel::Channel;
use crate::scheduler::main_loop::Manager;
use crate::scheduler::orders::answering;
use crate::scheduler::recovery::read;
use crate::scheduler::rows::row;
use crate::scheduler::staged::Staged;

/// Before a channel's name in that of its row.
const ROW: &str = "channel/";

/// Operators' actions that may be under way at a time.
const MAX_ACTIONS: usize = 1_000;

pub(crate) type PlannedChannel = (ManagerName, ChannelDefinition);
type PlannedQueue = (QueueName, QueueDefinition);

impl Manager {
    pub(crate) fn channel_order(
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
            ChannelOrder::Operate(_, answer) if self.transmissions.actions.len() >= MAX_ACTIONS => {
                let text = "too many orders for channels are waiting; try again";
                answering(Err(ApiError::new(Code::TooManyRequests, text)), answer)
            }
            ChannelOrder::Operate(action, answer) => match self.shared.channels.named(&name) {
                Ok(channel) => {
                    self.operate_channel(channel, action, Some(answer));
                    Staged::nothing()
                }
                Err(error) => answering(Err(error), answer),
            },
        }
    }

    pub(crate) fn channel_definition(&self, name: &ManagerName) -> Option<ChannelDefinition> {
        Some(
            self.shared
                .channels
                .get(name)?
                .status
                .lock()
                .definition
                .clone(),
        )
    }

    fn define_channel(
        &mut self,
        name: ManagerName,
        patch: &ChannelPatch,
        now: Timestamp,
    ) -> Result<Staged<bool>, ApiError> {
        let known = self.channel_definition(&name);
        let is_new = known.is_none();
        let mut definition = known.unwrap_or_default();
        definition.alter(patch);
        let what = format!("channel \"{name}\" is not valid");
        let (channels, mut queues) = (vec![(name, definition)], Vec::new());
        self.add_transmission_queues(&channels, &mut queues);
        let faults = self.check_channels(&channels, &queues);
        if !faults.is_empty() {
            return Err(invalid(
                what,
                faults.into_iter().map(|(_, fault)| fault).collect(),
            ));
        }
        let staged = self.stage_definitions(Vec::new(), queues, now);
        Ok(with_channels(staged, channels).then(move |_, _| Ok(is_new)))
    }

    /// Plans the queues that are not there. Their usage is below the operator's layer, so that a
    /// definition set need not repeat it.
    pub(crate) fn add_transmission_queues(
        &self,
        channels: &[PlannedChannel],
        queues: &mut Vec<PlannedQueue>,
    ) {
        let wanted = channels
            .iter()
            .filter_map(|(name, it)| it.resolve().queue_for(name));
        for queue in wanted.filter(|queue| self.queues.get(queue).is_none()) {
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

    /// Holds channels to their rules, to each other, and to queues as they would be.
    pub(crate) fn check_channels<'a>(
        &self,
        channels: &'a [PlannedChannel],
        queues: &[PlannedQueue],
    ) -> Vec<(&'a ManagerName, Fault)> {
        let usage = |queue: &QueueName| match queues.iter().find(|(name, _)| name == queue) {
            Some((_, planned)) => Some(planned.resolve().usage),
            None => self.queues.get(queue).map(|entry| entry.attributes.usage),
        };
        let mut used: BTreeSet<_> = self.transmissions.by_queue.keys().cloned().collect();
        let mut faults = Vec::new();
        for (name, definition) in channels {
            let mut found = definition.check();
            let queue = definition.resolve().queue_for(name);
            let queue = queue.filter(|queue| !queue.is_remote() && !queue.is_reserved());
            let fault = match (queue, self.shared.channels.get(name)) {
                (None, _) => Some("is not a name that a queue can have; name another".to_owned()),
                (Some(queue), Some(known)) => (queue != known.queue).then(|| {
                    "cannot be changed; delete the channel and define it again".to_owned()
                }),
                (Some(queue), None) if usage(&queue) != Some(Usage::Transmission) => Some(format!(
                    "is \"{queue}\", whose usage is normal; name another"
                )),
                (Some(_), None) if used.len() >= MAX_CHANNELS => Some(format!(
                    "cannot be made: there are {MAX_CHANNELS} channels; delete one"
                )),
                (Some(queue), None) => (!used.insert(queue.clone()))
                    .then(|| format!("is \"{queue}\", which another channel has; name another")),
            };
            found.extend(fault.map(|fault| Fault::new("transmission-queue", fault)));
            if let Err(error) = ManagerName::new(&self.shared.name) {
                let message = format!("needs this host's setting \"name\", which {}", error.fact());
                found.push(Fault {
                    path: Vec::new(),
                    message,
                });
            }
            faults.extend(found.into_iter().map(|fault| (name, fault)));
        }
        faults
    }

    /// The fault of a definition that would take a queue from its channel.
    pub(crate) fn usage_fault(&self, queue: &QueueName, wanted: &QueueDefinition) -> Option<Fault> {
        let name = &self.transmissions.by_queue.get(queue)?.name;
        let message = format!("must stay \"transmission\" while channel \"{name}\" has the queue");
        (wanted.resolve().usage != Usage::Transmission).then(|| Fault::new("usage", message))
    }

    fn channel_in_force(
        &mut self,
        (name, definition): PlannedChannel,
        now: Timestamp,
    ) -> Result<Arc<Channel>, ApiError> {
        let channel = match (
            self.shared.channels.get(&name),
            definition.resolve().queue_for(&name),
        ) {
            (None, Some(queue)) => Arc::new(Channel::open(&self.shared, name.clone(), queue)?),
            _ => self.shared.channels.named(&name)?,
        };
        let mut status = channel.status.lock();
        status.definition = definition;
        status.try_again(now);
        drop(status);
        self.shared
            .channels
            .by_name
            .write()
            .insert(name, Arc::clone(&channel));
        self.transmissions
            .by_queue
            .insert(channel.queue.clone(), Arc::clone(&channel));
        self.ready.push(&channel.queue);
        Ok(channel)
    }

    /// Before the first turn and the first request, either of which could take what is in doubt.
    pub(crate) fn recover_channels(&mut self, recovered: &Recovered) -> Result<(), ApiError> {
        for (kind, row, bytes) in &recovered.records {
            if *kind == RecordKind::Host
                && let Some(Ok(name)) = row.strip_prefix(ROW).map(ManagerName::new)
            {
                self.channel_in_force((name, read(*kind, row, bytes)?), self.started)?;
            }
        }
        Ok(())
    }

    fn delete_channel(&self, name: ManagerName, now: Timestamp) -> Result<Staged<()>, ApiError> {
        let queue = self.shared.channels.named(&name)?.queue.clone();
        let moves = self.shared.homes.moves.read().clone();
        if let Some((moving, _)) = moves.iter().find(|(_, it)| it.record.other == name) {
            let text = format!(
                "the move of queue \"{moving}\" needs channel \"{name}\"; let it end, or end it \
                 with --force"
            );
            return Err(ApiError::new(Code::QueueInUse, text));
        }
        let mut staged = match self.queues.get(&queue) {
            Some(entry) if entry.gate.running() > 0 => {
                let text = format!("channel \"{name}\" awaits an answer; stop it, then try again");
                return Err(ApiError::new(Code::QueueInUse, text));
            }
            Some(entry) if entry.counts.depth() > 0 => {
                let text = format!(
                    "channel \"{name}\" has messages on queue \"{queue}\"; let it send them, or \
                     stop it, clear the queue and have a reset set aside what is in doubt"
                );
                return Err(ApiError::new(Code::QueueNotEmpty, text));
            }
            Some(_) => self.stage_deletion(queue.clone(), now),
            None => Staged::nothing(),
        };
        let row = format!("{ROW}{name}");
        staged.rows.push(RecordChange {
            kind: RecordKind::Host,
            name: row,
            value: None,
        });
        Ok(staged.then(move |manager, now| {
            manager.shared.channels.by_name.write().remove(&name);
            manager.transmissions.by_queue.remove(&queue);
            manager.check_remote_dead_letters(&queue, now);
            manager.defined("channel", name.as_str(), now);
            Ok(())
        }))
    }
}

/// Adds checked channels to the write that has their queues.
pub(crate) fn with_channels(mut staged: Staged<()>, channels: Vec<PlannedChannel>) -> Staged<()> {
    for (name, definition) in &channels {
        staged
            .rows
            .push(row(RecordKind::Host, &format!("{ROW}{name}"), definition));
    }
    staged.then(|manager, now| {
        for planned in channels {
            let is_new = manager.shared.channels.get(&planned.0).is_none();
            let channel = manager.channel_in_force(planned, now)?;
            manager.defined("channel", channel.name.as_str(), now);
            // The definition may be the cure. If it is not, the channel stops again.
            let curable = [StopCause::WrongManager, StopCause::NameTaken];
            if channel
                .progress()
                .stop
                .is_some_and(|stop| is_new || curable.contains(&stop.cause))
            {
                manager.operate_channel(channel, ChannelAction::Start, None);
            }
        }
        Ok(())
    })
}
