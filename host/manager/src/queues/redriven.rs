//! Recognizes the messages that an operator has redriven or resent, so that their expiry raises an
//! alarm.
//!
//! A local redrive cannot change a message's header. Each queue therefore has one range of sequence
//! numbers that covers its redriven messages. The range may also cover messages that were put
//! between them. A copy that leaves the range, such as one for another manager, gets a property.

use std::collections::BTreeMap;

use oncue_core::channel::envelope;
use oncue_core::message::{Header, Sequence};
use oncue_core::names::QueueName;
use oncue_core::time::{Millis, Timestamp};
use oncue_core::unit_of_work::{RecordChange, RecordKind};
use oncue_store::Recovered;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::contract::put::{MAX_PROPERTIES, MAX_PROPERTY_BYTES};

/// The property of a resent copy that holds the id of the original message.
pub(crate) const RESENT_FROM: &str = "oncue-resent-from";

/// The property of a message that may have been redriven under another id, or whose expiry time may
/// come from an outdated definition.
pub(crate) const REPORT_EXPIRY: &str = "oncue-report-expiry";

/// The host record that holds the ranges as of the latest redrive.
const ROW: &str = "redriven";

/// The maximum number of queues that have a range. The range that expires first makes room.
const MAX_QUEUES: usize = 1_000;

/// How long a range is kept after its last expiry time, because the scheduler may be late.
const KEPT_FOR: Millis = 3_600_000;

/// The range of a queue's redriven messages that can expire. It is stored with each redrive, and
/// in the checkpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RedrivenRange {
    first: Sequence,
    last: Sequence,
    /// The latest expiry time of these messages.
    until: Timestamp,
}

impl RedrivenRange {
    fn is_live(&self, now: Timestamp) -> bool {
        now.since(self.until) < KEPT_FOR
    }
}

/// Returns whether a message with these properties was resent, or may have been redriven.
pub(crate) fn is_marked(properties: &[(String, String)]) -> bool {
    let mut names = properties.iter().map(|(name, _)| name);
    names.any(|name| name == RESENT_FROM || name == REPORT_EXPIRY)
}

/// Marks the copy of a redriven message, so that any queue manager reports its expiry. Does nothing
/// if the copy cannot expire.
pub(crate) fn mark_redriven(copy: &mut Header) {
    let can_expire = copy.expires.is_some_and(|it| !it.is_never()) || envelope::ttl(copy).is_some();
    if can_expire {
        mark_properties(&mut copy.properties);
    }
}

/// Adds the property that makes any queue manager report a message's expiry, if there is room.
pub(crate) fn mark_properties(properties: &mut Vec<(String, String)>) {
    if !is_marked(properties) {
        add_flag(properties, REPORT_EXPIRY);
    }
}

/// Adds the property `name` with the value `true`, if there is room.
pub(super) fn add_flag(properties: &mut Vec<(String, String)>, name: &str) {
    let mark = (name.to_owned(), "true".to_owned());
    let all = properties.iter().chain([&mark]);
    let bytes: usize = all.map(|(name, value)| name.len() + value.len()).sum();
    // A receiver would dead-letter a message that exceeds the limits.
    if properties.len() < MAX_PROPERTIES && bytes <= MAX_PROPERTY_BYTES {
        // The last properties may be a channel's envelope.
        properties.insert(0, mark);
    }
}

/// The redriven messages that can expire, by destination queue.
#[derive(Debug, Default)]
pub(crate) struct Redriven(Mutex<BTreeMap<QueueName, RedrivenRange>>);

impl Redriven {
    /// Records that a message is about to be redriven to `queue`.
    pub(crate) fn add(&self, queue: &QueueName, header: &Header, now: Timestamp) {
        let deferred = || envelope::ttl(header).map(|ttl| now.after(ttl));
        let Some(until) = header
            .expires
            .or_else(deferred)
            .filter(|end| !end.is_never())
        else {
            return;
        };
        let (first, last) = (header.id.sequence, header.id.sequence);
        self.widen(queue, RedrivenRange { first, last, until }, now);
    }

    fn widen(&self, queue: &QueueName, added: RedrivenRange, now: Timestamp) {
        let mut ranges = self.0.lock();
        if let Some(range) = ranges.get_mut(queue).filter(|range| range.is_live(now)) {
            range.first = range.first.min(added.first);
            range.last = range.last.max(added.last);
            range.until = range.until.max(added.until);
            return;
        }
        ranges.retain(|_, range| range.is_live(now));
        if ranges.len() >= MAX_QUEUES {
            let earliest = ranges.iter().min_by_key(|(_, range)| range.until);
            if let Some(name) = earliest.map(|(name, _)| name.clone()) {
                ranges.remove(&name);
            }
        }
        ranges.insert(queue.clone(), added);
    }

    /// Returns whether a message on `queue` was resent, or may have been redriven.
    pub(crate) fn covers(&self, queue: &QueueName, header: &Header) -> bool {
        let range = self.0.lock().get(queue).copied();
        range.is_some_and(|it| (it.first..=it.last).contains(&header.id.sequence))
            || is_marked(&header.properties)
    }

    /// Removes the outdated ranges and returns the others.
    pub(crate) fn snapshot(&self, now: Timestamp) -> BTreeMap<QueueName, RedrivenRange> {
        let mut ranges = self.0.lock();
        ranges.retain(|_, range| range.is_live(now));
        ranges.clone()
    }

    /// Loads the ranges of a checkpoint. They count as current, because their messages may have
    /// expired while the host was down.
    pub(crate) fn restore(&self, mut saved: BTreeMap<QueueName, RedrivenRange>, now: Timestamp) {
        for range in saved.values_mut() {
            range.until = range.until.max(now);
        }
        *self.0.lock() = saved;
    }

    /// Returns the record that saves the ranges in a redrive's own commit, because a crash or a
    /// backup can come before the next checkpoint.
    pub(crate) fn record(&self, now: Timestamp) -> RecordChange {
        let json = serde_json::to_vec(&self.snapshot(now)).expect("ranges are plain data");
        RecordChange {
            kind: RecordKind::Host,
            name: ROW.to_owned(),
            value: Some(json.into()),
        }
    }

    /// Widens the ranges by those that [`Self::record`] saved. Call this after [`Self::restore`].
    pub(crate) fn recover(&self, recovered: &Recovered, now: Timestamp) {
        let mut records = recovered.records.iter();
        let record = records.find(|(kind, name, _)| *kind == RecordKind::Host && name == ROW);
        let saved: Option<BTreeMap<QueueName, RedrivenRange>> =
            record.and_then(|(_, _, json)| serde_json::from_slice(json).ok());
        for (queue, range) in saved.into_iter().flatten() {
            let until = range.until.max(now);
            self.widen(&queue, RedrivenRange { until, ..range }, now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_removes_outdated_ranges() {
        let (first, last, until) = (Sequence(1), Sequence(2), Timestamp(1_000));
        let range = RedrivenRange { first, last, until };
        let redriven = Redriven::default();
        redriven.restore(BTreeMap::from([(QueueName::replies(), range)]), until);
        assert_eq!(redriven.snapshot(until.after(KEPT_FOR - 1)).len(), 1);
        assert!(redriven.snapshot(until.after(KEPT_FOR)).is_empty());
        assert!(redriven.0.lock().is_empty());
    }
}
