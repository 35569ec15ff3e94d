//! News of alarms on its way to one queue: in order, bounded, and damped when an alarm flaps.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;

use crate::time::{Millis, Timestamp};

/// Notices that wait for the queue; the oldest gives way to one more.
pub const MAX_WAITING: usize = 1_000;

/// Notices of one alarm in a [`PERIOD`]. Of further ones the last is sent when the period is over.
pub const MAX_IN_PERIOD: usize = 6;

/// Milliseconds.
pub const PERIOD: Millis = 600_000;

/// An alarm was raised or cleared.
#[derive(Clone, Debug)]
pub struct Notice {
    /// The alarm and what it is about.
    pub key: String,
    pub body: Bytes,
}

/// What one queue has yet to be given.
#[derive(Debug, Default)]
pub struct Outbox {
    waiting: VecDeque<Notice>,
    /// Notices in this period, and the one held back: at most an entry for each alarm there can be.
    recent: BTreeMap<String, (usize, Option<Notice>)>,
    period_ends: Timestamp,
    /// Notices that were left out since the queue was last told so.
    pub omitted: u64,
}

impl Outbox {
    /// Adds a notice.
    pub fn push(&mut self, notice: Notice, now: Timestamp) {
        self.end_period(now);
        let (count, held_back) = self.recent.entry(notice.key.clone()).or_default();
        if *count < MAX_IN_PERIOD {
            *count += 1;
            self.waiting.push_back(notice);
            self.trim();
        } else if held_back.replace(notice).is_some() {
            self.omitted += 1;
        }
    }

    /// Takes the oldest notices.
    pub fn take(&mut self, most: usize, now: Timestamp) -> Vec<Notice> {
        self.end_period(now);
        self.waiting.drain(..most.min(self.waiting.len())).collect()
    }

    /// Returns how many notices wait for the queue, without those that damping holds back.
    #[must_use]
    pub fn waiting(&self) -> usize {
        self.waiting.len()
    }

    /// Takes back notices that could not be put.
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
