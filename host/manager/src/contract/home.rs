//! Homes as doors see them, and what two managers say about one. On the wire names are permanent,
//! and a new field needs a default.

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

/// Idempotency keys of one request.
pub(crate) const PART_KEYS: usize = 5_000;

fn keys<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<(CarriedKey, MessageId)>, D::Error> {
    list_of(PART_KEYS, from)
}

/// An operator's order to give a queue another home.
#[derive(Clone, Debug)]
pub struct MoveOrder {
    /// The old home's own name cancels a move.
    pub to: ManagerName,
    /// Agrees that the state of the queue's plugin stays behind.
    pub leave_state: bool,
    /// Agrees that the plugin goes on with the state that it has at the new home.
    pub reuse_state: bool,
    /// Changes this manager alone, at once, and ends its side of any move.
    pub force: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum HomeRequest {
    /// The sender is the home of these queues.
    Claims(#[serde(deserialize_with = "list")] Vec<QueueName>),
    /// The sender has given these queues to the receiver.
    Given(#[serde(deserialize_with = "list")] Vec<QueueName>),
    /// Whether a queue could come. Nothing is written.
    Check(QueueName, Needs),
    /// With the move as the sender has it.
    Step(QueueName, Move, MoveStep<Cargo>),
}

/// Each may be repeated. `C` is the cargo: as it travels, or as a unit of work.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum MoveStep<C> {
    /// The next messages. The first part begins the move.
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

/// A message at the old home. An old copy of a store gives ids again, but not at the same time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shipped(pub MessageId, pub Timestamp);

/// A message with its past.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Moved {
    pub message: Carried,
    pub put_by: Option<String>,
    pub backout_count: u32,
    pub interrupted_count: u32,
    pub deferred_for: Option<Millis>,
    /// What its delay is.
    pub wait: Option<Wait>,
    pub is_parked: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum HomeAnswer {
    /// Those of the claimed queues that the receiver holds itself, or of the given ones whose home
    /// it takes the sender for.
    Disputed(Vec<QueueName>),
    /// With the turn for the move.
    Fits(u64),
    /// The same, and the precautions are met too. Sent only to a manager that has named some.
    FitsSafely(u64),
    /// The part that the sender has not committed, which need not be the one that it just sent.
    Taken(Vec<Shipped>),
    /// Ask again, for this reason.
    Waits(String),
    /// An operator must do this.
    Refused(String),
    Done,
}

/// What the new home has agreed to.
#[derive(Clone, Debug)]
pub struct Agreement {
    pub turn: u64,
    pub safeguards: Safeguards,
}

type Told<T> = Answer<Result<T, ApiError>>;

/// What the loop does for homes, in turn with changes of definitions.
#[derive(Debug)]
pub enum HomeOrder {
    /// With the new home's agreement once it was asked; until then it may answer what to ask.
    Move(QueueName, MoveOrder, Option<Agreement>, Told<Option<Needs>>),
    /// What the queue's move waits for before its next step.
    Users(QueueName, Told<Option<String>>),
    /// If the move is still as given: removes a part, and goes to that phase or ends.
    Advance(
        QueueName,
        Move,
        Option<Vec<Shipped>>,
        Option<MovePhase>,
        Told<()>,
    ),
    Check(QueueName, ManagerName, Needs, Told<HomeAnswer>),
    /// The move's `other` is the sender.
    Step(QueueName, Move, MoveStep<Box<Unit>>, Told<HomeAnswer>),
    Disputed(ManagerName, Vec<QueueName>),
}
