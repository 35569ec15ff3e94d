//! How a message waits on a transmission queue: its target, group and delay are its last
//! properties. So neither a group nor a delay holds it back here; both take effect at the target.

use crate::message::Header;
use crate::names::QueueName;
use crate::time::Timestamp;
use crate::unit_of_work::Put;

/// The first property of an envelope. No putter may set it, so none can forge what follows it.
pub const TARGET: &str = "oncue-transmit-to";
const GROUP: &str = "oncue-transmit-group";
/// Milliseconds from the put time.
const DELAY: &str = "oncue-transmit-delay";
const KEY: &str = "oncue-transmit-key";
const STRAY: &str = "oncue-transmit-stray";

/// What an envelope says beside the header.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Envelope {
    /// With its manager.
    pub to: QueueName,
    pub due: Option<Timestamp>,
    /// The idempotency key, if the target is to know it.
    pub key: Option<String>,
    /// It stood on its queue already, at a manager that is not the home.
    pub is_stray: bool,
}

/// Addresses a put to a queue of another manager.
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

/// Lets the idempotency key of a sealed put travel with it.
pub fn enclose_key(put: &mut Put) {
    let key = put
        .key
        .as_ref()
        .map(|key| (KEY.to_owned(), key.key.clone()));
    put.header.properties.extend(key);
}

/// Marks a sealed put; see [`Envelope::is_stray`].
pub fn mark_stray(put: &mut Put) {
    put.header
        .properties
        .push((STRAY.to_owned(), String::new()));
}

/// Where a message on a transmission queue goes, if it has an envelope.
#[must_use]
pub fn target(header: &Header) -> Option<QueueName> {
    let (_, to) = header.properties.iter().rfind(|(name, _)| name == TARGET)?;
    to.parse().ok()
}

/// Takes the envelope off a header, if it has one.
pub fn open(header: &mut Header) -> Option<Envelope> {
    let start = header
        .properties
        .iter()
        .rposition(|(name, _)| name == TARGET)?;
    let mut parts = header.properties.split_off(start).into_iter();
    let mut envelope = Envelope {
        to: parts.next()?.1.parse().ok()?,
        due: None,
        key: None,
        is_stray: false,
    };
    for (name, value) in parts {
        match name.as_str() {
            KEY => envelope.key = Some(value),
            STRAY => envelope.is_stray = true,
            GROUP => header.group = Some(value),
            DELAY => envelope.due = value.parse().ok().map(|delay| header.put_time.after(delay)),
            _ => {}
        }
    }
    Some(envelope)
}

/// Before a message gets another id: its reply must still name the id that its putter was told.
pub fn keep_correlation(header: &mut Header) {
    if header.reply_to.is_some() && header.correlation_id.is_none() {
        header.correlation_id = Some(header.id.to_string());
    }
}
