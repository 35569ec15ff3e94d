//! What an outside consumer did with a message, as a span records it.

use oncue_core::message::MessageId;
use oncue_core::names::QueueName;

/// What a consumer, or the end of a time, does with a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConsumerAction {
    /// It was got, under a lease.
    Receive,
    /// It was settled for good.
    Ack,
    /// It was given back as a failed attempt.
    Nack,
    /// It was given back untouched: its consumer was gone before it knew of it.
    Release,
    /// Its lease ended without a word.
    LeaseEnd,
    /// Its life ended unread.
    Expire,
}

impl ConsumerAction {
    /// The operation's name.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Receive => "receive",
            Self::Ack => "ack",
            Self::Nack => "nack",
            Self::Release => "release",
            Self::LeaseEnd => "lease-end",
            Self::Expire => "expire",
        }
    }

    /// The kind of operation, in OpenTelemetry's word.
    #[must_use]
    pub const fn operation(self) -> &'static str {
        match self {
            Self::Receive => "receive",
            _ => "settle",
        }
    }

    /// The consumer failed on the message.
    #[must_use]
    pub const fn is_failure(self) -> bool {
        matches!(self, Self::Nack | Self::LeaseEnd)
    }
}

/// A consumer's step.
#[derive(Clone, Debug)]
pub struct Consumed {
    /// From which queue.
    pub queue: QueueName,
    pub message: MessageId,
    /// Bytes of the body.
    pub size: u64,
    /// Failed attempts before this one.
    pub backout_count: u32,
    /// What was done.
    pub step: ConsumerAction,
    /// Where the message was moved to.
    pub moved_to: Option<QueueName>,
}
