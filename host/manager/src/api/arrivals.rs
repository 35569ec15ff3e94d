//! From the messages of a batch to puts: each to its target, or to the dead-letter queue.

use std::collections::BTreeMap;

use oncue_core::definition::QueueAttributes;
use oncue_core::message::{DeadLetter, DeadLetterReason, MessageId};
use oncue_core::names::{ManagerName, QueueName};
use oncue_core::time::Timestamp;
use oncue_core::unit_of_work::Put;
use oncue_store::CommitError;

use super::messages::check_takes;
use crate::contract::channel::SenderRights;
use crate::contract::error::ApiError;
use crate::contract::port::PutRequest;
use crate::contract::put;
use crate::contract::transfer::{Batch, Carried};
use crate::queues::ManagerState;
use crate::queues::homes::moving;

/// Why a message does not reach its target.
enum Obstacle {
    /// It is there already, under its idempotency key.
    Repeat,
    Full(String),
    /// It is full of this batch's messages, so it is being drained and gets its retries again.
    Filled,
    Lasting(DeadLetterReason, String),
}

impl From<ApiError> for Obstacle {
    fn from(error: ApiError) -> Self {
        Self::Lasting(DeadLetterReason::Undeliverable, error.message)
    }
}

/// The puts of one batch.
pub(super) struct Arrivals<'a> {
    shared: &'a ManagerState,
    rights: &'a SenderRights,
    from: &'a ManagerName,
    pub(super) puts: Vec<Put>,
    pub(super) dead_letters: Vec<DeadLetterReason>,
    /// Puts so far, by queue.
    added: BTreeMap<QueueName, u64>,
    expired: u64,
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
            added: BTreeMap::new(),
            expired: 0,
        }
    }

    /// Adds messages until one must wait for room, and answers that one.
    pub(super) fn add_all(&mut self, batch: &Batch) -> Result<Option<MessageId>, ApiError> {
        for carried in &batch.messages {
            if carried.expiry == Some(0) {
                self.expired += 1;
                continue;
            }
            self.shared.check_no_switch(&carried.to)?;
            self.check_no_return(&carried.to)?;
            let mut put = self.put_of(carried)?;
            match self.direct(&mut put, carried.is_stray) {
                Ok(()) => {}
                Err(Obstacle::Repeat) => continue,
                Err(Obstacle::Full(why)) if batch.overflow.contains(&carried.to) => {
                    self.turn_away(&mut put, DeadLetterReason::Undeliverable, why);
                }
                Err(Obstacle::Full(_) | Obstacle::Filled) => return Ok(Some(carried.id)),
                Err(Obstacle::Lasting(reason, why)) => self.turn_away(&mut put, reason, why),
            }
            self.puts.push(put);
        }
        Ok(None)
    }

    /// The message as it is here. The sender's transmission queue has given it its defaults.
    pub(super) fn put_of(&self, carried: &Carried) -> Result<Put, ApiError> {
        let (shared, now) = (self.shared, self.shared.now());
        let mut options = carried.options();
        options.reply_to = options
            .reply_to
            .map(|queue| shared.name_here(&queue, self.from));
        let request = PutRequest {
            queue: shared.localized(&carried.to),
            body: carried.body.clone(),
            options,
        };
        let (id, by) = (shared.store.next_id(), format!("channel/{}", self.from));
        let mut put = put::build(request, &QueueAttributes::default(), now, id, Some(by))?;
        put.header.put_time = Timestamp(now.0.saturating_sub(carried.age));
        put.header.expires = carried.expiry.map(|left| now.after(left));
        put.header.hop_count = carried.hop_count;
        let delay = carried.delay.filter(|left| *left > 0);
        put.due = delay.map(|left| now.after(left.min(put::MAX_DELAY)));
        if let Some((mut record, age)) = carried.dead_letter.clone() {
            record.time = Timestamp(now.0.saturating_sub(age));
            // A redrive must not bring it where its sender may not put.
            let origin = shared.name_here(&record.queue, self.from);
            record.queue = match self.rights.queues.has(&origin) {
                true => origin,
                false => origin.local().at(self.from),
            };
            put.dead_letter = Some(record);
        }
        Ok(put)
    }

    /// An old home that was forced to give a queue up sends the rest before this manager knows. It
    /// must wait, or it would go back and forth until it is dead.
    fn check_no_return(&self, queue: &QueueName) -> Result<(), ApiError> {
        let (homes, queue) = (&self.shared.homes, self.shared.localized(queue));
        match homes.is_used().then(|| homes.move_of(&queue)).flatten() {
            Some(it) if it.phase.is_arriving() && it.other == *self.from => Err(moving(&queue)),
            _ => Ok(()),
        }
    }

    /// Routes a put, if nothing stands in its way.
    fn direct(&mut self, put: &mut Put, is_stray: bool) -> Result<(), Obstacle> {
        let target = &put.queue;
        if !self.rights.queues.has(target) {
            let why = format!(
                "the token of \"{}\" may not transfer to queue \"{target}\"; give it that right \
                 [not-permitted]",
                self.from
            );
            return Err(Obstacle::Lasting(DeadLetterReason::NotPermitted, why));
        }
        let route = self.shared.route(target).map_err(|error| *error)?;
        if route.remote().is_none() {
            self.check_key(put)?;
        }
        let is_relayed = route.remote().is_some();
        if is_stray
            && !is_relayed
            && self.shared.homes.shipped_to.read().get(target) == Some(self.from)
        {
            // Back from a move that was given up. The queue had taken it, so no limit holds.
            *self.added.entry(target.clone()).or_default() += 1;
            put.key = None;
            return Ok(());
        }
        check_takes(&route, &route.attributes, put.header.size)?;
        if is_relayed && put.header.hop_count >= route.attributes.hop_limit {
            let why = format!("queue managers have passed it on too often, towards \"{target}\"");
            return Err(Obstacle::Lasting(DeadLetterReason::HopLimit, why));
        }
        let (queue, max) = (route.queue.name.clone(), route.attributes.max_depth);
        let depth = route.queue.depth() + self.added.get(&queue).unwrap_or(&0);
        if depth >= max {
            self.shared.refused_for_room(&queue);
            return Err(match self.added.contains_key(&queue) {
                true => Obstacle::Filled,
                false => Obstacle::Full(CommitError::QueueFull { queue, depth, max }.to_string()),
            });
        }
        *self.added.entry(queue).or_default() += 1;
        put.header.hop_count += u8::from(is_relayed);
        put.max_depth = Some(max);
        route.address(put);
        // Only the home remembers a key: a message that passed here twice would be its own repeat.
        let window = route.attributes.idempotency_window;
        put.key.take_if(|_| is_relayed || window == 0);
        if let Some(key) = &mut put.key {
            key.until = self.shared.now().after(window);
        }
        Ok(())
    }

    /// Finds what the store would, which could only refuse the whole batch.
    fn check_key(&self, put: &Put) -> Result<(), Obstacle> {
        let Some(key) = &put.key else { return Ok(()) };
        let stored = self
            .shared
            .store
            .key(&put.queue, &key.key, put.header.put_time);
        let stored = stored
            .map_err(ApiError::from)?
            .map(|known| known.body_digest);
        let earlier = self.puts.iter().filter(|it| it.queue == put.queue);
        let earlier = earlier
            .filter_map(|it| it.key.as_ref())
            .find(|it| it.key == key.key);
        match stored.or(earlier.map(|it| it.body_digest)) {
            None => Ok(()),
            Some(digest) if digest.is_none() || digest == key.body_digest => Err(Obstacle::Repeat),
            Some(_) => {
                let (queue, key) = (put.queue.clone(), key.key.clone());
                Err(ApiError::from(CommitError::KeyReused { queue, key }).into())
            }
        }
    }

    fn turn_away(&mut self, put: &mut Put, reason: DeadLetterReason, why: String) {
        let target = std::mem::replace(&mut put.queue, QueueName::dead_letter());
        put.dead_letter = Some(DeadLetter::of_channel(
            reason,
            target,
            why,
            self.shared.now(),
        ));
        (put.due, put.key) = (None, None);
        self.dead_letters.push(reason);
    }

    /// The puts are durable.
    pub(super) fn count(self) {
        let metrics = &self.shared.metrics;
        for (queue, count) in self.added {
            self.shared.look_up(&queue, |state| state.came(count));
            metrics.applications.put.add(count);
        }
        for reason in self.dead_letters {
            metrics.dead_letters(reason, 1);
        }
        metrics.expired.add(self.expired);
    }
}
