//! Batch numbering on a channel: the state of each end, and how the sender interprets a response.
//!
//! The receiver commits a batch only if its last committed batch is the one that the new batch
//! names as its predecessor. It always responds with its current position, and only the sender
//! interprets that position.

pub mod envelope;
pub mod pace;

use serde::{Deserialize, Serialize};

use crate::canary::canary;
use crate::message::{MessageId, Sequence};
use crate::names::ManagerName;
use crate::time::Timestamp;

/// A position in the sequence of message batches that one queue manager sends to another. It
/// identifies one batch. The default value means that no batch has been sent yet.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    /// The id of the message store that sent the batch. A store gets a new id when it is restored
    /// or repaired.
    pub origin: u32,
    pub number: u64,
    /// A random value that makes the batch's identity unique. If a sender's data directory is
    /// copied, both copies go on to use the same batch numbers, and only this value tells their
    /// batches apart.
    pub nonce: u64,
}

/// The receiver's report of how far it has got in the sequence of batches from one sender.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReceiverPosition {
    /// The id of the receiver's store. A store gets a new id when it is restored or repaired.
    pub origin: u32,
    /// The last batch that the receiver committed.
    pub last: Position,
    /// The first message of the last batch that the receiver did not accept, or `None` if it
    /// accepted the whole batch. No later message in the batch was accepted either.
    ///
    /// This is set if a destination queue was full, or if only part of the batch was sent.
    pub cut_at: Option<MessageId>,
    /// The number of messages that the receiver dead-lettered from its most recent batch. Zero if
    /// the receiver runs an older oncue version that does not report this.
    #[serde(default)]
    pub dead_letters: u64,
    /// The time on the receiver's clock. The sender removes it on receipt, so it is never compared
    /// or stored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time: Option<Timestamp>,
}

/// A batch of messages that may have reached the receiving queue manager, but that the receiver has
/// not yet acknowledged.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InDoubt {
    pub position: Position,
    pub members: Vec<MessageId>,
    pub since: Timestamp,
}

/// The reason why a channel stopped. The serialized names are permanent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum StopCause {
    Operator,
    /// A different queue manager responds at the channel's URL.
    WrongManager,
    /// The receiver already associates this sender's name with a different authenticated identity.
    NameTaken,
    /// The sending queue manager's store was restored or repaired, so it may have forgotten which
    /// messages it has sent.
    SenderRestored,
    /// The receiving queue manager's store was restored, repaired or recreated, so it may have lost
    /// messages that it had accepted.
    ReceiverRestored,
    /// The receiver has already accepted messages from a different sender with this queue manager's
    /// name. Either the local store was recreated, or two queue managers share a name.
    OtherSender,
    /// The sender has no record of sending some of the message batches that the receiver has
    /// accepted from it.
    SenderBehind,
    /// The receiver is missing batches that it had confirmed.
    Gap,
}

impl StopCause {
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Operator => "operator",
            Self::WrongManager => "wrong-manager",
            Self::NameTaken => "name-taken",
            Self::SenderRestored => "sender-restored",
            Self::ReceiverRestored => "receiver-restored",
            Self::OtherSender => "other-sender",
            Self::SenderBehind => "sender-behind",
            Self::Gap => "gap",
        }
    }
}

/// The record of why and when a channel stopped.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct Stop {
    pub cause: StopCause,
    /// An explanation for the operator: why the channel stopped, which messages are at risk, and
    /// how to continue. It is printed after the word "stopped", so it is a clause such as "because
    /// ...".
    pub detail: String,
    pub since: Timestamp,
    /// The receiver's report of the last batch that it received. This is set if the channel stopped
    /// because the sender's records disagreed with the report.
    ///
    /// A reset accepts this report. If the receiver's report has changed since, the channel can
    /// stop again.
    pub seen: Option<ReceiverPosition>,
    /// The cutoff for possible duplicates. A message that is waiting to be sent may already have
    /// been delivered if its sequence number is below this value.
    pub doubtful_below: Sequence,
    /// The id of the store that refused a forwarded request, if there is no report in `seen`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refused_by: Option<u32>,
}

impl Stop {
    /// Creates a record of why a channel stopped, with no messages marked as possible duplicates.
    ///
    /// If the sender and the receiver disagree about what was delivered, the caller must also save
    /// the receiver's report in the [`Self::seen`] field.
    #[must_use]
    pub fn new(cause: StopCause, detail: String, since: Timestamp) -> Self {
        Self {
            cause,
            detail,
            since,
            seen: None,
            doubtful_below: Sequence(0),
            refused_by: None,
        }
    }
}

/// The ids of the message stores at the two ends of a channel. A store gets a new id when it is
/// restored or repaired, which invalidates the channel's record of delivered batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origins {
    pub sender: u32,
    pub receiver: u32,
}

/// The persistent state of a channel's sender.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub struct Progress {
    /// The ids of the message stores at both ends of the channel, used to detect that either store
    /// was restored or replaced. `None` until the receiver first responds.
    pub origins: Option<Origins>,
    pub confirmed: Position,
    pub in_doubt: Option<InDoubt>,
    pub stop: Option<Stop>,
    /// The number of delivered messages that the receiver put on its dead-letter queue.
    pub dead_letters: u64,
    /// The last time that the remote queue manager reported dead-lettering a message from this
    /// channel.
    pub last_dead_letter: Option<Timestamp>,
    /// Whether the sender has ever dead-lettered a message because the receiver refused it.
    ///
    /// Such a dead letter blocks later messages in its message group, to keep them in order. While
    /// this flag is false, the sender need not search for blocked groups.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_set_aside: bool,
    /// The highest confirmed batch number that a reset has abandoned, because the receiver had gone
    /// back to an earlier batch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub abandoned: Option<u64>,
    /// The last time that the channel became able to repeat messages that the store has forgotten,
    /// or sent one that predates a restore or a repair.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_repeat: Option<Timestamp>,
    /// The time of the latest redrive of a restored message for which an operator has cleared the
    /// alarm.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub checked_redrive: Option<Timestamp>,
    /// The id of the receiver's store that has executed forwarded requests or received a queue.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub forwarded_to: Option<u32>,
}

/// Whether a channel's sender and receiver agree on which batch of messages was delivered last.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Finding {
    /// The sender and the receiver agree on which batch was delivered last.
    InStep,
    /// The receiver has committed the sender's unacknowledged batch.
    Delivered,
    Mismatch(StopCause),
}

impl Progress {
    /// Returns whether the channel has stopped by itself.
    #[must_use]
    pub fn has_fault(&self) -> bool {
        (self.stop.as_ref()).is_some_and(|stop| stop.cause != StopCause::Operator)
    }

    /// Returns the id of the only store that may execute forwarded requests, if one is known.
    #[must_use]
    pub fn home_store(&self) -> Option<u32> {
        // A restored sender that has never had a response records the receiver's id as zero.
        let confirming = self.origins.map(|it| it.receiver).filter(|id| *id != 0);
        self.forwarded_to.or(confirming)
    }

    /// Checks the receiver's report, `theirs`, against the sender's record of which batches were
    /// delivered.
    ///
    /// `origin` is the current id of the sender's store. If the id of either store has changed,
    /// that store was restored or repaired, and the result is a mismatch.
    #[must_use]
    pub fn judge(&self, origin: u32, theirs: &ReceiverPosition) -> Finding {
        let last = theirs.last;
        let known = self.origins.filter(|_| !canary("channel-ignores-origins"));
        let cause = if known.is_some_and(|known| known.sender != origin) {
            StopCause::SenderRestored
        } else if known.is_some_and(|known| known.receiver != theirs.origin)
            || self.forwarded_to.is_some_and(|it| it != theirs.origin)
        {
            StopCause::ReceiverRestored
        } else if last == self.confirmed {
            return Finding::InStep;
        } else if self.is_in_doubt(last) {
            return Finding::Delivered;
        } else if last.number < self.confirmed.number {
            StopCause::Gap
        } else if last.origin == origin {
            StopCause::SenderBehind
        } else {
            StopCause::OtherSender
        };
        Finding::Mismatch(cause)
    }

    /// Returns whether resuming a stopped channel could deliver duplicates. `cause` is why the
    /// channel stopped, and `theirs` is the receiver's report of its last batch.
    ///
    /// For example, restoring the sender from a backup brings back messages that it has already
    /// sent.
    #[must_use]
    pub fn doubts_backlog(&self, cause: StopCause, theirs: &ReceiverPosition) -> bool {
        // `cause` names only one problem. The sender may have lost records even if the cause is a
        // restored receiver, so the positions are compared too.
        let last = theirs.last;
        let is_known = last == self.confirmed || self.is_in_doubt(last);
        cause == StopCause::SenderRestored || (!is_known && last.number >= self.confirmed.number)
    }

    /// Returns the number of the next batch.
    ///
    /// Numbers never go back, even if the receiver did. Otherwise an older copy of the sender would
    /// take a later batch for one of its own, and would not know that its backlog had been sent.
    #[must_use]
    pub fn next_number(&self) -> u64 {
        let highest = self.confirmed.number.max(self.abandoned.unwrap_or(0));
        highest.saturating_add(1)
    }

    fn is_in_doubt(&self, position: Position) -> bool {
        self.in_doubt
            .as_ref()
            .is_some_and(|batch| batch.position == position)
    }

    /// Resynchronises the sender with the receiver's report of its last batch, `theirs`.
    ///
    /// Also records the ids of both stores. `origin` is the id of the sender's store.
    pub fn accept(&mut self, origin: u32, theirs: &ReceiverPosition) {
        // If the sender recognises the receiver's last batch, it keeps its state, so that delivery
        // stays exactly-once. Otherwise it continues from that batch and forgets its own
        // unacknowledged one.
        self.origins = Some(Origins {
            sender: origin,
            receiver: theirs.origin,
        });
        if theirs.last != self.confirmed && !self.is_in_doubt(theirs.last) {
            if theirs.last.number < self.confirmed.number {
                self.abandoned = self.abandoned.max(Some(self.confirmed.number));
            }
            self.confirmed = theirs.last;
            self.in_doubt = None;
        }
    }

    /// Explains to an operator why the sender and the receiver disagree about the batches sent,
    /// what is at risk, and how to continue.
    #[must_use]
    pub fn describe(
        &self,
        cause: StopCause,
        peer: &ManagerName,
        theirs: &ReceiverPosition,
    ) -> String {
        let (here, there) = (self.confirmed.number, theirs.last.number);
        let has_batches = here > 0 || there > 0 || self.in_doubt.is_some();
        if cause == StopCause::ReceiverRestored && self.forwarded_to.is_some() && !has_batches {
            return describe_other_home(peer);
        }
        let fact = mismatch_text(cause);
        let sent = "sent after the RECEIVED time that \"oncue channel list\" shows on the receiver";
        let lost = match here.saturating_sub(there) {
            0 => String::new(),
            1 => format!("The receiver may have lost batch {here}. It was {sent}. "),
            _ => format!(
                "The receiver may have lost batches {first_lost} to {here}. They were {sent}. ",
                first_lost = there + 1
            ),
        };
        let doubled = match self.doubts_backlog(cause, theirs) {
            true => {
                "Waiting messages from before this host started, and any that repeat earlier work,"
            }
            false => "Messages that were sent but not confirmed",
        };
        // A repair can drop any message, so the last batch number does not bound the loss.
        let earlier = match self.origins.is_some_and(|it| it.receiver != theirs.origin) {
            true => {
                " If the receiver was repaired, messages of any earlier batch may be missing too; \
                 see the repair's report."
            }
            false => "",
        };
        let copy = match cause {
            StopCause::ReceiverRestored => {
                " If the URL or the receiver's volume is wrong, correct it and start the channel."
            }
            _ => "",
        };
        let new_keys = match cause {
            StopCause::ReceiverRestored | StopCause::Gap => {
                " Once you have reset the channel, put the messages of lost batches again with \
                 new idempotency keys, because a put with an old key is ignored as a duplicate."
            }
            _ => "",
        };
        let forwarded = match self.forwarded_to.is_some_and(|it| it != theirs.origin) {
            true => {
                " Requests and queues that were passed on after the receiver's backup are lost \
                 too, and are in no batch. Forwarded requests are refused until the reset. Then \
                 repeat a lost single put with its ORIGINAL idempotency key. A moved message that \
                 first arrived over a channel needs a new key."
            }
            false => "",
        };
        format!(
            "because {fact}. The last batch is number {here} on this queue manager, and number \
             {there} on the receiver \"{peer}\". {lost}{doubled} may arrive twice if they are sent \
             again.{copy}{earlier}{new_keys}{forwarded}{hint}",
            hint = reset_hint(peer.as_str())
        )
    }
}

/// Explains to an operator that the channel `peer` leads to another store than the one that has
/// executed its forwarded requests.
#[must_use]
pub fn describe_other_home(peer: &ManagerName) -> String {
    format!(
        "because the receiver's store was restored, recreated or repaired, or the channel's URL \
         leads to a copy. Forwarded requests are refused. If the URL or the receiver's volume is \
         wrong, correct it and start the channel. Otherwise, the receiver may have lost requests \
         and queues that it had accepted. Run \"oncue channel reset {peer}\", then repeat each \
         lost single put with its ORIGINAL idempotency key. A moved message that first arrived \
         over a channel needs a new key"
    )
}

/// Returns why the two ends of a channel disagree, as a clause that follows "because".
fn mismatch_text(cause: StopCause) -> &'static str {
    match cause {
        StopCause::SenderRestored => "the sending queue manager's store was restored or repaired",
        StopCause::ReceiverRestored => {
            "the receiver's store was restored, recreated or repaired, and may lack messages \
                 that it had accepted"
        }
        StopCause::OtherSender => {
            "the receiver has already accepted messages from a different store that used \
                 this queue manager's name. Either the local store is new, or two queue managers \
                 have the same name"
        }
        StopCause::Gap => {
            "the receiver is missing batches that it had confirmed: either the receiver runs \
                 on an older copy of its data, or this queue manager was renamed"
        }
        _ => {
            "the receiver has batches that this queue manager has no record of sending. \
                 Either the local store is an older copy, or a second copy of the store is \
                 running elsewhere"
        }
    }
}

/// Returns a sentence that tells the operator to run `oncue channel reset`. It starts with a space,
/// so that it can be appended to the explanation of why the channel stopped.
#[must_use]
pub fn reset_hint(channel: &str) -> String {
    format!(
        " To choose whether to resend or dead-letter the possible duplicates, run \"oncue channel \
         reset {channel}\""
    )
}
