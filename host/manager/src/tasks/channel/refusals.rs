//! Messages that the receiver or a proxy always refuses. They become dead letters at the sender.
//!
//! A refusal does not prove that no earlier copy of the batch has arrived, or still will. So the
//! sender first sends a copy that is cut before the message. All copies share one position and only
//! one can commit, so the receiver's answer shows whether it has the message.
//!
//! The dead letter keeps its id and envelope. A redrive therefore returns it to its old place on
//! the transmission queue, ahead of the later members of its group. If the message was a dead
//! letter already, its envelope preserves the original record.

use oncue_core::channel::envelope;
use oncue_core::code::Code;
use oncue_core::message::{DeadLetter, DeadLetterReason, Message, MessageId};
use oncue_core::names::QueueName;
use oncue_core::unit_of_work::{Disposition, Settle, Unit};
use oncue_store::StoreError;

use super::Sender;
use crate::contract::link::LinkError;
use crate::contract::put;
use crate::contract::transfer::Batch;
use crate::queues::channel::RefusedMessage;
use crate::queues::channel::blocked_groups::{BlockedGroups, Blocker, Group};

/// How many times the receiver must reject a message before the sender dead-letters it.
const MAX_REFUSALS: u32 = 2;

/// The number of consecutive broken connections after which a large message is dead-lettered. Some
/// proxies close the connection instead of rejecting an oversized request.
///
/// To rule out an outage, the sender makes a small request between attempts. If that fails too, the
/// count is reset.
const MAX_BROKEN_CONNECTIONS: u32 = 5;

/// The size from which a message is suspected of being too large if the connection breaks while it
/// is being sent, in bytes.
const LARGE_BYTES: u64 = 64 << 10;

/// A message that was sent as a batch of one. If the receiver rejects the batch, this message is
/// assumed to be the cause.
pub(super) struct LoneMessage {
    id: MessageId,
    is_invalid: bool,
    bytes: u64,
}

impl LoneMessage {
    pub(super) fn of(batch: &Batch) -> Option<Self> {
        let [only] = batch.messages.as_slice() else {
            return None;
        };
        let amqp = only.amqp.as_ref().map_or(0, |it| it.as_stored().len());
        Some(Self {
            id: only.id,
            is_invalid: !put::faults(&only.options()).is_empty(),
            bytes: (only.body.len() + amqp) as u64 + put::property_bytes(&only.properties),
        })
    }

    fn is_cause_of(&self, error: &LinkError) -> bool {
        let LinkError::Refused { code, .. } = error else {
            return false;
        };
        let has = |known: Code| code == known.as_str();
        // A request that was damaged in transit is refused as invalid too.
        has(Code::TooLarge)
            || has(Code::BodyTooLarge)
            || (has(Code::InvalidMessage) && self.is_invalid)
    }
}

impl Sender<'_> {
    /// Records a failed attempt to send the message `sent`, if `error` suggests that the message
    /// itself is the problem. After enough such failures, the message is dead-lettered.
    ///
    /// A timeout is not counted, because the connection may just be slow.
    pub(super) fn note_refusal(&self, sent: &LoneMessage, error: &LinkError, has_timed_out: bool) {
        let (needed, why) = match error {
            _ if sent.is_cause_of(error) => (MAX_REFUSALS, super::reason(error)),
            LinkError::Unanswered(_) if sent.bytes >= LARGE_BYTES && !has_timed_out => {
                let why = format!(
                    "{error}. This message has {size} bytes, and smaller messages were sent \
                     successfully. If a proxy limits the request size, raise that limit",
                    size = sent.bytes,
                    error = super::reason(error)
                );
                (MAX_BROKEN_CONNECTIONS, why)
            }
            _ => return,
        };
        let refused = &mut self.channel.status.lock().refused;
        let last = refused.as_ref().filter(|last| last.id == sent.id);
        let attempts = last.map_or(1, |last| last.attempts.saturating_add(1));
        *refused = Some(RefusedMessage {
            id: sent.id,
            why,
            attempts,
            is_confirmed: attempts >= needed,
        });
    }

    /// Resets the current message's count of failed sends, because a connection outage may have
    /// caused them. Call this when a small request fails too.
    pub(super) fn note_outage(&self) {
        // A count that has already reached the limit for dead-lettering is kept.
        let refused = &mut self.channel.status.lock().refused;
        refused.take_if(|refused| !refused.is_confirmed);
    }

    /// Returns the send error of the first of `messages`, if that message has failed often enough
    /// to be dead-lettered.
    pub(super) fn refusal_of_first(&self, messages: &[Message]) -> Option<String> {
        let (first, status) = (messages.first()?, self.channel.status.lock());
        let refused = status.refused.as_ref()?;
        (refused.is_confirmed && refused.id == first.header.id).then(|| refused.why.clone())
    }

    /// Adds to `unit` the changes that dead-letter a message that the receiver keeps rejecting.
    ///
    /// Also marks the message's group as blocked, so that later messages of the group cannot
    /// overtake it.
    pub(super) fn set_refused_aside(
        &self,
        message: &Message,
        why: &str,
        unit: &mut Unit,
    ) -> Result<(), StoreError> {
        let mut groups = BlockedGroups::new(self.shared, &self.channel.name);
        if let Some((queue, name)) = &group_of(message) {
            groups.block_outgoing(Group { queue, name }, blocker(message))?;
        }
        let cursor = self.channel.status.lock().cleaning_cursor.take();
        let cursor = groups.clean(cursor.as_deref())?;
        self.channel.status.lock().cleaning_cursor = cursor;
        groups.write_to(unit);
        let detail = format!(
            "channel \"{channel}\" cannot send the message: {why}",
            channel = self.channel.name
        );
        unit.settles.push(self.dead_letter(message, detail));
        Ok(())
    }

    /// Dead-letters a message in `taken` if an earlier message of its group is already a dead
    /// letter. This keeps each group in order.
    ///
    /// The changes are added to `unit`, for the caller to commit.
    pub(super) fn set_blocked_aside(
        &self,
        taken: &[Message],
        unit: &mut Unit,
    ) -> Result<(), StoreError> {
        let mut groups = BlockedGroups::new(self.shared, &self.channel.name);
        for message in taken {
            let Some((queue, name)) = &group_of(message) else {
                continue;
            };
            let (group, sequence) = (Group { queue, name }, message.header.id.sequence);
            let oldest = groups.outgoing_blocker(group)?;
            // A redriven message is not held back by later members that are still dead letters.
            if let Some(oldest) = oldest.filter(|oldest| oldest.id.sequence < sequence)
                && !groups.precedes_outgoing(group, &message.header)?
            {
                groups.block_outgoing(group, blocker(message))?;
                let detail = format!(
                    "the message is blocked to keep its group in order. The earlier message \
                     {blocker} of its group is a dead letter. Redrive or discard the group's dead \
                     letters",
                    blocker = oldest.id
                );
                unit.settles.push(self.dead_letter(message, detail));
            }
        }
        groups.write_to(unit);
        Ok(())
    }

    fn dead_letter(&self, message: &Message, detail: String) -> Settle {
        let record = self.record_for(message, DeadLetterReason::Undeliverable, detail);
        self.settle(message, move_to_dead_letters(message, record))
    }

    /// Builds the dead-letter record for a message that the channel cannot send.
    ///
    /// The record gives the channel's transmission queue as the source, so redriving the dead
    /// letter makes the channel try again.
    pub(super) fn record_for(
        &self,
        message: &Message,
        reason: DeadLetterReason,
        mut detail: String,
    ) -> Box<DeadLetter> {
        let earlier = carried_record(message);
        if let Some(earlier) = &earlier {
            detail = format!(
                "{detail}. The message first failed on queue \"{}\"",
                earlier.queue
            );
        }
        let (queue, now) = (self.channel.queue.clone(), self.shared.now());
        let record = DeadLetter::of_channel(reason, queue, detail, now);
        with_marks_of(earlier.as_deref(), record)
    }

    /// Dead-letters a message that the channel cannot send because it has no destination address.
    /// Returns the change for the caller to commit.
    pub(super) fn settle_stray(&self, message: &Message) -> Settle {
        // A put to a remote queue adds the address. A message lacks it if it was moved directly to
        // the transmission queue, or was there before the channel was defined.
        if let Some(record) = message.dead_letter.clone() {
            return self.settle(message, move_to_dead_letters(message, record));
        }
        let detail = "the message was on a transmission queue but has no destination \
                      address; resend it to the intended queue";
        self.dead_letter(message, detail.to_owned())
    }
}

/// Returns the details of why `message` was dead-lettered, so that the channel can send them along
/// with it. Returns `None` if the message has no such record.
pub(super) fn carried_record(message: &Message) -> Option<Box<DeadLetter>> {
    let enclosed = || serde_json::from_str(envelope::record(&message.header)?).ok();
    message.dead_letter.clone().or_else(enclosed)
}

/// Copies the `expired` and `resent` flags from a message's previous dead-letter record to the new
/// `record`.
///
/// Without the flags, a redrive could deliver a message that has expired or that an operator has
/// already resent.
fn with_marks_of(earlier: Option<&DeadLetter>, mut record: Box<DeadLetter>) -> Box<DeadLetter> {
    if let Some(earlier) = earlier {
        (record.expired, record.resent) = (earlier.expired, earlier.resent);
    }
    record
}

fn move_to_dead_letters(message: &Message, record: Box<DeadLetter>) -> Disposition {
    Disposition::Move {
        to: QueueName::dead_letter(),
        record: Some(record),
        attempts: message.attempts,
    }
}

/// Returns the target queue and the group of a message on a transmission queue.
pub(super) fn group_of(message: &Message) -> Option<(QueueName, String)> {
    let mut header = message.header.clone();
    Some((envelope::open(&mut header)?.to, header.group?))
}

fn blocker(message: &Message) -> Blocker {
    Blocker {
        id: message.header.id,
        reason: DeadLetterReason::Undeliverable,
    }
}

#[cfg(test)]
mod tests {
    use oncue_core::time::Timestamp;

    use super::*;

    #[test]
    fn a_dead_letter_that_is_set_aside_keeps_its_marks() {
        let record = || {
            let (reason, queue) = (DeadLetterReason::Undeliverable, QueueName::dead_letter());
            DeadLetter::of_channel(reason, queue, String::new(), Timestamp(0))
        };
        for marks in [(true, false), (false, true)] {
            let mut earlier = record();
            (earlier.expired, earlier.resent) = marks;
            let kept = with_marks_of(Some(&*earlier), record());
            assert_eq!((kept.expired, kept.resent), marks);
        }
    }
}
