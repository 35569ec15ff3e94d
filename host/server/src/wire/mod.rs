//! The wire: fields of messages as headers and as JSON, both ways.
//!
//! Nothing here knows a route or a status. The types of responses are in `oncue-api-types`.

pub(crate) mod case;
pub(crate) mod cloud_event;
pub(crate) mod event_json;
pub(crate) mod fields;
pub(crate) mod header;
pub(crate) mod import;
pub(crate) mod lease;
pub(crate) mod message;
mod message_fields;
pub(crate) mod page;
mod property_headers;
pub(crate) mod put;
pub(crate) mod recording;
pub(crate) mod resend;
pub(crate) mod text;
pub(crate) mod unit;

/// The word for a message that survives a restart.
pub(crate) const PERSISTENT: &str = "persistent";
/// The word for one that does not.
pub(crate) const NON_PERSISTENT: &str = "non-persistent";
