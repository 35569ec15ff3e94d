//! Summarizes, redrives and discards dead letters.

mod discard;
mod filter;
mod guard;
mod held_back;
mod listing;
mod order;
mod redrive;
mod resent_copies;
mod selection;
mod skips;
mod summary;

pub(super) use self::selection::group_of;
use std::collections::{BTreeMap, BTreeSet};

use oncue_core::names::{PluginName, QueueName};
use oncue_core::time::Timestamp;

pub use self::filter::{DeadLetterFilter, MAX_REDRIVE};
pub use self::listing::Listing;
pub use self::skips::SkipReason;
pub use self::summary::MAX_DEAD_LETTERS;

/// The result of a redrive or discard.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeadLettersDone {
    /// The wall-clock time at which the dead letters were selected.
    pub started: Timestamp,
    /// The number of dead letters that were redriven or discarded.
    pub done: u64,
    /// The number of selected dead letters that could not be moved or removed, for example because
    /// they were in flight. [`SkipReason`] lists the reasons that apply to a redrive.
    pub stayed: u64,
    /// The number of dead letters that were not redriven because an older dead letter of the same
    /// message group must go first. That older message is on another queue, was skipped, or has
    /// failed again.
    ///
    /// These are also counted in [`Self::stayed`].
    pub held_back: u64,
    /// The number of dead letters that a redrive skipped, for each reason and queue. For example,
    /// the key `(QueueFull, orders)` counts those skipped because `orders` was full.
    ///
    /// Dead letters counted in `held_back` are not included.
    pub skips: BTreeMap<(SkipReason, QueueName), u64>,
    /// The number of dead letters that a redrive skipped because they have expired.
    pub expired: u64,
    /// The number of dead letters that a redrive skipped because an operator had already resent
    /// them manually.
    pub resent: u64,
    /// The plugins whose new version was still compiling when the redrive finished. Their old
    /// versions handle the redriven messages in the meantime.
    pub compiling: Vec<PluginName>,
    /// The plugins that will handle the redriven messages with an older version, because their
    /// newest version was rejected.
    pub quarantined: Vec<PluginName>,
    /// The queues to which the dead letters were redriven.
    ///
    /// They are listed for access control: plugin names in this result are shown only to callers
    /// with permission on these queues.
    pub origins: BTreeSet<QueueName>,
}
