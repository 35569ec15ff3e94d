//! Marks the idempotency keys whose messages may have been lost, so that a put with such a key is
//! refused instead of being confirmed as a repeat.
//!
//! Keys that the host generates for schedules, imports and requests are deliberately not marked.

use oncue_core::message::MessageId;
use oncue_core::unit_of_work::DOUBTFUL_DIGEST;

use crate::embedded::engine::Change;
use crate::embedded::format::codec::{DedupRow, encode};
use crate::embedded::format::layout::{self, Space};

/// Returns the change that marks `row` as doubtful, or `None` if the row must stay as it is.
pub(super) fn mark(key: &[u8], row: DedupRow) -> Option<Change> {
    let (_, text) = layout::split_dedup(key)?;
    // The puts of schedules and imports have no digest to compare. A request's digest identifies
    // its handler, which would send the request again if it no longer recognized the digest.
    if row.digest.is_none() || is_of_request(text) {
        return None;
    }
    let digest = Some(DOUBTFUL_DIGEST);
    let marked = encode(Space::Dedup, key, &DedupRow { digest, ..row });
    Some(((Space::Dedup, key.into()), Some(marked)))
}

/// Returns whether `key` belongs to a request that a handler sent for a message. Such a key
/// contains `request/MESSAGE-ID/NUMBER`. On a transmission queue, the destination comes first.
fn is_of_request(key: &str) -> bool {
    let parts: Vec<&str> = key.split('/').collect();
    parts.windows(3).any(|it| {
        matches!(it[0], "request" | "oncue.request")
            && it[1].parse::<MessageId>().is_ok()
            && it[2].parse::<u64>().is_ok()
    })
}
