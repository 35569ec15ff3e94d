//! Stops, starts and resets a channel. These actions work without a connection, and never delete a
//! message.

use oncue_core::channel::{Progress, Stop, StopCause, envelope};
use oncue_core::code::Code;
use oncue_core::message::{DeadLetterReason, Message};
use oncue_core::names::QueueName;
use oncue_core::unit_of_work::{Disposition, PendingPut, Unit};

use super::Sender;
use super::doubtful::Candidate;
use super::refusals::group_of;
use crate::contract::channel::{BATCH_BYTES, ChannelAction, ResetChoice};
use crate::contract::error::ApiError;
use crate::contract::idempotency::key_for;
use crate::contract::original_put::{FirstId, OriginalPut};
use crate::contract::port::{PutOptions, PutRequest};
use crate::queues::channel::blocked_groups::{BlockedGroups, Group};
use crate::queues::departed_keys::doubt_keys_sent_to;

impl Sender<'_> {
    /// Performs an operator's action on the channel, and returns the number of messages moved to
    /// the dead-letter queue. The future must be polled to completion.
    pub(crate) async fn operate(&self, action: ChannelAction) -> Result<u64, ApiError> {
        let mut held = self.channel.held.lock().await;
        let (name, mut progress) = (&self.channel.name, self.channel.progress());
        let mut set_aside = 0;
        match (action, progress.stop.take()) {
            (ChannelAction::Stop, Some(_)) => {}
            (ChannelAction::Stop, None) => {
                let detail = format!(
                    "by operator; start the channel with \"oncue channel start \
                     {name}\""
                );
                self.stop(
                    &held,
                    Stop::new(StopCause::Operator, detail, self.shared.now()),
                )
                .await?;
            }
            (ChannelAction::Start, stop) => {
                self.resume(&mut held, progress).await?;
                let was_fault = stop.is_some_and(|stop| stop.cause != StopCause::Operator);
                self.channel.status.lock().wants_check |= was_fault;
            }
            (ChannelAction::Reset(_), None) => {
                let text = format!(
                    "channel \"{name}\" is not stopped, so it cannot be reset. To remove messages \
                     that were sent but not confirmed, stop the channel first"
                );
                return Err(ApiError::new(Code::ChannelNotStopped, text));
            }
            (ChannelAction::Reset(choice), Some(stop)) => {
                if choice == ResetChoice::SetAside {
                    set_aside = self.set_doubtful_aside(&mut held, &stop).await?;
                }
                if self.doubts_backlog(&stop) {
                    // Repeated output and forwarded puts have new ids, so none is recognised.
                    progress.last_repeat = Some(self.shared.now());
                } else if stop.cause == StopCause::Operator {
                    progress.last_repeat = None;
                    progress.checked_redrive = self.shared.channels.restored_redrive.time();
                }
                if let Some(theirs) = &stop.seen {
                    progress.accept(self.channel.origin(), theirs);
                } else if self.channel.awaits_reset()
                    && progress.confirmed.number == 0
                    && progress.in_doubt.is_none()
                {
                    // A channel that only forwards requests may be unable to reach the comparison.
                    // Its first batch is still preceded by one.
                    progress.origins = None;
                    self.channel.status.lock().wants_check = false;
                }
                // With any other cause, the loss of forwarded requests has not been reported.
                if stop.cause == StopCause::ReceiverRestored {
                    let seen = stop.seen.map(|theirs| theirs.origin);
                    progress.forwarded_to = progress.forwarded_to.and(seen).or(stop.refused_by);
                }
                let has_forwarded = progress.forwarded_to.is_some();
                self.resume(&mut held, progress).await?;
                self.channel.status.lock().wants_check |= has_forwarded;
                tracing::warn!(channel = %name, ?choice, set_aside, "the channel was reset");
            }
        }
        Ok(set_aside)
    }

    pub(super) async fn stop(&self, held: &[Message], stop: Stop) -> Result<(), ApiError> {
        // This must precede the alarm, which tells the operator to repeat the lost puts.
        doubt_keys_sent_to(self.shared, &self.channel.name, stop.cause).await?;
        let progress = Progress {
            stop: Some(stop),
            ..self.channel.progress()
        };
        self.save(progress, Unit::default(), held).await?;
        self.channel.status.lock().outage = None;
        Ok(())
    }

    /// Saves `progress` as the channel's state and lets the channel send again.
    ///
    /// `held` is the channel's current batch. It is kept if `progress` lists it as unconfirmed.
    /// Otherwise its messages return to the transmission queue.
    pub(super) async fn resume(
        &self,
        held: &mut Vec<Message>,
        progress: Progress,
    ) -> Result<(), ApiError> {
        let kept = progress.in_doubt.as_ref().map_or(0, |_| held.len());
        self.save(progress, Unit::default(), &held[..kept]).await?;
        self.release(&held.split_off(kept));
        self.channel.status.lock().try_again(self.shared.now());
        Ok(())
    }

    /// Dead-letters the messages that the receiver may already have, as part of a channel reset.
    /// Returns the number of messages dead-lettered.
    ///
    /// This includes the unconfirmed batch `held`, and all later messages of the affected groups.
    /// If the call is interrupted, it can safely be repeated.
    async fn set_doubtful_aside(
        &self,
        held: &mut Vec<Message>,
        stop: &Stop,
    ) -> Result<u64, ApiError> {
        // The work is split into small commits while the channel is still stopped. A delayed copy
        // of `held` may still reach the receiver, so the channel sends an empty batch with the same
        // number. Both ends then agree on the last batch either way.
        let selected = self.select_for_reset(held, stop)?;
        let moved = self.set_aside(held, stop, true).await;
        // A commit that reported an error may still have been applied, so the store is checked.
        let find = |it: &Message| self.shared.store.find(&self.channel.queue, it.header.id);
        if moved.is_ok()
            || held
                .first()
                .is_some_and(|first| matches!(find(first), Ok(None)))
        {
            held.clear();
        }
        let (mut count, mut rest) = (moved?, selected.as_slice());
        while !rest.is_empty() {
            let mut bytes = 0;
            let fitting = rest.iter().take(self.limit()).take_while(|it| {
                bytes += it.bytes;
                bytes <= BATCH_BYTES
            });
            let (next, later) = rest.split_at(fitting.count().max(1));
            let mut taken = Vec::new();
            let moved = match self.take_selected(next, &mut taken) {
                Ok(()) => self.set_aside(&taken, stop, false).await,
                Err(error) => Err(error),
            };
            count += moved.inspect_err(|_| self.release(&taken))?;
            rest = later;
        }
        Ok(count)
    }

    /// Claims the `selected` messages on the transmission queue and appends them to `taken`. Skips
    /// messages that no longer exist, and fails if one is in use.
    fn take_selected(
        &self,
        selected: &[Candidate],
        taken: &mut Vec<Message>,
    ) -> Result<(), ApiError> {
        let (store, queue) = (&self.shared.store, &self.channel.queue);
        for candidate in selected {
            if let Some(message) = store.take_any(self.channel.owner, queue, candidate.id)? {
                taken.push(message);
            } else if store.find(queue, candidate.id)?.is_some() {
                return Err(self.in_use(candidate.id));
            }
        }
        Ok(())
    }

    /// Returns whether the new id of `message` as a dead letter may misstate its position in its
    /// group. That is so if it was redriven while later members stayed dead letters.
    fn may_be_out_of_order(&self, message: &Message) -> Result<bool, ApiError> {
        let Some((queue, name)) = &group_of(message) else {
            return Ok(true);
        };
        let mut groups = BlockedGroups::new(self.shared, &self.channel.name);
        let blocker = groups.outgoing_blocker(Group { queue, name })?;
        Ok(blocker.is_some() || OriginalPut::of(&message.header).has_new_id())
    }

    /// Returns the end of the sentence that explains why a reset has set `message` aside.
    fn advice_for(
        &self,
        message: &Message,
        stop: &Stop,
        is_unconfirmed_batch: bool,
    ) -> &'static str {
        // Until the two ends have compared their records, the store may be an older copy.
        let is_old = message.header.id.sequence < self.channel.first_id.sequence;
        let is_unverified = stop.seen.is_none() && is_old;
        let predates_stop = message.header.id.sequence < stop.doubtful_below;
        if is_unconfirmed_batch || is_unverified || predates_stop {
            "may already have been delivered. The receiver's copy may have another id. Check \
                 whether the receiver has the message before you redrive it"
        } else if self.doubts_backlog(stop) {
            "was put after this queue manager went back to an earlier state. It may already \
                 have been delivered under another id if it repeats earlier work, such as the \
                 handling of a restored message. Redrive it if it is new"
        } else {
            "was never sent. It was dead-lettered because an earlier message in its group was. \
                 To keep the group in order, do not redrive it before the earlier messages"
        }
    }

    async fn set_aside(
        &self,
        messages: &[Message],
        stop: &Stop,
        is_unconfirmed_batch: bool,
    ) -> Result<u64, ApiError> {
        let (channel, reason) = (self.channel, DeadLetterReason::InDoubt);
        let mut unit = Unit {
            owner: Some(channel.owner),
            ..Unit::default()
        };
        for message in messages {
            let mut put = self.shared.replacement(message, QueueName::dead_letter())?;
            let advice = self.advice_for(message, stop, is_unconfirmed_batch);
            let detail = format!(
                "channel \"{channel}\" was reset after it stopped (cause: {cause}), and message \
                 {id} {advice}",
                channel = channel.name,
                cause = stop.cause.as_str(),
                id = message.header.id
            );
            let mut record = self.record_for(message, reason, detail);
            // A dead letter keeps its envelope, which holds its original record. So does a message
            // whose time to live has not started.
            if envelope::record(&put.header).is_none()
                && envelope::open(&mut put.header.clone()).is_none_or(|it| it.ttl.is_none())
                && let Some(opened) = envelope::open(&mut put.header)
            {
                record.queue = opened.to;
                put.due = opened.due;
                // The envelope has no digest. Without one, any message with this key would count as
                // a duplicate. A redrive sets the key's window.
                let request = PutRequest {
                    queue: record.queue.clone(),
                    body: put.body.clone(),
                    options: PutOptions {
                        idempotency_key: opened.key,
                        content_type: put.header.content_type.clone(),
                        amqp: put.header.amqp.clone(),
                        ..PutOptions::default()
                    },
                };
                put.key = key_for(&request, 0, record.time);
                record.pending = PendingPut::take_from(&mut put);
            }
            if self.may_be_out_of_order(message)? {
                FirstId::carry_over(&message.header, &mut put.header);
            }
            put.dead_letter = Some(record);
            unit.puts.push(put);
            unit.settles.push(self.settle(message, Disposition::Remove));
        }
        self.shared.store.commit(unit).await?;
        self.shared
            .metrics
            .dead_letters(reason, messages.len() as u64);
        Ok(messages.len() as u64)
    }
}
