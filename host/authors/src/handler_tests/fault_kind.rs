//! The kinds of fault that `oncue test` can inject into a test case.

use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FaultKind {
    /// The handler's unit of work is rolled back instead of committed, and the message is delivered
    /// again.
    Redelivery,
    /// One of the handler's puts is refused as if its queue were full. The test is run once for
    /// each put.
    RefusedPut,
    /// The handler is terminated when it calls the host. The test is run once for each such call.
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
