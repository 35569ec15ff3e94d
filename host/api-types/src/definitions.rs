//! The changes that applying a set of definitions makes.

use oncue_core::definition::Raw;
use serde::Serialize;

api_types! {
    /// What changed, or would.
    pub struct Changes {
        /// Each change, processes first; none when all is as asked already.
        pub changes: Vec<DefinitionChange>,
    }

    /// One change of one attribute of the operator's values, or a definition that is new.
    #[derive(PartialEq)]
    pub struct DefinitionChange {
        /// `+` set, `~` set to another value, `-` taken away.
        pub change: &'static str as String,
        /// `process`, `queue` or `channel`.
        pub what: Defined as String,
        /// Of which.
        pub name: String,
        /// Which attribute; absent when the definition itself is new.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub attribute: Option<&'static str> as Option<String>,
        /// The operator's value before.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub from: Option<Raw> as Option<Value>,
        /// The operator's value afterwards.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub to: Option<Raw> as Option<Value>,
    }
}

/// A kind of definition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Defined {
    /// A process definition.
    Process,
    Queue,
    Channel,
}

impl Defined {
    /// The word for it.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Process => "process",
            Self::Queue => "queue",
            Self::Channel => "channel",
        }
    }
}
