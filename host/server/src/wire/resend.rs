//! The edit of a message that is sent again, in JSON.

use std::collections::BTreeMap;

use oncue_core::definition::{Fault, Raw};
use oncue_manager::api::Edit;
use utoipa::ToSchema;

use super::fields::{Faults, known_fields};
use super::message::PropertySchema;
use super::put;
use super::unit::{PROPERTY_ROOM, set_body};

/// How the copy differs. Fields mean what they do in a put. Those that are left out are the
/// original's, except for `expiry`, `delay` and `idempotency-key`.
#[derive(ToSchema)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
#[schema(as = Edit)]
#[expect(dead_code, reason = "only describes; the reader works on Raw")]
pub(crate) struct EditSchema {
    /// The queue for the copy: by default the one a dead letter came from, else the original's.
    to: Option<String>,
    body: Option<String>,
    body_base64: Option<String>,
    /// They replace those of the same name; an empty list removes one.
    properties: Option<BTreeMap<String, PropertySchema>>,
    correlation_id: Option<String>,
    reply_to: Option<String>,
    group: Option<String>,
    group_sequence: Option<u32>,
    #[schema(maximum = 9)]
    priority: Option<u8>,
    #[schema(pattern = "^(non-)?persistent$")]
    persistence: Option<String>,
    expiry: Option<String>,
    delay: Option<String>,
    idempotency_key: Option<String>,
    content_type: Option<String>,
}

/// Reads an edit.
///
/// # Errors
/// All faults at once.
pub(crate) fn read(raw: &Raw) -> Result<Edit, Vec<Fault>> {
    let known = [
        &["to", "body", "body-base64", "properties"][..],
        &put::FIELDS,
    ]
    .concat();
    let (mut edit, mut faults, mut room) = (Edit::default(), Faults::default(), PROPERTY_ROOM);
    for (name, value) in known_fields(raw, &known, "", &mut faults) {
        let read = match name {
            "to" => put::queue_name(value).map(|queue| edit.to = Some(queue)),
            "body" | "body-base64" => set_body(&mut edit.body, name, value),
            "properties" => {
                if let Raw::Table(entries) = value {
                    edit.unset = entries.iter().map(|(name, _)| name.clone()).collect();
                }
                put::set_properties(&mut edit.options, value, name, &mut room, &mut faults);
                continue;
            }
            _ => put::set(&mut edit.options, name, value),
        };
        faults.keep(name, read);
    }
    faults.finish(edit)
}
