//! Converts the messages of a received channel batch to puts, each to its destination queue or to
//! the dead-letter queue.

use std::collections::BTreeMap;

use oncue_core::canary::canary;
use oncue_core::channel::envelope;
use oncue_core::code::Code;
use oncue_core::definition::QueueAttributes;
use oncue_core::message::{DeadLetter, DeadLetterReason, MessageId};
use oncue_core::names::{ManagerName, QueueName};
use oncue_core::queue::checks::RefusedUnit;
use oncue_core::time::Timestamp;
use oncue_core::unit_of_work::{PendingPut, Put, StateWrite};
use oncue_store::{CommitError, StoreError};

use super::carried_records::combined;
use super::channel_sender::ChannelSender;
use super::messages::check_takes;
use super::overflow::Overflowing;
use super::returns::Returns;
use crate::contract::channel::SenderRights;
use crate::contract::declared::Loss;
use crate::contract::error::ApiError;
use crate::contract::original_put::FirstId;
use crate::contract::put;
use crate::contract::reply::is_reply_queue;
use crate::contract::transfer::{Batch, Carried};
use crate::queues::ManagerState;
use crate::queues::channel::blocked_groups::{BlockedGroups, Blocker, Group};
use crate::queues::channel::repeats::Repeat;
use crate::queues::homes::moving;
use crate::queues::redriven::is_marked;
use crate::queues::reply_room::depth_limit;
use crate::queues::route::Route;

/// The reason why a received message is not put on its destination queue.
enum Obstacle {
    /// The message is a duplicate according to its idempotency key.
    Repeat(Repeat),
    /// The local queue that would store the message is full.
    Full {
        queue: QueueName,
        why: String,
    },
    Lasting(DeadLetterReason, String),
    /// Reading from the store failed. The whole incoming batch of messages is refused, and the
    /// sending queue manager retries it.
    Unreadable(StoreError),
}

impl From<ApiError> for Obstacle {
    fn from(error: ApiError) -> Self {
        Self::Lasting(DeadLetterReason::Undeliverable, error.message)
    }
}

/// Converts a batch of messages from another queue manager into puts on local queues.
pub(super) struct Arrivals<'a> {
    shared: &'a ManagerState,
    rights: &'a SenderRights,
    from: &'a ManagerName,
    pub(super) puts: Vec<Put>,
    pub(super) dead_letters: Vec<DeadLetterReason>,
    pub(super) groups: BlockedGroups<'a>,
    /// The number of puts collected so far, by queue.
    added: BTreeMap<QueueName, u64>,
    expired: u64,
    /// The messages whose expiry in transit raises an alarm, with their ids at the sender.
    lost: BTreeMap<(QueueName, Loss), Vec<MessageId>>,
    /// The messages that were dropped as duplicates, with their ids at the sender.
    repeats: Vec<(MessageId, Repeat)>,
    /// The messages that arrived too late to check their idempotency keys, with their local ids.
    unchecked: BTreeMap<QueueName, Vec<MessageId>>,
    /// The batch's arrival time. Each message carries its delay and expiry as durations, which are
    /// measured from this time.
    arrival: Timestamp,
}

impl<'a> Arrivals<'a> {
    pub(super) fn new(
        shared: &'a ManagerState,
        rights: &'a SenderRights,
        from: &'a ManagerName,
    ) -> Self {
        Self {
            shared,
            rights,
            from,
            puts: Vec::new(),
            dead_letters: Vec::new(),
            groups: BlockedGroups::new(shared, from),
            added: BTreeMap::new(),
            expired: 0,
            lost: BTreeMap::new(),
            repeats: Vec::new(),
            unchecked: BTreeMap::new(),
            arrival: shared.now(),
        }
    }

    fn sender(&self) -> ChannelSender<'a> {
        ChannelSender {
            shared: self.shared,
            rights: self.rights,
            from: self.from,
        }
    }

    /// Converts the messages of a received batch to puts, in order, and appends them to
    /// `self.puts`.
    ///
    /// If a message must wait because its queue is full, stops there and returns that message's id.
    pub(super) fn add_all(
        &mut self,
        batch: &Batch,
        overflowing: &mut Overflowing,
        returns: &mut Returns,
    ) -> Result<Option<MessageId>, ApiError> {
        // The ages of the messages exclude the time that the batch spent in the network.
        let transit = batch.sent_at.map_or(0, |sent| self.arrival.since(sent));
        for carried in &batch.messages {
            // The expiry sweep decides whether an expired dead letter is kept.
            if carried.expiry == Some(0)
                && carried.dead_letter.is_none()
                && !self.has_dead_letter_exchange(&carried.to)
                && self.drop_expired(carried)
            {
                continue;
            }
            self.shared.check_no_switch(&carried.to)?;
            self.check_no_return(&carried.to)?;
            let (mut put, faults) = self.sender().put_of(carried, self.arrival)?;
            if put.key.is_some() {
                // The put time decides whether the key can still be checked, here or after a relay.
                put.header.put_time = Timestamp(put.header.put_time.0.saturating_sub(transit));
            }
            self.sender().mark_request(&mut put, carried.is_stray);
            if carried.is_stray || carried.dead_letter.is_some() {
                // The message already had a position in its group, which `carried.id` may not show.
                FirstId::Unknown.store(&mut put.header);
            }
            let returned = returns.admit(&self.shared.homes, self.from, &put.queue, carried);
            match self.direct(&mut put, carried, faults, returned.is_some()) {
                Ok(()) => {}
                Err(Obstacle::Repeat(repeat)) => {
                    self.repeats.push((carried.id, repeat));
                    continue;
                }
                Err(Obstacle::Full { queue, why }) => {
                    // A queue that took part of this batch is being drained, and keeps its retries.
                    let has_timed_out =
                        batch.overflow.contains(&carried.to) && !self.added.contains_key(&queue);
                    if !has_timed_out && !overflowing.contains(&queue) {
                        return Ok(Some(carried.id));
                    }
                    overflowing.insert(queue, self.shared.now());
                    self.turn_away(&mut put, DeadLetterReason::Undeliverable, why)?;
                }
                Err(Obstacle::Lasting(reason, why)) => self.turn_away(&mut put, reason, why)?,
                Err(Obstacle::Unreadable(error)) => return Err(error.into()),
            }
            if carried.expiry == Some(0) {
                // A declared queue would extend this time, as it does for a publisher's TTL of 0.
                put.header.expires = Some(self.arrival);
            }
            if let Some(count) = returned {
                let queue = self.shared.localized(&carried.to);
                returns.record(&self.shared.homes, queue, count);
            }
            self.puts.push(put);
        }
        Ok(None)
    }

    /// Records that `carried` is dropped because it expired in transit.
    ///
    /// Returns false instead if the loss needs an alarm for a queue that the sender has no right
    /// to. The caller must then refuse the message as usual, which makes it a dead letter.
    fn drop_expired(&mut self, carried: &Carried) -> bool {
        let queue = self.shared.localized(&carried.to);
        let loss = match is_marked(&carried.properties) {
            true => Some(Loss::RedrivenExpired),
            false if carried.persistent && !is_reply_queue(&queue) => Some(Loss::ExpiredInTransit),
            false => None,
        };
        if let Some(loss) = loss {
            if !self.rights.queues.has(&queue) {
                return false;
            }
            self.lost.entry((queue, loss)).or_default().push(carried.id);
        }
        self.expired += 1;
        true
    }

    /// Returns whether `queue` passes its expired messages on, as a delay queue does.
    fn has_dead_letter_exchange(&self, queue: &QueueName) -> bool {
        let state = self.shared.queue_state(&self.shared.localized(queue));
        state.is_some_and(|state| {
            (state.declaration()).is_some_and(|it| it.arguments.dead_letter_exchange.is_some())
        })
    }

    /// Fails if `queue` is still being moved from the sending queue manager to this one.
    fn check_no_return(&self, queue: &QueueName) -> Result<(), ApiError> {
        // If an operator forces the move on one side, each manager can believe that the other
        // stores the queue. A message would then bounce between them until it reached the hop
        // limit.
        let (homes, queue) = (&self.shared.homes, self.shared.localized(queue));
        match homes.is_used().then(|| homes.move_of(&queue)).flatten() {
            Some(it) if it.phase.is_arriving() && it.other == *self.from => Err(moving(&queue)),
            _ => Ok(()),
        }
    }

    /// Validates a put from another queue manager, and sets its destination to the queue that will
    /// store it.
    ///
    /// `faults` describes any errors already found in the header of the message `carried`.
    ///
    /// # Errors
    /// The reason why the message cannot be delivered.
    fn direct(
        &mut self,
        put: &mut Put,
        carried: &Carried,
        faults: Option<String>,
        is_returning: bool,
    ) -> Result<(), Obstacle> {
        let target = &put.queue;
        if !self.rights.queues.has(target) {
            let why = format!(
                "the token of the sending queue manager \"{sender}\" may not transfer messages to \
                 queue \"{target}\"; give the token the right \"transfer\" on that queue \
                 [not-permitted]",
                sender = self.from
            );
            return Err(Obstacle::Lasting(DeadLetterReason::NotPermitted, why));
        }
        (self.sender().check_names(put, is_returning))
            .map_err(|error| Obstacle::Lasting(DeadLetterReason::NotPermitted, error.message))?;
        let route = self.shared.route(target).map_err(|error| *error)?;
        if route.remote().is_none() {
            self.check_key(put, &route)?;
        }
        let is_relayed = route.remote().is_some();
        let has_expired = put.dead_letter.as_ref().is_some_and(|it| it.expired);
        if has_expired && !is_relayed {
            // The message is an expired dead letter, which no handler or consumer may get.
            (put.queue, put.due, put.key) = (QueueName::dead_letter(), None, None);
            return Ok(());
        }
        if is_returning && !is_relayed {
            self.accept_return(put, carried);
            return Ok(());
        }
        let is_backout = put.dead_letter.is_some() && !is_relayed;
        if is_backout && !route.queue.keeps_dead_letters() {
            // The sender cannot know that this backout queue deletes messages.
            (put.queue, put.due, put.key) = (QueueName::dead_letter(), None, None);
            return Ok(());
        }
        if let Some(faults) = faults {
            let why = format!("the message is not valid: {faults}");
            return Err(ApiError::new(Code::InvalidMessage, why).into());
        }
        self.check_group(put)?;
        check_takes(&route, &route.attributes, put.header.size)?;
        if is_relayed && put.header.hop_count >= route.attributes.hop_limit {
            let why = format!(
                "the message for queue \"{target}\" was forwarded too many times and reached \
                 the queue's hop-limit; check for a forwarding loop, or raise hop-limit"
            );
            return Err(Obstacle::Lasting(DeadLetterReason::HopLimit, why));
        }
        self.limit_reply(put, &route.attributes);
        self.take_room(&route, put)?;
        put.header.hop_count += u8::from(is_relayed);
        route.address(put);
        if let Some(ttl) = carried.ttl {
            // A relay must not add the message's age to its time to live.
            envelope::replace_ttl(&mut put.header, ttl);
        }
        self.start_window(put, &route);
        Ok(())
    }

    /// Starts the idempotency window of an accepted put, or removes a key that is not stored here.
    fn start_window(&mut self, put: &mut Put, route: &Route) {
        // Only the home stores the key, or a message relayed twice would count as a duplicate.
        let window = route.attributes.idempotency_window;
        put.key.take_if(|_| route.remote().is_some() || window == 0);
        let Some(key) = &mut put.key else { return };
        key.until = self.shared.now().after(window);
        let windows = &self.shared.channels.windows;
        if windows.is_late(&put.queue, window, put.header.put_time, self.shared.now()) {
            let ids = self.unchecked.entry(put.queue.clone()).or_default();
            ids.push(put.header.id);
        }
    }

    /// Accepts a message that returns from a move. No limit applies, because it was here before.
    fn accept_return(&mut self, put: &mut Put, carried: &Carried) {
        *self.added.entry(put.queue.clone()).or_default() += 1;
        put.key = None;
        if let Some(name) = &carried.put_by
            && name.len() <= put::MAX_TEXT
        {
            put.header.put_by = Some(name.clone());
        }
    }

    /// Reserves room for `put` on its queue, or fails if the queue is full. Messages that arrived
    /// earlier in the same channel batch count towards the queue's depth.
    ///
    /// For a queue created with AMQP `queue.declare`, this also applies the queue's arguments, such
    /// as `x-max-length`.
    fn take_room(&mut self, route: &Route, put: &mut Put) -> Result<(), Obstacle> {
        let (queue, max) = (route.queue.name.clone(), route.attributes.max_depth);
        let depth = route.queue.depth() + self.added.get(&queue).unwrap_or(&0);
        // Such a reply must not wait for room, because the awaited replies would wait behind it.
        depth_limit(put, depth, &route.attributes)?;
        if depth >= max {
            self.shared.refused_for_room(&queue);
            let why = route.queue.full_error(depth, max).message;
            return Err(Obstacle::Full { queue, why });
        }
        if route.queue.declared.is_some() {
            route.queue.keep_own_expiry(&mut put.header);
            let admitted =
                (self.shared).admit_unreserved(&route.queue, self.arrival, put, &self.puts);
            admitted.map_err(|error| match error.code {
                Code::QueueFull => Obstacle::Full {
                    queue: queue.clone(),
                    why: error.message,
                },
                _ => Obstacle::from(error),
            })?;
        }
        *self.added.entry(queue).or_default() += 1;
        put.max_depth = Some(max);
        Ok(())
    }

    /// Caps the time to live of a message for `oncue.replies` at that queue's default. Messages for
    /// other queues are unchanged.
    fn limit_reply(&self, put: &mut Put, attributes: &QueueAttributes) {
        let (replies, header) = (QueueName::replies(), &mut put.header);
        if put.queue == replies {
            let latest = attributes
                .default_expiry
                .map(|it| self.shared.now().after(it));
            header.expires = header.expires.into_iter().chain(latest).min();
        }
    }

    /// Rejects a message if an earlier message of the same message group has become a dead letter.
    /// Delivering the later message would break the group's order.
    fn check_group(&mut self, put: &Put) -> Result<(), Obstacle> {
        if canary("channel-group-passes-dead-letter") {
            return Ok(());
        }
        let Some(group) = group_of(put) else {
            return Ok(());
        };
        let Some(blocker) = self.groups.blocker(group).map_err(Obstacle::Unreadable)? else {
            return Ok(());
        };
        let why = format!(
            "the message is blocked. The earlier message {blocker} of its group is a dead letter. \
             Redrive or discard the group's dead letters",
            blocker = blocker.id
        );
        // Use the blocker's reason, so that one redrive selects both messages.
        Err(Obstacle::Lasting(blocker.reason, why))
    }

    /// Fails if the put's idempotency key has already been used.
    ///
    /// The store also checks keys when it commits, but a conflict there would fail every message
    /// that arrived in the same batch.
    fn check_key(&self, put: &Put, route: &Route) -> Result<(), Obstacle> {
        let Some(key) = &put.key else { return Ok(()) };
        let store = &self.shared.store;
        let stored = store.key(&put.queue, &key.key, put.header.put_time);
        let stored = stored.map_err(Obstacle::Unreadable)?;
        let has_key = |it: &&Put| it.key.as_ref().is_some_and(|it| it.key == key.key);
        let mut earlier = self.puts.iter().filter(|it| it.queue == put.queue);
        let (original, digest, oldest) = match (stored, earlier.find(has_key)) {
            (Some(known), _) => (known.id, known.body_digest, put.header.put_time),
            (None, Some(first)) => (
                first.header.id,
                first.key.as_ref().and_then(|it| it.body_digest),
                first.header.put_time.min(put.header.put_time),
            ),
            (None, None) => return Ok(()),
        };
        if key.conflicts_with(digest, put.header.persistent) {
            // The text becomes a dead letter's detail, whose readers must not learn the key.
            let refusal = RefusedUnit::of_key(&put.queue, "(hidden)", digest);
            return Err(ApiError::from(CommitError::from(refusal)).into());
        }
        Err(Obstacle::Repeat(Repeat {
            queue: put.queue.clone(),
            original,
            is_late: self.arrival.since(oldest) > route.attributes.idempotency_window,
        }))
    }

    fn turn_away(
        &mut self,
        put: &mut Put,
        reason: DeadLetterReason,
        why: String,
    ) -> Result<(), StoreError> {
        if let Some(group) = group_of(put) {
            let id = put.header.id;
            self.groups.block(group, Blocker { id, reason })?;
        }
        let target = std::mem::replace(&mut put.queue, QueueName::dead_letter());
        let mut record = DeadLetter::of_channel(reason, target, why, self.shared.now());
        record.pending = PendingPut::take_from(put);
        put.dead_letter = Some(match put.dead_letter.take() {
            Some(earlier) => combined(*earlier, *record, put.header.id),
            None => record,
        });
        self.dead_letters.push(reason);
        Ok(())
    }

    /// Reports the late messages, and returns the write that belongs in the batch's commit.
    pub(super) fn report_late(&self) -> Option<StateWrite> {
        (self.shared.channels.late).report(self.from, &self.unchecked, self.arrival)
    }

    /// Updates the metrics and reports the dropped messages, after the batch has been committed.
    pub(super) fn count(self) {
        let log = &self.shared.channels.repeats;
        for (id, repeat) in &self.repeats {
            log.report(self.from, *id, repeat, self.arrival);
        }
        for ((queue, loss), ids) in &self.lost {
            tracing::warn!(%queue, sender = %self.from, ?ids,
                "deleted messages that expired before their channel could deliver them");
            (self.shared.declared.losses).note_many(queue, ids.len() as u64, *loss, self.arrival);
        }
        let metrics = &self.shared.metrics;
        for (queue, count) in self.added {
            self.shared.look_up(&queue, |state| state.count_puts(count));
            metrics.applications.put.add(count);
        }
        for reason in self.dead_letters {
            metrics.dead_letters(reason, 1);
        }
        metrics.expired.add(self.expired);
    }
}

fn group_of(put: &Put) -> Option<Group<'_>> {
    let (queue, name) = (&put.queue, put.header.group.as_deref()?);
    Some(Group { queue, name })
}
