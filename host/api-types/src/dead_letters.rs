//! Dead letters by group, and the results of commands on them.

use std::collections::BTreeSet;

use oncue_core::message::MessageId;
use oncue_core::names::{PluginName, QueueName};
use oncue_core::time::Timestamp;

api_types! {
    /// A summary of the dead letters on a queue, in groups.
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
        /// Whether the queue has more messages than were scanned.
        pub more: bool,
        /// The time at which this summary was taken.
        pub now: Timestamp as u64,
        /// The backout queues of this host that are not empty. They may hold more dead letters.
        pub backout_queues: BTreeSet<QueueName> as Vec<String>,
    }

    /// A group of dead letters with the same origin queue, reason and process.
    pub struct DeadLetterGroup {
        /// The reason for dead-lettering: `backout`, `rejected`, `consumer`, `deferred`,
        /// `hop-limit`, `undeliverable`, `in-doubt` or `not-permitted`.
        pub reason: &'static str as String,
        /// The outcome of the last attempt, if the reason is `backout`.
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
        /// The time at which the most recent dead letter was moved here.
        pub last: Timestamp as u64,
        /// The id of the most recent dead letter.
        pub message: MessageId as String,
        /// The start of the most recent dead letter's error message.
        pub detail: String,
    } internal {
        /// A hash of the error message, if the dead letters are also grouped by cause.
        pub cause: Option<u64>,
    }

    /// The result of a redrive.
    pub struct Redriven {
        /// The number of messages that were moved back to their original queues.
        pub redriven: u64,
        /// The number of selected messages that were not moved, because their original queue no
        /// longer exists or they are in flight.
        pub stayed: u64,
        /// The number of messages skipped because they have expired. Absent if zero.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub skipped_expired: Option<u64>,
        /// The number of messages skipped because they were already resent. Absent if zero.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub skipped_resent: Option<u64>,
        /// The plugins whose next version is still compiling. Until it is ready, the previous
        /// version handles the redriven messages.
        pub compiling: Vec<PluginName> as Vec<String>,
        /// The plugins whose latest file was rejected, so that the previous version handles the
        /// redriven messages. Absent if empty.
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
        /// The number of dead letters skipped because the original message is still on this queue,
        /// or on a queue that the caller may browse.
        pub present: u64,
        /// The number of dead letters skipped because they were imported to this queue under the
        /// same label within the last year.
        pub repeated: u64,
        /// The number of dead letters skipped because they have expired.
        pub expired: u64,
    }
}
