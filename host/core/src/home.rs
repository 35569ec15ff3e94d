//! The rules of homes: who may change one, what a move holds back, and when it switches.
//!
//! The old home takes every put until the switch, so there is one order, and it ships the messages
//! in that order. In the switch nothing is put on either side, so nothing can overtake.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::definition::{ProcessAttributes, QueueAttributes};
use crate::names::{ManagerName, QueueName};
use crate::quantity::{format_bytes, number_of};

/// Messages of one part of a move.
pub const PART_MESSAGES: usize = 500;

impl QueueAttributes {
    /// The home, unless it is the manager named `own`.
    #[inline]
    #[must_use]
    pub fn home_elsewhere(&self, own: &str) -> Option<&ManagerName> {
        self.home.as_ref().filter(|home| home.as_str() != own)
    }
}

/// How far a move is: the first five at the old home, the others at the new one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum MovePhase {
    /// Nothing is got, and the backlog is shipped.
    Copying,
    /// Handlers that may put come to rest, on both sides.
    Pausing,
    /// Nothing is put; the last messages and the idempotency keys are shipped.
    Switching,
    /// The new home is told to serve. There is no way back.
    Opening,
    /// The new home is told to give up.
    Cancelling,
    /// Parts arrive, and puts still go to the old home.
    Receiving,
    /// Nothing is put, and earlier puts reach the old home.
    Flushing,
}

impl MovePhase {
    #[must_use]
    pub const fn is_arriving(self) -> bool {
        matches!(self, Self::Receiving | Self::Flushing)
    }

    /// Whether applications and channels must wait with their puts.
    #[must_use]
    pub const fn holds_puts(self) -> bool {
        matches!(self, Self::Switching | Self::Opening | Self::Flushing)
    }

    /// Whether tasks of a process must wait. A call that was refused would be charged to a message.
    #[must_use]
    pub fn holds_process(self, process: &ProcessAttributes, queue: &QueueName) -> bool {
        let puts = || process.output.as_ref() == Some(queue) || process.grants.may_put(queue);
        process.grants.may_get(queue) || ((self.holds_puts() || self == Self::Pausing) && puts())
    }
}

/// One manager's side of a move.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Move {
    /// Drawn by the old home.
    pub id: u64,
    pub other: ManagerName,
    /// How many moves of the queue had ended at the new home before: it fences late requests.
    pub turn: u64,
    pub phase: MovePhase,
    /// Parts that this side has committed, and their messages.
    pub parts: u64,
    pub messages: u64,
}

/// Decides when copying ends. Each round must halve the backlog, so puts cannot prolong it.
#[derive(Clone, Copy, Debug, Default)]
pub struct Rounds {
    /// The depth at the round's start.
    depth: Option<u64>,
    /// The count of shipped messages at which it ends.
    end: u64,
}

impl Rounds {
    /// Asked after each part.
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

/// Something that holds a queue back or keeps it going at one manager, and that a move does not
/// carry along. The new home must have it too. The names are permanent.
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
    /// Returns whether it is an operator's order to stop, as opposed to lasting configuration.
    #[must_use]
    pub const fn is_brake(self) -> bool {
        matches!(
            self,
            Self::Pause | Self::TriggerOff | Self::GetDisabled | Self::PutDisabled
        )
    }

    /// Returns how an operator sets it.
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

/// What a move must not undo. Managers of older releases neither send nor check this.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Precautions {
    pub safeguards: Safeguards,
    /// The digest that serves at the old home, if a rollout or a rollback keeps a newer one back.
    pub version: Option<String>,
    /// Whether the plugin may find state at the new home that it has left there earlier.
    pub reuses_state: bool,
}

impl Precautions {
    /// Returns whether the queue must stay if the new home cannot check them.
    #[must_use]
    pub fn are_essential(&self) -> bool {
        self.version.is_some() || self.safeguards.iter().any(|it| it.is_brake())
    }
}

/// What a queue needs of a new home.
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
    /// Everything that the queue lacks as it is defined there.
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

/// A change of `home` by a definition. `None` stands for this manager.
#[derive(Clone, Copy, Debug)]
pub struct HomeChange<'a> {
    pub before: Option<&'a ManagerName>,
    pub after: Option<&'a ManagerName>,
    pub is_moving: bool,
    pub depth: u64,
    /// A channel leads to the home before.
    pub is_connected: bool,
    /// The queue has named this manager as its home, and a channel leads to the home after.
    pub could_move: bool,
    /// Puts to the queue may wait for that channel, or a running task may have made some.
    pub has_puts_under_way: bool,
}

impl HomeChange<'_> {
    /// Why it would strand or reorder messages.
    #[must_use]
    pub fn refusal(&self, queue: &QueueName, own: &str) -> Option<String> {
        Some(match (self.before, self.after) {
            _ if self.is_moving => {
                "cannot change while the queue moves; wait for the end".to_owned()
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
                "is \"{before}\", where messages would be stranded; keep that, or run \"oncue \
                 queue move {queue} --to {own}\" there"
            ),
            (Some(before), Some(_)) if self.has_puts_under_way => format!(
                "is \"{before}\", and puts that wait for that channel would be overtaken; try \
                 again when they have left and no handler that may put to the queue is running"
            ),
            _ => return None,
        })
    }
}
