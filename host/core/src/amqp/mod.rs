//! The parts of AMQP 0-9-1 that a stored message or a definition can contain: field tables, basic
//! properties and names.
//!
//! This module knows nothing about frames, methods or connections. `host/docs/design/amqp-data.md`
//! describes the mapping between these types and oncue's own fields.

mod cursor;
mod mapping;
pub mod names;
mod private_replies;
mod properties;
mod publication;
mod table;
#[cfg(test)]
mod tests;
mod value;

pub use cursor::Malformed;
pub use mapping::{
    EXCHANGE, MAX_EXPIRATION, OWN_EXPIRY, OWN_PRIORITY, ROUTING_KEY, USER_ID, check_settable,
    correlation_bytes, correlation_text, is_compression, text_properties,
};
pub use private_replies::private_reply_queues;
pub use properties::Properties;
pub use publication::{BCC, CC, DELAY, IDEMPOTENCY_KEY, MAX_ENCODED_PROPERTIES, Publication};
pub use table::{RawValue, TableRef};
pub use value::{FieldTable, FieldValue};
