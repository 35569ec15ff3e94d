//! The envelope of a message on a transmission queue. The message's destination, group and delay
//! are stored as its last properties, so the group and delay take effect only at the destination.

use crate::message::Header;
use crate::names::QueueName;
use crate::time::{Millis, Timestamp};
use crate::unit_of_work::Put;

/// The message property that names the destination queue on another queue manager.
///
/// Only the properties from this one onwards are read as routing data. Clients may not set it, so
/// they cannot forge a route.
pub const TARGET: &str = "oncue-transmit-to";
/// The message property that holds the message group until the message reaches its destination.
pub const GROUP: &str = "oncue-transmit-group";
/// The name of the property that carries a message's delivery delay to another queue manager. The
/// delay is in milliseconds from the put time.
const DELAY: &str = "oncue-transmit-delay";
const KEY: &str = "oncue-transmit-key";
const STRAY: &str = "oncue-transmit-stray";
/// The value of [`STRAY`] for a message that no move has brought here.
const NEW: &str = "new";
const RECORD: &str = "oncue-transmit-record";
const TTL: &str = "oncue-transmit-ttl";

/// The destination and delivery options of a message that is being sent to another queue manager.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Envelope {
    /// The destination, as `QUEUE@MANAGER`.
    pub to: QueueName,
    pub due: Option<Timestamp>,
    /// The message's time to live, counted from its arrival at the destination queue manager. See
    /// [`defer_expiry`].
    pub ttl: Option<Millis>,
    /// The put's idempotency key, if it is forwarded so that the destination queue manager can
    /// detect duplicate puts.
    pub key: Option<String>,
    /// Whether the message was left behind on the sender, and is now being forwarded to the queue
    /// manager that stores its queue.
    pub is_stray: bool,
    /// Whether such a message is known not to have reached the sender in a move of its queue.
    pub is_new: bool,
}

/// Addresses an outgoing message to the queue `to` on another queue manager, by adding routing
/// properties to it.
pub fn seal(put: &mut Put, to: &QueueName) {
    let header = &mut put.header;
    let delay = put
        .due
        .take()
        .map(|due| due.since(header.put_time).to_string());
    let parts = [
        (TARGET, Some(to.to_string())),
        (GROUP, header.group.take()),
        (DELAY, delay),
    ];
    for (name, value) in parts {
        header
            .properties
            .extend(value.map(|value| (name.to_owned(), value)));
    }
}

/// Postpones the start of a message's time to live until it reaches the destination queue manager,
/// so that it cannot expire in transit.
///
/// Call it only after addressing the put with [`seal`].
pub fn defer_expiry(put: &mut Put) {
    let header = &mut put.header;
    if let Some(expires) = header.expires.take() {
        let ttl = expires.since(header.put_time).to_string();
        header.properties.push((TTL.to_owned(), ttl));
    }
}

/// Replaces the time to live that [`defer_expiry`] postponed, if there is one.
pub fn replace_ttl(header: &mut Header, ttl: Millis) {
    let Some(start) = start(header) else { return };
    let mut parts = header.properties[start..].iter_mut();
    if let Some((_, value)) = parts.find(|(name, _)| name == TTL) {
        *value = ttl.to_string();
    }
}

/// Adds the put's idempotency key to the message's properties, so that the receiving queue manager
/// can also detect duplicate puts.
pub fn enclose_key(put: &mut Put) {
    let key = put
        .key
        .as_ref()
        .map(|key| (KEY.to_owned(), key.key.clone()));
    put.header.properties.extend(key);
}

/// Marks an outgoing message as one that was left behind here, although another queue manager
/// stores its queue. See [`Envelope::is_stray`] and [`Envelope::is_new`].
pub fn mark_stray(put: &mut Put, is_new: bool) {
    let value = if is_new { NEW } else { "" };
    (put.header.properties).push((STRAY.to_owned(), value.to_owned()));
}

/// Attaches `record`, the encoded reason for a dead letter's failure, to a message that is being
/// sent to another queue manager.
pub fn enclose_record(put: &mut Put, record: String) {
    // The message's stored dead-letter record is not enough. If the channel dead-letters the
    // message again, that record is overwritten, and a later redrive deletes it.
    put.header.properties.push((RECORD.to_owned(), record));
}

/// Returns the encoded dead-letter record that [`enclose_record`] added to the message's
/// properties, if any.
#[must_use]
pub fn record(header: &Header) -> Option<&str> {
    part(header, RECORD)
}

/// Returns the group that [`seal`] moved to the message's properties, if any.
#[must_use]
pub fn group(header: &Header) -> Option<&str> {
    part(header, GROUP)
}

/// Returns the time to live that [`defer_expiry`] postponed, if any.
#[must_use]
pub fn ttl(header: &Header) -> Option<Millis> {
    part(header, TTL)?.parse().ok()
}

/// Returns whether [`seal`] moved a delay to the message's properties that lasts beyond `now`.
#[must_use]
pub fn is_delayed(header: &Header, now: Timestamp) -> bool {
    let delay = part(header, DELAY).and_then(|it| it.parse().ok());
    delay.is_some_and(|delay| header.put_time.after(delay) > now)
}

/// Removes the idempotency key and the failure record from the envelope of a message that is about
/// to be shown. The record can name queues that the reader may not see.
pub fn redact(header: &mut Header) {
    if let Some(start) = start(header) {
        let mut parts = header.properties.split_off(start);
        parts.retain(|(name, _)| !is_private(name));
        header.properties.append(&mut parts);
    }
}

/// Returns whether [`redact`] removes the property `name` from an envelope.
#[must_use]
pub fn is_private(name: &str) -> bool {
    name == KEY || name == RECORD
}

fn start(header: &Header) -> Option<usize> {
    header
        .properties
        .iter()
        .rposition(|(name, _)| name == TARGET)
}

fn part<'a>(header: &'a Header, wanted: &str) -> Option<&'a str> {
    let mut parts = header.properties[start(header)?..].iter();
    let (_, value) = parts.find(|(name, _)| name == wanted)?;
    Some(value)
}

/// Returns the message's destination queue on another queue manager, or `None` if the message was
/// not addressed to one with [`seal`].
#[must_use]
pub fn target(header: &Header) -> Option<QueueName> {
    let (_, to) = header.properties.iter().rfind(|(name, _)| name == TARGET)?;
    to.parse().ok()
}

/// Removes the forwarding information from a message's properties and returns it. This reverses
/// [`seal`]. Returns `None` if the message was not addressed to another queue manager.
pub fn open(header: &mut Header) -> Option<Envelope> {
    let start = start(header)?;
    let mut parts = header.properties.split_off(start).into_iter();
    let mut envelope = Envelope {
        to: parts.next()?.1.parse().ok()?,
        due: None,
        ttl: None,
        key: None,
        is_stray: false,
        is_new: false,
    };
    for (name, value) in parts {
        match name.as_str() {
            KEY => envelope.key = Some(value),
            TTL => envelope.ttl = value.parse().ok(),
            STRAY => (envelope.is_stray, envelope.is_new) = (true, value == NEW),
            GROUP => header.group = Some(value),
            DELAY => envelope.due = value.parse().ok().map(|delay| header.put_time.after(delay)),
            _ => {}
        }
    }
    Some(envelope)
}

/// Copies a request's message id into its correlation id, unless the request already has a
/// correlation id.
///
/// Forwarding or republishing a message gives it a new id. Call this first, so that the reply still
/// refers to the id that the client knows.
pub fn keep_correlation(header: &mut Header) {
    if header.reply_to.is_some() && header.correlation_id.is_none() {
        header.correlation_id = Some(header.id.to_string());
    }
}
