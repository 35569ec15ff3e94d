//! Dead letters by group, and the results of commands on them.

use std::collections::BTreeSet;

use oncue_core::message::MessageId;
use oncue_core::names::{PluginName, QueueName};
use oncue_core::time::Timestamp;

api_types! {
    /// The dead letters of a queue, by groups.
    pub struct DeadLettersView as DeadLetters {
        /// The dead-letter or backout queue.
        pub queue: QueueName as String,
        /// The groups, the largest first.
        pub groups: Vec<DeadLetterGroup>,
        /// Messages looked at, 10 000 at most.
        pub scanned: u64,
        /// Of them, those that were put there and failed nowhere: they have no dead-letter record.
        pub without_record: u64,
        /// There are more messages than were looked at.
        pub more: bool,
        /// When this was true.
        pub now: Timestamp as u64,
        /// The backout queues of this host that are not empty. They may hold more dead letters.
        pub backout_queues: BTreeSet<QueueName> as Vec<String>,
    }

    /// Dead letters that have origin, reason and process in common.
    pub struct DeadLetterGroup {
        /// `backout`, `rejected`, `consumer`, `deferred`, `hop-limit`, `undeliverable`, `in-doubt`
        /// or `not-permitted`.
        pub reason: &'static str as String,
        /// How the last attempt ended, for `backout`.
        pub outcome: Option<&'static str> as Option<String>,
        /// The queue they came from.
        pub queue: QueueName as String,
        /// The process definition that failed on them.
        pub process: Option<String>,
        /// How many.
        pub count: u64,
        /// When the oldest was put.
        pub oldest: Timestamp as u64,
        /// When the newest was put.
        pub newest: Timestamp as u64,
        /// When the last one was moved here.
        pub last: Timestamp as u64,
        /// That one.
        pub message: MessageId as String,
        /// Its detail, the start of it.
        pub detail: String,
    } internal {
        /// The fingerprint of their cause, where they are grouped by it.
        pub cause: Option<u64>,
    }

    /// How many messages went back.
    pub struct Redriven {
        /// Messages that are back on the queue they came from.
        pub redriven: u64,
        /// Messages that were meant and are still there: their queue is gone, or somebody has them
        /// in hand.
        pub stayed: u64,
        /// Messages that were skipped because they have expired. Left out when there is none.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub skipped_expired: Option<u64>,
        /// Messages that were skipped because they were resent. Left out when there is none.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub skipped_resent: Option<u64>,
        /// Plugins whose next version is still being compiled: until it is ready, the version
        /// before it handles what went back.
        pub compiling: Vec<PluginName> as Vec<String>,
        /// Plugins whose latest file was refused: the version before it handles what went back.
        /// Left out when there is none.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        pub quarantined: Vec<PluginName> as Vec<String>,
    }

    /// How many messages were removed.
    pub struct Discarded {
        /// Messages that are gone.
        pub discarded: u64,
        /// Messages that were meant and are still there: somebody has them in hand.
        pub stayed: u64,
    }

    /// What became of the dead letters of an import.
    pub struct Imported {
        /// Put on the queue.
        pub imported: u64,
        /// Skipped: the original is still on this queue, or on one that the caller may browse.
        pub present: u64,
        /// Skipped: imported to this queue within the last year, under the same label.
        pub repeated: u64,
        /// Skipped: past their expiry.
        pub expired: u64,
    }
}
