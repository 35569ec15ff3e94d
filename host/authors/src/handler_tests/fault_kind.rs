//! The kinds of fault that `oncue test` can inject into a test case.

use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FaultKind {
    /// The unit of work is rolled back at its commit, and the message is delivered again.
    Redelivery,
    /// Each put in turn is refused as if its queue were full.
    RefusedPut,
    /// The handler is stopped at each of its host calls in turn.
    CutOff,
    /// The fuel limit is lowered to find the minimum with which the case passes.
    Fuel,
}

impl FaultKind {
    /// All kinds of fault, in the order in which they are injected.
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
