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

/// Identifies a batch on a channel. The default value is the position before the first batch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    /// The origin number that identifies the sending store.
    pub origin: u32,
    pub number: u64,
    /// A random value per batch, needed because a copy of a data directory reuses batch numbers.
    pub nonce: u64,
}

/// A receiver's position in the batches of one sender.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReceiverPosition {
    /// The origin number that identifies the receiving store.
    pub origin: u32,
    /// The last batch that the receiver committed.
    pub last: Position,
    /// The id of the message at which the receiver cut the last batch short. That message and all
    /// later ones were not accepted, because a destination was full or they were not sent.
    pub cut_at: Option<MessageId>,
    /// The number of messages in the last batch that became dead letters. Older receivers do not
    /// report it.
    #[serde(default)]
    pub dead_letters: u64,
}

/// A batch that may have been sent but has not been confirmed.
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
    /// The receiver has registered the sender's name for a different identity.
    NameTaken,
    /// The sending store was restored or repaired.
    SenderRestored,
    /// The receiving store was restored, repaired or recreated.
    ReceiverRestored,
    /// The receiver has received batches from another store that uses the same sender name.
    OtherSender,
    /// The receiver has batches that the sending store has no record of.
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
    /// A description of the cause, the risk and the fix, phrased to follow the word "stopped".
    pub detail: String,
    pub since: Timestamp,
    /// The receiver's batch position that caused the channel to stop. A channel reset accepts only
    /// this position.
    pub seen: Option<ReceiverPosition>,
    /// Waiting messages with a lower sequence number may already have been delivered.
    pub doubtful_below: Sequence,
}

impl Stop {
    /// Creates a stop record for a cause that does not affect batch numbering.
    #[must_use]
    pub fn new(cause: StopCause, detail: String, since: Timestamp) -> Self {
        Self {
            cause,
            detail,
            since,
            seen: None,
            doubtful_below: Sequence(0),
        }
    }
}

/// The origin numbers of the sending and receiving stores. Batch numbers are valid only for this
/// pair.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origins {
    pub sender: u32,
    pub receiver: u32,
}

/// The persistent state of a channel's sender.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub struct Progress {
    /// The origins of both stores, known after the first response.
    pub origins: Option<Origins>,
    pub confirmed: Position,
    pub in_doubt: Option<InDoubt>,
    pub stop: Option<Stop>,
    /// Confirmed messages that became dead letters at the receiver.
    pub dead_letters: u64,
    /// When the receiver last reported a dead letter.
    pub last_dead_letter: Option<Timestamp>,
    /// Whether the sender has ever dead-lettered a message that the receiver refused. If not, no
    /// message group can be blocked at the sender.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_set_aside: bool,
}

/// The result of comparing a receiver's position with the sender's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Finding {
    /// The receiver has exactly the batches that it confirmed.
    InStep,
    /// The receiver has also committed the batch that was in doubt.
    Delivered,
    Mismatch(StopCause),
}

impl Progress {
    /// Compares the receiver's position with this state. `origin` identifies the sending store.
    #[must_use]
    pub fn judge(&self, origin: u32, theirs: &ReceiverPosition) -> Finding {
        let last = theirs.last;
        let known = self.origins.filter(|_| !canary("channel-ignores-origins"));
        let cause = if known.is_some_and(|known| known.sender != origin) {
            StopCause::SenderRestored
        } else if known.is_some_and(|known| known.receiver != theirs.origin) {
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

    /// Returns whether the waiting messages may be duplicates, because this store has lost the
    /// record of sending them. This can be true even if the receiver was restored too.
    #[must_use]
    pub fn doubts_backlog(&self, cause: StopCause, theirs: &ReceiverPosition) -> bool {
        let last = theirs.last;
        let is_known = last == self.confirmed || self.is_in_doubt(last);
        cause == StopCause::SenderRestored || (!is_known && last.number >= self.confirmed.number)
    }

    fn is_in_doubt(&self, position: Position) -> bool {
        self.in_doubt
            .as_ref()
            .is_some_and(|batch| batch.position == position)
    }

    /// Adopts the receiver's batch position. An unconfirmed batch is kept if it is consistent with
    /// that position, so that the batch arrives exactly once.
    pub fn accept(&mut self, origin: u32, theirs: &ReceiverPosition) {
        self.origins = Some(Origins {
            sender: origin,
            receiver: theirs.origin,
        });
        if theirs.last != self.confirmed && !self.is_in_doubt(theirs.last) {
            self.confirmed = theirs.last;
            self.in_doubt = None;
        }
    }

    /// Describes a mismatch to an operator: what happened, what is at risk and how to continue.
    #[must_use]
    pub fn describe(
        &self,
        cause: StopCause,
        peer: &ManagerName,
        theirs: &ReceiverPosition,
    ) -> String {
        let (here, there) = (self.confirmed.number, theirs.last.number);
        let fact = match cause {
            StopCause::SenderRestored => {
                "this store's identity has changed: it was restored or repaired"
            }
            StopCause::ReceiverRestored => {
                "the receiving store's identity has changed: it was restored, recreated or \
                 repaired, which may have dropped any batch"
            }
            StopCause::OtherSender => {
                "a different store has sent messages under this name: this store is new, or two \
                 queue managers share a name"
            }
            StopCause::Gap => {
                "there is a gap: the receiver runs on an older copy of its data, or this queue \
                 manager was renamed"
            }
            _ => {
                "the receiver has batches that this store does not know: this is an older copy \
                 of the data, or a copy runs elsewhere"
            }
        };
        let lost = match there < here {
            true => format!(
                "batches {} to {here} may be lost there (all since the time that its \"oncue \
                 channel list\" shows), and ",
                there + 1
            ),
            false => String::new(),
        };
        let doubled = match self.doubts_backlog(cause, theirs) {
            true => "messages put before this host started",
            false => "a batch in doubt",
        };
        format!(
            "because {fact} (last batch {here} here, {there} at \"{peer}\"); {lost}{doubled} may \
             arrive twice if sent; choose with \"oncue channel reset {peer}\""
        )
    }
}
