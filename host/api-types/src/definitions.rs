//! The changes that applying a set of definitions makes.

use oncue_core::definition::Raw;
use serde::Serialize;

api_types! {
    /// The changes made by applying a set of definitions. For a dry run, these are the changes that
    /// would be made.
    pub struct Changes {
        /// The list of changes, with process definitions first. Empty if the host already has these
        /// definitions.
        pub changes: Vec<DefinitionChange>,
    }

    /// One change to the definitions: either a new definition, or an operator-set attribute that is
    /// added, changed or removed.
    #[derive(PartialEq)]
    pub struct DefinitionChange {
        /// The kind of change: `+` for added, `~` for changed, `-` for removed.
        pub change: &'static str as String,
        /// The kind of definition: `process`, `queue`, `channel` or `database`.
        pub what: Defined as String,
        /// The name of the process, queue, channel or database.
        pub name: String,
        /// The attribute that changes. Absent if the definition itself is new.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub attribute: Option<&'static str> as Option<String>,
        /// The value that the operator had set before the change.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub from: Option<Raw> as Option<Value>,
        /// The value that the operator has set after the change.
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
    Database,
}

impl Defined {
    /// Returns the name of this kind of definition, such as `queue`.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Process => "process",
            Self::Queue => "queue",
            Self::Channel => "channel",
            Self::Database => "database",
        }
    }
}
