//! The commands and wire messages for moving a queue between queue managers. Serialized names must
//! not change, and a new field needs a default.

pub use oncue_api_types::{HomeView, MoveView};
use oncue_core::home::{Move, MovePhase, Needs, Safeguards};
use oncue_core::message::MessageId;
use oncue_core::names::{ManagerName, QueueName};
use oncue_core::time::{Millis, Timestamp};
use oncue_core::unit_of_work::{Unit, Wait};
use serde::{Deserialize, Deserializer, Serialize};

use super::command::Answer;
use super::error::ApiError;
use super::transfer::{Carried, CarriedKey, list, list_of};

/// The maximum number of idempotency keys in one request of a queue move.
pub(crate) const PART_KEYS: usize = 5_000;

fn keys<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<(CarriedKey, MessageId)>, D::Error> {
    list_of(PART_KEYS, from)
}

/// An operator's command to move a queue to another queue manager.
#[derive(Clone, Debug)]
pub struct MoveOrder {
    /// The manager that becomes the queue's new home. Naming the current home cancels a move in
    /// progress.
    pub to: ManagerName,
    /// Confirms that the state of the queue's plugin is left at the old home.
    pub leave_state: bool,
    /// Confirms that the plugin continues with the state that it already has at the new home.
    pub reuse_state: bool,
    /// Changes the queue's home immediately, on this manager only. This manager abandons any move
    /// of the queue that is in progress.
    pub force: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum HomeRequest {
    /// States that the sender is the home of these queues.
    Claims(#[serde(deserialize_with = "list")] Vec<QueueName>),
    /// States that the sender has moved these queues to the receiver.
    Given(#[serde(deserialize_with = "list")] Vec<QueueName>),
    /// Asks whether the receiver could accept the queue. Nothing is written.
    Check(QueueName, Needs),
    /// Performs one step of a move. Includes the sender's record of the move.
    Step(QueueName, Move, MoveStep<Cargo>),
}

/// An idempotent step of a queue move. `C` is the payload, either in wire format or converted to a
/// unit of work.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum MoveStep<C> {
    /// Transfers the next batch of messages. The first batch starts the move.
    Part(#[serde(deserialize_with = "list")] Vec<Shipped>, C),
    Flush,
    Keys(C),
    Open,
    Cancel,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Cargo {
    #[serde(deserialize_with = "list")]
    pub messages: Vec<Moved>,
    #[serde(deserialize_with = "keys")]
    pub keys: Vec<(CarriedKey, MessageId)>,
}

/// Identifies a message at the old home by id and put time. The time is needed because a store
/// restored from an old copy reuses ids.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shipped(pub MessageId, pub Timestamp);

/// A message that is transferred in a queue move, with its attempt counts and state.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Moved {
    pub message: Carried,
    pub put_by: Option<String>,
    pub backout_count: u32,
    pub interrupted_count: u32,
    pub deferred_for: Option<Millis>,
    /// The reason for the message's delay, such as a retry or a deferral.
    pub wait: Option<Wait>,
    pub is_parked: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum HomeAnswer {
    /// The queues whose home is in conflict. After `Claims`, these are queues that the receiver
    /// also stores. After `Given`, they are queues that the receiver believes the sender stores.
    Disputed(Vec<QueueName>),
    /// The receiver can accept the queue. The value is the sequence number that identifies this
    /// queue move.
    Fits(u64),
    /// Like `Fits`, and the receiver also passes the safety checks that the sender requested. It is
    /// sent only if the sender requested such checks.
    FitsSafely(u64),
    /// The messages that the receiver has stored and the sender has yet to remove. They may be from
    /// an earlier batch than the one just sent.
    Taken(Vec<Shipped>),
    /// The receiver is not ready, for the given reason. The sender should retry.
    Waits(String),
    /// The receiver refuses. The text says what an operator must do.
    Refused(String),
    Done,
}

/// The terms under which the new home has agreed to accept a queue.
#[derive(Clone, Debug)]
pub struct Agreement {
    pub turn: u64,
    pub safeguards: Safeguards,
}

type Told<T> = Answer<Result<T, ApiError>>;

/// A scheduler command for queue moves. These commands are serialized with definition changes.
#[derive(Debug)]
pub enum HomeOrder {
    /// Starts or cancels a queue move. If the new home must agree first and no agreement is given,
    /// the reply lists the requirements to check with the new home.
    Move(QueueName, MoveOrder, Option<Agreement>, Told<Option<Needs>>),
    /// Returns what the queue's move is waiting for before its next step, if anything.
    Users(QueueName, Told<Option<String>>),
    /// Removes the messages that were transferred to the new home, then advances the queue move to
    /// the given phase or ends it. Has no effect if the move record has changed in the meantime.
    Advance(
        QueueName,
        Move,
        Option<Vec<Shipped>>,
        Option<MovePhase>,
        Told<()>,
    ),
    Check(QueueName, ManagerName, Needs, Told<HomeAnswer>),
    /// Applies a step of an incoming move. The move's `other` field names the sender.
    Step(QueueName, Move, MoveStep<Box<Unit>>, Told<HomeAnswer>),
    Disputed(ManagerName, Vec<QueueName>),
}
