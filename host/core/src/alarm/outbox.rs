//! A bounded, ordered buffer of alarm notices for one alarm queue. It rate-limits flapping alarms.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;

use crate::time::{Millis, Timestamp};

/// The maximum number of buffered notices. When the buffer is full, the oldest is dropped.
pub const MAX_WAITING: usize = 1_000;

/// The maximum number of notifications that one alarm may send per [`PERIOD`]. Of any further
/// notifications, only the latest is kept, and it is sent when the period ends.
pub const MAX_IN_PERIOD: usize = 6;

/// The time window for rate-limiting alarm notifications, in milliseconds. See [`MAX_IN_PERIOD`].
pub const PERIOD: Millis = 600_000;

/// A message saying that an alarm was raised or cleared.
#[derive(Clone, Debug)]
pub struct Notice {
    /// Identifies the alarm and the object that it is about.
    pub key: String,
    /// Whether the alarm was cleared rather than raised.
    pub is_cleared: bool,
    pub body: Bytes,
}

/// A buffer of alarm notifications that are waiting to be put on one of the queues that receive
/// alarms.
#[derive(Debug, Default)]
pub struct Outbox {
    waiting: VecDeque<Notice>,
    /// For each alarm, the number of notifications in the current period, and the latest
    /// notification that the rate limit has postponed.
    ///
    /// The map needs no size limit, because the number of alarms is finite.
    recent: BTreeMap<String, (usize, Option<Notice>)>,
    period_ends: Timestamp,
    /// The number of alarm notifications dropped since this counter was last reported.
    pub omitted: u64,
}

impl Outbox {
    /// Adds an alarm notification to the buffer, or holds it back if that alarm has reached its
    /// rate limit.
    pub fn push(&mut self, notice: Notice, now: Timestamp) {
        self.end_period(now);
        let (count, held_back) = self.recent.entry(notice.key.clone()).or_default();
        // The period's last notification is reserved for `raised`, so that the receiver never
        // believes that a raised alarm has cleared.
        if held_back.is_none() && *count + usize::from(notice.is_cleared) < MAX_IN_PERIOD {
            *count += 1;
            self.waiting.push_back(notice);
            self.trim();
        } else if held_back.replace(notice).is_some() {
            self.omitted += 1;
        }
    }

    /// Removes and returns up to `most` of the oldest notices.
    pub fn take(&mut self, most: usize, now: Timestamp) -> Vec<Notice> {
        self.end_period(now);
        self.waiting.drain(..most.min(self.waiting.len())).collect()
    }

    /// Returns the number of alarm notifications that are ready to be sent. Notifications postponed
    /// by the per-alarm rate limit ([`MAX_IN_PERIOD`]) are not counted.
    #[must_use]
    pub fn waiting(&self) -> usize {
        self.waiting.len()
    }

    /// Returns the number of buffered notifications, including those postponed by the rate limit.
    #[must_use]
    pub fn undelivered(&self) -> usize {
        let postponed = self.recent.values().filter(|(_, held)| held.is_some());
        self.waiting.len() + postponed.count()
    }

    /// Puts alarm notifications back at the front of the buffer after they could not be delivered.
    pub fn put_back(&mut self, notices: Vec<Notice>) {
        for notice in notices.into_iter().rev() {
            self.waiting.push_front(notice);
        }
        self.trim();
    }

    fn end_period(&mut self, now: Timestamp) {
        if now >= self.period_ends {
            self.period_ends = now.after(PERIOD);
            let recent = std::mem::take(&mut self.recent).into_values();
            self.waiting
                .extend(recent.filter_map(|(_, held_back)| held_back));
            self.trim();
        }
    }

    fn trim(&mut self) {
        let excess = self.waiting.len().saturating_sub(MAX_WAITING);
        self.waiting.drain(..excess);
        self.omitted += excess as u64;
    }
}
