//! The types of the HTTP API, each defined once for the host, the OpenAPI document and clients.
//!
//! The types at the root are the host's: the manager or the server fills and serialises them, and
//! the OpenAPI schemas are derived from them. [`client`] has the same types as a client reads them.
//! This crate knows no routes, status codes or rights.

#[macro_use]
mod define;

mod argument_text;
mod attributes;
mod audit;
mod backups;
mod channels;
mod connections;
mod consumers;
mod databases;
mod dead_letters;
mod definitions;
mod exchanges;
mod failures;
mod homes;
mod hosts;
mod lineage;
mod messages;
mod plugins;
mod queues;
mod requests;
mod routing_input;
mod schedules;
mod state;
mod status;
mod targets;
mod tasks;
mod workers;

pub use argument_text::*;
pub use attributes::*;
pub use audit::*;
pub use backups::*;
pub use channels::*;
pub use connections::*;
pub use consumers::*;
pub use databases::*;
pub use dead_letters::*;
pub use definitions::*;
pub use exchanges::*;
pub use failures::*;
pub use homes::*;
pub use hosts::*;
pub use lineage::*;
pub use messages::*;
pub use plugins::*;
pub use queues::*;
pub use requests::*;
pub use routing_input::*;
pub use schedules::*;
pub use state::*;
pub use status::*;
pub use targets::*;
pub use tasks::*;
pub use workers::*;

/// The response types as a client reads them from a host of any version.
///
/// Unknown fields are ignored and missing fields get their defaults. Names and enumerations are
/// plain strings, so a value that only a newer host knows is read like any other.
pub mod client {
    pub use crate::attributes::*;
    pub use crate::audit::client::*;
    pub use crate::backups::client::*;
    pub use crate::channels::client::*;
    pub use crate::connections::client::*;
    pub use crate::consumers::client::*;
    pub use crate::databases::client::*;
    pub use crate::dead_letters::client::*;
    pub use crate::definitions::client::*;
    pub use crate::exchanges::client::*;
    pub use crate::failures::client::*;
    pub use crate::homes::client::*;
    pub use crate::hosts::client::*;
    pub use crate::lineage::client::*;
    pub use crate::messages::Property;
    pub use crate::messages::client::*;
    pub use crate::plugins::client::*;
    pub use crate::queues::client::*;
    pub use crate::schedules::client::*;
    pub use crate::state::client::*;
    pub use crate::status::client::*;
    pub use crate::targets::client::*;
    pub use crate::tasks::client::*;
    pub use crate::workers::client::*;
    pub(crate) use serde_json::Value;
    pub(crate) use std::collections::BTreeMap;
}
