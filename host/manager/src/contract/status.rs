//! What people see of the manager: plain views, made on its loop, serialised as they are.

use std::fmt;
use std::sync::Arc;

pub use oncue_api_types::{
    AlarmView, AlarmsView, BuildView, ConditionView, DeadLetterGroup, DeadLettersView, Explanation,
    LedgerView, ProcessView, QueueView, RefusalsView, ResourcesView, StatusView,
};
use oncue_core::message::Message;
use oncue_core::names::QueueName;
use oncue_core::time::Timestamp;
use oncue_core::unit_of_work::LeaseToken;

mod event;

pub use event::HostEvent;

type Sees = dyn Fn(&QueueName) -> bool + Send + Sync;

/// Which queues somebody may know of. Everyone's by default.
#[derive(Clone, Default)]
pub struct VisibleQueues(Option<Arc<Sees>>);

impl VisibleQueues {
    /// Those for which `sees` answers true. It is asked on the manager's loop, for each queue: it
    /// must be quick, and must not wait.
    #[must_use]
    pub fn by(sees: impl Fn(&QueueName) -> bool + Send + Sync + 'static) -> Self {
        Self(Some(Arc::new(sees)))
    }

    /// Whether it is one of those.
    #[must_use]
    pub fn has(&self, queue: &QueueName) -> bool {
        self.0.as_ref().is_none_or(|sees| sees(queue))
    }
}

impl fmt::Debug for VisibleQueues {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let word = if self.0.is_some() { "some" } else { "all" };
        formatter.debug_tuple("Seen").field(&word).finish()
    }
}

/// A queue's place in a list: what the list is sorted by, and the name. It stands while others come
/// and go.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct QueuePlace {
    /// The value that is sorted by; 0 in a list by name.
    pub key: u64,
    pub name: QueueName,
}

/// Which queues are wanted, and in which order.
#[derive(Clone, Debug, Default)]
pub struct QueueFilter {
    /// Only those.
    pub seen: VisibleQueues,
    /// Only those whose name contains this text, whatever the case of its letters.
    pub search: String,
    /// Only those that hold messages.
    pub non_empty: bool,
    /// With `non_empty`: also empty queues that are failing, or have dead letters or an alarm.
    pub keeps_troubled: bool,
    /// Only those that the queue manager does not keep for itself.
    pub no_reserved: bool,
    /// Only those with a schedule.
    pub scheduled: bool,
    /// Only those that are failing, cannot start their handler, or have dead letters.
    pub troubled: bool,
    /// In which order.
    pub sort: QueueSort,
    /// The other way round.
    pub descending: bool,
    /// Only those that come after this place.
    pub after: Option<QueuePlace>,
    /// So many of those are passed over.
    pub offset: usize,
    /// At most so many views; all when `None`.
    pub max: Option<usize>,
}

/// What queues are sorted by; those that are equal, by name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum QueueSort {
    /// By name.
    #[default]
    Name,
    /// By depth.
    Depth,
    /// By the age of the oldest message that may be taken. Those without one are youngest.
    OldestAge,
    /// By tasks in process.
    Running,
    /// Highest are failing queues, then those that cannot start, have dead letters, failed lately.
    Failures,
}

impl QueueSort {
    /// Every order.
    pub const ALL: [Self; 5] = [
        Self::Name,
        Self::Depth,
        Self::OldestAge,
        Self::Running,
        Self::Failures,
    ];

    /// The permanent name.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Name => "name",
            Self::Depth => "depth",
            Self::OldestAge => "oldest-age",
            Self::Running => "running",
            Self::Failures => "failures",
        }
    }
}

/// A part of the queues.
#[derive(Clone, Debug)]
pub struct QueuePage {
    pub queues: Vec<QueueView>,
    /// The place of the last one, when more come after it.
    pub next: Option<QueuePlace>,
    /// How many queues the filter lets through, wherever the part begins.
    pub matching: u64,
    /// How many queues are defined, of those that are seen.
    pub defined: u64,
}

/// The word for a store's state.
#[must_use]
pub fn store_word(why: Option<oncue_store::StopReason>) -> &'static str {
    match why {
        None => "ok",
        Some(oncue_store::StopReason::Full) => "full",
        Some(oncue_store::StopReason::SyncFailed) => "sync-failed",
        Some(oncue_store::StopReason::Missing) => "missing",
        Some(oncue_store::StopReason::Unconfirmed) => "unconfirmed",
        Some(oncue_store::StopReason::Moved) => "moved",
        Some(oncue_store::StopReason::Closed) => "closed",
    }
}

/// A leased message.
#[derive(Clone, Debug)]
pub struct Leased {
    /// What it is settled by.
    pub token: LeaseToken,
    /// When the lease ends.
    pub until: Timestamp,
    pub message: Message,
}
