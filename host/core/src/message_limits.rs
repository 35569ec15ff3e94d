//! Byte limits for the parts of a message that `max-message-length` does not cover, and for lists
//! of messages.

use crate::message::{Body, DeadLetter, Message};

/// Bytes of properties and dead-letter records at which a list of messages ends.
pub const MAX_LIST_METADATA: u64 = 4 << 20;

/// Bytes of bodies loaded from disk at which a browse page ends.
pub const MAX_PAGE_BODIES: u64 = 32 << 20;

/// Bytes that are kept of the names in a dead-letter record from outside this host.
pub const MAX_RECORD_NAME: usize = 256;

/// Bytes that are kept of its detail and of its backtrace.
pub const MAX_RECORD_TEXT: usize = 8 << 10;

/// Bytes that are kept of the end of its log.
pub const MAX_RECORD_LOG: usize = 64 << 10;

/// Returns the bytes of a message's properties and dead-letter record. Its other fields are short.
#[must_use]
pub fn metadata_bytes(message: &Message) -> u64 {
    let properties = message.header.properties.iter();
    let properties: usize = properties
        .map(|(name, value)| name.len() + value.len())
        .sum();
    let record = message.dead_letter.as_deref().map_or(0, |record| {
        let texts = [&record.backtrace, &record.log_tail].into_iter().flatten();
        record.detail.len() + texts.map(String::len).sum::<usize>()
    });
    (properties + record) as u64
}

/// Returns how many of the messages fit [`MAX_LIST_METADATA`]. The one that reaches it is included.
pub fn fitting_metadata<'a>(messages: impl IntoIterator<Item = &'a Message>) -> usize {
    let mut bytes = 0;
    let has_room = |message: &&Message| {
        let before = bytes;
        bytes += metadata_bytes(message);
        before < MAX_LIST_METADATA
    };
    messages.into_iter().take_while(has_room).count()
}

/// The memory that a browse page holds so far.
#[derive(Debug, Default)]
pub struct PageSize {
    metadata: u64,
    bodies: u64,
}

impl PageSize {
    pub fn add(&mut self, message: &Message) {
        self.metadata += metadata_bytes(message);
        if let Body::Whole(bytes) = &message.body {
            self.bodies += bytes.len() as u64;
        }
    }

    /// Returns whether the page must end. An empty page is never full.
    #[must_use]
    pub const fn is_full(&self) -> bool {
        self.metadata >= MAX_LIST_METADATA || self.bodies >= MAX_PAGE_BODIES
    }
}

/// Cuts the texts of a dead-letter record that comes from outside this host.
pub fn truncate_record(record: &mut DeadLetter) {
    let keep_start = |text: &mut String, max| {
        text.truncate(text.floor_char_boundary(max));
        text.shrink_to_fit();
    };
    let names = [&mut record.process, &mut record.digest, &mut record.task];
    for name in names.into_iter().flatten() {
        keep_start(name, MAX_RECORD_NAME);
    }
    for text in record.backtrace.iter_mut().chain([&mut record.detail]) {
        keep_start(text, MAX_RECORD_TEXT);
    }
    if let Some(log) = &mut record.log_tail {
        *log = log.split_off(log.ceil_char_boundary(log.len().saturating_sub(MAX_RECORD_LOG)));
    }
}
