//! Serializable views of the manager's state, which the scheduler builds.

use std::fmt;
use std::sync::Arc;

pub use oncue_api_types::{
    AlarmView, AlarmsView, BuildView, ConditionView, DeadLetterGroup, DeadLettersView,
    DeclarationView, Explanation, LedgerView, ProcessView, QueueView, RefusalsView, ResourcesView,
    StatusView,
};
use oncue_core::message::Message;
use oncue_core::names::QueueName;
use oncue_core::time::Timestamp;
use oncue_core::unit_of_work::LeaseToken;

mod event;

pub use event::HostEvent;

type Sees = dyn Fn(&QueueName) -> bool + Send + Sync;

/// The set of queues that a caller is allowed to see. The default contains all queues.
#[derive(Clone, Default)]
pub struct VisibleQueues(Option<Arc<Sees>>);

impl VisibleQueues {
    /// Creates the set of queues for which `sees` returns true. The scheduler calls `sees` for each
    /// queue, so it must be fast and must not block.
    #[must_use]
    pub fn by(sees: impl Fn(&QueueName) -> bool + Send + Sync + 'static) -> Self {
        Self(Some(Arc::new(sees)))
    }

    /// Returns whether the queue is visible.
    #[must_use]
    pub fn has(&self, queue: &QueueName) -> bool {
        self.0.as_ref().is_none_or(|sees| sees(queue))
    }

    pub(crate) fn is_unrestricted(&self) -> bool {
        self.0.is_none()
    }
}

impl fmt::Debug for VisibleQueues {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let word = if self.0.is_some() { "some" } else { "all" };
        formatter.debug_tuple("Seen").field(&word).finish()
    }
}

/// A pagination cursor for a list of queues, made of the sort key and the name. It stays valid when
/// queues are added or deleted.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct QueuePlace {
    /// The numeric value by which this queue is sorted, such as its depth. It is 0 if the list is
    /// sorted by name.
    pub key: u64,
    pub name: QueueName,
}

/// The filter, sort order and page for a list of queues.
#[derive(Clone, Debug, Default)]
pub struct QueueFilter {
    /// The queues that the caller is allowed to see.
    pub seen: VisibleQueues,
    /// Selects queues whose name contains this text, ignoring case.
    pub search: String,
    /// Selects only queues that contain messages.
    pub non_empty: bool,
    /// Includes queues that have a failing handler, dead letters or an alarm, even if `non_empty`
    /// would hide them.
    pub keeps_troubled: bool,
    /// Excludes the queue manager's reserved queues.
    pub no_reserved: bool,
    /// Selects only queues that have a schedule.
    pub scheduled: bool,
    /// Selects only queues that are failing, cannot start their handler, or have dead letters.
    pub troubled: bool,
    /// The sort key.
    pub sort: QueueSort,
    /// Whether to sort in descending order.
    pub descending: bool,
    /// Selects only queues that sort after this cursor.
    pub after: Option<QueuePlace>,
    /// The number of matching queues to skip.
    pub offset: usize,
    /// The maximum number of queues to return, or `None` for no limit.
    pub max: Option<usize>,
    /// Ends the page once the bodies and properties of its schedules total this many bytes.
    pub max_schedule_bytes: Option<usize>,
}

/// The sort key for a list of queues. Ties are sorted by name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum QueueSort {
    /// Sorts by queue name.
    #[default]
    Name,
    /// Sorts by the number of messages.
    Depth,
    /// Sorts by the age of the oldest ready message. Queues without a ready message count as
    /// youngest.
    OldestAge,
    /// Sorts by the number of running tasks.
    Running,
    /// Sorts by severity. From highest to lowest: failing, unable to start, has dead letters,
    /// failed recently.
    Failures,
}

impl QueueSort {
    /// All sort keys.
    pub const ALL: [Self; 5] = [
        Self::Name,
        Self::Depth,
        Self::OldestAge,
        Self::Running,
        Self::Failures,
    ];

    /// Returns the sort key's name in the API.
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

/// One page of a list of queues.
#[derive(Clone, Debug)]
pub struct QueuePage {
    pub queues: Vec<QueueView>,
    /// The cursor for the next page, if more queues follow.
    pub next: Option<QueuePlace>,
    /// The number of queues that match the filter, over all pages.
    pub matching: u64,
    /// The number of defined queues that the caller is allowed to see.
    pub defined: u64,
}

/// Returns the name of the store's state, given the reason why it stopped, if any.
#[must_use]
pub fn store_word(why: Option<oncue_store::StopReason>) -> &'static str {
    match why {
        None => "ok",
        Some(oncue_store::StopReason::Full) => "full",
        Some(oncue_store::StopReason::Damaged) => "damaged",
        Some(oncue_store::StopReason::SyncFailed) => "sync-failed",
        Some(oncue_store::StopReason::Stalled) => "stalled",
        Some(oncue_store::StopReason::Missing) => "missing",
        Some(oncue_store::StopReason::Unconfirmed) => "unconfirmed",
        Some(oncue_store::StopReason::Moved) => "moved",
        Some(oncue_store::StopReason::Closed) => "closed",
    }
}

/// A leased message.
#[derive(Clone, Debug)]
pub struct Leased {
    /// The token with which the consumer acknowledges or returns the message.
    pub token: LeaseToken,
    /// When the lease ends.
    pub until: Timestamp,
    pub message: Message,
}
