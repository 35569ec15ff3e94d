//! The faults that a case can be tried under.

use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FaultKind {
    /// The unit of work is undone at its commit, and the same message is handled again.
    Redelivery,
    /// Each put in turn is refused because its queue is full.
    RefusedPut,
    /// The handler is ended at each of its calls in turn.
    CutOff,
    /// The fuel is swept down to the least that passes.
    Fuel,
}

impl FaultKind {
    /// Every fault, in the order in which they are tried.
    pub const ALL: [Self; 4] = [Self::Redelivery, Self::RefusedPut, Self::CutOff, Self::Fuel];

    pub fn word(self) -> &'static str {
        match self {
            Self::Redelivery => "redelivery",
            Self::RefusedPut => "refused-put",
            Self::CutOff => "cut-off",
            Self::Fuel => "fuel",
        }
    }
}
