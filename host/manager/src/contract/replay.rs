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
    /// Inputs that the handler did not get as recorded. They may explain a different end.
    pub altered_inputs: Vec<AlteredInput>,
    /// The first puts that it tried: queue and the beginning of the body.
    pub puts: Vec<(QueueName, Bytes)>,
    pub cost: TaskCost,
}

/// An input that a replay could not give to the handler as the failed call had it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AlteredInput {
    /// The handler drew another number of random bytes, so a draw may have had other bytes.
    Random { recorded: usize, drawn: usize },
    /// A get or request that may have waited returned at once, and time may have mattered.
    SkippedWait,
}

impl std::fmt::Display for AlteredInput {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Random { recorded, drawn } => write!(
                formatter,
                "the handler drew {drawn} random bytes and the failed call drew {recorded}, so it \
                 may have worked with other random numbers"
            ),
            Self::SkippedWait => formatter.write_str(
                "a get or request returned at once, because the time that it waited is not \
                 recorded; the failure may depend on that time",
            ),
        }
    }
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
