//! The keyspaces, one for each purpose. `embedded/format/layout.rs` has their keys.

/// A keyspace. Its number stands in the log and in checksums; a fold writes them in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum Space {
    /// Headers and bodies in the order of arrival; the parts of large bodies.
    Body,
    /// Messages never touched since their put, free to take: by queue, priority, sequence.
    Ready,
    /// Messages that are free again, and the heads of free groups: same key.
    Requeued,
    /// Members of groups by arrival, the same members by priority, and one row of counts per group.
    Group,
    /// The point index by sequence of all that are not plainly ready; lease tokens; dead-letter
    /// records.
    Place,
    /// What waits for a time (delays, retries, deferrals, leases), at the first time that concerns
    /// it.
    Due,
    /// What was set aside.
    Parked,
    /// Ends of lives, of messages that are free or parked.
    Expiry,
    /// Idempotency keys, and the times at which they are forgotten.
    Dedup,
    /// Messages by correlation id.
    Correlation,
    /// Task records.
    Tasks,
    /// State of plugins.
    State,
    /// Format, origin, queues with counts and cursors, definition records.
    Meta,
}

impl Space {
    /// All of them, in order.
    pub const ALL: [Self; 13] = [
        Self::Body,
        Self::Ready,
        Self::Requeued,
        Self::Group,
        Self::Place,
        Self::Due,
        Self::Parked,
        Self::Expiry,
        Self::Dedup,
        Self::Correlation,
        Self::Tasks,
        Self::State,
        Self::Meta,
    ];

    /// The keyspace's name on disk.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Body => "body",
            Self::Ready => "ready",
            Self::Requeued => "straggler",
            Self::Group => "group",
            Self::Place => "place",
            Self::Due => "due",
            Self::Parked => "parked",
            Self::Expiry => "expiry",
            Self::Dedup => "dedup",
            Self::Correlation => "correlation",
            Self::Tasks => "tasks",
            Self::State => "state",
            Self::Meta => "meta",
        }
    }
}
