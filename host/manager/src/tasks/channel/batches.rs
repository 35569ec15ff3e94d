//! A sender's commits. One ends the batch before and makes the next durable, before it is sent.

use oncue_core::canary::canary;
use oncue_core::channel::{InDoubt, Position, Progress, Standing, envelope};
use oncue_core::message::{DeadLetter, DeadLetterReason, Message};
use oncue_core::names::QueueName;
use oncue_core::unit_of_work::{Disposition, Settle, Unit};
use oncue_store::{CommitError, Select, Take};

use super::Sender;
use crate::contract::channel::BATCH_BYTES;
use crate::contract::error::ApiError;
use crate::contract::put::property_bytes;
use crate::contract::transfer::{Batch, Carried};
use crate::queues::Settler;
use crate::queues::channel::{SENT, read_row, write_row};
use crate::queues::own_name;

impl Sender<'_> {
    fn limit(&self) -> usize {
        let most = self.channel.attributes().batch;
        self.channel.status.lock().size.limit(most)
    }

    /// The batch in doubt as it travels, or as much of it as the way carries.
    pub(super) fn batch(&self, held: &[Message]) -> Result<Option<Batch>, ApiError> {
        let progress = self.channel.progress();
        let Some((batch, origins)) = progress.in_doubt.zip(progress.origins) else {
            return Ok(None);
        };
        let (sent, rest) = held.split_at(self.limit().min(held.len()));
        let (mut messages, now) = (Vec::with_capacity(sent.len()), self.shared.now());
        for message in sent {
            let mut header = message.header.clone();
            envelope::keep_correlation(&mut header);
            let body = self.shared.store.read_body(&message.body, 0, header.size)?;
            let opened = envelope::open(&mut header);
            messages.extend(opened.map(|envelope| {
                Carried::new(header, &envelope, body, now).with(message.dead_letter.clone(), now)
            }));
        }
        let retries = self.channel.attributes().full_retries;
        let overflow = held.first().map(|first| {
            let status = self.channel.status.lock();
            status.full.used_up(first.header.id.sequence, retries)
        });
        Ok(Some(Batch {
            receiver: origins.receiver,
            after: progress.confirmed,
            position: batch.position,
            overflow: overflow.unwrap_or_default(),
            messages,
            cut_at: rest.first().map(|first| first.header.id),
        }))
    }

    /// The target of the first held message is full.
    pub(super) fn found_full(&self, held: &[Message]) {
        if let Some((first, last)) = held.first().zip(held.last())
            && let Some(target) = envelope::target(&first.header)
        {
            let (first, last) = (first.header.id.sequence, last.header.id.sequence);
            self.channel.status.lock().full.found(target, first, last);
        }
    }

    /// Removes what the receiver has confirmed, and begins the next batch. False if there was
    /// nothing to do.
    pub(super) async fn advance(
        &self,
        held: &mut Vec<Message>,
        confirmed: Option<&Standing>,
    ) -> Result<bool, ApiError> {
        let (channel, mut progress) = (self.channel, self.channel.progress());
        let members = progress
            .in_doubt
            .take()
            .map(|it| it.members)
            .unwrap_or_default();
        let cut = confirmed
            .and_then(|it| it.cut_at)
            .filter(|_| !canary("channel-ignores-cut"));
        let left: Vec<_> = members
            .into_iter()
            .skip_while(|id| Some(*id) != cut)
            .collect();
        let (done, rest) = held.split_at(held.partition_point(|it| !left.contains(&it.header.id)));
        // The rest must be back on the queue before anything behind it is taken.
        let goes_on = rest.is_empty() && self.may_send();
        let taken = if goes_on { self.take()? } else { Vec::new() };
        if confirmed.is_none() && taken.is_empty() {
            return Ok(false);
        }
        let (next, strays): (Vec<_>, Vec<_>) = taken
            .into_iter()
            .partition(|message| envelope::target(&message.header).is_some());
        progress.confirmed = confirmed.map_or(progress.confirmed, |theirs| theirs.last);
        if let Some(theirs) = confirmed.filter(|theirs| theirs.dead_letters > 0) {
            progress.dead_letters = progress.dead_letters.saturating_add(theirs.dead_letters);
            progress.last_dead_letter = Some(self.shared.now());
        }
        progress.in_doubt = (!next.is_empty()).then(|| InDoubt {
            position: Position {
                origin: channel.origin(),
                number: progress.confirmed.number.saturating_add(1),
                nonce: self.shared.random.secret() as u64,
            },
            members: next.iter().map(|message| message.header.id).collect(),
            since: self.shared.now(),
        });
        let removals = done.iter().map(|it| self.settle(it, Disposition::Remove));
        let settles = removals
            .chain(strays.iter().map(|it| self.settle_stray(it)))
            .collect();
        if let Err(error) = self.save(progress, settles, &next).await {
            self.release(&next);
            self.release(&strays);
            return Err(error);
        }
        self.release(rest);
        for message in done {
            self.shared.remember(
                &channel.queue,
                message,
                &Disposition::Remove,
                Settler::Consumer,
            );
        }
        self.shared
            .metrics
            .dead_letters(DeadLetterReason::Undeliverable, strays.len() as u64);
        if confirmed.is_some() {
            self.delivered(done, rest);
        }
        *held = next;
        Ok(true)
    }

    fn delivered(&self, done: &[Message], rest: &[Message]) {
        let cut_at = rest.first().and_then(|it| envelope::target(&it.header));
        let attributes = self.channel.attributes();
        let mut status = self.channel.status.lock();
        status.sent_batches += 1;
        status.sent_messages += done.len() as u64;
        status.size.delivered(attributes.batch);
        status
            .full
            .delivered(cut_at.as_ref(), attributes.full_retries);
    }

    /// Takes what fits one batch. By arrival: a priority would reorder a group.
    pub(super) fn take(&self) -> Result<Vec<Message>, ApiError> {
        let mut taken = self.shared.store.take(&Take {
            queue: self.channel.queue.clone(),
            owner: self.channel.owner,
            select: Select::Next,
            max: self.limit(),
            fifo: !canary("channel-sends-by-priority"),
            skip_suspects: false,
            now: self.shared.now(),
        })?;
        let mut bytes = 0;
        let beyond = taken.iter().position(|Message { header, .. }| {
            bytes += header.size + property_bytes(&header.properties);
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

    /// A message without a target was moved here, or was here before the channel.
    fn settle_stray(&self, message: &Message) -> Settle {
        let record = message.dead_letter.clone().unwrap_or_else(|| {
            let detail = "it stood on a transmission queue without a target; resend it".to_owned();
            let (queue, now) = (self.channel.queue.clone(), self.shared.now());
            DeadLetter::of_channel(DeadLetterReason::Undeliverable, queue, detail, now)
        });
        let (to, attempts) = (QueueName::dead_letter(), message.attempts);
        self.settle(
            message,
            Disposition::Move {
                to,
                record: Some(record),
                attempts,
            },
        )
    }

    /// Makes `progress` durable together with `settles`, then puts it in force.
    pub(super) async fn save(
        &self,
        progress: Progress,
        settles: Vec<Settle>,
        held: &[Message],
    ) -> Result<(), ApiError> {
        let (store, name) = (self.shared.store.as_ref(), &self.channel.name);
        let mut unit = Unit {
            owner: Some(self.channel.owner),
            settles,
            writes: vec![write_row(SENT, name.as_str(), &progress)],
            ..Unit::default()
        };
        if progress.in_doubt.is_some() {
            unit.writes.extend(own_name::keep(self.shared));
        }
        if let Err(error) = store.commit(unit).await {
            // A store that goes on writing knows what became of it.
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
