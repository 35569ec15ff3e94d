//! Parses the fields of a put from headers or JSON into [`PutOptions`].
//!
//! A header's name is the JSON field's name with the prefix `oncue-`, except for `content-type` and
//! `idempotency-key`. Headers that belong only in responses are rejected.

use std::str::FromStr;

use axum::http::HeaderMap;
use oncue_core::definition::{Fault, Raw, nearest};
use oncue_core::message::MAX_PRIORITY;
use oncue_core::names::QueueName;
use oncue_core::time::Millis;
use oncue_core::trace;
use oncue_manager::contract::port::PutOptions;
use oncue_manager::contract::put::reserved_key_prefix;

use super::fields::{Faults, integer, join, millis, millis_or_never, shown, text};
use super::text::decode;
use super::{NON_PERSISTENT, PERSISTENT, cloud_event, header, property_headers};

/// The JSON names of a put's fields.
pub(crate) const FIELDS: [&str; 10] = [
    "correlation-id",
    "reply-to",
    "group",
    "group-sequence",
    "priority",
    "persistence",
    "expiry",
    "delay",
    "idempotency-key",
    "content-type",
];

/// The value that represents a message expiry of `never`. Unlike an omitted expiry, it overrides
/// the queue's `default-expiry`.
const NEVER: Millis = Millis::MAX;

/// Parses one field of a put into `options`.
///
/// # Errors
/// Returns a message that states the problem and the fix, without the field's name.
pub fn set(options: &mut PutOptions, field: &str, raw: &Raw) -> Result<(), String> {
    match field {
        "correlation-id" => options.correlation_id = Some(text(raw)?.to_owned()),
        "reply-to" => options.reply_to = Some(queue_name(raw)?),
        "group" => options.group = Some(text(raw)?.to_owned()),
        "group-sequence" => {
            options.group_sequence = Some(integer(raw, 0, u64::from(u32::MAX))?);
        }
        "priority" => options.priority = Some(integer(raw, 0, u64::from(MAX_PRIORITY))?),
        "persistence" => options.persistent = Some(persistence(raw)?),
        "expiry" => options.expiry = Some(millis_or_never(raw)?.unwrap_or(NEVER)),
        "delay" => options.delay = Some(millis(raw)?),
        "idempotency-key" => options.idempotency_key = Some(idempotency_key(raw)?.to_owned()),
        "content-type" => options.content_type = Some(text(raw)?.to_owned()),
        _ => return Err("is not a field of a message; remove it".to_owned()),
    }
    Ok(())
}

/// Parses an idempotency key. Reserved keys are rejected here so that the error is reported
/// together with the request's other validation errors.
fn idempotency_key(raw: &Raw) -> Result<&str, String> {
    let key = text(raw)?;
    if let Some(prefix) = reserved_key_prefix(key) {
        return Err(format!(
            "starts with \"{prefix}\", which is reserved; use another key"
        ));
    }
    Ok(key)
}

/// Reads a queue's name.
pub(crate) fn queue_name(raw: &Raw) -> Result<QueueName, String> {
    let name = text(raw)?;
    QueueName::from_str(name).map_err(|error| format!("is {}, which {}", shown(raw), error.fact()))
}

fn persistence(raw: &Raw) -> Result<bool, String> {
    match raw {
        Raw::Text(word) if word == PERSISTENT => Ok(true),
        Raw::Text(word) if word == NON_PERSISTENT => Ok(false),
        _ => Err(format!(
            "is {}; use \"{PERSISTENT}\" or \"{NON_PERSISTENT}\"",
            shown(raw)
        )),
    }
}

/// Parses message properties into `options`, from a JSON object whose values are strings or lists
/// of strings.
///
/// `room` is the remaining memory budget in bytes. It is needed because each value in a list gets
/// its own copy of the property's name, so a small request could expand to gigabytes.
pub(crate) fn set_properties(
    options: &mut PutOptions,
    raw: &Raw,
    path: &str,
    room: &mut usize,
    faults: &mut Faults,
) {
    let Raw::Table(entries) = raw else {
        faults.add(
            path,
            format!("is {value}; use an object of strings", value = shown(raw)),
        );
        return;
    };
    for (name, value) in entries {
        let values = match value {
            Raw::List(values) => values.as_slice(),
            one => std::slice::from_ref(one),
        };
        for value in values {
            let Some(left) = room.checked_sub(name.len() + size_of::<(String, String)>()) else {
                faults.add(
                    path,
                    "exceed the size limit for one request; send fewer properties, or shorten \
                     their names (a name counts once for each of its values)",
                );
                return;
            };
            *room = left;
            match text(value) {
                Ok(value) => options.properties.push((name.clone(), value.to_owned())),
                Err(message) => faults.add(&join(path, name), message),
            }
        }
    }
}

/// Reads the headers of a put. Other HTTP headers, without the prefix `oncue-` or `ce-`, are
/// ignored.
///
/// # Errors
/// Returns all validation errors, each under its header's name.
pub(crate) fn from_headers(headers: &HeaderMap) -> Result<PutOptions, Vec<Fault>> {
    let mut options = PutOptions::default();
    let mut faults = Faults::default();
    for name in headers.keys() {
        let values = headers.get_all(name);
        let name = name.as_str();
        if let Some(property) = name.strip_prefix(header::PROPERTY_PREFIX) {
            let property = faults.keep(name, decode(property.as_bytes()));
            for value in values {
                let value = faults.keep(name, decode(value.as_bytes()));
                options.properties.extend(property.clone().zip(value));
            }
            continue;
        }
        if name == header::PROPERTIES {
            for value in values {
                let unpacked = faults.keep(name, property_headers::unpack(value));
                options.properties.extend(unpacked.into_iter().flatten());
            }
            continue;
        }
        if name == trace::PARENT || name == trace::STATE {
            // Not validated here, because the manager drops an invalid trace context.
            let texts: Vec<&str> = values.iter().filter_map(|it| it.to_str().ok()).collect();
            let given = (name.to_owned(), texts.join(","));
            options.properties.push(given);
            continue;
        }
        // Stored as a property, because in a response this header makes clients decompress the
        // body.
        if name == "content-encoding" && !headers.contains_key("oncue-property-content-encoding") {
            let codings = values.iter().filter_map(|value| value.to_str().ok());
            let codings = codings.filter(|coding| !coding.eq_ignore_ascii_case("identity"));
            options
                .properties
                .extend(codings.map(|coding| (name.to_owned(), coding.to_owned())));
            continue;
        }
        if name == header::REPEAT_ONLY {
            options.is_repeat_only = true;
            continue;
        }
        let Some(field) = field_of(name, &mut faults) else {
            continue;
        };
        let mut values = values.iter();
        let first = values.next().map(|value| decode(value.as_bytes()));
        if values.next().is_some() {
            faults.add(name, "is given twice; remove one");
        } else if let Some(value) = first.and_then(|value| faults.keep(name, value)) {
            let read = set(&mut options, field, &Raw::Text(value));
            faults.keep(name, read);
        }
    }
    cloud_event::from_headers(headers, &mut options, &mut faults);
    faults.finish(options)
}

/// Writes a put's options as the headers that [`from_headers`] reads.
pub(crate) fn to_headers(options: &PutOptions) -> HeaderMap {
    let time = |time: Millis| match time {
        NEVER => "never".to_owned(),
        time => format!("{time}ms"),
    };
    let word = |persistent| {
        if persistent {
            PERSISTENT
        } else {
            NON_PERSISTENT
        }
        .to_owned()
    };
    let fields = [
        ("oncue-correlation-id", options.correlation_id.clone()),
        (
            "oncue-reply-to",
            options.reply_to.as_ref().map(ToString::to_string),
        ),
        ("oncue-group", options.group.clone()),
        (
            "oncue-group-sequence",
            options.group_sequence.map(|it| it.to_string()),
        ),
        ("oncue-priority", options.priority.map(|it| it.to_string())),
        ("oncue-persistence", options.persistent.map(word)),
        ("oncue-expiry", options.expiry.map(time)),
        ("oncue-delay", options.delay.map(time)),
        ("idempotency-key", options.idempotency_key.clone()),
        ("content-type", options.content_type.clone()),
    ];
    let mut headers = HeaderMap::new();
    for (name, value) in fields {
        if let Some(value) = value {
            headers.insert(name, super::text::encode(&value));
        }
    }
    property_headers::add_packed(&mut headers, &options.properties);
    headers
}

/// Maps an HTTP header name to the message option that it sets, such as `oncue-priority` to
/// `priority`. An unknown `oncue-` header adds an error to `faults`.
fn field_of(name: &str, faults: &mut Faults) -> Option<&'static str> {
    let written = match name {
        "idempotency-key" => return Some("idempotency-key"),
        "content-type" => return Some("content-type"),
        header::REQUEST_ID => return None,
        _ => name.strip_prefix(header::PREFIX)?,
    };
    let known = FIELDS.iter().find(|field| **field == written).copied();
    if known.is_none_or(|field| header::of(field) != name) {
        faults.add(name, unknown_header(name));
        return None;
    }
    known
}

fn unknown_header(name: &str) -> String {
    if name == header::ID {
        let hint = "omit this header, and use idempotency-key to make retries safe";
        return format!("is set by the queue manager; {hint}");
    }
    if header::RESPONSE_ONLY.contains(&name) {
        return "is only valid in responses; leave it out".to_owned();
    }
    let names: Vec<String> = FIELDS.iter().map(|field| header::of(field)).collect();
    let bare = name
        .strip_prefix(header::PREFIX)
        .filter(|bare| names.iter().any(|n| n == bare));
    match bare.or_else(|| nearest(name, names.iter().map(String::as_str))) {
        Some(meant) => format!("is not a valid header for a put; did you mean \"{meant}\"?"),
        None => format!(
            "is not a valid header for a put. For a custom property, use the prefix \
             \"oncue-property-\". The other valid headers are {headers}",
            headers = names.join(", ")
        ),
    }
}

#[cfg(test)]
mod tests {
    use axum::http::{HeaderName, HeaderValue};

    use super::*;

    #[test]
    fn the_options_of_a_put_survive_their_way_to_the_home() {
        let text = || Some(" ä%&= ".to_owned());
        let options = PutOptions {
            correlation_id: text(),
            reply_to: QueueName::new("a@b").ok(),
            group: text(),
            group_sequence: Some(3),
            priority: Some(7),
            persistent: Some(false),
            content_type: Some("text/plain".to_owned()),
            properties: ["Z", "a b", "Z"]
                .map(|name| (name.to_owned(), "ä+&=".to_owned()))
                .into(),
            delay: Some(1_500),
            expiry: Some(NEVER),
            idempotency_key: text(),
            restarts_hops: false,
            inherits_expiry: false,
            is_repeat_only: false,
            allows_copy_key: false,
            is_edited_copy: false,
            copied_from: None,
            amqp: None,
        };
        let read = from_headers(&to_headers(&options)).expect("options");
        assert_eq!(format!("{read:?}"), format!("{options:?}"));
    }

    fn headers(lines: &[(&str, &str)]) -> HeaderMap {
        let mut map = HeaderMap::new();
        for (name, value) in lines {
            let name = HeaderName::from_bytes(name.as_bytes()).expect("a header name");
            map.append(
                name,
                HeaderValue::from_bytes(value.as_bytes()).expect("a value"),
            );
        }
        map
    }

    #[test]
    fn every_field_is_read_from_its_header() {
        let options = from_headers(&headers(&[
            ("oncue-correlation-id", "c 1%25"),
            ("oncue-reply-to", "replies"),
            ("oncue-group", "g"),
            ("oncue-group-sequence", "7"),
            ("oncue-priority", "9"),
            ("oncue-persistence", "non-persistent"),
            ("oncue-expiry", "10m"),
            ("oncue-delay", "5s"),
            ("idempotency-key", "k"),
            ("content-type", "text/plain"),
            ("oncue-property-region", "eu"),
            ("Oncue-Property-%52ow", "Größe"),
            ("oncue-property-region", "us"),
            ("oncue-request-id", "r-1"),
            ("user-agent", "curl"),
        ]))
        .expect("no faults");
        assert_eq!(options.correlation_id.as_deref(), Some("c 1%"));
        assert_eq!(
            options.reply_to.as_ref().map(QueueName::as_str),
            Some("replies")
        );
        assert_eq!(options.group.as_deref(), Some("g"));
        assert_eq!(options.group_sequence, Some(7));
        assert_eq!(options.priority, Some(9));
        assert_eq!(options.persistent, Some(false));
        assert_eq!(options.expiry, Some(600_000));
        assert_eq!(options.delay, Some(5_000));
        assert_eq!(options.idempotency_key.as_deref(), Some("k"));
        assert_eq!(options.content_type.as_deref(), Some("text/plain"));
        let mut properties = options.properties;
        properties.sort();
        let wanted = [("Row", "Größe"), ("region", "eu"), ("region", "us")];
        assert_eq!(
            properties,
            wanted.map(|(n, v)| (n.to_owned(), v.to_owned()))
        );
    }

    #[test]
    fn all_faults_of_the_headers_are_listed() {
        let faults = from_headers(&headers(&[
            ("oncue-priority", "12"),
            ("oncue-prority", "1"),
            ("oncue-expiry", "10"),
            ("oncue-id", "00c0ffee0000000000000042"),
            ("oncue-put-time", "1"),
            ("oncue-reply-to", "a b"),
            ("oncue-group", "a"),
            ("oncue-group", "b"),
            ("oncue-idempotency-key", "k"),
        ]))
        .expect_err("faults");
        let mut texts: Vec<String> = faults.iter().map(ToString::to_string).collect();
        texts.sort();
        let wanted = [
            "\"oncue-expiry\" is \"10\", which has no unit",
            "\"oncue-group\" is given twice",
            "\"oncue-id\" is set by the queue manager",
            "\"oncue-idempotency-key\" is not a valid header for a put; did you mean \
             \"idempotency-key\"?",
            "\"oncue-priority\" is \"12\"; use a whole number from 0 to 9",
            "\"oncue-prority\" is not a valid header for a put; did you mean \"oncue-priority\"?",
            "\"oncue-put-time\" is only valid in responses",
            "\"oncue-reply-to\" is \"a b\", which has ' ' at position 2",
        ];
        assert_eq!(texts.len(), wanted.len(), "{texts:#?}");
        for (text, wanted) in texts.iter().zip(wanted) {
            assert!(text.starts_with(wanted), "{text}, wanted {wanted}");
        }
    }

    #[test]
    fn a_trace_context_is_a_property() {
        let options = from_headers(&headers(&[
            ("traceparent", "00-x"),
            ("tracestate", "a=1"),
            ("tracestate", "b=2"),
        ]))
        .expect("no faults");
        let mut properties = options.properties;
        properties.sort();
        let wanted = [("traceparent", "00-x"), ("tracestate", "a=1,b=2")];
        assert_eq!(
            properties,
            wanted.map(|(n, v)| (n.to_owned(), v.to_owned()))
        );
    }

    #[test]
    fn never_wins_over_the_default_expiry() {
        let options = from_headers(&headers(&[("oncue-expiry", "never")])).expect("no faults");
        assert_eq!(options.expiry, Some(Millis::MAX));
    }
}
