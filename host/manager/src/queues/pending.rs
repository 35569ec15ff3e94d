//! A commit that the loop watches because no task waits for it.

use oncue_core::message::Sequence;
use oncue_core::names::QueueName;
use oncue_core::unit_of_work::{OwnerId, Settle, Unit};
use oncue_store::Commit;

use crate::observe::traces::Span;

/// Messages that an owner holds.
pub(crate) type HeldBy = (OwnerId, Vec<(QueueName, Sequence)>);

/// A commit of the manager's own or of a task that is lost, not yet answered.
#[derive(Debug)]
pub struct Pending {
    pub(crate) commit: Commit,
    /// What to give back if it is refused.
    pub(crate) held: Option<HeldBy>,
    /// The spans to emit once it is durable.
    pub(crate) spans: Vec<Span>,
}

/// Returns the unit of work that settles messages which `owner` has claimed.
#[inline]
pub(crate) fn settlement(owner: OwnerId, settles: Vec<Settle>) -> Unit {
    Unit {
        owner: Some(owner),
        settles,
        ..Unit::default()
    }
}
