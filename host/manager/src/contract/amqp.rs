//! Converts the properties of an AMQP publish to the options of a put.
//!
//! The opposite direction is [`for_consumer`].

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use oncue_core::amqp::names::MAX_AMQP_NAME;
use oncue_core::amqp::{
    BCC, CC, DELAY, FieldValue, IDEMPOTENCY_KEY, MAX_EXPIRATION, Properties, Publication, RawValue,
    correlation_bytes, correlation_text,
};
use oncue_core::channel::envelope;
use oncue_core::code::Code;
use oncue_core::message::{Header, MAX_PRIORITY};
use oncue_core::names::QueueName;
use oncue_core::time::Millis;

use super::error::ApiError;
use super::port::PutOptions;
use super::put::MAX_TEXT;
use super::trace_headers;

/// The delivery mode of a persistent message.
const PERSISTENT: u8 = 2;

/// The AMQP header name to use for an application property named [`CC`].
///
/// AMQP reserves the `CC` header for an array of routing keys. A message with a string in that
/// header would be rejected if a consumer republished it. [`BCC`] is renamed for the same reason.
const CC_PROPERTY: &str = "oncue-property-CC";
const BCC_PROPERTY: &str = "oncue-property-BCC";

/// Returns the exchange, routing key and AMQP properties for delivering a message to a consumer of
/// `queue`.
#[inline]
#[must_use]
pub fn for_consumer(header: &Header, queue: &QueueName) -> Publication {
    // Consumers often retry a message by republishing it unchanged, so headers that would break
    // such a publish are renamed or removed. For example, `CC` and `BCC` must be arrays, not
    // strings.
    let mut header = Cow::Borrowed(header);
    if header
        .properties
        .iter()
        .any(|(name, _)| envelope::is_private(name))
    {
        envelope::redact(header.to_mut());
    }
    let mut publication = Publication::of(&header, queue);
    for (name, value) in &header.properties {
        let renamed = match name.as_str() {
            CC => CC_PROPERTY,
            BCC => BCC_PROPERTY,
            _ => continue,
        };
        let keys = publication.header(name);
        let keys = keys.filter(|it| matches!(it, FieldValue::Array(_)));
        let text = Some(FieldValue::from(value.as_str()));
        publication = publication.with_headers(&[(name.as_str(), keys), (renamed, text)]);
    }
    publication.for_consumer()
}

/// Converts the metadata of an AMQP `basic.publish` to put options. The options also hold the
/// original metadata, so that AMQP consumers receive it unchanged.
///
/// A priority above 9 becomes 9. If the priority or the delivery mode is missing, the queue's
/// default applies.
///
/// # Errors
/// `invalid-message` if:
///
/// - The expiration is invalid.
/// - A header that sets a put option has an invalid value.
/// - The encoded correlation id is too long.
pub fn options_of(publication: Publication) -> Result<PutOptions, ApiError> {
    let properties = publication.properties();
    let correlation_id = properties.correlation_id.filter(|id| !id.is_empty());
    let mut options = PutOptions {
        correlation_id: correlation_id.map(correlation).transpose()?,
        reply_to: text(properties.reply_to).and_then(QueueName::from_amqp_address),
        priority: properties.priority.map(|it| it.min(MAX_PRIORITY)),
        persistent: match properties.delivery_mode {
            None | Some(0) => None,
            Some(mode) => Some(mode == PERSISTENT),
        },
        content_type: text(properties.content_type).map(str::to_owned),
        expiry: properties.expiration.map(expiration).transpose()?,
        ..PutOptions::default()
    };
    for (name, value) in properties.headers.unwrap_or_default().entries() {
        if let [b'o' | b't', ..] = name {
            apply_header(&mut options, str::from_utf8(name).unwrap_or(""), value)?;
        }
    }
    options.amqp = Some(publication);
    Ok(options)
}

fn text(bytes: Option<&[u8]>) -> Option<&str> {
    str::from_utf8(bytes?).ok().filter(|text| !text.is_empty())
}

fn correlation(id: &[u8]) -> Result<String, ApiError> {
    let encoded = correlation_text(id);
    if encoded.len() <= MAX_TEXT {
        return Ok(encoded);
    }
    let text = format!(
        "the binary correlation id of {bytes} bytes is stored as hexadecimal text of {length} \
         bytes, but at most {MAX_TEXT} are allowed; use a shorter id, or plain UTF-8 text",
        bytes = id.len(),
        length = encoded.len()
    );
    Err(ApiError::new(Code::InvalidMessage, text))
}

fn expiration(digits: &[u8]) -> Result<Millis, ApiError> {
    let millis = text(Some(digits)).and_then(|text| text.parse().ok());
    millis.filter(|it| *it <= MAX_EXPIRATION).ok_or_else(|| {
        let text = format!(
            "invalid expiration '{expiration}' for message; give 0 to {MAX_EXPIRATION} \
             milliseconds",
            expiration = digits.escape_ascii()
        );
        ApiError::new(Code::InvalidMessage, text)
    })
}

/// Returns the time to live that a message's publisher gave it, in milliseconds.
pub(crate) fn own_expiry(publication: &Publication) -> Option<Millis> {
    expiration(publication.properties().expiration?).ok()
}

/// Applies a header that sets an option of the put, or that carries a trace context.
fn apply_header(options: &mut PutOptions, name: &str, value: RawValue<'_>) -> Result<(), ApiError> {
    let invalid = |wanted: &str| {
        let text = format!("header \"{name}\" has an invalid value; give {wanted}");
        ApiError::new(Code::InvalidMessage, text)
    };
    let text = || value.text().ok_or_else(|| invalid("a string"));
    match name {
        "oncue-group" => options.group = Some(text()?),
        CC_PROPERTY => options.properties.push((CC.to_owned(), text()?)),
        BCC_PROPERTY => options.properties.push((BCC.to_owned(), text()?)),
        IDEMPOTENCY_KEY => options.idempotency_key = Some(text()?),
        "oncue-group-sequence" => {
            let number = value.text().and_then(|text| text.parse().ok());
            options.group_sequence = Some(number.ok_or_else(|| invalid("a 32-bit number"))?);
        }
        DELAY => {
            let millis = value.text().and_then(|text| text.parse().ok());
            options.delay = Some(millis.ok_or_else(|| invalid("a number of milliseconds"))?);
        }
        _ if trace_headers::is_ours(name) => {
            let property = value.as_str().map(|it| (name.to_owned(), it.to_owned()));
            options.properties.extend(property);
        }
        _ => {}
    }
    Ok(())
}

/// Returns the AMQP metadata for a copy of a message that a handler or an operator sends. The copy
/// has no `user-id` and no obsolete routing keys.
pub(crate) fn forwarded(original: &Publication) -> Publication {
    // The `user-id` is removed because the copy does not come from the original publisher.
    let properties = original.properties();
    let copy = match properties.user_id {
        None => original.clone(),
        Some(_) => original.with_properties(&Properties {
            user_id: None,
            ..properties
        }),
    };
    without_replaced_keys(copy)
}

/// Removes the `CC` and `BCC` headers from a copy of a dead letter, if dead-lettering has replaced
/// the message's routing keys.
fn without_replaced_keys(copy: Publication) -> Publication {
    // Dead-lettering keeps the old `CC` keys, and sets an empty `BCC` header to mark them as
    // obsolete. That marker is not honored for a copy, which would be routed by the old keys.
    let is_marked = copy.header(BCC) == Some(FieldValue::Array(Vec::new()));
    match is_marked && copy.header("x-death").is_some() {
        true => copy.with_headers(&[(CC, None), (BCC, None)]),
        false => copy,
    }
}

/// Returns whether the `CC` or `BCC` header has a key other than the message's routing key.
#[must_use]
pub fn has_extra_keys(sent: &Publication) -> bool {
    let keys = sent.all_routing_keys();
    keys.iter().any(|key| key != sent.routing_key())
}

/// Returns a message's AMQP metadata for an export, without the confidential routing keys in `BCC`
/// and the idempotency key.
#[must_use]
pub fn for_export(stored: &Publication) -> Publication {
    // Dead-lettering sets an empty `BCC` header as a marker when it replaces the routing keys. Keep
    // the marker, so that `restore` drops the obsolete `CC` keys.
    let mut copy = stored.clone().without_bcc();
    if copy.header(IDEMPOTENCY_KEY).is_some() {
        copy = copy.with_headers(&[(IDEMPOTENCY_KEY, None)]);
    }
    match stored.header(BCC) {
        Some(FieldValue::Array(keys)) if keys.is_empty() => {
            copy.with_headers(&[(BCC, Some(FieldValue::Array(keys)))])
        }
        _ => copy,
    }
}

/// Sets `options.amqp` from the AMQP metadata in an export file, when a message is imported.
pub fn restore(options: &mut PutOptions, exported: &Publication) {
    // The export file also lists the AMQP metadata as ordinary message properties. Remove those
    // copies from `options.properties`.
    let publication = forwarded(exported).without_bcc();
    let derived: BTreeSet<_> = publication.text_properties().into_iter().collect();
    let is_own = |it: &(String, String)| trace_headers::is_ours(&it.0) || !derived.contains(it);
    options.properties.retain(is_own);
    options.amqp = Some(publication);
}

/// Applies an operator's edits to the AMQP metadata of a resent message. `edits` has the fields to
/// replace, and `unset` names the properties to remove.
pub(crate) fn resent(original: &Publication, edits: &PutOptions, unset: &[String]) -> Publication {
    // AMQP consumers read this metadata, whereas handlers read the message's header. Both must show
    // the edits.
    fn replaced<'a>(new: Option<&'a [u8]>, old: Option<&'a [u8]>) -> Option<&'a [u8]> {
        new.or(old).filter(|it| it.len() <= MAX_AMQP_NAME)
    }

    if !original.has_properties() {
        return original.clone();
    }
    let old = original.properties();
    let content_type = edits.content_type.as_deref().map(str::as_bytes);
    let correlation_id = edits.correlation_id.as_deref().map(correlation_bytes);
    let reply_to = edits.reply_to.as_ref().map(QueueName::to_amqp);
    let expiration = edits.expiry.filter(|it| *it <= MAX_EXPIRATION);
    let expiration = expiration.map(|millis| millis.to_string());
    let delivery_mode = edits.persistent.map(|it| 1 + u8::from(it));
    let copy = original.with_properties(&Properties {
        content_type: replaced(content_type, old.content_type),
        correlation_id: replaced(correlation_id.as_deref(), old.correlation_id),
        reply_to: replaced(reply_to.as_deref().map(str::as_bytes), old.reply_to),
        priority: edits.priority.or(old.priority),
        delivery_mode: delivery_mode.or(old.delivery_mode),
        expiration: expiration.as_deref().map(str::as_bytes),
        user_id: None,
        ..old
    });
    let mut changes: BTreeMap<_, _> = unset.iter().map(|name| (name.as_str(), None)).collect();
    changes.extend(
        edits
            .properties
            .iter()
            .map(|(name, it)| (name.as_str(), Some(it.as_str()))),
    );
    // A consumer that publishes the copy again must not return it to its old group.
    let sequence = edits.group_sequence.map(|it| it.to_string());
    let group = [
        ("oncue-group", edits.group.as_deref()),
        ("oncue-group-sequence", sequence.as_deref()),
    ];
    let edited = group.into_iter().filter(|(_, value)| value.is_some());
    let headers = Vec::from_iter(edited.map(|(name, value)| (name, value.map(FieldValue::from))));
    without_replaced_keys(copy)
        .with_text_properties(&changes)
        .with_headers(&headers)
}
