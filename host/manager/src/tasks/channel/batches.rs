//! The sender's commits. Each one removes the confirmed batch and makes the next batch durable
//! before it is sent.

use std::collections::BTreeSet;

use oncue_core::canary::canary;
use oncue_core::channel::{InDoubt, Position, Progress, ReceiverPosition, envelope};
use oncue_core::code::Code;
use oncue_core::message::{DeadLetterReason, Message};
use oncue_core::unit_of_work::{Disposition, Settle, Unit};
use oncue_store::{CommitError, Select, Take};

use super::Sender;
use super::refusals::carried_record;
use crate::contract::channel::BATCH_BYTES;
use crate::contract::error::ApiError;
use crate::contract::transfer::{Batch, Carried};
use crate::queues::Settler;
use crate::queues::channel::{SENT, read_row, write_row};
use crate::queues::lost_marks;
use crate::queues::own_name;
use crate::queues::redriven::mark_redriven;

impl Sender<'_> {
    pub(super) fn limit(&self) -> usize {
        let most = self.channel.attributes().batch;
        self.channel.status.lock().size.limit(most)
    }

    /// Builds the batch to send from `held`, the messages that the receiver has not confirmed yet.
    /// Messages beyond the current batch size limit are left out.
    ///
    /// Returns `None` if no batch is pending.
    pub(super) fn batch(&self, held: &[Message]) -> Result<Option<Batch>, ApiError> {
        let progress = self.channel.progress();
        let Some((batch, origins)) = progress.in_doubt.zip(progress.origins) else {
            return Ok(None);
        };
        let limit = match self.refusal_of_first(held) {
            Some(_) => 0,
            None => self.limit(),
        };
        let (sent, rest) = held.split_at(limit.min(held.len()));
        let (mut messages, now) = (Vec::with_capacity(sent.len()), self.shared.now());
        for message in sent {
            let mut header = message.header.clone();
            if (self.shared.failing.redriven).covers(&self.channel.queue, &header) {
                mark_redriven(&mut header);
            }
            // Of the messages on a transmission queue, only a dead letter can have been handled.
            let record = carried_record(message);
            if record.is_some() {
                lost_marks::carry_over(&*self.shared.store, &mut header);
            }
            envelope::keep_correlation(&mut header);
            self.shared.qualify_reply_address(&mut header);
            let body = self.shared.store.read_body(&message.body, 0, header.size)?;
            let opened = envelope::open(&mut header);
            messages.extend(
                opened.map(|envelope| Carried::new(header, &envelope, body, now).with(record, now)),
            );
        }
        let retries = self.channel.attributes().full_retries;
        let overflow = held.first().map(|first| {
            let status = self.channel.status.lock();
            status.full.used_up(first.header.id.sequence, retries)
        });
        let newest = sent.iter().map(|it| it.header.put_time).max();
        let status = self.channel.status.lock();
        Ok(Some(Batch {
            receiver: origins.receiver,
            after: progress.confirmed,
            position: batch.position,
            overflow: overflow.unwrap_or_default(),
            messages,
            cut_at: rest.first().map(|first| first.header.id),
            sent_at: status.receiver_clock.estimate(now),
            sent_by: newest.and_then(|it| status.receiver_clock.upper_bound(it.after(1), now)),
        }))
    }

    /// Records that the receiver could not accept the first message in `held`, because that
    /// message's destination queue is full.
    pub(super) fn found_full(&self, held: &[Message]) {
        if let Some((first, last)) = held.first().zip(held.last())
            && let Some(target) = envelope::target(&first.header)
        {
            let (first, last) = (first.header.id.sequence, last.header.id.sequence);
            self.channel.status.lock().full.found(target, first, last);
        }
    }

    /// Advances the channel to its next batch, which replaces `held`. Messages that the receiver
    /// has confirmed are removed from the transmission queue.
    ///
    /// Returns false if there was no confirmation and no new message to send.
    pub(super) async fn advance(
        &self,
        held: &mut Vec<Message>,
        confirmed: Option<&ReceiverPosition>,
    ) -> Result<bool, ApiError> {
        let mut progress = self.channel.progress();
        let members = progress.in_doubt.take().map(|it| it.members);
        let mut cut = confirmed.and_then(|it| it.cut_at);
        if canary("channel-ignores-cut") {
            cut = None;
        }
        let left = members.into_iter().flatten();
        let left = Vec::from_iter(left.skip_while(|id| Some(*id) != cut));
        let (done, rest) = held.split_at(held.partition_point(|it| !left.contains(&it.header.id)));
        // Unconfirmed messages must be back on the queue before any later message is taken.
        let continues = rest.is_empty() && self.may_send();
        let taken = match continues.then(|| self.take()) {
            // Record the confirmation first. The next take reports the damage again.
            Some(Err(error)) if confirmed.is_some() && error.code == Code::StoreCorrupt => {
                Vec::new()
            }
            taken => taken.transpose()?.unwrap_or_default(),
        };
        if confirmed.is_none() && taken.is_empty() {
            return Ok(false);
        }
        progress.confirmed = confirmed.map_or(progress.confirmed, |theirs| theirs.last);
        if let Some(theirs) = confirmed.filter(|theirs| theirs.dead_letters > 0) {
            progress.dead_letters = progress.dead_letters.saturating_add(theirs.dead_letters);
            progress.last_dead_letter = Some(self.shared.now());
        }
        let (mut unit, mut untaken) = (Unit::default(), rest);
        if let Some(why) = self.refusal_of_first(rest) {
            self.set_refused_aside(&rest[0], &why, &mut unit)?;
            (progress.has_set_aside, untaken) = (true, &rest[1..]);
        }
        let next = self.commit_batch(progress, unit, done, taken).await?;
        self.release(untaken);
        for message in done {
            let (queue, by) = (&self.channel.queue, Settler::Consumer);
            self.shared
                .remember(queue, message, &Disposition::Remove, by);
        }
        if confirmed.is_some() {
            self.delivered(done, rest);
        }
        *held = next;
        Ok(true)
    }

    /// Removes the delivered messages `done` from the transmission queue, and records `taken` as
    /// the next batch. Both happen in one commit, together with the changes in `unit` and the
    /// channel's state `progress`.
    ///
    /// Returns the messages to send. Any message in `taken` that cannot be sent is dead-lettered
    /// instead. On error, all of `taken` returns to the queue.
    async fn commit_batch(
        &self,
        mut progress: Progress,
        mut unit: Unit,
        done: &[Message],
        taken: Vec<Message>,
    ) -> Result<Vec<Message>, ApiError> {
        if progress.has_set_aside && !taken.is_empty() {
            self.set_blocked_aside(&taken, &mut unit)
                .inspect_err(|_| self.release(&taken))?;
        }
        let strays = taken
            .iter()
            .filter(|it| envelope::target(&it.header).is_none());
        unit.settles.extend(strays.map(|it| self.settle_stray(it)));
        let dead = BTreeSet::from_iter(unit.settles.iter().map(|it| it.sequence));
        let (set_aside, next): (Vec<_>, Vec<_>) = taken
            .into_iter()
            .partition(|it| dead.contains(&it.header.id.sequence));
        let origin = self.channel.origin();
        if (next.iter()).any(|it| lost_marks::predates_origin(origin, &it.header)) {
            progress.last_repeat = Some(self.shared.now());
        }
        progress.in_doubt = (!next.is_empty()).then(|| InDoubt {
            position: Position {
                origin,
                number: progress.next_number(),
                nonce: self.shared.random.secret() as u64,
            },
            members: next.iter().map(|message| message.header.id).collect(),
            since: self.shared.now(),
        });
        let removals = done.iter().map(|it| self.settle(it, Disposition::Remove));
        unit.settles.splice(..0, removals);
        if let Err(error) = self.save(progress, unit, &next).await {
            self.release(&next);
            self.release(&set_aside);
            return Err(error);
        }
        let metrics = &self.shared.metrics;
        metrics.dead_letters(DeadLetterReason::Undeliverable, dead.len() as u64);
        Ok(next)
    }

    fn delivered(&self, done: &[Message], rest: &[Message]) {
        let cut_at = rest.first().and_then(|it| envelope::target(&it.header));
        let attributes = self.channel.attributes();
        let mut status = self.channel.status.lock();
        status.refused = None;
        status.sent_batches += 1;
        status.sent_messages += done.len() as u64;
        status.size.delivered(attributes.batch);
        status
            .full
            .delivered(cut_at.as_ref(), attributes.full_retries);
    }

    /// Takes the next batch of messages from the transmission queue.
    ///
    /// Priorities are ignored, because the messages of a group must be sent in arrival order.
    ///
    /// Fails if the queue has a corrupt message. That message's group is unknown, so sending any
    /// other message could break the group's order.
    pub(super) fn take(&self) -> Result<Vec<Message>, ApiError> {
        let mut take = Take {
            queue: self.channel.queue.clone(),
            owner: self.channel.owner,
            select: Select::Next,
            max: self.limit(),
            fifo: true,
            skip_suspects: false,
            now: self.shared.now(),
        };
        if canary("channel-sends-by-priority") {
            take.fifo = false;
        }
        let mut taken = self.shared.store.take(&take)?;
        self.shared
            .check_undamaged(&take.queue)
            .inspect_err(|_| self.release(&taken))?;
        let mut bytes = 0;
        let beyond = taken.iter().position(|Message { header, .. }| {
            bytes += header.size + header.property_bytes();
            bytes > BATCH_BYTES
        });
        if let Some(beyond) = beyond {
            self.release(&taken.split_off(beyond.max(1)));
        }
        Ok(taken)
    }

    pub(super) fn release(&self, messages: &[Message]) {
        let place = |message: &Message| (self.channel.queue.clone(), message.header.id.sequence);
        let places: Vec<_> = messages.iter().map(place).collect();
        self.shared.store.release(self.channel.owner, &places);
    }

    pub(super) fn settle(&self, message: &Message, disposition: Disposition) -> Settle {
        Settle {
            queue: self.channel.queue.clone(),
            sequence: message.header.id.sequence,
            disposition,
        }
    }

    /// Commits the channel's delivery state `progress` together with the changes in `unit`, and
    /// then updates the channel's status.
    ///
    /// `held` is the unconfirmed batch, whose size and age are shown in the status.
    pub(super) async fn save(
        &self,
        progress: Progress,
        mut unit: Unit,
        held: &[Message],
    ) -> Result<(), ApiError> {
        let (store, name) = (self.shared.store.as_ref(), &self.channel.name);
        unit.owner = Some(self.channel.owner);
        unit.writes.push(write_row(SENT, name.as_str(), &progress));
        if progress.in_doubt.is_some() {
            unit.writes.extend(own_name::keep(self.shared));
        }
        if let Err(error) = store.commit(unit).await {
            // If the store still accepts writes, its row shows whether the commit was applied.
            let is_stored = matches!(error, CommitError::Unknown(_))
                && store.status().stopped.is_none()
                && read_row::<Progress>(store, SENT, name)?.is_some_and(|(row, _)| row == progress);
            if !is_stored {
                return Err(error.into());
            }
        }
        self.channel.status.lock().set_progress(progress, held);
        Ok(())
    }
}
