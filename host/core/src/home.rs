//! The rules for a queue's home, which is the queue manager that stores its messages. They decide
//! when the home may change, which operations a move blocks, and when the move switches over.
//!
//! The old home accepts all puts until the switchover, and transfers the messages in the order in
//! which it accepted them. During the switchover neither manager accepts puts, so no message can
//! overtake another.

mod attributes;
mod routes;

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

pub use self::attributes::{
    AttributeValues, attribute_values, process_values, required_changes, required_process_changes,
};
pub use self::routes::publish_routes;
use crate::definition::{ProcessAttributes, QueueAttributes};
use crate::names::{ManagerName, QueueName};
use crate::quantity::{format_bytes, number_of};

/// The number of messages transferred in one request while a queue moves to another queue manager.
pub const PART_MESSAGES: usize = 500;

impl QueueAttributes {
    /// Returns the name of the queue manager that stores this queue's messages, or `None` if that
    /// is the local manager, `own`.
    #[inline]
    #[must_use]
    pub fn home_elsewhere(&self, own: &str) -> Option<&ManagerName> {
        self.home.as_ref().filter(|home| home.as_str() != own)
    }
}

/// One queue manager's phase in moving a queue from a source manager to a destination manager.
///
/// The source goes through `Copying`, `Pausing`, `Switching` and `Opening`, or enters `Cancelling`
/// to abandon the move. The destination goes through `Receiving` and `Flushing`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum MovePhase {
    /// The source manager copies the queue's messages to the destination. Gets are blocked
    /// meanwhile.
    Copying,
    /// The source and destination queue managers are waiting for running handlers that may put to
    /// the queue. Once those finish, puts are blocked.
    Pausing,
    /// The source manager sends the last messages and the idempotency keys. Puts are blocked
    /// meanwhile.
    Switching,
    /// The source queue manager is telling the destination to open the queue and take it over. The
    /// move can no longer be cancelled.
    Opening,
    /// The source manager tells the destination to abandon the move.
    Cancelling,
    /// The destination queue manager is receiving the queue's messages in batches. The source still
    /// owns the queue, so the destination forwards any new puts to the source.
    Receiving,
    /// The destination queue manager is about to take over the queue, and is waiting for the puts
    /// that it forwarded earlier to reach the source.
    ///
    /// New puts are blocked meanwhile, to preserve message order.
    Flushing,
}

impl MovePhase {
    #[must_use]
    pub const fn is_arriving(self) -> bool {
        matches!(self, Self::Receiving | Self::Flushing)
    }

    /// Returns whether this phase blocks puts to the moving queue, both from applications and from
    /// other queue managers.
    #[must_use]
    pub const fn holds_puts(self) -> bool {
        matches!(self, Self::Switching | Self::Opening | Self::Flushing)
    }

    /// Returns whether the handler `process` must be suspended during this phase of moving `queue`
    /// to another queue manager.
    #[must_use]
    pub fn holds_process(self, process: &ProcessAttributes, queue: &QueueName) -> bool {
        // The move temporarily refuses gets and puts on the queue. A handler that tried one would
        // fail, wasting one of its message's delivery attempts.
        let puts = || process.output.as_ref() == Some(queue) || process.grants.may_reach(queue);
        process.grants.may_get(queue) || ((self.holds_puts() || self == Self::Pausing) && puts())
    }
}

/// The progress of moving a queue from one queue manager to another. The source and the destination
/// each keep their own record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Move {
    /// A random id for this move, chosen by the queue manager that the queue is leaving.
    pub id: u64,
    pub other: ManagerName,
    /// An epoch number that increases with each move of this queue to the same destination. It lets
    /// the destination reject stale requests from an earlier move.
    pub turn: u64,
    pub phase: MovePhase,
    /// The number of message batches that this queue manager has committed during the move.
    pub parts: u64,
    pub messages: u64,
    /// Whether the move must halt if later outputs or failures could overtake earlier ones. It is
    /// false if the operator has allowed reordering, or if the source runs an earlier release.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keeps_order: bool,
}

/// Decides when a queue move should stop copying in the background and block puts to finish.
///
/// Copying proceeds in rounds, and continues only while each round at least halves the backlog. New
/// puts therefore cannot prolong the move indefinitely.
#[derive(Clone, Copy, Debug, Default)]
pub struct Rounds {
    /// The number of messages left to copy to the destination when the current round began, or
    /// `None` before the first round.
    depth: Option<u64>,
    /// The current round ends when the move has copied this many messages in total.
    end: u64,
}

impl Rounds {
    /// Returns whether a queue move should stop copying in the background and switch over to the
    /// destination. It should if the backlog fits in one batch, or if the last round of copying
    /// failed to halve the backlog.
    ///
    /// Call it after each batch. `shipped` is the total number of messages copied, and `depth` is
    /// the number remaining.
    pub fn should_switch(&mut self, shipped: u64, depth: u64) -> bool {
        if depth <= PART_MESSAGES as u64 {
            return true;
        }
        if shipped < self.end {
            return false;
        }
        self.end = shipped.saturating_add(depth);
        self.depth
            .replace(depth)
            .is_some_and(|before| depth > before / 2)
    }
}

/// A protective setting, such as a pause or a rate limit, that is not copied when a queue moves to
/// another queue manager. An operator must apply it at the destination before the move.
///
/// Do not change the serialized names of the variants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Safeguard {
    /// The queue, its process or the host is paused. The destination must be paused too, or moving
    /// the queue would resume its processing.
    Pause,
    /// An operator has turned the queue's trigger off. It must be off at the destination too, or
    /// the move would restart processing.
    TriggerOff,
    GetDisabled,
    PutDisabled,
    Breaker,
    RateLimit,
    TaskLimit,
    Schedule,
}

pub type Safeguards = BTreeSet<Safeguard>;

/// The homes that the source of a move has recorded for the queues that receive the moving queue's
/// outputs and failures.
pub type OutputHomes = BTreeMap<QueueName, ManagerName>;

impl Safeguard {
    /// Returns whether this safeguard is a temporary stop by an operator, such as a pause, rather
    /// than permanent configuration, such as a rate limit.
    #[must_use]
    pub const fn is_brake(self) -> bool {
        matches!(
            self,
            Self::Pause | Self::TriggerOff | Self::GetDisabled | Self::PutDisabled
        )
    }

    /// Returns a short instruction, such as "pause the queue", that tells an operator how to apply
    /// this setting at the destination of a queue move.
    #[must_use]
    pub const fn instruction(self) -> &'static str {
        match self {
            Self::Pause => "pause the queue",
            Self::TriggerOff => "turn the trigger off",
            Self::GetDisabled => "disable get",
            Self::PutDisabled => "disable put",
            Self::Breaker => "turn target.breaker on",
            Self::RateLimit => "set target.rate",
            Self::TaskLimit => "set target.max-tasks",
            Self::Schedule => "set the schedule",
        }
    }
}

/// The requirements that another queue manager must meet before a queue can move to it, such as
/// having the same plugin version and limits.
///
/// Older releases neither send nor check these requirements.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Precautions {
    pub safeguards: Safeguards,
    /// The digest of the plugin version that the destination must run, or `None` if no specific
    /// version is required.
    ///
    /// A version is required if the source is not running the latest one, for example after a
    /// rollback.
    pub version: Option<String>,
    /// Whether the operator passed `--reuse-state` to the move command.
    ///
    /// The plugin may already have key-value data on the destination queue manager, and that data
    /// may be stale. This flag allows the move anyway.
    pub reuses_state: bool,
    /// Whether the queue has failed messages with a group, and reordering them is not allowed.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_ordered_failures: bool,
    /// Empty if reordering is allowed.
    #[serde(skip_serializing_if = "OutputHomes::is_empty")]
    pub output_homes: OutputHomes,
    /// Whether an AMQP client declared the queue on the source queue manager.
    ///
    /// If not, the move is refused when the queue at the destination is AMQP-declared, because that
    /// queue would discard rejected messages.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_declared: bool,
    /// The queue's attributes on the queue manager that it is moving from. Empty if that manager
    /// does not report them.
    pub attributes: AttributeValues,
    /// The [compared attributes](process_values) of the queue's process on the source queue
    /// manager. Empty if the queue has no process, or if that manager does not report them.
    #[serde(skip_serializing_if = "AttributeValues::is_empty")]
    pub process: AttributeValues,
    /// The [routes](publish_routes) that the handler's published messages can take on the source
    /// queue manager. Empty if there are none, or if that manager does not report them.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub routes: BTreeSet<String>,
}

impl Precautions {
    /// Returns whether the queue must not move to an older oncue release, which would ignore these
    /// requirements.
    ///
    /// The requirements must be enforced if the queue needs a specific plugin version, or if an
    /// operator has stopped it, for example with a pause.
    #[must_use]
    pub fn are_essential(&self) -> bool {
        self.version.is_some() || self.safeguards.iter().any(|it| it.is_brake())
    }
}

/// The requirements that the destination queue manager must meet before a queue can move there.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Needs {
    pub depth: u64,
    pub max_message_length: u64,
    pub is_served: bool,
    pub takes_puts: bool,
    /// Whether the source keeps its messages across a restart. Earlier releases do not send this.
    #[serde(default)]
    pub is_durable: bool,
    #[serde(default)]
    pub precautions: Option<Precautions>,
}

impl Needs {
    /// Checks the destination of a queue move against these requirements. Returns an instruction
    /// for the operator, such as "enable put", for each requirement that is not met.
    ///
    /// - `from` is the queue manager that the queue is leaving.
    /// - `there` holds the queue's attributes at the destination.
    /// - `is_served` says whether the queue has a handler at the destination.
    #[must_use]
    pub fn unmet(
        &self,
        from: &ManagerName,
        there: &QueueAttributes,
        is_served: bool,
    ) -> Vec<String> {
        let length = format_bytes(self.max_message_length);
        let checks = [
            (
                there.home.as_ref() != Some(from),
                format!("set its home to \"{from}\""),
            ),
            (
                there.max_depth < self.depth,
                format!("raise max-depth to {}", self.depth),
            ),
            (
                there.max_message_length < self.max_message_length,
                format!("raise max-message-length to {length}"),
            ),
            (
                self.is_served && !is_served,
                "install its plugin".to_owned(),
            ),
            (self.takes_puts && !there.put, "enable put".to_owned()),
        ];
        checks
            .into_iter()
            .filter_map(|(lacks, cure)| lacks.then_some(cure))
            .collect()
    }
}

/// A proposed change to a queue's `home` attribute, which names the queue manager that stores its
/// messages, with the facts needed to validate the change. In `before` and `after`, `None` means
/// the local manager.
#[derive(Clone, Copy, Debug)]
pub struct HomeChange<'a> {
    pub before: Option<&'a ManagerName>,
    pub after: Option<&'a ManagerName>,
    pub is_moving: bool,
    pub depth: u64,
    /// Whether there is a channel to the queue manager that currently stores the queue.
    pub is_connected: bool,
    /// Whether `oncue queue move` could make this change, because `home` is already set and there
    /// is a channel to the new home.
    ///
    /// If so, the `home` of a locally stored queue may not be edited directly, since that would
    /// update only one queue manager.
    pub could_move: bool,
    /// Whether earlier puts have yet to reach the queue manager that currently stores the queue.
    /// They may be unsent or uncommitted.
    pub has_puts_under_way: bool,
    /// Whether the local manager would confirm the repeat of a put whose message has moved away.
    pub has_departed_keys: bool,
}

impl HomeChange<'_> {
    /// Returns why the queue's `home` attribute may not be changed, or `None` if it may. A change
    /// is refused if it would leave messages behind on the old queue manager, or reorder them.
    #[must_use]
    pub fn refusal(&self, queue: &QueueName, own: &str) -> Option<String> {
        Some(match (self.before, self.after) {
            _ if self.is_moving => "cannot change while the queue moves to another queue manager; \
                wait until the move has finished"
                .to_owned(),
            (None, Some(after)) if self.depth > 0 => format!(
                "(the queue manager that stores the queue) cannot change directly. That would \
                 leave {messages} stranded on this queue manager, never to be processed. To move \
                 the queue with its messages, use \"oncue queue move {queue} --to {after}\"",
                messages = number_of(self.depth, "message")
            ),
            (None, Some(after)) if self.could_move => format!(
                "cannot change from \"{own}\" (this queue manager) to \"{after}\" directly. Queue \
                 manager \"{after}\" may still assume that \"{own}\" stores the queue, and would \
                 send its messages back. To update both queue managers, use \"oncue queue move \
                 {queue} --to {after}\". Otherwise, leave the home attribute unchanged"
            ),
            (Some(before), None) if self.is_connected => format!(
                "cannot change directly, because queue manager \"{before}\" stores the queue now, \
                 and the messages there would be left behind. Move the queue instead: run \"oncue \
                 queue move {queue} --to {own}\" on queue manager \"{before}\""
            ),
            (Some(_), None) if self.has_departed_keys => format!(
                "cannot change directly, because this queue manager still has the idempotency keys \
                 of messages that have moved away, and would skip their repeats. Run \"oncue queue \
                 move {queue} --to {own} --force\" instead"
            ),
            (Some(before), Some(_)) if self.has_puts_under_way => format!(
                "(the queue manager that stores the queue) cannot change yet. Earlier messages are \
                 still on their way to queue manager \"{before}\", and new puts would overtake \
                 them. Wait until those messages are delivered. Also wait for running handlers \
                 that can put to this queue. Then try again"
            ),
            _ => return None,
        })
    }
}
