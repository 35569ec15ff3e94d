//! The result of replaying a recording.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher as _};

use bytes::Bytes;
use oncue_core::code::Code;
use oncue_core::message::{MessageId, Sequence};
use oncue_core::names::QueueName;
use oncue_core::outcome::Outcome;
use oncue_core::sql::{SqlAction, SqlError};
use oncue_core::time::Millis;

use super::port::PortError;
use super::recording::{Answer, BodyEnd, Call, Recording};
use super::task::TaskCost;

/// Functions that tell how an SQL operation affects a failed transaction.
///
/// The replay of a recorded handler call has no database, so it uses these functions to track
/// whether the transaction is aborted. The database client supplies them, because they must parse
/// SQL.
#[derive(Clone, Copy, Debug)]
pub struct AbortRules {
    /// A function that returns whether the transaction is aborted if the given SQL operation fails.
    pub aborts_on_failure: fn(&SqlAction) -> bool,
    /// A function that returns whether the given SQL operation rolls back to a savepoint. Such a
    /// rollback makes an aborted transaction usable again.
    pub is_rollback: fn(&SqlAction) -> bool,
}

/// The result of a finished replay.
#[derive(Debug)]
pub struct Replayed {
    pub end: ReplayEnd,
    /// The first host call that differed between the original run and the replay, if any.
    pub difference: Option<Difference>,
    /// The handler's calls in order, each as the index of the recorded call whose result it used.
    /// `None` stands for one or more consecutive calls that the recording does not have.
    pub order: Vec<Option<usize>>,
    /// The inputs that the replay could not reproduce exactly. They may explain a different
    /// outcome.
    pub altered_inputs: Vec<AlteredInput>,
    /// The destination queue and the start of the body for each message that the handler tried to
    /// put during the replay. Only the first 100 puts are listed.
    pub puts: Vec<(QueueName, Bytes)>,
    /// The size in bytes of the largest body that the replay accepted for each destination.
    pub largest_puts: BTreeMap<QueueName, u64>,
    /// The first 100 puts and publishes that received a recorded refusal from their destination.
    pub refused_puts: Vec<RefusedPut>,
    /// The first get that asked to wait for a message and received a recorded empty result.
    pub empty_wait: Option<Call>,
    /// The unrecorded arguments of each get, request, browse and state call, by the index of the
    /// recorded call whose result it used.
    pub arguments: BTreeMap<usize, Arguments>,
    pub cost: TaskCost,
}

/// The arguments of a call that can change its result but are not part of its [`Call`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Arguments {
    /// The time to wait for a message or a reply, or 0 if the call does not wait.
    pub wait: Millis,
    /// A hash of the other arguments, because the handler controls their length. Hashes are
    /// comparable only within one process.
    pub selection: u64,
}

impl Arguments {
    /// Creates the arguments of a call. `selection` holds those that choose the data to return.
    #[must_use]
    pub fn new(wait: Millis, selection: impl Hash) -> Self {
        let mut hasher = DefaultHasher::new();
        selection.hash(&mut hasher);
        let selection = hasher.finish();
        Self { wait, selection }
    }
}

/// An offset for the message ids that a replay's puts return. It is derived from the recording's
/// random bytes, so a replay with another random seed also returns other ids.
#[derive(Clone, Copy, Debug)]
pub struct IdShift(u64);

impl IdShift {
    #[must_use]
    pub fn of(recording: &Recording) -> Self {
        let mut hasher = DefaultHasher::new();
        recording.random.0.hash(&mut hasher);
        Self(hasher.finish())
    }

    /// Returns the shifted `id`. Ids of one origin keep their order.
    #[must_use]
    pub fn apply(self, id: MessageId) -> MessageId {
        let [a, b, c, d, ..] = self.0.to_le_bytes();
        MessageId {
            origin: id.origin ^ u32::from_le_bytes([a, b, c, d]),
            sequence: Sequence(id.sequence.0.wrapping_add(self.0 >> 32)),
        }
    }
}

/// A put or publish that received a recorded refusal during a replay.
#[derive(Clone, Debug)]
pub struct RefusedPut {
    pub call: Call,
    /// The size in bytes of the body that the handler sent in the replay.
    pub size: u64,
    pub error: PortError,
}

/// An input that may have differed between a handler's original run and the replay of that run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AlteredInput {
    /// The handler read a different number of random bytes, so it may have seen different values.
    Random { recorded: usize, drawn: usize },
    /// The replay did not wait when the handler asked for a message or a reply. The original run
    /// may have waited, so the timing may differ.
    SkippedWait,
    /// The handler read a state key that it had set with a time to live shorter than its deadline.
    /// The key may expire during the call on a host, but the store's clock is stopped in a replay.
    StateExpiry,
    /// The handler made calls of this `kind`, but never received the error of the recorded call
    /// with this `number`. The call that failed may have received another call's result.
    MissedError { kind: &'static str, number: usize },
    /// A publish without a recorded result returned an assumed number of queues, and a publish in
    /// the original run returned another number.
    QueueCount,
}

impl std::fmt::Display for AlteredInput {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Random { recorded, drawn } => write!(
                formatter,
                "the replay may have used different random numbers. The handler requested {drawn} \
                 random bytes in the replay but {recorded} random bytes in the original call"
            ),
            Self::SkippedWait => formatter.write_str(
                "the replay may not reproduce a failure that depends on timing. Waiting times are \
                 not recorded, so the replay did not wait when the handler asked for a message or \
                 a reply",
            ),
            Self::StateExpiry => formatter.write_str(
                "the handler read a state key that it had set with a time to live shorter than its \
                 deadline. Keys do not expire during a replay, but this one may on a host, so test \
                 the handler with \"oncue dev\"",
            ),
            Self::MissedError { kind, number } => write!(
                formatter,
                "call {number} ({kind}) failed in the original run. The handler still makes such \
                 calls but never received that error in the replay, so a host may still return it"
            ),
            Self::QueueCount => formatter.write_str(
                "a publish has no recorded result, so the replay assumed how many queues it \
                 reaches. A publish in the original run reached another number of queues, and so \
                 may this one on a host",
            ),
        }
    }
}

/// How a replay ended.
#[derive(Debug)]
pub enum ReplayEnd {
    /// The replayed handler ran to its end, either by returning or by failing.
    Ended {
        outcome: Outcome,
        detail: String,
        backtrace: Option<String>,
    },
    /// The replay diverged from the recording and could not continue, for the given reason.
    Diverged(String),
}

/// A mismatch between the host call that a handler made in its original run (`recorded`) and the
/// call that it made in the replay (`replayed`).
///
/// Either field is `None` if the handler made no more calls in that run.
#[derive(Debug)]
pub struct Difference {
    /// The position of the mismatch in the handler's sequence of host calls, starting at 1.
    pub number: usize,
    pub recorded: Option<Call>,
    pub replayed: Option<Call>,
}

/// Returns whether a put failed because of its destination, for example because the queue is full,
/// missing or disabled.
#[must_use]
pub fn is_refusal_by_queue(error: &PortError) -> bool {
    match error {
        PortError::Full(_) | PortError::UnknownQueue(_) | PortError::TooLarge(_) => true,
        // A recording stores the code only as the suffix of the message.
        PortError::Other(text) => {
            matches!(
                Code::split(text).1,
                Some(Code::PutDisabled | Code::DuplicateKey | Code::InternalExchange)
            )
        }
        _ => false,
    }
}

/// Returns whether a call failed or hung for a reason that a replay does not evaluate again.
#[must_use]
pub fn is_error(answer: &Answer) -> bool {
    match answer {
        Answer::Refused(error) => {
            !matches!(error, PortError::NotGranted(_) | PortError::OutputLimit(_))
        }
        Answer::Pending | Answer::NoResponse { .. } => true,
        Answer::Response(response) => {
            response.status >= 400 || matches!(response.end, BodyEnd::Error(_) | BodyEnd::Pending)
        }
        Answer::Sql(result) => !matches!(**result, Ok(_) | Err(SqlError::NotGranted(_))),
        _ => false,
    }
}
