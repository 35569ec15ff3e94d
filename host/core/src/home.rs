//! The rules for a queue's home, the queue manager that stores its messages: when the home may
//! change, what a move blocks, and when it switches over.
//!
//! The old home accepts all puts until the switch, and ships the messages in that order. During the
//! switch neither side accepts puts, so no message can overtake another.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::definition::{ProcessAttributes, QueueAttributes};
use crate::names::{ManagerName, QueueName};
use crate::quantity::{format_bytes, number_of};

/// The number of messages transferred in one request while a queue moves to another queue manager.
pub const PART_MESSAGES: usize = 500;

impl QueueAttributes {
    /// Returns the queue's home if it is a manager other than `own`.
    #[inline]
    #[must_use]
    pub fn home_elsewhere(&self, own: &str) -> Option<&ManagerName> {
        self.home.as_ref().filter(|home| home.as_str() != own)
    }
}

/// The phase of a queue's move between queue managers. The first five phases occur at the source
/// (the old home), the last two at the destination (the new home).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum MovePhase {
    /// Gets are blocked while the backlog is shipped.
    Copying,
    /// Both queue managers wait until no running handler could put to the queue.
    Pausing,
    /// Puts are blocked while the last messages and the idempotency keys are shipped.
    Switching,
    /// The old home tells the new home to start serving. The move can no longer be cancelled.
    Opening,
    /// The old home tells the new home to abandon the move.
    Cancelling,
    /// Parts of the backlog are arriving, while puts still go to the old home.
    Receiving,
    /// Puts are blocked until earlier puts have reached the old home.
    Flushing,
}

impl MovePhase {
    #[must_use]
    pub const fn is_arriving(self) -> bool {
        matches!(self, Self::Receiving | Self::Flushing)
    }

    /// Returns whether puts from applications and channels must wait in this phase.
    #[must_use]
    pub const fn holds_puts(self) -> bool {
        matches!(self, Self::Switching | Self::Opening | Self::Flushing)
    }

    /// Returns whether tasks of this process must not start during this phase of a queue move. If
    /// they ran, their refused puts or gets would count as failed attempts.
    #[must_use]
    pub fn holds_process(self, process: &ProcessAttributes, queue: &QueueName) -> bool {
        let puts = || process.output.as_ref() == Some(queue) || process.grants.may_put(queue);
        process.grants.may_get(queue) || ((self.holds_puts() || self == Self::Pausing) && puts())
    }
}

/// The state of a queue move at one of the two managers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Move {
    /// A random id chosen by the old home.
    pub id: u64,
    pub other: ManagerName,
    /// The number of times that this queue has already moved to the new home. It is used to reject
    /// late requests from earlier moves.
    pub turn: u64,
    pub phase: MovePhase,
    /// The number of parts that this side has committed. `messages` counts the messages in them.
    pub parts: u64,
    pub messages: u64,
}

/// Decides when the copying phase ends. Each round must halve the backlog, so new puts cannot
/// prolong it indefinitely.
#[derive(Clone, Copy, Debug, Default)]
pub struct Rounds {
    /// The queue depth at the start of the round.
    depth: Option<u64>,
    /// The number of shipped messages at which the round ends.
    end: u64,
}

impl Rounds {
    /// Returns whether copying should end. Call it after each shipped part.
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

/// A setting that must already exist at the destination before a queue moves there, because moving
/// does not copy it. Examples are a pause and a schedule. The serialized names are permanent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Safeguard {
    /// The queue, its process or the host is paused.
    Pause,
    /// An operator has turned the trigger off.
    TriggerOff,
    GetDisabled,
    PutDisabled,
    Breaker,
    RateLimit,
    TaskLimit,
    Schedule,
}

pub type Safeguards = BTreeSet<Safeguard>;

impl Safeguard {
    /// Returns whether this is an operator's temporary stop rather than permanent configuration.
    #[must_use]
    pub const fn is_brake(self) -> bool {
        matches!(
            self,
            Self::Pause | Self::TriggerOff | Self::GetDisabled | Self::PutDisabled
        )
    }

    /// Returns the instruction that tells an operator how to set this safeguard.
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

/// The conditions that must also hold at the new home before a queue moves. Managers of older
/// releases neither send nor check them.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Precautions {
    pub safeguards: Safeguards,
    /// The digest of the active plugin version at the old home, if a rollout or rollback is holding
    /// back a newer one.
    pub version: Option<String>,
    /// Whether the operator allows the plugin to reuse old state that still exists at the
    /// destination queue manager.
    pub reuses_state: bool,
}

impl Precautions {
    /// Returns whether the move must be refused if the new home cannot check these conditions.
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
    #[serde(default)]
    pub precautions: Option<Precautions>,
}

impl Needs {
    /// Returns an instruction for each requirement that the definition at the new home does not
    /// meet.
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

/// A change to a queue's `home` attribute, with the facts needed to validate it. `None` means the
/// local manager.
#[derive(Clone, Copy, Debug)]
pub struct HomeChange<'a> {
    pub before: Option<&'a ManagerName>,
    pub after: Option<&'a ManagerName>,
    pub is_moving: bool,
    pub depth: u64,
    /// Whether there is a channel to the previous home.
    pub is_connected: bool,
    /// Whether the queue could be moved instead: its home is this queue manager, and a channel to
    /// the new home exists.
    pub could_move: bool,
    /// Whether puts to the queue may be waiting on the channel to the previous home, or in a
    /// running task.
    pub has_puts_under_way: bool,
}

impl HomeChange<'_> {
    /// Returns the reason to refuse the change, if it would strand or reorder messages.
    #[must_use]
    pub fn refusal(&self, queue: &QueueName, own: &str) -> Option<String> {
        Some(match (self.before, self.after) {
            _ if self.is_moving => {
                "cannot change while the queue moves; wait until it has finished moving".to_owned()
            }
            (None, Some(after)) if self.depth > 0 => format!(
                "would strand {} here; use \"oncue queue move {queue} --to {after}\"",
                number_of(self.depth, "message")
            ),
            (None, Some(after)) if self.could_move => format!(
                "is \"{own}\", and \"{after}\" would send its messages back here; keep that, or \
                 use \"oncue queue move {queue} --to {after}\""
            ),
            (Some(before), None) if self.is_connected => format!(
                "is currently \"{before}\", where messages would be stranded; keep that, or run \
                 \"oncue queue move {queue} --to {own}\" there"
            ),
            (Some(before), Some(_)) if self.has_puts_under_way => format!(
                "is \"{before}\", and puts that wait for that channel would be overtaken; try \
                 again when they have been delivered and no handler that may put to the queue is \
                 running"
            ),
            _ => return None,
        })
    }
}
