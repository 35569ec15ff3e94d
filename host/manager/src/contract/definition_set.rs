//! Many definitions in one order, and the changes that it comes to.

use oncue_core::definition::{ChannelPatch, ProcessPatch, QueuePatch, Raw};
use oncue_core::names::{ManagerName, ProcessName, QueueName};
use serde::Serialize;

/// Definitions of one order.
pub const MAX_DEFINITIONS: usize = 10_000;

/// The operator's layers that definitions shall have. What is not named stays as it is.
#[derive(Clone, Debug, Default)]
pub struct DefinitionSet {
    /// Process definitions; each name once.
    pub processes: Vec<(ProcessName, ProcessPatch)>,
    /// Queues; each name once.
    pub queues: Vec<(QueueName, QueuePatch)>,
    /// Channels; each name once.
    pub channels: Vec<(ManagerName, ChannelPatch)>,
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

/// One change of one attribute of the operator's layer, or a definition that is new.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct DefinitionChange {
    /// `+` set, `~` set to another value, `-` taken away.
    pub change: &'static str,
    pub what: Defined,
    pub name: String,
    /// Which attribute; none when the definition itself is new.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub attribute: Option<&'static str>,
    /// The operator's value before.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<Raw>,
    /// The operator's value afterwards.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub to: Option<Raw>,
}
