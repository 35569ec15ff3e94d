//! Matches a retried handler's requests with those of earlier attempts, queue by queue.
//!
//! A request's key contains its position among all requests of the call, but is stored on the
//! destination queue. If a retry adds or skips a request to another queue, the positions shift.
//! The retry must then look at other positions, or it would send the request again.

use std::collections::BTreeMap;
use std::ops::Range;

use oncue_core::names::QueueName;

/// The maximum number of skipped requests that a retry can detect.
const MAX_SKIPPED: u32 = 64;

/// The positions that a retried handler call has used for its requests so far.
#[derive(Clone, Debug, Default)]
pub(crate) struct RequestPositions {
    /// The position of the last request to each queue.
    last: BTreeMap<QueueName, u32>,
}

impl RequestPositions {
    /// Returns the position of the call's request number `count` if that request is new, and the
    /// positions at which an earlier attempt may have sent it to `queue`.
    pub(crate) fn candidates(&self, queue: &QueueName, count: u32) -> (u32, Range<u32>) {
        let first = self.last.get(queue).map_or(1, |last| last + 1);
        let position = count.max(first);
        (position, first..position + MAX_SKIPPED + 1)
    }

    /// Records that the call has used `position` for a request to `queue`.
    pub(crate) fn advance(&mut self, queue: QueueName, position: u32) {
        self.last.insert(queue, position);
    }
}
