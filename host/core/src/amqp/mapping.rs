//! Shows a message that came from one protocol to the consumers of another.
//!
//! Both directions are computed when the message is read, so nothing is stored twice.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt::Write as _;

use super::cursor::{MAX_SHORT, put_short};
use super::properties::Properties;
use super::publication::Publication;
use super::table::TableRef;
use super::value::{FieldValue, write_string};
use crate::message::Header;
use crate::names::QueueName;
use crate::time::Millis;

/// The longest expiration that RabbitMQ accepts (ten years), in milliseconds.
pub const MAX_EXPIRATION: Millis = 315_360_000_000;

/// The property that shows the exchange to which a message was published.
pub const EXCHANGE: &str = "amqp-exchange";

/// The property that shows the routing key with which a message was published.
pub const ROUTING_KEY: &str = "amqp-routing-key";

const CONTENT_ENCODING: &str = "amqp-content-encoding";
const MESSAGE_ID: &str = "amqp-message-id";
const TIMESTAMP: &str = "amqp-timestamp";
const TYPE: &str = "amqp-type";
const APP_ID: &str = "amqp-app-id";

/// The property that shows the authenticated `user-id` of an AMQP publisher.
pub const USER_ID: &str = "amqp-user-id";

/// The internal message property that keeps the sender's time to live when the queue's
/// `x-message-ttl` shortens it. A copy of the message on another queue inherits the sender's value.
///
/// The format is `<message id> <milliseconds>`. The property is ignored if the id belongs to a
/// different message.
pub const OWN_EXPIRY: &str = "oncue-own-expiry";

/// The internal message property that keeps the sender's priority when a queue changes it, for
/// example to fit `x-max-priority`.
///
/// It is not needed if the message was published over AMQP with a priority, because the AMQP
/// metadata is kept unchanged.
pub const OWN_PRIORITY: &str = "oncue-own-priority";

/// The prefix of a correlation id that is not UTF-8. Its bytes follow in hexadecimal.
const BINARY: &str = "amqp-hex:";

/// The maximum number of AMQP headers per message that handlers and HTTP clients can see. Any
/// further headers are hidden from them.
///
/// This matches the limit on the number of properties in a put.
const MAX_SHOWN: usize = 256;

/// Returns whether the property `name` stands for a standard AMQP field, such as the routing key or
/// `app-id`, rather than for a custom header.
fn is_derived_property(name: &str) -> bool {
    const ALL: [&str; 8] = [
        EXCHANGE,
        ROUTING_KEY,
        CONTENT_ENCODING,
        MESSAGE_ID,
        TIMESTAMP,
        TYPE,
        USER_ID,
        APP_ID,
    ];
    ALL.contains(&name)
}

/// Returns whether a message property says that the body is compressed, or otherwise encoded so
/// that plain text cannot replace it.
#[must_use]
pub fn is_compression(name: &str, value: &str) -> bool {
    const PLAIN: [&str; 5] = ["", "identity", "binary", "utf-8", "utf8"];
    // An HTTP put stores the encoding under the name of its header.
    [CONTENT_ENCODING, "content-encoding"].contains(&name)
        && !PLAIN.iter().any(|it| it.eq_ignore_ascii_case(value))
}

/// Checks that a user may set the message property `name`.
///
/// # Errors
/// Returns the error text if only the host sets that property.
pub fn check_settable(name: &str) -> Result<(), String> {
    if ![EXCHANGE, ROUTING_KEY, USER_ID].contains(&name) {
        return Ok(());
    }
    Err(format!(
        "cannot set or change \"{name}\", because that property records how the message was \
         published; leave it out, or publish a new message"
    ))
}

/// Returns a message's properties as the name-value pairs that handlers and HTTP clients see.
///
/// For a message that was published to an exchange, the result also includes:
///
/// - the exchange and the routing key;
/// - the AMQP headers with scalar values;
/// - the AMQP basic properties that have no field in [`Header`].
///
/// The internal properties [`OWN_EXPIRY`] and [`OWN_PRIORITY`] are never included.
#[inline]
#[must_use]
pub fn text_properties(header: &Header) -> Cow<'_, [(String, String)]> {
    let mut shown = match &header.amqp {
        None => Cow::Borrowed(header.properties.as_slice()),
        Some(publication) => Cow::Owned(merged(&header.properties, publication)),
    };
    let is_internal = |name: &str| name == OWN_EXPIRY || name == OWN_PRIORITY;
    if header.properties.iter().any(|(name, _)| is_internal(name)) {
        shown.to_mut().retain(|(name, _)| !is_internal(name));
    }
    shown
}

#[cold]
fn merged(own: &[(String, String)], publication: &Publication) -> Vec<(String, String)> {
    let mut all = own.to_vec();
    if !publication.exchange().is_empty() {
        // An older version may have stored copies of these two.
        all.retain(|(name, _)| name != EXCHANGE && name != ROUTING_KEY);
        all.push((EXCHANGE.to_owned(), publication.exchange().to_owned()));
        all.push((ROUTING_KEY.to_owned(), publication.routing_key().to_owned()));
    }
    let properties = publication.properties();
    let text = |bytes: Option<&[u8]>| Some(str::from_utf8(bytes?).ok()?.to_owned());
    let basic = [
        (CONTENT_ENCODING, text(properties.content_encoding)),
        (MESSAGE_ID, text(properties.message_id)),
        (TIMESTAMP, properties.timestamp.map(|it| it.to_string())),
        (TYPE, text(properties.kind)),
        (USER_ID, text(properties.user_id)),
        (APP_ID, text(properties.app_id)),
    ];
    let basic = basic.into_iter().filter_map(|(name, it)| Some((name, it?)));
    let headers = properties.headers.unwrap_or_default().entries();
    let headers = headers.filter_map(|(name, value)| {
        let name = str::from_utf8(name).ok().filter(|name| is_shown(name))?;
        Some((name, value.text()?))
    });
    let is_new = |(name, _): &(&str, String)| own.iter().all(|(it, _)| it != name);
    let added = basic.chain(headers.take(MAX_SHOWN)).filter(is_new);
    all.extend(added.map(|(name, value)| (name.to_owned(), value)));
    all
}

/// Returns whether the AMQP header `name` may be exposed as a message property. Names that the
/// queue manager sets itself are excluded, so that a client cannot forge them.
fn is_shown(name: &str) -> bool {
    !name.is_empty() && !name.starts_with("oncue-") && !is_derived_property(name)
}

/// Converts an AMQP correlation id to text, reversibly, so that a handler's reply still matches its
/// request. [`Publication::of`] restores the original bytes.
///
/// An id is hex-encoded with the prefix `amqp-hex:` if it is not UTF-8, or if it could be mistaken
/// for an id in that encoding.
#[must_use]
pub fn correlation_text(id: &[u8]) -> String {
    match str::from_utf8(id) {
        Ok(text) if matches!(correlation_bytes(text), Cow::Borrowed(_)) => text.to_owned(),
        _ => id.iter().fold(BINARY.to_owned(), |mut text, byte| {
            let _ = write!(text, "{byte:02x}");
            text
        }),
    }
}

/// Reverses [`correlation_text`].
#[must_use]
pub fn correlation_bytes(text: &str) -> Cow<'_, [u8]> {
    let decoded = text.strip_prefix(BINARY).and_then(|digits| {
        let byte = |pair| u8::from_str_radix(str::from_utf8(pair).ok()?, 16).ok();
        digits.as_bytes().chunks(2).map(byte).collect()
    });
    let decoded = decoded.filter(|bytes: &Vec<u8>| correlation_text(bytes) == text);
    decoded.map_or(Cow::Borrowed(text.as_bytes()), Cow::Owned)
}

impl Publication {
    /// Returns the queue that the property `reply-to` names, if any.
    #[must_use]
    pub fn reply_address(&self) -> Option<QueueName> {
        QueueName::from_amqp_address(str::from_utf8(self.properties().reply_to?).ok()?)
    }

    /// Returns this AMQP metadata as the name-value properties that handlers and HTTP clients see.
    /// See [`text_properties`].
    #[must_use]
    pub fn text_properties(&self) -> Vec<(String, String)> {
        merged(&[], self)
    }

    /// Returns a copy with `changes` applied to its AMQP headers and basic properties. A value of
    /// `None` removes the entry.
    ///
    /// The keys are the property names that handlers see ([`Self::text_properties`]). An invalid
    /// value for a basic property, such as one that is too long, becomes a header instead.
    #[must_use]
    pub fn with_text_properties(&self, changes: &BTreeMap<&str, Option<&str>>) -> Self {
        // A header keeps its AMQP type if that type can represent the new value.
        let (mut properties, mut headers) = (self.properties(), Vec::new());
        for (&name, &value) in changes {
            let short = value.map(str::as_bytes).filter(|it| it.len() <= MAX_SHORT);
            let timestamp = value.and_then(|it| it.parse().ok());
            let fits = match name {
                TIMESTAMP => Some(timestamp.is_some()),
                CONTENT_ENCODING | MESSAGE_ID | TYPE | APP_ID => Some(short.is_some()),
                _ => None,
            };
            if let Some(fits) = fits {
                headers.push((name, value.filter(|_| !fits).map(FieldValue::from)));
            }
            match name {
                CONTENT_ENCODING => properties.content_encoding = short,
                MESSAGE_ID => properties.message_id = short,
                TIMESTAMP => properties.timestamp = timestamp,
                TYPE => properties.kind = short,
                APP_ID => properties.app_id = short,
                _ if is_derived_property(name) || name.len() > MAX_SHORT => {}
                _ => headers.push((
                    name,
                    value.map(|it| typed_like(self.header(name).as_ref(), it)),
                )),
            }
        }
        self.with_properties(&properties).with_headers(&headers)
    }

    /// Returns the exchange, routing key and AMQP properties with which to deliver a message to an
    /// AMQP consumer of `queue`.
    ///
    /// A message that was published over AMQP keeps its original values. Other messages have no
    /// AMQP properties, so these are derived from `header`. The caller must first convert the
    /// timestamps in `header` to wall-clock time.
    #[must_use]
    pub fn of(header: &Header, queue: &QueueName) -> Self {
        match &header.amqp {
            Some(own) if own.has_properties() => own.clone(),
            Some(own) => derived(header, own.exchange(), own.routing_key()),
            None => derived(header, "", &queue.local().to_amqp()),
        }
    }
}

/// Parses `text` as a value of the same type as `old`. Returns it as a string if that fails or
/// loses anything, such as the leading zeros of an account number.
fn typed_like(old: Option<&FieldValue>, text: &str) -> FieldValue {
    let typed = match old {
        Some(FieldValue::Bool(_)) => text.parse().ok().map(FieldValue::Bool),
        Some(FieldValue::Int(_)) => text.parse().ok().map(FieldValue::Int),
        Some(FieldValue::Float(_)) => text.parse().ok().map(FieldValue::float),
        Some(FieldValue::Timestamp(_)) => text.parse().ok().map(FieldValue::Timestamp),
        Some(FieldValue::Decimal { .. }) => parse_decimal(text),
        Some(FieldValue::Bytes(_)) => Some(FieldValue::Bytes(text.as_bytes().to_vec())),
        _ => None,
    };
    let shortest = match text.contains('.') {
        true => text.trim_end_matches('0').trim_end_matches('.'),
        false => text,
    };
    let is_exact = |it: &FieldValue| it.text().is_some_and(|it| it == text || it == shortest);
    typed.filter(is_exact).unwrap_or_else(|| text.into())
}

fn parse_decimal(text: &str) -> Option<FieldValue> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
    let scale = u8::try_from(fraction.len()).ok()?;
    let digits = [whole, fraction].concat().parse().ok()?;
    let is_valid = fraction.bytes().all(|it| it.is_ascii_digit());
    is_valid.then_some(FieldValue::Decimal { scale, digits })
}

fn derived(header: &Header, exchange: &str, routing_key: &str) -> Publication {
    let named = |wanted: &str| {
        let (_, value) = header.properties.iter().find(|(name, _)| name == wanted)?;
        Some(value.as_str())
    };
    let mut table = Vec::new();
    for (name, value) in &header.properties {
        if !is_derived_property(name) && name != OWN_PRIORITY {
            put_header(&mut table, name, value.as_bytes());
        }
    }
    if let Some(group) = &header.group {
        put_header(&mut table, "oncue-group", group.as_bytes());
    }
    if let Some(number) = header.group_sequence.map(|it| it.to_string()) {
        put_header(&mut table, "oncue-group-sequence", number.as_bytes());
    }
    let id = header.id.to_string();
    // A request without a correlation id is matched by its id, but an AMQP server echoes only the
    // correlation id.
    let request_id = header.reply_to.is_some().then_some(id.as_str());
    let correlation_id = header.correlation_id.as_deref().or(request_id);
    let correlation_id = correlation_id.map(correlation_bytes);
    let reply_to = header.reply_to.as_ref().map(QueueName::to_amqp);
    let expiration = header
        .expires
        .filter(|end| !end.is_never())
        .map(|end| end.since(header.put_time))
        .filter(|millis| *millis <= MAX_EXPIRATION)
        .map(|millis| millis.to_string());
    let timestamp = named(TIMESTAMP).and_then(|seconds| seconds.parse().ok());
    if let (None, Some(text)) = (timestamp, named(TIMESTAMP)) {
        put_header(&mut table, TIMESTAMP, text.as_bytes());
    }
    // An HTTP put stores the header `content-encoding` as a property of the same name.
    let encoding = named(CONTENT_ENCODING).or_else(|| named("content-encoding"));
    let mut short = Overflow(&mut table);
    let properties = Properties {
        content_type: short.text("oncue-content-type", header.content_type.as_deref()),
        content_encoding: short.text(CONTENT_ENCODING, encoding),
        delivery_mode: Some(1 + u8::from(header.persistent)),
        priority: Some(header.own_priority()).filter(|priority| *priority > 0),
        correlation_id: short.bytes("oncue-correlation-id", correlation_id.as_deref()),
        reply_to: short.text("oncue-reply-to", reply_to.as_deref()),
        expiration: expiration.as_deref().map(str::as_bytes),
        message_id: short.text(MESSAGE_ID, named(MESSAGE_ID).or(Some(&id))),
        timestamp: timestamp.or(Some(header.put_time.0 / 1000)),
        kind: short.text(TYPE, named(TYPE)),
        app_id: short.text(APP_ID, named(APP_ID)),
        // Consumers trust `user-id`, so only the authenticated publisher itself can set it.
        ..Properties::default()
    };
    let headers = (!table.is_empty()).then_some(TableRef(&table));
    let encoded = Properties {
        headers,
        ..properties
    }
    .encode();
    Publication::join(exchange, routing_key, &encoded).expect("AMQP names have at most 255 bytes")
}

/// Appends a string header, unless its name is too long for a field table.
fn put_header(table: &mut Vec<u8>, name: &str, value: &[u8]) {
    if name.len() <= MAX_SHORT {
        put_short(table, name.as_bytes());
        write_string(table, b'S', value);
    }
}

/// A buffer of encoded AMQP headers. It receives the values that exceed the 255-byte limit of AMQP
/// basic properties, because headers can be longer.
struct Overflow<'t>(&'t mut Vec<u8>);

impl Overflow<'_> {
    /// Returns `value` if it fits in an AMQP basic property (255 bytes). A longer value is written
    /// to the headers table as the header `name` instead, and `None` is returned.
    fn bytes<'v>(&mut self, name: &str, value: Option<&'v [u8]>) -> Option<&'v [u8]> {
        if value?.len() <= MAX_SHORT {
            return value;
        }
        put_header(self.0, name, value?);
        None
    }

    fn text<'v>(&mut self, name: &str, value: Option<&'v str>) -> Option<&'v [u8]> {
        self.bytes(name, value.map(str::as_bytes))
    }
}
