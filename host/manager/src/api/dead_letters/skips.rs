//! Decides whether a redrive must skip a dead letter, and names the reason.

use std::collections::BTreeMap;
use std::sync::Arc;

use oncue_core::channel::envelope;
use oncue_core::message::{DeadLetter, DeadLetterReason, Message};
use oncue_core::names::QueueName;

use super::{DeadLetterFilter, DeadLettersDone};
use crate::api::bulk::is_being_cleared;
use crate::api::handle::DeadLetters;
use crate::contract::original_put::{IMPORTED_FROM, OriginalPut};
use crate::queues::QueueState;
use crate::tasks::request_marks::is_marked;

/// The reason why a redrive left a selected dead letter on its queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SkipReason {
    InFlight,
    QueueMissing,
    QueueClearing,
    QueueFull,
    NotPermitted,
    RepeatsTransaction,
    RepeatsRequest,
    ReordersGroup,
    AwaitsResentCopy,
    UncertainOrder,
    ForbiddenKey,
    Duplicate,
    NotDue,
    KeyUnreadable,
    KeyUnchecked,
    Hidden,
}

// The explanations for the skips that protect the order of a message group.
const REORDERS_GROUP: &str = "\
    a redrive could reorder the message's group. The message could arrive behind \
    later messages of the group, because it cannot regain its position in a remote, \
    moving or retry queue, or because it has a new id. To redrive anyway, select the \
    messages by id";
const AWAITS_RESENT_COPY: &str = "\
    the original queue has a resent copy or a repeated put that may belong before this \
    message in its group. \
    Redrive by id now the dead letters that must go ahead of the copy. For the \
    others, repeat the redrive when the copy has been handled. Waiting messages of \
    the group will then go first, even later ones";
const UNCERTAIN_ORDER: &str = "\
    the order of the message's group is uncertain, because a resent copy or a \
    message with a new id may belong before or between its dead letters. \
    Redrive them by id, one at a time and in the right order. Wait until each has \
    been handled before you redrive the next";

// The explanations for the skips that prevent a duplicate.
const DUPLICATE: &str = "\
    a message with the same idempotency key and the same content was already put or \
    redriven to the original queue. If the dead letter is a retry of that put, discard it. \
    If it has a group, first wait until that put has been handled. If the producer reused the key \
    for a new message, use \"oncue message resend\" with --remove";
const KEY_UNCHECKED: &str = "\
    this message, or an earlier one of its group, may be a duplicate. The host cannot tell \
    whether its idempotency key was used again, for example because the key would have \
    expired by now. If the producer has not repeated the put, run \"oncue dlq redrive\" with \
    --include-unchecked";

impl SkipReason {
    pub const ALL: [Self; 16] = [
        Self::InFlight,
        Self::QueueMissing,
        Self::QueueClearing,
        Self::QueueFull,
        Self::NotPermitted,
        Self::RepeatsTransaction,
        Self::RepeatsRequest,
        Self::ReordersGroup,
        Self::AwaitsResentCopy,
        Self::UncertainOrder,
        Self::ForbiddenKey,
        Self::Duplicate,
        Self::NotDue,
        Self::KeyUnreadable,
        Self::KeyUnchecked,
        Self::Hidden,
    ];

    /// Returns the reason's code in the API.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::InFlight => "in-flight",
            Self::QueueMissing => "queue-missing",
            Self::QueueClearing => "queue-clearing",
            Self::QueueFull => "queue-full",
            Self::NotPermitted => "not-permitted",
            Self::RepeatsTransaction => "repeats-transaction",
            Self::RepeatsRequest => "repeats-request",
            Self::ReordersGroup => "reorders-group",
            Self::AwaitsResentCopy => "awaits-resent-copy",
            Self::UncertainOrder => "uncertain-order",
            Self::ForbiddenKey => "forbidden-key",
            Self::Duplicate => "duplicate",
            Self::NotDue => "not-due",
            Self::KeyUnreadable => "key-unreadable",
            Self::KeyUnchecked => "key-unchecked",
            Self::Hidden => "hidden",
        }
    }

    /// Describes the reason and its fix.
    #[must_use]
    pub fn explanation(self) -> &'static str {
        match self {
            Self::InFlight => {
                "the dead letter was busy. A client or task was using it or an older dead letter \
                 of its group, or it changed during the redrive. Repeat the redrive later"
            }
            Self::QueueMissing => {
                "the queue on which the message last failed does not exist or has no channel; find \
                 its name with oncue dlq list, define it or its channel, and repeat the redrive"
            }
            Self::QueueClearing => {
                "the original queue is being cleared or deleted; repeat the redrive later"
            }
            Self::QueueFull => {
                "the original queue is at its x-max-length or x-max-length-bytes; drain that \
                 queue, then repeat the redrive"
            }
            Self::NotPermitted => {
                "the message was dead-lettered because its sender lacked permission for the \
                 destination. To deliver it on your own authority, redrive it by id or with \
                 --reason not-permitted, as an operator or with the right \"put\" on that queue. \
                 A message from an exchange, or with keys in CC or BCC, needs an operator"
            }
            Self::RepeatsTransaction => {
                "a redrive could repeat a database transaction. Follow the steps in the dead \
                 letter's detail (oncue dlq show). If it gives none, redrive the message by id \
                 only if the database lacks the handler's changes. A discard does not recreate the \
                 handler's output messages"
            }
            Self::RepeatsRequest => {
                "the handler may already have sent a request for this message. A redrive could \
                 send that request twice, because the original queue is moving or has moved to \
                 another queue manager. If a duplicate request is safe, use \"oncue message \
                 resend\""
            }
            Self::ReordersGroup => REORDERS_GROUP,
            Self::AwaitsResentCopy => AWAITS_RESENT_COPY,
            Self::UncertainOrder => UNCERTAIN_ORDER,
            Self::ForbiddenKey => {
                "your token may not redrive this message. One of its routing keys names a queue \
                 that your token may not put to, and dead-lettering could send the message there. \
                 Use a token that has the right \"put\" on that queue"
            }
            Self::Duplicate => DUPLICATE,
            Self::NotDue => {
                "this message, or an earlier message in its group, is delayed and is not due yet; \
                 repeat the redrive later"
            }
            Self::KeyUnreadable => {
                "the message's idempotency key could not be checked. If the original queue is \
                 moving, repeat the redrive after the move. Otherwise, see \"oncue alarms\""
            }
            Self::KeyUnchecked => KEY_UNCHECKED,
            Self::Hidden => {
                "the reason is hidden, because your token has no right on the message's original \
                 queue"
            }
        }
    }
}

impl DeadLettersDone {
    /// Returns the number of dead letters that a redrive skipped for each reason.
    #[must_use]
    pub fn skips_by_reason(&self) -> BTreeMap<SkipReason, u64> {
        let mut counts = BTreeMap::<SkipReason, u64>::new();
        for ((reason, _), count) in &self.skips {
            *counts.entry(*reason).or_default() += *count;
        }
        counts
    }
}

impl DeadLetters<'_> {
    /// Returns the queue that receives a redriven dead letter, or the reason to skip the message.
    pub(super) fn destination(
        self,
        message: &Message,
        record: &DeadLetter,
        filter: &DeadLetterFilter,
    ) -> Result<Arc<QueueState>, SkipReason> {
        if filter.ids.is_empty() && self.evades_inbox(message, record) {
            return Err(SkipReason::RepeatsTransaction);
        }
        if self.would_repeat_request(message, record) {
            return Err(SkipReason::RepeatsRequest);
        }
        if self.has_forbidden_keys(message, filter) {
            return Err(SkipReason::ForbiddenKey);
        }
        let local = self.shared.look_up(&record.queue, Arc::clone);
        let routed = || Some(self.shared.route(&record.queue).ok()?.queue);
        let origin = local.or_else(|| record.queue.is_remote().then(routed)?);
        let origin = origin.ok_or(SkipReason::QueueMissing)?;
        if is_being_cleared(&origin) || origin.is_deleting() {
            return Err(SkipReason::QueueClearing);
        }
        if !filter.frees(record) || !filter.authorizes(&message.header, record) {
            return Err(SkipReason::NotPermitted);
        }
        if filter.ids.is_empty() && self.shared.needs_confirmed_redrive(&origin, message) {
            return Err(SkipReason::RepeatsTransaction);
        }
        if filter.ids.is_empty() && self.loses_place_in_group(&origin, message, record) {
            return Err(SkipReason::ReordersGroup);
        }
        Ok(origin)
    }

    /// Returns whether redriving this dead letter could run its handler's database transaction
    /// twice.
    pub(super) fn evades_inbox(self, message: &Message, record: &DeadLetter) -> bool {
        // The risk exists only if the earlier transaction may have committed. The inbox table
        // normally recognizes a processed message by its id, but an import or a queue move gives
        // the message a new id.
        if record.reason != DeadLetterReason::InDoubt {
            // The message may have been redriven and committed after the backup was taken.
            let (shared, queue) = (self.shared, &record.queue);
            return shared.awaits_acceptance(message.header.id)
                && (shared.home_elsewhere(queue).is_some()
                    || shared.check_no_move(queue).is_err());
        }
        if record.task.is_none() {
            // A channel's record names no process. That of a put with a new id does.
            return record.process.is_some();
        }
        let (queue, properties) = (&record.queue, &message.header.properties);
        properties.iter().any(|(name, _)| name == IMPORTED_FROM)
            || self.shared.home_elsewhere(queue).is_some()
            || self.shared.check_no_move(queue).is_err()
    }

    /// Returns whether redriving a dead letter could make its handler repeat a request that it has
    /// already sent.
    fn would_repeat_request(self, message: &Message, record: &DeadLetter) -> bool {
        // The host detects a repeated request by the id of the message being handled. A redrive
        // changes that id if the source queue is moving or has moved to another queue manager.
        //
        // If the store cannot be read, assume that the handler has sent a request.
        let (shared, queue) = (self.shared, &record.queue);
        let would_leave =
            shared.home_elsewhere(queue).is_some() || shared.check_no_move(queue).is_err();
        would_leave && is_marked(&*shared.store, message.header.id).unwrap_or(true)
    }

    /// Returns whether a redrive of `message` requires the caller to have permission on the queues
    /// that its routing keys name.
    #[must_use]
    pub fn needs_key_check(self, message: &Message) -> bool {
        // If the message fails again, its source queue may dead-letter it through the default
        // exchange, which treats routing keys as queue names. The publisher's access to those
        // queues may never have been checked, for example if the source queue has been redeclared
        // since.
        let (Some(record), Some(_)) = (&message.dead_letter, &message.header.amqp) else {
            return false;
        };
        let queue = self.shared.localized(&record.queue);
        let declaration = self.handle.declared().declaration(&queue);
        declaration.is_some_and(|it| it.exchange_for_own_keys() == Some(""))
            && self.shared.has_unchecked_keys(&queue, message)
    }

    /// Returns whether a dead letter's routing keys could take it to a queue that the caller may
    /// not write to.
    fn has_forbidden_keys(self, message: &Message, filter: &DeadLetterFilter) -> bool {
        // If the message fails again after the redrive, it may be dead-lettered to the queues that
        // its keys name (see `needs_key_check`). Only the source queue and the queues in
        // `filter.writable` are allowed.
        let (Some(record), Some(sent)) = (&message.dead_letter, &message.header.amqp) else {
            return false;
        };
        let is_forbidden = |key: &String| {
            QueueName::from_amqp_address(key)
                .is_some_and(|to| to != record.queue && !filter.writable.has(&to))
        };
        self.needs_key_check(message) && sent.all_routing_keys().iter().any(is_forbidden)
    }

    /// Returns whether a redrive to `origin` would give a grouped dead letter a new id, which puts
    /// it behind the later messages of its group.
    fn loses_place_in_group(
        self,
        origin: &QueueState,
        message: &Message,
        record: &DeadLetter,
    ) -> bool {
        if message.header.group.is_none() || is_set_aside_by_channel(message, record) {
            return false;
        }
        // Another manager assigns a new id too. This manager cannot see whether newer messages of
        // the group are already waiting there.
        let queue = self.shared.localized(&record.queue);
        queue.is_remote()
            || self.shared.home_elsewhere(&queue).is_some()
            || self.shared.check_no_move(&queue).is_err()
            || self.shared.needs_fresh_ttl(origin, message)
    }
}

/// Returns whether a channel dead-lettered a message in transit. A channel sets the later messages
/// of the group aside too, so a redrive can send the group in order under new ids.
fn is_set_aside_by_channel(message: &Message, record: &DeadLetter) -> bool {
    use DeadLetterReason::{HopLimit, InDoubt, NotPermitted, Undeliverable};

    let put = OriginalPut::of(&message.header);
    let is_channel_record = record.task.is_none() && record.process.is_none();
    is_channel_record
        && match record.reason {
            // The receiver refused the message.
            Undeliverable | NotPermitted | HopLimit => put.is_new_arrival(),
            // An operator reset the sender.
            InDoubt => !put.has_new_id(),
            _ => false,
        }
}

/// Returns whether a dead letter's position in its group constrains the group's other dead letters.
///
/// This is true whatever the reason, except that a sender without permission must not be able to
/// block the messages of other senders.
pub(super) fn has_place_in_group(message: &Message, record: &DeadLetter) -> bool {
    let is_forbidden = record.reason == DeadLetterReason::NotPermitted && record.task.is_none();
    let header = &message.header;
    (header.group.is_some() || envelope::group(header).is_some()) && !is_forbidden
}
