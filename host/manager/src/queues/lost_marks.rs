//! Remembers which messages may have lost the record of their handlers' requests, because they
//! predate a restore or a loss of commits. A first request for such a message may be a duplicate.
//!
//! The id normally identifies such a message, because a restore or a repair changes the origin of
//! new ids. A shared store can keep its origin, so a stored boundary separates the older ids there.
//! A message that gets a new id, for example at another queue manager, carries a property instead.
//!
//! A message that descends from an older one, such as a handler's output, cannot be identified.
//! Each queue's first request after a loss therefore stands for all such messages.

use oncue_core::message::{Header, MessageId, Sequence};
use oncue_core::names::QueueName;
use oncue_core::time::{Millis, Timestamp};
use oncue_core::unit_of_work::{StateWrite, Unit};
use oncue_store::{Store, StoreError};

use super::redriven::add_flag;

/// The property of a message that predates a restore or a repair, and has had another id.
pub(crate) const RESTORED: &str = "oncue-restored";

const NAMESPACE: &str = "oncue/manager";

/// The key of the latest [`Loss`]. With a slash and a queue's name appended, it is the key of the
/// latest report for that queue, which has the loss's `end` and the time of the report.
const KEY: &str = "lost-marks";

/// How long after a loss a queue's first request is reported, in milliseconds.
const REPORTED_FOR: Millis = 7 * 24 * 3_600_000;

/// The maximum number of queues that [`reports`] returns.
const MAX_REPORTS: usize = 1_000;

/// A restore or a loss of commits.
#[derive(Clone, Copy)]
struct Loss {
    /// The first message id that was issued after the loss.
    end: MessageId,
    time: Timestamp,
}

impl Loss {
    fn read(store: &dyn Store, key: &str) -> Result<Option<Self>, StoreError> {
        Ok(store.state(NAMESPACE, key)?.and_then(|(bytes, _)| {
            let (end, time) = str::from_utf8(&bytes).ok()?.split_once(' ')?;
            let (end, time) = (end.parse().ok()?, Timestamp(time.parse().ok()?));
            Some(Self { end, time })
        }))
    }

    fn write(self, key: String) -> StateWrite {
        StateWrite {
            namespace: NAMESPACE.to_owned(),
            key,
            value: Some(format!("{} {}", self.end, self.time.0).into_bytes().into()),
        }
    }
}

/// Returns the write that records a loss, which affects every message that `store` has now.
pub(crate) fn record_loss(store: &dyn Store, time: Timestamp) -> StateWrite {
    let end = store.next_id();
    Loss { end, time }.write(KEY.to_owned())
}

/// Returns the write that records a loss at another queue manager, which may now send messages
/// again. No local message is affected.
pub(crate) fn record_senders_loss(
    store: &dyn Store,
    time: Timestamp,
) -> Result<StateWrite, StoreError> {
    let none = MessageId {
        origin: 0,
        sequence: Sequence(0),
    };
    let end = Loss::read(store, KEY)?.map_or(none, |it| it.end);
    Ok(Loss { end, time }.write(KEY.to_owned()))
}

/// Returns the queues for which [`is_first_after_loss`] has returned true, and when it last did.
pub(crate) fn reports(store: &dyn Store) -> Result<Vec<(QueueName, Timestamp)>, StoreError> {
    let (prefix, mut reports) = (format!("{KEY}/"), Vec::new());
    for key in store.state_keys(NAMESPACE, Some(&prefix), MAX_REPORTS)? {
        if let Some(queue) = key.strip_prefix(&prefix).and_then(|it| it.parse().ok()) {
            reports.extend(Loss::read(store, &key)?.map(|it| (queue, it.time)));
        }
    }
    Ok(reports)
}

/// Returns whether `id` was issued before the latest restore or loss of commits.
pub(crate) fn predates_loss(store: &dyn Store, id: MessageId) -> Result<bool, StoreError> {
    let is_later = |it: Loss| it.end.origin == id.origin && id.sequence < it.end.sequence;
    Ok(id.origin != store.next_id().origin || Loss::read(store, KEY)?.is_some_and(is_later))
}

/// Returns whether a request is the first that the handler of `queue` sends after a recent loss,
/// and records that it has been sent.
pub(crate) fn is_first_after_loss(
    store: &dyn Store,
    queue: &QueueName,
    now: Timestamp,
) -> Result<bool, StoreError> {
    let Some(loss) = Loss::read(store, KEY)?.filter(|it| now.since(it.time) < REPORTED_FOR) else {
        return Ok(false);
    };
    let key = format!("{KEY}/{queue}");
    if Loss::read(store, &key)?.is_some_and(|it| it.time >= loss.time) {
        return Ok(false);
    }
    // If the commit fails, the next request is reported too.
    drop(store.commit(Unit {
        writes: vec![Loss { time: now, ..loss }.write(key)],
        ..Unit::default()
    }));
    Ok(true)
}

/// Returns whether a message predated a restore or a loss of commits under an earlier id.
pub(crate) fn is_flagged(header: &Header) -> bool {
    header.properties.iter().any(|(name, _)| name == RESTORED)
}

/// Adds the property [`RESTORED`] to `header` if its id predates a loss. Call this before the
/// message gets a new id.
pub(crate) fn carry_over(store: &dyn Store, header: &mut Header) -> Result<(), StoreError> {
    if !is_flagged(header) && predates_loss(store, header.id)? {
        add_flag(&mut header.properties, RESTORED);
    }
    Ok(())
}
