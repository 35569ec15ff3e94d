//! Builds a message from a put request by applying the queue's defaults and validating the headers.
//!
//! Puts of applications and of handlers both use this module. The caller checks permissions.

use oncue_core::amqp::{EXCHANGE, OWN_EXPIRY, OWN_PRIORITY, Publication, ROUTING_KEY, USER_ID};
use oncue_core::channel::envelope::TARGET;
use oncue_core::code::Code;
use oncue_core::definition::{Fault, QueueAttributes};
use oncue_core::message::{Header, MAX_PRIORITY, MessageId};
use oncue_core::quantity::{format_millis, format_millis_mixed};
use oncue_core::time::Timestamp;
use oncue_core::unit_of_work::Put;

use super::error::ApiError;
use super::idempotency::key_for;
use super::port::{PutOptions, PutRequest};

/// Marks the detail of a dead letter whose idempotency key was removed. The text is stored, and the
/// checks for duplicates rely on it.
pub const LOST_KEY: &str = "the message's idempotency key was removed";

/// The maximum length of a correlation id, group, content type or idempotency key, in bytes.
pub const MAX_TEXT: usize = 256;

/// The idempotency key prefix that is reserved for imported dead letters.
///
/// Ordinary puts must not use this prefix, for two reasons:
///
/// - The keys contain a digest of the message body. A client could guess a body and confirm the
///   guess by seeing whether its key is a duplicate.
/// - A client that used a key first would make a later import skip that message as a duplicate.
pub const IMPORT_KEY_PREFIX: &str = "oncue-import:";

/// The idempotency key prefix that is reserved for scheduled puts. These keys are predictable. If a
/// client could use one first, the scheduled put would be skipped as a duplicate.
pub(crate) const SCHEDULE_KEY_PREFIX: &str = "oncue.schedule/";

/// The reserved prefix for the fallback idempotency key of a handler's request message. The
/// fallback is used if an unrelated put has already taken the request's normal key.
pub(crate) const REQUEST_KEY_PREFIX: &str = "oncue.request/";

/// The idempotency key prefix that is reserved for messages routed through an exchange, and for
/// resent copies.
///
/// Clients may not use the prefix. A subscriber could otherwise make a publish fail, by causing a
/// key conflict on one of the destination queues.
pub(crate) const COPY_KEY_PREFIX: &str = "oncue.exchange/";

/// Returns the reserved prefix that an idempotency key starts with, if any. Only the queue manager
/// may create keys with these prefixes.
#[must_use]
pub fn reserved_key_prefix(key: &str) -> Option<&'static str> {
    [
        IMPORT_KEY_PREFIX,
        SCHEDULE_KEY_PREFIX,
        REQUEST_KEY_PREFIX,
        COPY_KEY_PREFIX,
    ]
    .into_iter()
    .find(|prefix| key.starts_with(*prefix))
}

/// Returns whether a producer's idempotency key has a valid length and no reserved prefix.
///
/// Callers must check this before they look the key up in the store.
pub(crate) fn is_valid_key(key: &str) -> bool {
    (1..=MAX_TEXT).contains(&key.len()) && reserved_key_prefix(key).is_none()
}

/// Returns the put's idempotency key, or `None` if the key is missing or invalid.
#[inline]
pub(crate) fn valid_key(options: &PutOptions) -> Option<&str> {
    let key = options.idempotency_key.as_deref()?;
    (is_valid_key(key) || is_copy_key(options, key)).then_some(key)
}

fn is_copy_key(options: &PutOptions, key: &str) -> bool {
    options.allows_copy_key && key.starts_with(COPY_KEY_PREFIX) && key.len() <= MAX_TEXT
}

/// The maximum number of properties of one message.
pub const MAX_PROPERTIES: usize = 256;

/// The maximum total size of a message's property names and values, in bytes.
pub const MAX_PROPERTY_BYTES: usize = 64 << 10;

/// The maximum size of a message's AMQP properties, in bytes. It is above the limit for a publish,
/// because dead-lettering adds headers.
const MAX_PUBLICATION_BYTES: usize = 1 << 20;

/// Returns whether a message's AMQP properties are too large to be put.
pub(crate) fn is_oversized(publication: &Publication) -> bool {
    publication.as_stored().len() > MAX_PUBLICATION_BYTES
}

/// The maximum delivery delay (one year), in milliseconds.
pub const MAX_DELAY: u64 = 366 * 24 * 3_600_000;

/// The property of a message that predates a restore or a repair, and has had another id.
pub(crate) const RESTORED: &str = "oncue-restored";

/// Validates a put request and converts it to a store operation.
///
/// An invalid trace context is dropped, because tracing must never make a put fail.
///
/// The properties [`USER_ID`], [`EXCHANGE`], [`ROUTING_KEY`], [`OWN_EXPIRY`], [`OWN_PRIORITY`],
/// `oncue-restored` and `oncue-first-id` are dropped too. Readers trust these values, so a sender
/// must not set them. They cause no error, because the sender may just have copied them from
/// another message.
///
/// # Errors
/// `invalid-message`, listing every invalid option.
pub fn build(
    mut request: PutRequest,
    attributes: &QueueAttributes,
    now: Timestamp,
    id: MessageId,
    put_by: Option<String>,
) -> Result<Put, ApiError> {
    let properties = &mut request.options.properties;
    if !properties.is_empty() {
        let trusted = [
            USER_ID,
            EXCHANGE,
            ROUTING_KEY,
            OWN_EXPIRY,
            OWN_PRIORITY,
            RESTORED,
            super::original_put::FIRST_ID,
        ];
        properties.retain(|(name, _)| !trusted.contains(&name.as_str()));
        super::trace_headers::clean(properties);
    }
    let mut faults = faults(&request.options);
    faults.extend(expires_before_due(&request.options, attributes));
    if !faults.is_empty() {
        return Err(ApiError::with_faults(
            Code::InvalidMessage,
            "the message is not valid",
            faults,
        ));
    }
    // The key must record a non-persistent default too, or it could hide a persistent put.
    let persistent = *(request.options.persistent).get_or_insert(attributes.default_persistent);
    let key = key_for(&request, attributes.idempotency_window, now);
    let PutRequest {
        queue,
        body,
        options,
    } = request;
    let expiry = options.expiry.or(attributes.default_expiry);
    let header = Header {
        id,
        correlation_id: options.correlation_id,
        reply_to: options.reply_to,
        group: options.group,
        group_sequence: options.group_sequence,
        priority: options.priority.unwrap_or(attributes.default_priority),
        persistent,
        content_type: options.content_type,
        properties: options.properties,
        put_time: now,
        expires: expiry.map(|millis| now.after(millis)),
        hop_count: 0,
        put_by,
        size: body.len() as u64,
        amqp: options.amqp,
    };
    let due = options
        .delay
        .filter(|delay| *delay > 0)
        .map(|delay| now.after(delay));
    Ok(Put {
        queue,
        header,
        body,
        due,
        dead_letter: None,
        key,
        max_depth: None,
    })
}

/// Returns whether the queue's current attributes forbid the put, for example because the body is
/// too large.
///
/// Before rejecting the put, the caller must check whether it is a retry. A retry must get its
/// original result, even if the attributes have changed since.
pub(crate) fn is_refused_by(request: &PutRequest, attributes: &QueueAttributes) -> bool {
    !attributes.put
        || request.body.len() as u64 > attributes.max_message_length
        || expires_before_due(&request.options, attributes).is_some()
}

/// Returns a validation error if the message would expire before its delay ends.
fn expires_before_due(options: &PutOptions, attributes: &QueueAttributes) -> Option<Fault> {
    let delay = options.delay.filter(|delay| *delay > 0)?;
    let expiry = options.expiry.or(attributes.default_expiry)?;
    (delay >= expiry).then(|| {
        let (delay, expiry) = (format_millis(delay), format_millis(expiry));
        let cause = match options.expiry {
            Some(_) => format!(
                "the message would expire {expiry} after the put, before it can be delivered"
            ),
            // The value is left out, because a publisher may have no right to see the queue.
            None => "the message would expire before it is delivered. The put sets no expiry, so \
                the queue's default-expiry applies, counted from the time of the put"
                .to_owned(),
        };
        let message = format!("is {delay}, but {cause}; give an expiry longer than the delay");
        Fault::new("delay", message)
    })
}

/// Returns the total size of the property names and values, in bytes.
pub(crate) fn property_bytes(properties: &[(String, String)]) -> u64 {
    let lengths = properties
        .iter()
        .map(|(name, value)| name.len() + value.len());
    lengths.sum::<usize>() as u64
}

/// Returns all validation errors in the options that do not depend on the queue.
#[must_use]
pub fn faults(options: &PutOptions) -> Vec<Fault> {
    let mut faults = Vec::new();
    let mut fault = |name: &str, message: String| {
        faults.push(Fault {
            path: vec![name.to_owned()],
            message,
        });
    };
    let texts = [
        ("correlation-id", &options.correlation_id),
        ("group", &options.group),
        ("content-type", &options.content_type),
        ("idempotency-key", &options.idempotency_key),
    ];
    for (name, text) in texts {
        let Some(text) = text else { continue };
        if text.is_empty() || text.len() > MAX_TEXT {
            fault(
                name,
                format!(
                    "has {length} bytes; 1 to {MAX_TEXT} are allowed",
                    length = text.len()
                ),
            );
        }
    }
    if let Some(key) = &options.idempotency_key
        && let Some(prefix) = reserved_key_prefix(key)
        && !is_copy_key(options, key)
    {
        fault(
            "idempotency-key",
            format!("starts with \"{prefix}\", which is reserved; use another key"),
        );
    }
    if let Some(priority) = options.priority.filter(|priority| *priority > MAX_PRIORITY) {
        fault(
            "priority",
            format!("is {priority}; 0 to {MAX_PRIORITY} are allowed"),
        );
    }
    if let Some(delay) = options.delay.filter(|delay| *delay > MAX_DELAY) {
        fault(
            "delay",
            format!(
                "is {}; at most {} is allowed",
                format_millis_mixed(delay),
                format_millis_mixed(MAX_DELAY)
            ),
        );
    }
    if options.amqp.as_ref().is_some_and(is_oversized) {
        let message = format!(
            "(the AMQP properties and headers) is too large; at most \
            {MAX_PUBLICATION_BYTES} bytes are allowed"
        );
        fault("amqp", message);
    }
    check_properties(options, fault);
    faults
}

/// Reports each limit that a message's properties violate.
fn check_properties(options: &PutOptions, mut fault: impl FnMut(&str, String)) {
    // Trace properties are not counted. They have their own limits, and the host may have added
    // them.
    let own = |(name, _): &&(String, String)| !super::trace_headers::is_ours(name);
    let count = options.properties.iter().filter(own).count();
    if count > MAX_PROPERTIES {
        fault(
            "properties",
            format!("has {count} entries; at most {MAX_PROPERTIES} are allowed"),
        );
    }
    let bytes: usize = options
        .properties
        .iter()
        .filter(own)
        .map(|(n, v)| n.len() + v.len())
        .sum();
    if bytes > MAX_PROPERTY_BYTES {
        fault(
            "properties",
            format!("has a total size of {bytes} bytes; at most {MAX_PROPERTY_BYTES} are allowed"),
        );
    }
    let mut names = options.properties.iter().map(|(name, _)| name.as_str());
    match names.find(|name| ["", TARGET].contains(name)) {
        Some("") => fault(
            "properties",
            "has a property with an empty name; give it a name".to_owned(),
        ),
        Some(_) => fault("properties", format!("{TARGET} is reserved; remove it")),
        None => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_producer_may_use_the_key_of_an_import_a_schedule_or_a_request() {
        for (key, is_valid) in [
            ("oncue-import:1", false),
            ("oncue.schedule/1800000000000", false),
            ("oncue.request/7/1/charge", false),
            ("oncue.exchange/00", false),
            ("my-oncue-import:1", true),
        ] {
            let options = PutOptions {
                idempotency_key: Some(key.to_owned()),
                ..PutOptions::default()
            };
            assert_eq!(is_valid_key(key), is_valid, "{key}");
            assert_eq!(faults(&options).is_empty(), is_valid, "{key}");
        }
    }

    #[test]
    fn a_sender_cannot_claim_an_amqp_user_id_or_route() {
        let pair = |name: &str| (name.to_owned(), "admin".to_owned());
        let request = PutRequest {
            queue: oncue_core::names::QueueName::replies(),
            body: bytes::Bytes::new(),
            options: PutOptions {
                properties: [USER_ID, EXCHANGE, ROUTING_KEY, "role"].map(pair).to_vec(),
                ..PutOptions::default()
            },
        };
        let id = "000000010000000000000002".parse().expect("an id");
        let put = build(request, &QueueAttributes::default(), Timestamp(0), id, None);
        assert_eq!(put.expect("valid").header.properties, [pair("role")]);
    }

    #[test]
    fn a_trace_context_counts_among_no_properties() {
        let named = |number: usize| (format!("p{number}"), String::new());
        let mut options = PutOptions {
            properties: (0..MAX_PROPERTIES).map(named).collect(),
            ..PutOptions::default()
        };
        let context = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";
        let context = ("traceparent".to_owned(), context.to_owned());
        options.properties.push(context);
        assert_eq!(faults(&options).len(), 0);
        options.properties.push(named(MAX_PROPERTIES));
        assert_eq!(faults(&options).len(), 1);
    }

    #[test]
    fn every_fault_of_the_options_is_named_at_once() {
        let options = PutOptions {
            correlation_id: Some("x".repeat(300)),
            group: Some(String::new()),
            priority: Some(10),
            delay: Some(MAX_DELAY + 1),
            properties: vec![(String::new(), "y".repeat(MAX_PROPERTY_BYTES + 1))],
            ..PutOptions::default()
        };
        let named: Vec<String> = faults(&options).into_iter().flat_map(|f| f.path).collect();
        assert_eq!(
            named,
            [
                "correlation-id",
                "group",
                "priority",
                "delay",
                "properties",
                "properties"
            ]
        );
    }
}
