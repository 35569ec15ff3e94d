//! Identifies the requests that may be duplicates because a restore or a repair has lost the record
//! of an earlier request.
//!
//! A restore or a repair changes the origin of new message ids, which identifies the older
//! messages. An older message that gets a new id, for example at another queue manager, carries a
//! property instead. A message that descends from an older one, such as a handler's output, cannot
//! be identified. Each queue's first request after a loss therefore stands for all such messages.

use oncue_core::message::{Header, MessageId};
use oncue_core::names::QueueName;
use oncue_core::time::{Millis, Timestamp};
use oncue_core::unit_of_work::{StateWrite, Unit};
use oncue_store::{Store, StoreError};
use parking_lot::Mutex;

use super::ManagerState;
use super::redriven::add_flag;
use crate::contract::put::RESTORED;

const NAMESPACE: &str = "oncue/manager";

/// The key that holds the time of the latest loss. With a slash and a queue's name appended, it is
/// the key that holds the time of the latest report for that queue.
const KEY: &str = "lost-marks";

/// The key that holds the time of [`RestoredRedrive`].
const REDRIVE_KEY: &str = "restored-redrive";

/// How long after a loss its possible duplicates are reported, in milliseconds.
pub(crate) const REPORTED_FOR: Millis = 7 * 24 * 3_600_000;

/// The maximum number of queues that [`reports`] returns.
const MAX_REPORTS: usize = 1_000;

fn read_time(store: &dyn Store, key: &str) -> Result<Option<Timestamp>, StoreError> {
    let stored = store.state(NAMESPACE, key)?;
    let millis = stored.and_then(|(bytes, _)| str::from_utf8(&bytes).ok()?.parse().ok());
    Ok(millis.map(Timestamp))
}

fn write_time(key: String, time: Timestamp) -> StateWrite {
    StateWrite {
        namespace: NAMESPACE.to_owned(),
        key,
        value: Some(time.0.to_string().into_bytes().into()),
    }
}

/// Returns the write that records a restore or a repair, here or at a queue manager that sends
/// messages here.
pub(crate) fn record_loss(now: Timestamp) -> StateWrite {
    // Even an empty store needs the record, because producers can retry puts whose keys were lost.
    write_time(KEY.to_owned(), now)
}

/// Returns the time of the latest loss, if its effects are still reported.
pub(crate) fn recent_loss(
    store: &dyn Store,
    now: Timestamp,
) -> Result<Option<Timestamp>, StoreError> {
    Ok(read_time(store, KEY)?.filter(|it| now.since(*it) < REPORTED_FOR))
}

/// Returns whether a request is the first that the handler of `queue` sends after a recent loss,
/// and records that it has been sent.
pub(crate) fn is_first_after_loss(
    store: &dyn Store,
    queue: &QueueName,
    now: Timestamp,
) -> Result<bool, StoreError> {
    let Some(loss) = recent_loss(store, now)? else {
        return Ok(false);
    };
    let key = format!("{KEY}/{queue}");
    if read_time(store, &key)?.is_some_and(|reported| reported >= loss) {
        return Ok(false);
    }
    // If the commit fails, the next request is reported too.
    drop(store.commit(Unit {
        writes: vec![write_time(key, now)],
        ..Unit::default()
    }));
    Ok(true)
}

/// Returns the queues for which [`is_first_after_loss`] has returned true, and when it last did.
pub(crate) fn reports(store: &dyn Store) -> Result<Vec<(QueueName, Timestamp)>, StoreError> {
    let (prefix, mut reports) = (format!("{KEY}/"), Vec::new());
    for key in store.state_keys(NAMESPACE, Some(&prefix), MAX_REPORTS)? {
        if let Some(queue) = key.strip_prefix(&prefix).and_then(|it| it.parse().ok()) {
            reports.extend(read_time(store, &key)?.map(|time| (queue, time)));
        }
    }
    Ok(reports)
}

fn is_flagged(properties: &[(String, String)]) -> bool {
    properties.iter().any(|(name, _)| name == RESTORED)
}

/// Gives `header` the property [`RESTORED`] if another queue manager sent it among the properties
/// `sent`. Building a put drops that property, because clients may not set it.
pub(crate) fn accept_flag(sent: &[(String, String)], header: &mut Header) {
    if is_flagged(sent) {
        flag(header);
    }
}

/// Returns whether a message predates a restore or a repair, under its current or an earlier id.
pub(crate) fn predates_loss(store: &dyn Store, header: &Header) -> bool {
    predates_origin(store.next_id().origin, header)
}

/// Returns the same as [`predates_loss`], given the `origin` of the store's new message ids.
pub(crate) fn predates_origin(origin: u32, header: &Header) -> bool {
    is_flagged(&header.properties) || header.id.origin != origin
}

/// Adds the property [`RESTORED`] to `header` if the message predates a loss. Call this before the
/// message gets a new id.
pub(crate) fn carry_over(store: &dyn Store, header: &mut Header) {
    if !is_flagged(&header.properties) && predates_loss(store, header) {
        flag(header);
    }
}

/// Returns whether an exported message with `id` and `properties` predates a loss.
///
/// An id with another origin may also come from another queue manager. It therefore counts only if
/// this store has had a loss since the message's `put_time`.
pub(crate) fn export_predates_loss(
    store: &dyn Store,
    id: MessageId,
    put_time: Timestamp,
    properties: &[(String, String)],
) -> Result<bool, StoreError> {
    Ok(is_flagged(properties)
        || (read_time(store, KEY)?.is_some_and(|loss| put_time <= loss)
            && id.origin != store.next_id().origin))
}

/// Adds the property [`RESTORED`] to `header`, if there is room.
pub(crate) fn flag(header: &mut Header) {
    add_flag(&mut header.properties, RESTORED);
}

/// The last time that an operator redrove or resent a message that predates a loss. That message's
/// handler or consumer may repeat output on any channel.
#[derive(Debug, Default)]
pub(crate) struct RestoredRedrive(Mutex<Option<Timestamp>>);

impl RestoredRedrive {
    pub(crate) fn load(&self, store: &dyn Store) -> Result<(), StoreError> {
        let stored = read_time(store, REDRIVE_KEY)?;
        let mut time = self.0.lock();
        *time = stored.max(*time);
        Ok(())
    }

    pub(crate) fn time(&self) -> Option<Timestamp> {
        *self.0.lock()
    }
}

/// Records that the messages with `headers` are being redriven or resent, if any of them predates a
/// loss. Returns the write that must be committed with them.
pub(crate) fn note_redrive<'a>(
    shared: &ManagerState,
    headers: impl IntoIterator<Item = &'a Header>,
) -> Option<StateWrite> {
    let origin = shared.channels.all().first()?.origin();
    headers.into_iter().find(|it| predates_origin(origin, it))?;
    let now = shared.now();
    *shared.channels.restored_redrive.0.lock() = Some(now);
    Some(write_time(REDRIVE_KEY.to_owned(), now))
}
