//! The metadata of a `wasi:messaging` message: its properties, plus its header fields under the
//! same `oncue-` names as in the HTTP API.
//!
//! A guest may set the correlation id, reply queue, group and priority. All other `oncue-` names
//! are read-only and never become properties.

use oncue_core::message::Header;
use oncue_core::names::QueueName;
use oncue_manager::contract::port::{PortError, PutOptions};
use oncue_manager::contract::task::Delivered;

use super::super::sending::queue_name;

/// A message's metadata as an ordered list of names and values.
pub(super) type Metadata = Vec<(String, String)>;

/// The prefix of the metadata names that are reserved for the host.
const OURS: &str = "oncue-";

// Names that a guest may set.
const CORRELATION_ID: &str = "oncue-correlation-id";
const REPLY_TO: &str = "oncue-reply-to";
const GROUP: &str = "oncue-group";
const PRIORITY: &str = "oncue-priority";
const WRITABLE: [&str; 4] = [CORRELATION_ID, REPLY_TO, GROUP, PRIORITY];

// Read-only names.
const ID: &str = "oncue-id";
const PUT_TIME: &str = "oncue-put-time";
const PUT_BY: &str = "oncue-put-by";
const BACKOUT_COUNT: &str = "oncue-backout-count";
const ATTEMPTS_LEFT: &str = "oncue-attempts-left";
const HOP_COUNT: &str = "oncue-hop-count";
const READ_ONLY: [&str; 6] = [
    ID,
    PUT_TIME,
    PUT_BY,
    BACKOUT_COUNT,
    ATTEMPTS_LEFT,
    HOP_COUNT,
];

/// The fixed overhead in bytes that each metadata pair counts against the memory limit. It bounds
/// the number of empty pairs.
const PAIR_BYTES: usize = 64;

/// Returns the number of bytes that one metadata entry counts against the guest's memory limit.
pub(super) fn bytes_of((name, value): &(String, String)) -> usize {
    name.len() + value.len() + PAIR_BYTES
}

/// Returns the `wasi:messaging` metadata that a guest sees for a received message. It contains the
/// message's properties and built-in fields, such as its id and priority.
pub(super) fn of(delivered: &Delivered) -> Metadata {
    let Header {
        id,
        correlation_id,
        reply_to,
        group,
        priority,
        put_time,
        hop_count,
        put_by,
        ..
    } = &delivered.message.header;
    let always = [
        (ID, id.to_string()),
        (PRIORITY, priority.to_string()),
        (PUT_TIME, put_time.0.to_string()),
        (
            BACKOUT_COUNT,
            delivered.message.attempts.backout_count.to_string(),
        ),
        (ATTEMPTS_LEFT, delivered.attempts_left.to_string()),
        (HOP_COUNT, hop_count.to_string()),
    ];
    let sometimes = [
        (CORRELATION_ID, correlation_id.clone()),
        (REPLY_TO, reply_to.as_ref().map(ToString::to_string)),
        (GROUP, group.clone()),
        (PUT_BY, put_by.clone()),
    ];
    let sometimes = sometimes
        .into_iter()
        .filter_map(|(name, value)| Some((name, value?)));
    let ours = always.into_iter().chain(sometimes);
    let ours = ours.map(|(name, value)| (name.to_owned(), value));
    let properties = delivered.message.header.text_properties();
    joined(&properties, ours)
}

/// Concatenates a message's application `properties` and its built-in `fields` into the metadata
/// that the guest sees.
///
/// A property that has the name of a field is dropped, so that a sender cannot forge the field. For
/// example, a forward would turn the property `oncue-reply-to` into an unchecked reply address.
fn joined(
    properties: &[(String, String)],
    fields: impl Iterator<Item = (String, String)>,
) -> Metadata {
    let is_field = |name: &str| READ_ONLY.contains(&name) || WRITABLE.contains(&name);
    let shown = properties.iter().filter(|(name, _)| !is_field(name));
    shown.cloned().chain(fields).collect()
}

/// Converts a guest's message metadata to the options for a put to `queue`.
///
/// Drops `reply-to` if it equals `queue`. A handler may copy a request's metadata into its reply,
/// and the reply must not then ask for a reply of its own.
///
/// # Errors
/// Fails if the priority or the reply queue's name is invalid.
pub(super) fn options(
    metadata: Metadata,
    content_type: Option<String>,
    queue: &QueueName,
) -> Result<PutOptions, PortError> {
    let mut options = PutOptions {
        content_type,
        ..PutOptions::default()
    };
    for (name, value) in metadata {
        match name.as_str() {
            CORRELATION_ID => options.correlation_id = Some(value),
            REPLY_TO => options.reply_to = Some(queue_name(&value)?),
            GROUP => options.group = Some(value),
            PRIORITY => {
                let priority = value.parse().map_err(|_| {
                    let shown: String = value.chars().take(MAX_SHOWN).collect();
                    PortError::Other(format!(
                        "metadata \"{PRIORITY}\" is {shown:?}; give a number from 0 to 9 \
                         [invalid-message]"
                    ))
                })?;
                options.priority = Some(priority);
            }
            ours if ours.starts_with(OURS) => {}
            _ => options.properties.push((name, value)),
        }
    }
    if options.reply_to.as_ref() == Some(queue) {
        options.reply_to = None;
    }
    Ok(options)
}

/// The maximum number of characters of an invalid value that an error message shows.
const MAX_SHOWN: usize = 40;

#[cfg(test)]
mod tests {
    use super::*;

    fn pairs(pairs: &[(&str, &str)]) -> Metadata {
        let owned = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
        pairs.iter().map(owned).collect()
    }

    fn check(metadata: &[(&str, &str)], wanted: &PutOptions) {
        let queue = QueueName::new("out").expect("a name");
        let found = options(pairs(metadata), None, &queue).expect("valid");
        assert_eq!(format!("{found:?}"), format!("{wanted:?}"));
    }

    #[test]
    fn what_is_the_hosts_never_becomes_a_property() {
        let properties = pairs(&[("colour", "red"), ("oncue", "no prefix")]);
        let wanted = PutOptions {
            properties,
            ..PutOptions::default()
        };
        check(
            &[
                ("colour", "red"),
                ("oncue-id", "7-1"),
                ("oncue-backout-count", "3"),
                ("oncue-anything", "else"),
                ("oncue", "no prefix"),
            ],
            &wanted,
        );
    }

    #[test]
    fn a_property_cannot_pose_as_a_field() {
        let own = ("oncue-schedule-time", "1");
        let properties = pairs(&[(PUT_BY, "admin"), own, (ID, "7"), (REPLY_TO, "private")]);
        let found = joined(&properties, pairs(&[(PUT_BY, "shop")]).into_iter());
        assert_eq!(found, pairs(&[own, (PUT_BY, "shop")]));
    }

    #[test]
    fn what_may_be_set_is_set() {
        let wanted = PutOptions {
            correlation_id: Some("c".to_owned()),
            reply_to: QueueName::new("back").ok(),
            group: Some("g".to_owned()),
            priority: Some(9),
            ..PutOptions::default()
        };
        check(
            &[
                ("oncue-correlation-id", "c"),
                ("oncue-reply-to", "back"),
                ("oncue-group", "g"),
                ("oncue-priority", "9"),
            ],
            &wanted,
        );
        // A reply made of its request.
        check(&[("oncue-reply-to", "out")], &PutOptions::default());
    }

    #[test]
    fn what_cannot_be_is_said() {
        let queue = QueueName::new("out").expect("a name");
        for (name, value, text) in [
            ("oncue-priority", "high", "is \"high\"; give a number"),
            ("oncue-reply-to", "a b", "[unknown-queue]"),
        ] {
            let error = options(pairs(&[(name, value)]), None, &queue).expect_err("refused");
            assert!(error.to_string().contains(text), "{error}");
        }
    }
}
