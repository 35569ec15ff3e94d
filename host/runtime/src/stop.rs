//! The error with which a host function terminates the guest that called it.

use oncue_core::outcome::Outcome;

/// Ends a guest from within a host function: the error that the function answers instead of a
/// value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Stop {
    /// The guest is to blame.
    #[error("{detail}")]
    Limit { outcome: Outcome, detail: String },
    /// The host is to blame: nothing is charged.
    #[error("{0}")]
    Host(String),
}

impl Stop {
    /// A limit was reached.
    pub(crate) fn limit(outcome: Outcome, detail: String) -> Self {
        Self::Limit { outcome, detail }
    }

    /// The guest did what it may not.
    pub(crate) fn trap(detail: String) -> Self {
        Self::limit(Outcome::Trapped, detail)
    }
}
