//! Many definitions in one order, and the changes that it comes to.

pub use oncue_api_types::{Defined, DefinitionChange};
use oncue_core::definition::{ChannelPatch, ProcessPatch, QueuePatch};
use oncue_core::names::{ManagerName, ProcessName, QueueName};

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
