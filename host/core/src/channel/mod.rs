//! The numbering of a channel: what each end remembers, and what the sender makes of an answer.
//!
//! The receiver has one rule: it commits a batch only if it stands exactly where the batch says
//! that it does. It always answers where it stands, and the sender alone judges that.

pub mod envelope;
pub mod pace;

use serde::{Deserialize, Serialize};

use crate::canary::canary;
use crate::message::{MessageId, Sequence};
use crate::names::ManagerName;
use crate::time::Timestamp;

/// Names a batch. The default stands before the first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    /// Of the sending store.
    pub origin: u32,
    pub number: u64,
    /// Drawn for each batch, since a copy of a data directory uses numbers again.
    pub nonce: u64,
}

/// Where a receiver stands with one sender.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Standing {
    /// Of the receiving store.
    pub origin: u32,
    /// The last batch that it committed.
    pub last: Position,
    /// From this member on it took nothing of that batch: a target was full, or no more was sent.
    pub cut_at: Option<MessageId>,
    /// How many members of that batch became dead letters. Older receivers do not report it.
    #[serde(default)]
    pub dead_letters: u64,
}

/// A batch that may have been sent and is not confirmed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InDoubt {
    pub position: Position,
    pub members: Vec<MessageId>,
    pub since: Timestamp,
}

/// Why a channel has stopped. The words are permanent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum StopCause {
    Operator,
    /// Another queue manager answers at the URL.
    WrongManager,
    /// The receiver has bound the sender's name to another identity.
    NameTaken,
    /// This store was restored or repaired.
    SenderRestored,
    /// The receiving store was restored, repaired or made anew.
    ReceiverRestored,
    /// The receiver has batches of another store of this name.
    OtherSender,
    /// The receiver has batches that this store does not remember.
    SenderBehind,
    /// The receiver lacks batches that it had confirmed.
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

/// A channel's stop.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct Stop {
    pub cause: StopCause,
    /// What follows "stopped" in a sentence: fact, risk and cure.
    pub detail: String,
    pub since: Timestamp,
    /// The answer that did not fit. A reset accepts this one and no other.
    pub seen: Option<Standing>,
    /// Waiting messages below it may have been delivered.
    pub doubtful_below: Sequence,
}

impl Stop {
    /// A stop that casts no doubt on the numbers.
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

/// The two stores between which numbers count.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Origins {
    pub sender: u32,
    pub receiver: u32,
}

/// What a sender remembers. Durable.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
pub struct Progress {
    /// Known from the first answer on.
    pub origins: Option<Origins>,
    pub confirmed: Position,
    pub in_doubt: Option<InDoubt>,
    pub stop: Option<Stop>,
    /// Confirmed messages that became dead letters at the receiver.
    pub dead_letters: u64,
    /// When the receiver last reported one.
    pub last_dead_letter: Option<Timestamp>,
    /// Whether a refused message has ever become a dead letter at the sender. Only then can a group
    /// be blocked there.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_set_aside: bool,
}

/// What an answer means.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Finding {
    /// The receiver has what it confirmed, and no more.
    InStep,
    /// It has the batch in doubt too.
    Delivered,
    Mismatch(StopCause),
}

impl Progress {
    /// Judges an answer for the sending store of that origin.
    #[must_use]
    pub fn judge(&self, origin: u32, theirs: &Standing) -> Finding {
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

    /// Whether messages that wait here may have been sent in a past that this store has lost. A
    /// receiver that was restored itself can show that too.
    #[must_use]
    pub fn doubts_backlog(&self, cause: StopCause, theirs: &Standing) -> bool {
        let last = theirs.last;
        let is_known = last == self.confirmed || self.is_in_doubt(last);
        cause == StopCause::SenderRestored || (!is_known && last.number >= self.confirmed.number)
    }

    fn is_in_doubt(&self, position: Position) -> bool {
        self.in_doubt
            .as_ref()
            .is_some_and(|batch| batch.position == position)
    }

    /// Goes on from where the receiver stands. A batch in doubt that still fits there is kept, so
    /// that it arrives once.
    pub fn accept(&mut self, origin: u32, theirs: &Standing) {
        self.origins = Some(Origins {
            sender: origin,
            receiver: theirs.origin,
        });
        if theirs.last != self.confirmed && !self.is_in_doubt(theirs.last) {
            self.confirmed = theirs.last;
            self.in_doubt = None;
        }
    }

    /// A mismatch for people: what happened, what is at risk, and the choice.
    #[must_use]
    pub fn describe(&self, cause: StopCause, peer: &ManagerName, theirs: &Standing) -> String {
        let (here, there) = (self.confirmed.number, theirs.last.number);
        let fact = match cause {
            StopCause::SenderRestored => "this store has a new origin: it was restored or repaired",
            StopCause::ReceiverRestored => {
                "the receiving store has a new origin: it was restored, made anew, or repaired, \
                 which may have dropped any batch"
            }
            StopCause::OtherSender => {
                "a store of another origin has sent under this name: this one is new, or two \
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
            true => "messages from before this host's start",
            false => "a batch in doubt",
        };
        format!(
            "because {fact} (last batch {here} here, {there} at \"{peer}\"); {lost}{doubled} may \
             arrive twice if sent; choose with \"oncue channel reset {peer}\""
        )
    }
}
