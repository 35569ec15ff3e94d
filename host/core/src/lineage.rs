//! A message's lineage: the messages that led to it and came of it, and what happened to each.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::message::{DeadLetterReason, MessageId};
use crate::time::Timestamp;
use crate::trigger::TaskId;
use crate::unit_of_work::{Disposition, Wait};

/// Messages of one lineage.
pub const MAX_MESSAGES: usize = 200;

/// What happened to a message after its put.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventKind {
    /// A handler committed it.
    Handled,
    /// A consumer acknowledged it.
    Acknowledged,
    /// An attempt failed, and another is to come.
    Failed,
    Deferred,
    DeadLettered(DeadLetterReason),
    Parked,
    Redriven,
    /// A copy of it was put.
    Resent,
    /// An operator removed it.
    Removed,
    Expired,
}

impl EventKind {
    /// The event of a settlement, if it is one. `removal` is what a removal means to the settler.
    #[must_use]
    #[inline]
    pub fn of(disposition: &Disposition, backout_count: u32, removal: Self) -> Option<Self> {
        match disposition {
            Disposition::Remove => Some(removal),
            Disposition::Later {
                wait: Wait::Defer, ..
            } => Some(Self::Deferred),
            Disposition::Requeue(attempts) | Disposition::Later { attempts, .. } => {
                (attempts.backout_count > backout_count).then_some(Self::Failed)
            }
            Disposition::Move {
                record: Some(record),
                ..
            } => Some(Self::DeadLettered(record.reason)),
            Disposition::Move { record: None, .. } => Some(Self::Redriven),
            Disposition::Park(_) => Some(Self::Parked),
            Disposition::Lease { .. } => None,
        }
    }

    /// Whether the message is on no queue afterwards.
    #[must_use]
    #[inline]
    pub fn is_end(self) -> bool {
        matches!(
            self,
            Self::Handled | Self::Acknowledged | Self::Removed | Self::Expired
        )
    }

    /// Its permanent name.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Handled => "handled",
            Self::Acknowledged => "acknowledged",
            Self::Failed => "failed",
            Self::Deferred => "deferred",
            Self::DeadLettered(_) => "dead-lettered",
            Self::Parked => "parked",
            Self::Redriven => "redriven",
            Self::Resent => "resent",
            Self::Removed => "removed",
            Self::Expired => "expired",
        }
    }

    /// Why it became a dead letter, in one word.
    #[must_use]
    pub fn reason(self) -> Option<&'static str> {
        let Self::DeadLettered(reason) = self else {
            return None;
        };
        let (reason, outcome) = reason.words();
        Some(outcome.unwrap_or(reason))
    }
}

/// Something that happened, once or several times in a row. Time and task are those of the last.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Event {
    pub kind: EventKind,
    pub count: u32,
    pub time: Timestamp,
    pub task: Option<TaskId>,
}

impl Event {
    /// Something that happened once.
    #[must_use]
    #[inline]
    pub fn once(kind: EventKind, time: Timestamp, task: Option<TaskId>) -> Self {
        Self {
            kind,
            count: 1,
            time,
            task,
        }
    }
}

/// The relatives of a message.
#[derive(Debug, Default)]
pub struct Tree {
    /// Each with its depth, parents before their children.
    pub messages: Vec<(MessageId, usize)>,
    /// There are more than [`MAX_MESSAGES`].
    pub truncated: bool,
}

/// The tree that `id` is in, as far as it is connected by messages that are `shown`. Where it is
/// too large, ancestors come first, then descendants, then the nearest other branches.
pub fn tree(
    id: MessageId,
    parents: &BTreeMap<MessageId, MessageId>,
    shown: impl Fn(MessageId) -> bool,
) -> Tree {
    let mut links: Vec<_> = parents
        .iter()
        .map(|(child, parent)| (*parent, *child))
        .collect();
    links.sort_unstable();
    let children = |parent: MessageId| {
        let start = links.partition_point(|link| link.0 < parent);
        let end = links.partition_point(|link| link.0 <= parent);
        links[start..end].iter().map(|link| link.1)
    };
    let up = |child: &MessageId| parents.get(child).copied().filter(|parent| shown(*parent));
    let path: Vec<_> = std::iter::successors(Some(id), up)
        .take(MAX_MESSAGES)
        .collect();
    let mut chosen: BTreeSet<_> = path.iter().copied().collect();
    let mut tree = Tree::default();
    'full: for ancestor in &path {
        let mut waiting = VecDeque::from([*ancestor]);
        while let Some(parent) = waiting.pop_front() {
            for child in children(parent) {
                if chosen.contains(&child) || !shown(child) {
                    continue;
                }
                if chosen.len() == MAX_MESSAGES {
                    tree.truncated = true;
                    break 'full;
                }
                chosen.insert(child);
                waiting.push_back(child);
            }
        }
    }
    let mut stack = vec![(path.last().copied().unwrap_or(id), 0)];
    while let Some((message, depth)) = stack.pop() {
        if chosen.remove(&message) {
            tree.messages.push((message, depth));
            stack.extend(children(message).rev().map(|child| (child, depth + 1)));
        }
    }
    tree
}
