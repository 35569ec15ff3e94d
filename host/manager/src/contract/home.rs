//! The commands and wire messages for moving a queue between queue managers. Serialized names must
//! not change, and a new field needs a default.

pub use oncue_api_types::{HomeView, MoveView};
use oncue_core::home::{Move, MovePhase, Needs, OutputHomes, Safeguards};
use oncue_core::message::MessageId;
use oncue_core::names::{ManagerName, QueueName};
use oncue_core::time::{Millis, Timestamp};
use oncue_core::unit_of_work::{Unit, Wait};
use serde::{Deserialize, Deserializer, Serialize};

use super::command::Answer;
use super::error::ApiError;
use super::transfer::{Carried, CarriedKey, list, list_of};

/// The maximum number of idempotency keys to send per request when moving a queue to another queue
/// manager.
pub(crate) const PART_KEYS: usize = 5_000;

fn keys<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<(CarriedKey, MessageId)>, D::Error> {
    list_of(PART_KEYS, from)
}

/// An operator's command to move a queue to another queue manager.
#[derive(Clone, Debug)]
pub struct MoveOrder {
    /// The queue manager to move the queue to. To cancel a move in progress, give the manager that
    /// currently stores the queue.
    pub to: ManagerName,
    /// Whether to move the queue even though its handler has key-value state, which is not moved
    /// with the queue.
    pub leave_state: bool,
    /// Whether to move the queue even if the destination manager already has key-value state for
    /// the queue's handler. The handler will use that state, which may be outdated.
    pub reuse_state: bool,
    /// Whether to cancel a move even though messages may have reached the destination. Those
    /// messages return behind the ones that stayed. Also allows a move after which later outputs
    /// or failures could overtake earlier ones.
    pub allow_reorder: bool,
    /// Whether to skip the transfer, and only change the local definition to say that the
    /// destination manager stores the queue. No other queue manager is contacted, and any move in
    /// progress is abandoned.
    pub force: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum HomeRequest {
    /// Tells another queue manager that the sender stores these queues. Only one manager may store
    /// a queue, so the reply lists any that the receiver stores too.
    Claims(#[serde(deserialize_with = "list")] Vec<QueueName>),
    /// Tells another queue manager that these queues were moved to it. The reply lists any queues
    /// that it still considers the sender's.
    Given(#[serde(deserialize_with = "list")] Vec<QueueName>),
    /// Asks another queue manager whether any of these queues is now stored on a manager that the
    /// sender has no channel to, or is arriving from the sender in an unfinished move.
    ///
    /// The first list has the queues, and the second has the managers that the sender can ask
    /// directly. This is sent after a restore, because queues may have moved since the backup.
    UnknownHomes(
        #[serde(deserialize_with = "list")] Vec<QueueName>,
        #[serde(deserialize_with = "list")] Vec<ManagerName>,
    ),
    /// Asks whether a queue could be moved to the receiving manager, which must meet the given
    /// requirements. Nothing is changed.
    Check(QueueName, Needs),
    /// Performs one step of moving a queue to the receiving manager. The request includes the
    /// sender's record of the move's progress.
    Step(QueueName, Move, MoveStep<Cargo>),
}

/// An idempotent step in moving a queue to another queue manager.
///
/// `C` is the payload type: [`Cargo`] on the wire, and a [`Unit`] once the receiver has prepared it
/// for the store.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum MoveStep<C> {
    /// Transfers the next batch of the queue's messages, as their original ids and their contents.
    /// The first batch starts the move.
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
    /// Whether the queue had consumers before it was moved. If so, the destination manager raises
    /// an alarm unless consumers reconnect there.
    ///
    /// This is set only in the step that transfers idempotency keys ([`MoveStep::Keys`]).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_consumers: bool,
    /// The wall-clock time up to which the source has made the runs of the queue's schedule. This
    /// too is set only in [`MoveStep::Keys`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub scheduled_until: Option<Timestamp>,
    /// Set only in [`MoveStep::Part`], because another queue can move after the first check.
    #[serde(default, skip_serializing_if = "OutputHomes::is_empty")]
    pub output_homes: OutputHomes,
    /// Set only in [`MoveStep::Keys`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub windows: Option<KeyWindows>,
    /// The latest time at which the part can have been built, on the destination's clock.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sent_by: Option<Timestamp>,
}

/// The idempotency windows under which a queue's keys have expired at the source of a move.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct KeyWindows {
    pub current: Millis,
    /// The shortest former window, and the time on the source's clock until which it applies.
    pub former: Option<(Millis, Timestamp)>,
    /// The time on the source's clock.
    pub now: Timestamp,
}

/// Identifies a message of a queue that is being moved, by its original id and put time. The id
/// alone is not unique, because a store that was restored from a backup reuses ids.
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
    /// The queues whose location is in doubt. The meaning depends on the request:
    ///
    /// - `Claims`: both managers claim to store the queue.
    /// - `Given`: each manager believes that the other stores the queue.
    /// - `UnknownHomes`: the queue is on a third manager that the requester cannot reach, or the
    ///   requester has forgotten that it began to move the queue.
    ///
    /// To hide which queues exist, a reply to `UnknownHomes` also lists every queue that the
    /// requester has no permission for. Managers that never use the `home` attribute skip this.
    Disputed(Vec<QueueName>),
    /// The replying queue manager can accept the queue. The value is the number assigned to this
    /// transfer.
    Fits(u64),
    /// The replying queue manager can accept the queue, and has the settings and plugin version
    /// that the request required. The value is the number assigned to this transfer.
    ///
    /// A request without such requirements gets [`Self::Fits`] instead.
    FitsSafely(u64),
    /// Acknowledges the messages that the receiver has stored, so that the sender can remove them.
    ///
    /// If an earlier acknowledgement was lost, the list may be for that earlier batch instead of
    /// the one just sent.
    Taken(Vec<Shipped>),
    /// The receiver is not ready, for the given reason. The sender should retry.
    Waits(String),
    /// The receiver refuses. The text says what an operator must do.
    Refused(String),
    Done,
}

/// The destination manager's agreement to accept a queue that is about to be moved there.
#[derive(Clone, Debug)]
pub struct Agreement {
    pub turn: u64,
    pub safeguards: Safeguards,
}

type Told<T> = Answer<Result<T, ApiError>>;

/// A command to the scheduler for moving a queue between queue managers. The scheduler never runs
/// one while a change to the configuration is in progress.
#[derive(Debug)]
pub enum HomeOrder {
    /// Starts or cancels the move of a queue to another queue manager.
    ///
    /// If the reply is a list of requirements, the move has not started. The caller must have the
    /// destination accept them, then repeat the command with the resulting [`Agreement`].
    Move(QueueName, MoveOrder, Option<Agreement>, Told<Option<Needs>>),
    /// Asks which running tasks or leased messages are delaying a queue's move to another manager.
    /// The reply is a description of them, or `None` if there are none.
    Users(QueueName, Told<Option<String>>),
    /// Asks up to which time the runs of the queue's schedule are complete.
    ScheduledUntil(QueueName, Told<Option<Timestamp>>),
    /// Returns the recorded homes of the queues that receive the queue's outputs and failures.
    OutputHomes(QueueName, Told<OutputHomes>),
    /// Continues the schedule of an arriving queue after the given time.
    AdoptSchedule(QueueName, Timestamp, Told<()>),
    /// Updates the state of an outgoing queue move. The fields are:
    ///
    /// - The queue's name.
    /// - The expected current state. The command fails without effect if the actual state differs.
    /// - The messages to remove, because the destination has stored them.
    /// - The next phase, or `None` to end the move.
    /// - The reply channel.
    Advance(
        QueueName,
        Move,
        Option<Vec<Shipped>>,
        Option<MovePhase>,
        Told<()>,
    ),
    Check(QueueName, ManagerName, Needs, Told<HomeAnswer>),
    /// Applies one step on the destination manager of a queue move. [`Move::other`] is the source
    /// manager.
    Step(QueueName, Move, MoveStep<Box<Unit>>, Told<HomeAnswer>),
    Disputed(ManagerName, Vec<QueueName>),
}
