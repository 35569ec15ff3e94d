//! Remembers that a handler has sent requests for a message, for as long as the message exists.
//!
//! A request's idempotency key expires, but a dead letter or a paused queue can keep its message
//! for longer. The message's mark then shows that a request without a key may not be new. The mark
//! is written in the same commit as each new request, and is deleted when the
//! message is removed by an operator, or by an attempt that sent a request. Other removals leave
//! the mark behind, so that they cost nothing extra. The scheduler deletes such marks later.

use oncue_core::message::MessageId;
use oncue_core::time::Timestamp;
use oncue_core::unit_of_work::StateWrite;
pub(crate) use oncue_store::doubt_rows::REQUEST_MARKS as NAMESPACE;
use oncue_store::{Store, StoreError};

use super::request_positions::SentRequest;

/// The size of one handler's entry in a [`RequestMark`], in bytes: a 32-byte digest that identifies
/// the handler, and an 8-byte expiry time.
const ENTRY_BYTES: usize = 32 + 8;

/// The maximum number of entries in a [`RequestMark`] beyond which no further [`SentRequest`] is
/// recorded. Each request rewrites the whole mark.
const MAX_ENTRIES: usize = 1024;

/// A stored record of which handlers have made request/reply calls while processing one message.
///
/// Requests are deduplicated for a limited time only. This record holds that deadline for each
/// handler, so that a later retry is rejected instead of sending a duplicate. It also holds an
/// entry for each request sent. Those entries have zeros in place of the hashes that identify a
/// handler, so that older releases ignore them.
pub(crate) struct RequestMark {
    message: MessageId,
    entries: Vec<u8>,
    is_changed: bool,
}

impl RequestMark {
    /// Reads the record of which handlers have sent requests while processing `message`. The record
    /// is empty if none has.
    pub(crate) fn read(store: &dyn Store, message: MessageId) -> Result<Self, StoreError> {
        let stored = store.state(NAMESPACE, &message.to_string())?;
        let entries = stored.map_or_else(Vec::new, |(bytes, _)| bytes.to_vec());
        Ok(Self {
            message,
            entries,
            is_changed: false,
        })
    }

    /// Returns the time until which a handler's requests for this message are deduplicated, or
    /// `None` if the handler has sent none.
    ///
    /// Handlers are identified by digest. `is_own` selects the handler to look up.
    pub(crate) fn first_expiry(&self, is_own: impl Fn(&[u8; 32]) -> bool) -> Option<Timestamp> {
        self.entries.chunks(ENTRY_BYTES).find_map(|entry| {
            let (digest, until) = entry.split_first_chunk::<32>()?;
            let until = Timestamp(u64::from_be_bytes(until.try_into().ok()?));
            is_own(digest).then_some(until)
        })
    }

    /// Records that the handler identified by `digest` has sent a request, and that duplicates are
    /// detected until `until`.
    ///
    /// Call this only for the handler's first request for the message, which has the earliest
    /// deadline.
    pub(crate) fn add(&mut self, digest: &[u8; 32], until: Timestamp) {
        self.entries.extend_from_slice(digest);
        self.entries.extend_from_slice(&until.0.to_be_bytes());
        self.is_changed = true;
    }

    /// Returns the recorded requests of the handler whose request digest is `digest`.
    pub(crate) fn sent(&self, digest: &[u8; 32]) -> Vec<SentRequest> {
        let entries = self.entries.chunks_exact(ENTRY_BYTES);
        // A match of either the process or the queue is enough, as it is for a request's key.
        let is_own = |it: &[u8]| it[6..9] == digest[..3] || it[9..12] == digest[16..19];
        let own = entries.filter(|it| it[..6] == [0; 6] && is_own(it));
        own.map(|entry| SentRequest {
            position: u32::from_be_bytes(std::array::from_fn(|index| entry[12 + index])),
            queue: std::array::from_fn(|index| entry[26 + index]),
            fingerprint: std::array::from_fn(|index| entry[32 + index]),
            is_refused: entry[38] == 1,
        })
        .collect()
    }

    /// Records a request of the handler whose request digest is `digest`, unless the mark is full.
    pub(crate) fn add_sent(&mut self, digest: &[u8; 32], request: SentRequest) {
        if !self.is_full() {
            let mut entry = [0; ENTRY_BYTES];
            entry[6..9].copy_from_slice(&digest[..3]);
            entry[9..12].copy_from_slice(&digest[16..19]);
            entry[12..16].copy_from_slice(&request.position.to_be_bytes());
            entry[26..32].copy_from_slice(&request.queue);
            entry[32..38].copy_from_slice(&request.fingerprint);
            entry[38] = u8::from(request.is_refused);
            self.entries.extend_from_slice(&entry);
            self.is_changed = true;
        }
    }

    /// Returns whether further requests go unrecorded.
    pub(crate) fn is_full(&self) -> bool {
        self.entries.len() >= MAX_ENTRIES * ENTRY_BYTES
    }

    /// Returns the store write that saves the mark, or `None` if it is unchanged.
    pub(crate) fn into_write(self) -> Option<StateWrite> {
        self.is_changed.then(|| StateWrite {
            value: Some(self.entries.into()),
            ..deletion(self.message)
        })
    }
}

/// Returns whether a handler has made a request/reply call while processing `message`. If so, the
/// message must not move to another queue manager.
pub(crate) fn is_marked(store: &dyn Store, message: MessageId) -> Result<bool, StoreError> {
    // Requests are deduplicated by the id of the message being processed. A moved message gets a
    // new id, so a retry would send the request again.
    Ok(!RequestMark::read(store, message)?.entries.is_empty())
}

/// Returns the write that deletes the record of the requests sent while processing `message`, or
/// `None` if there is no such record.
pub(crate) fn deletion_if_marked(
    store: &dyn Store,
    message: MessageId,
) -> Result<Option<StateWrite>, StoreError> {
    Ok(is_marked(store, message)?.then(|| deletion(message)))
}

/// Returns the write that deletes the record of the requests sent while processing `message`.
#[cold]
pub(crate) fn deletion(message: MessageId) -> StateWrite {
    StateWrite {
        namespace: NAMESPACE.to_owned(),
        key: message.to_string(),
        value: None,
    }
}
