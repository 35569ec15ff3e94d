//! What becomes of a message, by what happened to it.

use oncue_core::message::Attempts;
use oncue_core::time::Millis;
use oncue_core::unit_of_work::Wait;

use crate::plan::{
    DEAD_LETTERS, DEFERRAL, LEASE, OUT, Queue, RETRY_INITIAL, RETRY_MAX, WITH_BACKOUT_QUEUE,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Place {
    Free,
    Waiting(Wait, Millis),
    /// Under the lease of that number, until then.
    Leased(usize, Millis),
    Parked,
}

/// All of a message that changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Standing {
    pub(crate) queue: Queue,
    pub(crate) place: Place,
    pub(crate) backouts: u32,
    pub(crate) interruptions: u32,
}

impl Standing {
    pub(crate) fn new(queue: Queue, place: Place, attempts: Attempts) -> Self {
        Self {
            queue,
            place,
            backouts: attempts.backout_count,
            interruptions: attempts.interrupted_count,
        }
    }

    pub(crate) fn fresh(queue: Queue) -> Self {
        Self::new(queue, Place::Free, Attempts::default())
    }
}

/// `None`: the message is gone.
pub(crate) type Fate = Option<Standing>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    /// Handled, acknowledged or removed.
    Done,
    Expired,
    /// A dead letter expired: it loses its expiry, and is kept on the dead-letter queue.
    Outlived,
    Failed,
    Rejected,
    Deferred,
    /// Its wait is over, or nobody learned of its lease.
    Freed,
    Leased(usize),
    LeaseOver,
    Interrupted {
        only_suspect: bool,
    },
    Redriven(Queue),
}

pub(crate) fn predict(before: Standing, cause: Cause, threshold: u32, now: Millis) -> Fate {
    let at = |place| Standing { place, ..before };
    let backouts = before.backouts + 1;
    let moved = Standing {
        queue: if before.queue == WITH_BACKOUT_QUEUE {
            OUT
        } else {
            DEAD_LETTERS
        },
        backouts,
        ..at(Place::Free)
    };
    let charged = |place| match backouts < threshold {
        true => Standing {
            backouts,
            ..at(place)
        },
        false => moved,
    };
    Some(match cause {
        Cause::Done | Cause::Expired => return None,
        Cause::Failed => {
            let delay = (RETRY_INITIAL << before.backouts).min(RETRY_MAX);
            charged(Place::Waiting(Wait::Retry, now + delay))
        }
        Cause::Rejected => moved,
        Cause::Deferred => at(Place::Waiting(Wait::Defer, now + DEFERRAL)),
        Cause::Freed => at(Place::Free),
        Cause::Outlived => Standing {
            queue: DEAD_LETTERS,
            ..at(Place::Free)
        },
        Cause::Leased(lease) => at(Place::Leased(lease, now + LEASE)),
        Cause::LeaseOver => charged(Place::Free),
        Cause::Interrupted { only_suspect } => Standing {
            interruptions: before.interruptions + 1,
            ..if only_suspect {
                charged(Place::Free)
            } else {
                at(Place::Free)
            }
        },
        Cause::Redriven(queue) => Standing::fresh(queue),
    })
}
