//! Parses the JSON that describes how a resent copy differs from its original.

use std::collections::BTreeMap;

use oncue_api_types::Property;
use oncue_core::definition::{Fault, Raw};
use oncue_manager::api::Edit;

use super::fields::Faults;
use super::message_fields::{MessageFields, PROPERTY_ROOM, message_schema};

message_schema! {
    /// The changes to make in a resent copy. The fields have the same meaning as in a put. Omitted
    /// fields are copied from the original, except for `expiry`, `delay` and `idempotency-key`.
    EditSchema as Edit {
        /// The queue for the copy. Defaults to a dead letter's original queue, or to the current
        /// queue of any other message.
        to: Option<String>,
        body: Option<String>,
        body_base64: Option<String>,
        /// Properties that replace those of the same name. An empty list removes a property.
        properties: Option<BTreeMap<String, Property>>,
    }
}

/// Parses the body of a resend request, which lists the fields to change in the new copy of a
/// message.
///
/// # Errors
/// Returns all validation errors.
pub(crate) fn read(raw: &Raw) -> Result<Edit, Vec<Fault>> {
    let (mut faults, mut room) = (Faults::default(), PROPERTY_ROOM);
    let read = MessageFields::read(raw, "to", "", &mut room, &mut faults);
    let named = read.properties.iter().map(|(name, _)| name.clone());
    faults.finish(Edit {
        to: read.queue.flatten(),
        body: read.body,
        options: read.options,
        unset: named.collect(),
        remove: false,
        may_mark: false,
    })
}
