//! Converts message fields to and from HTTP headers and JSON.
//!
//! This module knows no routes or statuses. The response types are in `oncue-api-types`.

mod amqp_check;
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
pub(crate) mod property_headers;
pub(crate) mod put;
pub(crate) mod recording;
pub(crate) mod resend;
pub(crate) mod settlement;
pub(crate) mod text;
pub(crate) mod unit;

/// The `persistence` value of a message that survives a restart.
pub(crate) const PERSISTENT: &str = "persistent";
/// The `persistence` value of a message that does not survive a restart.
pub(crate) const NON_PERSISTENT: &str = "non-persistent";
