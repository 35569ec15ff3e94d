//! Queues and process definitions, and why a queue does or does not trigger.

use std::collections::BTreeMap;

use oncue_core::definition::{Origin, ProcessAttributes, QueueAttributes};
use oncue_core::names::{ProcessName, QueueName};
use oncue_core::queue::Counts;
use oncue_core::time::Timestamp;

use crate::{FailuresView, ProcessAttributesJson, QueueAttributesJson};

api_types! {
    /// A queue.
    pub struct QueueView as Queue {
        /// Its name.
        pub name: QueueName as String,
        /// All committed messages.
        pub depth: u64,
        /// Messages that applications and handlers put since the host started.
        pub puts: u64,
        /// Messages that count for the trigger rule.
        pub counted: u64,
        /// Tasks in process.
        pub running: u32,
        /// Starts that the rule still owes.
        pub owed: u64,
        /// `fire` or `hold`.
        pub verdict: &'static str as String,
        /// The code of the reason to hold.
        pub reason: Option<&'static str> as Option<String>,
        /// The reason in a sentence.
        pub reason_text: Option<String>,
        /// `on`, `off by operator` or `off by depth`.
        pub control: &'static str as String,
        /// A depth trigger owes a start.
        pub start_owed: bool,
        /// An operator paused this queue.
        pub paused: bool,
        /// Unselective gets that wait now.
        pub waiting_inputs: u32,
        /// Age of the oldest ready message, in milliseconds.
        pub oldest_age: Option<u64>,
        /// For how many milliseconds it has had work without completing a message.
        pub stalled_for: Option<u64>,
        /// The names of its raised alarms.
        pub alarms: Vec<&'static str> as Vec<String>,
        /// When the queue manager itself puts the next message.
        pub next_scheduled: Option<Timestamp> as Option<u64>,
        /// The same on the clocks of the schedule's zone, for people.
        pub next_scheduled_local: Option<String>,
        /// What failed lately, and its dead letters; null if there is neither.
        pub failures: Option<FailuresView>,
        /// Messages by state.
        pub counts: Counts as CountsView,
        /// The attributes that hold.
        pub attributes: QueueAttributes as QueueAttributesJson,
        /// Where each attribute's value comes from, when it is not the default.
        pub origins: BTreeMap<String, Origin> as BTreeMap<String, String>,
        /// What is accepted and probably not meant, such as a schedule that no process serves.
        pub warnings: Vec<String>,
    }

    /// Messages of one queue by state.
    pub struct CountsView as Counts {
        /// Free to take, by priority from 0 to 9.
        pub ready: Vec<i64>,
        /// In a task's open unit of work.
        pub in_unit: i64,
        /// Under a lease.
        pub leased: i64,
        /// Those of `leased` that an unselective get took.
        pub leased_open: i64,
        /// Put with a delay that has not passed.
        pub delayed: i64,
        /// Failed, waiting to be retried.
        pub retrying: i64,
        /// Deferred by a handler.
        pub deferred: i64,
        /// Waiting for another member of the group.
        pub group_held: i64,
        /// Set aside; an operator must act.
        pub parked: i64,
        /// Bytes of all bodies.
        pub bytes: i64,
    }

    /// A page of the queues.
    pub struct QueuesPage {
        /// The queues, in the order that was asked for.
        pub queues: Vec<QueueView>,
        /// How many queues fit what was asked for, on all pages.
        pub matching: u64,
        /// How many queues there are, of those that the identity may see.
        pub defined: u64,
        /// The cursor of the next page; absent at the end.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub next: Option<String>,
    }

    /// How many messages were removed.
    pub struct Cleared {
        /// Messages removed. Those in a task's or a consumer's hand stay.
        pub cleared: u64,
    }

    /// How many messages stopped waiting.
    pub struct Retried {
        /// Messages whose retry delay was ended.
        pub retried: u64,
    }

    /// A process definition.
    pub struct ProcessView as Process {
        /// Its name.
        pub name: ProcessName as String,
        /// `ready`, `compiling`, `quarantined` or `missing`.
        pub component: &'static str as String,
        /// Why, when not ready.
        pub component_reason: Option<String>,
        /// Digest of the version that serves.
        pub digest: Option<String>,
        /// An operator paused it.
        pub paused: bool,
        /// Tasks in process.
        pub running: u32,
        /// Queues that name it.
        pub queues: Vec<QueueName> as Vec<String>,
        /// The attributes that hold.
        pub attributes: ProcessAttributes as ProcessAttributesJson,
        /// Where each attribute's value comes from, when it is not the default.
        pub origins: BTreeMap<String, Origin> as BTreeMap<String, String>,
        /// Values that are accepted and probably not meant.
        pub warnings: Vec<String>,
    }

    /// A page of the process definitions.
    pub struct ProcessesPage {
        /// The definitions, by name.
        pub processes: Vec<ProcessView>,
        /// The cursor of the next page; absent at the end.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub next: Option<String>,
    }

    /// Why a queue does or does not trigger.
    pub struct Explanation {
        /// Which queue.
        pub queue: QueueName as String,
        /// `fire` or `hold`.
        pub verdict: &'static str as String,
        /// The code of the one reason that holds it.
        pub reason: Option<&'static str> as Option<String>,
        /// The verdict in a sentence.
        pub sentence: String,
        /// Every condition with its present value, in the order in which they are asked.
        pub conditions: Vec<ConditionView>,
        /// Steps of the last trigger, as numbers.
        pub last_trace: Vec<u8>,
        /// When it last fired.
        pub last_fired: Option<Timestamp> as Option<u64>,
        /// When the queue is looked at again by itself.
        pub next_check: Option<Timestamp> as Option<u64>,
        /// When the queue manager itself puts the next message.
        pub next_scheduled: Option<Timestamp> as Option<u64>,
        /// The same on the clocks of the schedule's zone, for people.
        pub next_scheduled_local: Option<String>,
        /// When this was true.
        pub now: Timestamp as u64,
    } internal {
        /// The handler's text about the last failure, and its byte offset in `sentence`. It can
        /// reveal a message, so it is left out until [`Self::reveal_cause`] inserts it.
        pub cause: Option<(usize, String)>,
    }

    /// One condition of the trigger rule.
    pub struct ConditionView as Condition {
        /// What is asked.
        pub name: String,
        /// It lets the trigger pass.
        pub holds: bool,
        /// It is the one that decides.
        pub decides: bool,
        /// Its present value.
        pub value: String,
        /// Where the value comes from.
        pub source: String,
    }
}

impl Explanation {
    /// Inserts the handler's text into the sentence, for a caller who may browse the queue.
    pub fn reveal_cause(&mut self) {
        if let Some((offset, cause)) = self.cause.take().filter(|(_, it)| !it.is_empty()) {
            self.sentence.insert_str(offset, &format!(": {cause}"));
        }
    }
}
