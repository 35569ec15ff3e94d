//! Messages that were put lately, as they were put: a take of one reads nothing.
//!
//! The bytes of a row are shared with the engine's memory until that is flushed. Bounded in bytes;
//! the oldest go first. A message leaves when somebody holds it, so nothing here can be out of
//! date.

use std::collections::VecDeque;

use bytes::Bytes;
use oncue_core::message::Header;
use oncue_core::quick_hash::QuickMap;

use crate::embedded::format::codec::{Row, share_from};

/// Bytes of rows and headers kept, about.
const CACHED_BYTES_MAX: u64 = 32 * 1024 * 1024;

/// A longer row is not kept, in bytes: reading it costs little beside handling it.
const CACHED_ROW_BYTES_MAX: usize = 64 * 1024;

/// What a message counts beside its row, in bytes: its header, and its places here.
const ENTRY_BYTES: u64 = 512;

/// Places of those that have left that are not worth a walk.
const SLACK: usize = 1024;

/// A message as it was put. Its body is the end of its row.
pub(crate) type CachedMessage = Box<(Header, Row)>;

#[derive(Debug, Default)]
pub(crate) struct MessageCache {
    messages: QuickMap<u64, CachedMessage>,
    /// By age; those that have left are still in it, up to as many again.
    order: VecDeque<u64>,
    bytes: u64,
}

fn weight(message: &CachedMessage) -> u64 {
    message.1.len() as u64 + ENTRY_BYTES
}

impl MessageCache {
    /// What is worth keeping of a put.
    pub(crate) fn of(header: Header, row: Row) -> Option<CachedMessage> {
        (row.len() <= CACHED_ROW_BYTES_MAX).then(|| Box::new((header, row)))
    }

    /// A message became visible.
    pub(crate) fn insert(&mut self, sequence: u64, message: CachedMessage) {
        self.bytes += weight(&message);
        self.messages.insert(sequence, message);
        self.order.push_back(sequence);
        while self.bytes > CACHED_BYTES_MAX
            && let Some(oldest) = self.order.pop_front()
        {
            self.remove(oldest);
        }
        if self.order.len() / 2 > self.messages.len() + SLACK {
            let messages = &self.messages;
            self.order
                .retain(|sequence| messages.contains_key(sequence));
        }
    }

    /// A message leaves: its header and its body.
    pub(crate) fn take(&mut self, sequence: u64) -> Option<(Header, Bytes)> {
        let (header, row) = *self.remove(sequence)?;
        let end = row.len();
        let start = usize::try_from(header.size)
            .ok()
            .and_then(|size| end.checked_sub(size))?;
        Some((header, share_from(row, start)))
    }

    /// A message leaves.
    pub(crate) fn remove(&mut self, sequence: u64) -> Option<CachedMessage> {
        let message = self.messages.remove(&sequence)?;
        self.bytes -= weight(&message);
        Some(message)
    }
}
