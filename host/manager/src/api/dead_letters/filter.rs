//! Describes which dead letters a redrive or discard applies to.

use oncue_core::amqp::private_reply_queues;
use oncue_core::cause::fingerprint;
use oncue_core::message::{DeadLetter, DeadLetterReason, Header, MessageId};
use oncue_core::names::QueueName;
use oncue_core::time::Timestamp;
use oncue_store::Browsed;

use super::Listing;
use crate::api::redactor::Redactor;
use crate::contract::amqp::has_extra_keys;
use crate::contract::status::VisibleQueues;

/// The maximum number of dead letters in one redrive or discard.
pub const MAX_REDRIVE: usize = 100_000;

/// Selects the dead letters to redrive or discard. Messages without a dead-letter record never
/// match.
#[derive(Clone, Debug, Default)]
pub struct DeadLetterFilter {
    /// Selects only these message ids. An empty list selects all.
    pub ids: Vec<MessageId>,
    /// Selects only dead letters that came from this queue.
    pub from: Option<QueueName>,
    /// Selects only dead letters whose error message has this [`fingerprint`], a hash that is the
    /// same for similar errors.
    pub cause: Option<u64>,
    /// Selects only dead letters with this reason or last outcome, such as `rejected` or `trapped`.
    pub reason: Option<String>,
    /// Selects only dead letters whose error text contains this string.
    pub detail: Option<String>,
    /// Selects only messages that became dead letters before this wall-clock time.
    pub failed_before: Option<Timestamp>,
    /// A fingerprint of the dead letters that the caller has reviewed. It keeps a discard from
    /// deleting dead letters that arrived after the review.
    ///
    /// If the caller saw the whole queue, the discard fails when the matching dead letters have
    /// changed. Otherwise, it skips messages that were put later.
    pub listing: Option<Listing>,
    /// The maximum number of dead letters to select, oldest first. 0 means [`MAX_REDRIVE`].
    pub max: usize,
    /// Whether a redrive includes dead letters whose time to live has expired.
    pub include_expired: bool,
    /// Whether a redrive includes dead letters of which an operator has already sent a copy.
    pub include_resent: bool,
    /// Whether a redrive includes dead letters whose idempotency key the queue may have forgotten.
    pub include_unchecked: bool,
    /// Redacts the parts of a dead letter's error text that the caller may not see. `cause` and
    /// `detail` are matched against the redacted text.
    pub redactor: Redactor,
    /// The queues that the caller may browse. Error messages of dead letters on any other queue are
    /// hidden from the caller.
    pub browsable: VisibleQueues,
    /// The queues on which the caller has permission to put messages.
    pub writable: VisibleQueues,
    /// Whether the caller's role lets it operate every queue.
    pub is_operator: bool,
}

impl DeadLetterFilter {
    /// Returns whether a message is a dead letter that matches the filter.
    #[must_use]
    pub fn wants(&self, browsed: &Browsed) -> bool {
        let Some(record) = &browsed.message.dead_letter else {
            return false;
        };
        let (reason, outcome) = record.reason.words();
        let id = browsed.message.header.id;
        (self.ids.is_empty() || self.ids.contains(&id))
            && self.failed_before.is_none_or(|time| record.time < time)
            && self.listing.is_none_or(|it| !it.predates(id.sequence))
            && self.from.as_ref().is_none_or(|from| record.queue == *from)
            && self
                .cause
                .is_none_or(|cause| fingerprint(&self.redactor.detail(record)) == cause)
            && self
                .reason
                .as_deref()
                .is_none_or(|word| word == reason || Some(word) == outcome)
            && self
                .detail
                .as_ref()
                .is_none_or(|text| self.redactor.detail(record).contains(text.as_str()))
    }

    /// Returns a copy of this filter for use on `queue`. The `cause` and `detail` conditions are
    /// removed if the caller may not browse that queue.
    pub(super) fn for_other_queue(&self, queue: &QueueName) -> Self {
        // By observing which conditions match, the caller could otherwise guess error messages that
        // it may not read.
        let mut filter = self.clone();
        if !self.browsable.has(queue) {
            (filter.cause, filter.detail) = (None, None);
        }
        filter
    }

    /// Returns whether this filter allows a redrive of the dead letter, given the reason why it was
    /// dead-lettered.
    ///
    /// A `not-permitted` dead letter is allowed only if the filter selects by reason or by id. All
    /// other dead letters are allowed.
    pub(super) fn frees(&self, record: &DeadLetter) -> bool {
        // A routine redrive must not deliver a message that its sender was not allowed to put.
        record.reason != DeadLetterReason::NotPermitted
            || self.reason.is_some()
            || !self.ids.is_empty()
    }

    /// Returns whether the caller is an operator, or has the rights that the sender of a
    /// `not-permitted` dead letter lacked. Other dead letters were allowed when they were put.
    pub(super) fn authorizes(&self, header: &Header, record: &DeadLetter) -> bool {
        let reply_queues = || private_reply_queues(header.reply_to.as_ref(), header.amqp.as_ref());
        // The sender may have lacked the right to name this exchange or these keys.
        let needs_operator = (header.amqp.as_ref())
            .is_some_and(|it| !it.exchange().is_empty() || has_extra_keys(it));
        record.reason != DeadLetterReason::NotPermitted
            || self.is_operator
            || (self.writable.has(&record.queue)
                && !needs_operator
                && reply_queues().iter().all(|it| self.writable.has(it)))
    }

    /// Returns whether to skip a dead letter that has expired or was already resent by an operator.
    /// Both kinds are skipped unless this filter explicitly includes them.
    pub(super) fn skips(&self, record: &DeadLetter) -> bool {
        (record.expired && !self.include_expired) || (record.resent && !self.include_resent)
    }

    pub(super) fn max(&self) -> usize {
        match self.max {
            0 => MAX_REDRIVE,
            max => max.min(MAX_REDRIVE),
        }
    }
}
