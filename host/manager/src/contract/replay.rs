//! What came of running a recording again.

use bytes::Bytes;
use oncue_core::names::QueueName;
use oncue_core::outcome::Outcome;

use super::recording::Call;
use super::task::TaskCost;

/// A finished replay.
#[derive(Debug)]
pub struct Replayed {
    pub end: ReplayEnd,
    /// Where the handler's calls first left the recorded ones.
    pub difference: Option<Difference>,
    /// The first puts that it tried: queue and the beginning of the body.
    pub puts: Vec<(QueueName, Bytes)>,
    pub cost: TaskCost,
}

/// How a replay ended.
#[derive(Debug)]
pub enum ReplayEnd {
    /// The handler's call came to an end.
    Ended {
        outcome: Outcome,
        detail: String,
        backtrace: Option<String>,
    },
    /// The recording cannot say how it would have ended, for this reason.
    Diverged(String),
}

/// A place at which recording and replay differ. `None` is the end of either.
#[derive(Debug)]
pub struct Difference {
    /// Counted from 1.
    pub number: usize,
    pub recorded: Option<Call>,
    pub replayed: Option<Call>,
}
