//! Dead letters by group, and the results of commands on them.

use std::collections::{BTreeMap, BTreeSet};

use oncue_core::message::MessageId;
use oncue_core::names::{PluginName, QueueName};
use oncue_core::time::Timestamp;

api_types! {
    /// A summary of the dead letters on a queue, grouped by where and why they failed.
    pub struct DeadLettersView as DeadLetters {
        /// The dead-letter or backout queue.
        pub queue: QueueName as String,
        /// The groups of dead letters, largest first.
        pub groups: Vec<DeadLetterGroup>,
        /// The number of messages scanned, at most 10 000.
        pub scanned: u64,
        /// The number of scanned messages that have no dead-letter record, because they were put to
        /// the queue directly.
        pub without_record: u64,
        /// The number of messages that the summary omits because they are damaged; absent if none.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub damaged: Option<u64>,
        /// Whether the queue has more messages than were scanned.
        pub more: bool,
        /// The time at which this summary was taken.
        pub now: Timestamp as u64,
        /// This host's non-empty backout queues. A backout queue receives messages that failed too
        /// often, so these queues may hold more dead letters.
        pub backout_queues: BTreeSet<QueueName> as Vec<String>,
    }

    /// A group of dead letters that failed on the same queue, in the same process and for the same
    /// reason.
    pub struct DeadLetterGroup {
        /// The reason for dead-lettering: `backout`, `rejected`, `consumer`, `deferred`,
        /// `hop-limit`, `undeliverable`, `in-doubt` or `not-permitted`.
        pub reason: &'static str as String,
        /// How the last attempt ended. Set only if `reason` is `backout`, which means that the
        /// messages failed too many times.
        pub outcome: Option<&'static str> as Option<String>,
        /// The queue on which the messages failed.
        pub queue: QueueName as String,
        /// The process definition whose handler failed.
        pub process: Option<String>,
        /// The number of dead letters in the group.
        pub count: u64,
        /// The put time of the oldest message in the group.
        pub oldest: Timestamp as u64,
        /// The put time of the newest message in the group.
        pub newest: Timestamp as u64,
        /// The time at which the group's most recent dead letter arrived on the dead-letter or
        /// backout queue.
        pub last: Timestamp as u64,
        /// The id of the most recent dead letter.
        pub message: MessageId as String,
        /// The error message of the group's most recent dead letter, truncated if it is long.
        pub detail: String,
    } internal {
        /// A hash of the error message that the group's dead letters share. Set only if the request
        /// asked to group by cause.
        pub cause: Option<u64>,
    }

    /// The result of a redrive, which moves dead letters back to their original queues.
    pub struct Redriven {
        /// The number of messages that were moved back to their original queues.
        pub redriven: u64,
        /// The number of selected messages that were not moved.
        pub stayed: u64,
        /// The number of messages that were not moved back to their original queues, by reason.
        /// Messages held back to keep their message group in order are not included. Absent if
        /// empty.
        ///
        /// The reasons are `in-flight`, `queue-missing`, `queue-clearing`, `queue-full`,
        /// `not-permitted`, `repeats-transaction`, `repeats-request`, `reorders-group`,
        /// `awaits-resent-copy`, `uncertain-order`, `forbidden-key`, `duplicate`, `not-due`,
        /// `key-unreadable` and `key-unchecked`. The reason is `hidden` if the caller may not see
        /// the original queue.
        #[serde(skip_serializing_if = "BTreeMap::is_empty")]
        pub stayed_reasons: BTreeMap<String, u64>,
        /// The number of messages that were not moved because they would overtake an older message
        /// of their group. They are included in `stayed`. Absent if zero.
        ///
        /// The older message is on another dead-letter or backout queue, was skipped, or has failed
        /// again. Redrive or discard it first, then repeat this request.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub held_back: Option<u64>,
        /// The time at which this request began moving dead letters back to their queues.
        ///
        /// To redrive several queues in a row, pass this time as `failed-before` in the later
        /// requests. They then skip messages that were already moved back and have failed again.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub started: Option<Timestamp> as Option<u64>,
        /// The number of messages skipped because they have expired. Absent if zero.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub skipped_expired: Option<u64>,
        /// The number of messages skipped because they were already resent. Absent if zero.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub skipped_resent: Option<u64>,
        /// The plugins that have a new version still compiling. Until it is ready, the old version
        /// handles the messages that this request moved back to their queues.
        pub compiling: Vec<PluginName> as Vec<String>,
        /// The plugins whose newest version failed to load. An older version handles the messages
        /// that this request moved back to their queues. Absent if empty.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        pub quarantined: Vec<PluginName> as Vec<String>,
    }

    /// The result of discarding dead letters.
    pub struct Discarded {
        /// The number of messages removed.
        pub discarded: u64,
        /// The number of selected messages that were not removed because they are in flight.
        pub stayed: u64,
    }

    /// The result of importing dead letters.
    pub struct Imported {
        /// The number of dead letters added to the queue.
        pub imported: u64,
        /// The number of dead letters skipped because the message that they were exported from
        /// still exists. The host searches the destination queue and the queues that the caller may
        /// browse.
        pub present: u64,
        /// The number of dead letters skipped because they were already imported to this queue.
        /// Only imports within the last year that used the same label are considered.
        pub repeated: u64,
        /// The number of dead letters skipped because they have expired.
        pub expired: u64,
        /// The number of dead letters imported without a full duplicate check. Their originals may
        /// still be on a queue that the caller has no permission to browse, or have another id
        /// after an import or a queue move. Absent if zero.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub unchecked: Option<u64>,
    }
}
