//! Byte limits for the parts of a message that `max-message-length` does not cover, and for lists
//! of messages.

use crate::message::{Body, DeadLetter, Message};

/// The maximum total size of the properties and dead-letter records in a list of messages, in
/// bytes.
pub const MAX_LIST_METADATA: u64 = 4 << 20;

/// The limit on the total size of the message bodies in one page of browse results, in bytes. The
/// page ends with the message that reaches it.
pub const MAX_PAGE_BODIES: u64 = 32 << 20;

/// The size limit, in bytes, for each of the `process`, `digest` and `task` fields of a dead-letter
/// record. It applies to records that are imported or received from another queue manager.
pub const MAX_RECORD_NAME: usize = 256;

/// The maximum length in bytes of the error text and of the backtrace in a dead-letter record that
/// comes from an import or from another queue manager.
pub const MAX_RECORD_TEXT: usize = 8 << 10;

/// The size limit, in bytes, for the handler's log output in a dead-letter record. It applies to
/// records that are imported or received from another queue manager.
pub const MAX_RECORD_LOG: usize = 64 << 10;

/// Returns the combined size of a message's properties and dead-letter record, in bytes. The other
/// header fields are too small to matter.
#[must_use]
pub fn metadata_bytes(message: &Message) -> u64 {
    let record = message.dead_letter.as_deref().map_or(0, |record| {
        let texts = [&record.backtrace, &record.log_tail].into_iter().flatten();
        record.detail.len() + texts.map(String::len).sum::<usize>()
    });
    message.header.property_bytes() + record as u64
}

/// Returns how many of the leading `messages` fit within the metadata size limit,
/// [`MAX_LIST_METADATA`]. The limit is soft: the count includes the message that reaches or exceeds
/// it.
pub fn fitting_metadata<'a>(messages: impl IntoIterator<Item = &'a Message>) -> usize {
    let mut bytes = 0;
    let has_room = |message: &&Message| {
        let before = bytes;
        bytes += metadata_bytes(message);
        before < MAX_LIST_METADATA
    };
    messages.into_iter().take_while(has_room).count()
}

/// Tracks the memory used by a browse page while it is being filled.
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

    /// Returns whether the page of browse results has reached a size limit. An empty page is never
    /// full.
    #[must_use]
    pub const fn is_full(&self) -> bool {
        self.metadata >= MAX_LIST_METADATA || self.bodies >= MAX_PAGE_BODIES
    }
}

/// Truncates the strings of a dead-letter record from another queue manager to their size limits.
///
/// The caller must validate [`DeadLetter::pending`].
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
