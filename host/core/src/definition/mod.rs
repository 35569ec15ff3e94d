//! Definitions of queues, processes, channels and databases: their attributes, defaults and layers.
//!
//! All attribute values from manifests, HTTP requests and flags are parsed here, and all problems
//! in an input are reported at once. Unsupported limits and grants are refused, never ignored. This
//! module does not know where definitions are stored, which names exist or what a component
//! exports; the manager checks those.
//!
//! To add an attribute, add a line to the list in `queue` or `process` and a field with its
//! default. Parsing, serialization, documentation and layering are generated from the list.

mod attributes;
mod channel;
mod collection;
mod database;
mod fault;
mod kind;
mod layered;
pub mod limits;
mod misplaced;
mod origin;
mod parts;
mod pattern;
mod pool;
mod precondition;
mod process;
mod queue;
mod raw;
mod schedule;
mod socket;
mod target;
#[cfg(test)]
mod tests;
mod time_zone;
mod words;

pub use attributes::{AttributeInfo, Change, Patch};
pub use channel::{CHANNEL_ATTRIBUTES, ChannelAttributes, ChannelDefinition, ChannelPatch};
pub use database::{DATABASE_ATTRIBUTES, DatabaseAttributes, DatabaseDefinition, DatabasePatch};
pub use fault::{Fault, NEXT_FAULT, list_faults, nearest, split_joined_faults};
pub use layered::{Layered, Origin, ProcessDefinition, QueueDefinition};
pub use origin::WebOrigin;
pub use parts::{dropped_parts, dropped_parts_prefix, overridden_parts, split_part, with_part};
pub use pattern::Pattern;
pub use pool::Pool;
pub use precondition::{Conditional, Precondition};
pub use process::{
    ATTRIBUTES_REVISION, Grants, PROCESS_ATTRIBUTES, ProcessAttributes, ProcessPatch,
};
pub use queue::{Backoff, QUEUE_ATTRIBUTES, QueueAttributes, QueuePatch, Retry};
pub use raw::{Raw, cut_text};
pub use socket::SocketGrant;
pub use target::{Rate, TargetAttributes};
pub use words::{Delivery, Rearm, Recordings, Style, TriggerType, Usage};
