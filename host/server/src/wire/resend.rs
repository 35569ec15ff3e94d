//! The edit of a message that is sent again, in JSON.

use std::collections::BTreeMap;

use oncue_api_types::Property;
use oncue_core::definition::{Fault, Raw};
use oncue_manager::api::Edit;

use super::fields::Faults;
use super::message_fields::{MessageFields, PROPERTY_ROOM, message_schema};

message_schema! {
    /// How the copy differs. Fields mean what they do in a put. Those that are left out are the
    /// original's, except for `expiry`, `delay` and `idempotency-key`.
    EditSchema as Edit {
        /// The queue for the copy: by default the one a dead letter came from, else the original's.
        to: Option<String>,
        body: Option<String>,
        body_base64: Option<String>,
        /// They replace those of the same name; an empty list removes one.
        properties: Option<BTreeMap<String, Property>>,
    }
}

/// Reads an edit.
///
/// # Errors
/// All faults at once.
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
    })
}
