//! Tracks a running task's progress and the outcomes of its handler calls, from which the task's
//! record is built.
//!
//! The record of a failed task is written in the same commit as the failure, so it needs no extra
//! disk sync.

use oncue_core::message::{MessageId, Sequence};
use oncue_core::names::{QueueName, WorkerName};
use oncue_core::outcome::{CallEnd, Failure, Outcome};
use oncue_core::quantity::format_millis_mixed;
use oncue_core::quick_hash::QuickSet;
use oncue_core::time::Timestamp;
use oncue_core::unit_of_work::Put;

use crate::contract::task::{CallReport, TaskCost, TaskSpec};
use crate::contract::task_record::{MessageOutcome, PutCount, TaskRecord};
use crate::observe::stored_recordings::StoredRecordings;
use crate::queues::event::TaskEnd;

/// The maximum number of per-message outcomes in a task's history record. Further outcomes are only
/// counted.
pub(crate) const MAX_MESSAGE_OUTCOMES: usize = 32;

/// The maximum number of destination queues in a task's history record. Messages put to further
/// queues are not counted there.
pub(crate) const MAX_PUT_QUEUES: usize = 32;

/// The maximum number of message ids that a task remembers in order to recognize a repeated
/// delivery.
const MAX_SEEN: usize = 65_536;

/// The counters and outcomes that a task has accumulated so far.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    /// The number of messages that were handled successfully and committed.
    pub(crate) committed: u64,
    /// The number of failed attempts.
    pub(crate) failed: u64,
    /// Whether the task has committed the outcome of at least one message.
    ///
    /// A database transaction that has committed, or may have, also counts.
    pub(crate) has_progressed: bool,
    /// The number of consecutive commits that failed because another writer had changed the
    /// handler's key-value state.
    pub(crate) conflicts: u32,
    /// The kind of the task's latest failure or deferral, or `None` if there has been neither.
    pub(crate) outcome: Option<Outcome>,
    /// Whether the latest failure has yet to be written to a durable task record.
    pub(crate) unrecorded: bool,
    /// The last part of the failed call's log output.
    pub(crate) log_tail: String,
    /// The recorded inputs of failed handler calls. They are stored with the task's history record,
    /// so that the calls can be replayed.
    pub(crate) recordings: StoredRecordings,
    pub(super) worker: Option<WorkerName>,
    pub(super) detail: Option<String>,
    /// The digest of the plugin version being rolled out, if that version caused the latest
    /// failure.
    pub(super) failed_version: Option<Box<str>>,
    backtrace: Option<String>,
    messages: Vec<MessageOutcome>,
    /// Annotations for individual messages, such as which plugin version handled them. An
    /// annotation appears in the task's history once the work on its message is committed.
    remarks: Vec<(MessageId, String)>,
    puts: Vec<PutCount>,
    had: QuickSet<Sequence>,
    before_failures: Option<Box<BeforeFailures>>,
}

/// The parts of [`Progress`] as they were before the failures of the open unit of work.
#[derive(Debug)]
struct BeforeFailures {
    failed: u64,
    messages: usize,
    outcome: Option<Outcome>,
    detail: Option<String>,
    backtrace: Option<String>,
    failed_version: Option<Box<str>>,
}

impl Progress {
    /// Records that the task got a message. Returns true if this is the first delivery of the
    /// message to this task.
    pub(crate) fn seen(&mut self, id: MessageId) -> bool {
        if self.had.len() >= MAX_SEEN {
            self.had.clear();
        }
        self.had.insert(id.sequence)
    }

    /// Records the outcome of a message.
    pub(crate) fn note(&mut self, id: MessageId, outcome: Outcome, detail: Option<String>) {
        if outcome == Outcome::Committed {
            self.committed += 1;
        } else {
            self.failed += 1;
        }
        if self.messages.len() < MAX_MESSAGE_OUTCOMES {
            self.messages.push(MessageOutcome {
                id,
                outcome,
                detail,
            });
        }
    }

    /// Attaches a note to a message. If the message is later committed, the task's history record
    /// shows the note next to it.
    pub(super) fn remark(&mut self, id: MessageId, text: impl FnOnce() -> String) {
        if self.remarks.len() < MAX_MESSAGE_OUTCOMES {
            self.remarks.push((id, text()));
        }
    }

    fn remarked_messages(&self) -> Vec<MessageOutcome> {
        let mut messages = self.messages.clone();
        for (id, text) in &self.remarks {
            for message in messages.iter_mut().filter(|message| message.id == *id) {
                message.detail.get_or_insert_with(|| text.clone());
            }
        }
        messages
    }

    /// Counts committed puts.
    pub(crate) fn put(&mut self, puts: &[PutCount]) {
        for put in puts {
            add(&mut self.puts, &put.queue, put.messages);
        }
    }

    /// Records a failure or a deferral (a request to retry a message later) as the task's outcome.
    /// A deferral never replaces an earlier failure.
    pub(crate) fn fail(
        &mut self,
        id: Option<MessageId>,
        outcome: Outcome,
        detail: String,
        backtrace: Option<String>,
    ) {
        if let Some(id) = id {
            self.note(id, outcome, Some(detail.clone()));
        }
        if outcome == Outcome::Deferred && self.outcome.is_some_and(Outcome::is_failure) {
            return;
        }
        self.outcome = Some(outcome);
        self.unrecorded = true;
        self.detail = Some(detail);
        self.backtrace = backtrace;
        self.failed_version = None;
    }

    /// Lets [`Self::retract_failures`] undo the failures that follow.
    pub(crate) fn begin_failure(&mut self) {
        self.before_failures.get_or_insert_with(|| {
            Box::new(BeforeFailures {
                failed: self.failed,
                messages: self.messages.len(),
                outcome: self.outcome,
                detail: self.detail.clone(),
                backtrace: self.backtrace.clone(),
                failed_version: self.failed_version.clone(),
            })
        });
    }

    /// Makes the failures so far final.
    #[inline]
    pub(crate) fn confirm_failures(&mut self) {
        self.before_failures = None;
    }

    /// Forgets the failures of a unit of work that had read outdated state. Its messages are
    /// handled again, so those failures decide nothing.
    #[cold]
    pub(crate) fn retract_failures(&mut self) {
        if let Some(before) = self.before_failures.take() {
            self.messages.truncate(before.messages);
            self.failed = before.failed;
            self.outcome = before.outcome;
            self.detail = before.detail;
            self.backtrace = before.backtrace;
            self.failed_version = before.failed_version;
        }
    }

    /// Returns the task's record in its current state, without the fields that are set when the
    /// task ends.
    pub(crate) fn record(&self, spec: &TaskSpec, started: Timestamp) -> TaskRecord {
        TaskRecord {
            id: spec.id,
            queue: spec.queue.clone(),
            process: spec.process.clone(),
            plugin: spec.component.plugin.as_str().to_owned(),
            digest: spec.component.digest.clone(),
            worker: self.worker.clone(),
            outcome: self.outcome,
            detail: self.detail.clone(),
            backtrace: self.backtrace.clone(),
            started,
            ended: None,
            committed: self.committed,
            failed: self.failed,
            messages: self.remarked_messages(),
            puts: self.puts.clone(),
            steps: Vec::new(),
            start_latency: 0,
            trace: None,
            cost: TaskCost::default(),
        }
    }
}

/// Counts puts by queue.
pub(crate) fn count_puts(puts: &[Put]) -> Vec<PutCount> {
    let mut counts: Vec<PutCount> = Vec::new();
    for put in puts {
        add(&mut counts, &put.queue, 1);
    }
    counts
}

fn add(counts: &mut Vec<PutCount>, queue: &QueueName, messages: u64) {
    if let Some(known) = counts.iter_mut().find(|known| known.queue == *queue) {
        known.messages += messages;
    } else if counts.len() < MAX_PUT_QUEUES {
        let queue = queue.clone();
        counts.push(PutCount { queue, messages });
    }
}

impl TaskEnd {
    /// Creates the event that reports a finished task. `tried` is true if the task attempted to get
    /// a message, even if it found none.
    pub(crate) fn new(
        spec: &TaskSpec,
        started: Timestamp,
        ended: Timestamp,
        progress: Progress,
        tried: bool,
        cost: TaskCost,
    ) -> Self {
        let found_none = tried && progress.had.is_empty();
        let mut record = progress.record(spec, started);
        let by_default = if progress.has_progressed {
            Outcome::Committed
        } else {
            Outcome::NoProgress
        };
        record.outcome = Some(progress.outcome.unwrap_or(by_default));
        record.ended = Some(ended);
        record.cost = cost;
        Self {
            record,
            progressed: progress.has_progressed,
            found_none,
            is_out_of_time: ended.since(started) >= spec.attributes.task_deadline,
            trigger: None,
            recordings: progress.recordings,
            failed_version: progress.failed_version,
        }
    }
}

/// Returns whether a handler call failed through the handler's own fault. Returns false for a
/// success and for a failure of the host.
pub(crate) fn is_guest_fault(end: &CallEnd) -> bool {
    match end {
        CallEnd::Ok | CallEnd::HostFailed(_) => false,
        CallEnd::Failed(_) => true,
        CallEnd::Stopped { outcome, .. } => outcome.is_charged(),
    }
}

pub(crate) fn outcome(end: &CallEnd) -> Outcome {
    match end {
        CallEnd::Ok => Outcome::Committed,
        CallEnd::Failed(Failure::Retry { .. }) => Outcome::Retry,
        CallEnd::Failed(Failure::Reject(_)) => Outcome::Rejected,
        CallEnd::Failed(Failure::Defer(_)) => Outcome::Deferred,
        CallEnd::Stopped { outcome, .. } => *outcome,
        CallEnd::HostFailed(_) => Outcome::Released,
    }
}

/// Returns the reason why a handler call failed or was deferred, for the task's history record.
/// Returns an empty string for a successful call.
pub(crate) fn detail(end: &CallEnd) -> String {
    match end {
        CallEnd::Ok => String::new(),
        CallEnd::Failed(Failure::Retry { reason, .. } | Failure::Reject(reason)) => reason.clone(),
        CallEnd::Failed(Failure::Defer(after)) => {
            format!("deferred for {}", format_millis_mixed(*after))
        }
        CallEnd::Stopped { detail, .. } => detail.clone(),
        CallEnd::HostFailed(why) => why.clone(),
    }
}

pub(crate) fn backtrace(end: &CallEnd) -> Option<String> {
    match end {
        CallEnd::Stopped { backtrace, .. } => backtrace.clone(),
        _ => None,
    }
}

/// Returns the result of a handler call in which the handler rolled back its own unit of work.
pub(crate) fn backed_out() -> CallEnd {
    CallEnd::Stopped {
        outcome: Outcome::BackedOut,
        detail:
            "the handler backed out its unit of work, so its gets, puts and state changes were \
             rolled back"
                .to_owned(),
        backtrace: None,
    }
}

/// Creates a handler call report that contains only `end`, with no fuel usage or log output. Use it
/// for a failure that has no report from the WebAssembly sandbox.
pub(crate) fn bare_report(end: CallEnd) -> CallReport {
    CallReport {
        end,
        fuel: 0,
        log_tail: String::new(),
    }
}
