//! Explains why a queue does or does not start a task.

use oncue_core::definition::{Origin, Usage};
use oncue_core::names::QueueName;
use oncue_core::outcome::Outcome;
use oncue_core::quantity::number_of;
use oncue_core::queue_table::QueueEntry;
use oncue_core::time::Timestamp;
use oncue_core::trigger::{self, ConditionSource, HoldReason, PausedBy, Verdict};

use crate::contract::error::ApiError;
use crate::contract::status::{ConditionView, Explanation, VisibleQueues};
use crate::scheduler::homes::holds::explain_home;
use crate::scheduler::main_loop::Manager;
use crate::scheduler::unserved::{
    consumers_text, explain_declared, served_condition, unserved_text,
};

/// The last task failure on a queue, as `(offset, error message, task outcome)`.
///
/// `offset` is the byte position at which to insert the error message into the summary that `oncue
/// explain` prints.
type LastCause = (usize, String, Outcome);

/// The message that `oncue explain` shows for a queue with an AMQP consumer.
///
/// It replaces the usual counts of waiting gets and leased messages. Those would mislead, because a
/// subscription counts as a waiting get and its deliveries do not count as leased.
const SUBSCRIBED: &str = "an external consumer is subscribed to the queue, so no handler is \
    started";

impl Manager {
    pub(super) fn explain(
        &self,
        name: &QueueName,
        seen: &VisibleQueues,
        now: Timestamp,
    ) -> Result<Explanation, ApiError> {
        let entry = self.cx.catalog.queue(name)?;
        let explained = self.explanation(entry, now);
        let note = self.notes.by_queue.get(name).cloned().unwrap_or_default();
        let conditions = explained.conditions.into_iter();
        let conditions = conditions.map(|condition| ConditionView {
            name: condition.name.to_owned(),
            holds: condition.holds,
            decides: condition.decides,
            value: condition.value,
            source: source(entry, condition.source),
        });
        let (sentence, cause) = self.sentence(entry, &explained.verdict, seen, now);
        // `next_due` may be the deadline of a message on a hidden queue.
        let may_show = |time: &Timestamp| seen.is_unrestricted() || entry.next_due != Some(*time);
        let mut view = Explanation {
            queue: name.clone(),
            verdict: word(&explained.verdict),
            reason: explained.verdict.reason().map(reason_code),
            sentence,
            is_start_failure: matches!(cause, Some((.., Outcome::StartFailed))),
            cause: cause.map(|(offset, text, _)| (offset, text)),
            unserved: self.cx.catalog.unserved(entry).as_ref().map(reason_code),
            conditions: conditions
                .chain(served_condition(&self.cx.catalog, entry))
                .chain(self.machines.condition(&self.cx.catalog, entry, now))
                .chain(self.store_state.owner_condition(&self.shared))
                .collect(),
            consumers: Vec::new(),
            last_trace: note.trace.numbers(),
            last_fired: self.shared.to_wall(entry.gate.last_fired()),
            next_check: self.shared.to_wall(note.next_check.filter(may_show)),
            next_scheduled: self.schedules.next_here(&self.shared, entry, now),
            next_scheduled_local: self.schedules.next_local(&self.shared, entry, now),
            now: self.shared.to_wall(now),
        };
        explain_declared(&self.cx, entry, &mut view);
        self.reword_conditions(entry, &mut view.conditions);
        // The reason code stays the same, because it is the reason why no task starts.
        let has_no_trigger = view.reason == Some(HoldReason::TriggerTypeNone.as_str());
        // If get is disabled, gets over HTTP fail too, so the sentence below would mislead.
        let serves_gets = entry.attributes.get && entry.attributes.usage != Usage::Transmission;
        if has_no_trigger && serves_gets && (entry.paused || self.cx.catalog.host.paused) {
            let what = if entry.paused { "queue" } else { "host" };
            view.sentence = format!(
                "queue \"{name}\" is held: the {what} is paused, so AMQP consumers receive no \
                 messages. Gets over HTTP are not paused"
            );
            mark_deciding(&mut view.conditions, "not-paused");
        } else if has_no_trigger && !entry.attributes.get && entry.attributes.usage == Usage::Normal
        {
            mark_deciding(&mut view.conditions, "get-enabled");
        }
        view.sentence.extend(self.full_clause(entry));
        view.sentence.extend(self.damage_clause(name));
        view.sentence.extend(self.expiry_clause(name));
        let overdue = self.schedules.overdue_note(&self.shared, entry, now);
        view.sentence.extend(overdue.map(|it| format!("; {it}")));
        Ok(view)
    }

    /// Returns a sentence that explains an alarm about expired messages, which an empty queue does
    /// not show.
    fn expiry_clause(&self, queue: &QueueName) -> Option<&'static str> {
        let has_alarm = self.cx.alarms.of_queue(queue).next().is_some();
        (has_alarm && self.stalls.missed_for(self.cx.ran, queue).is_some()).then_some(
            ". Messages have expired unprocessed or been pushed out by a length limit, and none \
             has been completed since (see \"oncue alarms\")",
        )
    }

    /// Describes why a queue starts no task. Adds context that `reason` lacks, such as whether AMQP
    /// consumers are subscribed or why the store has stopped.
    pub(super) fn reason_text(&self, entry: &QueueEntry, reason: &HoldReason) -> String {
        match reason {
            HoldReason::TriggerTypeNone if entry.attributes.usage == Usage::Transmission => {
                "the trigger type is none, so no channel sends the messages. To start the channel \
                 when a message arrives, set trigger=first on this queue"
                    .to_owned()
            }
            HoldReason::TriggerTypeNone if !entry.attributes.get => {
                "get is disabled, so applications cannot get its messages, and no handler runs \
                 because the trigger type is none. To let applications get messages, set \
                 get=enabled"
                    .to_owned()
            }
            HoldReason::TriggerTypeNone if entry.counts.counted(0) <= 0 => {
                let text = "the trigger type is none, so no handler runs, and no message is ready \
                    for a consumer to get";
                match entry.counts.leased {
                    0 => text.to_owned(),
                    leased => format!("{text} ({leased} leased)"),
                }
            }
            HoldReason::TriggerTypeNone if entry.name.is_dead_letter() => {
                "the trigger type is none, so dead letters wait for an operator; run \
                 \"oncue dlq list\", fix the cause, then redrive or discard them"
                    .to_owned()
            }
            HoldReason::Paused(PausedBy::Queue) => {
                format!(
                    "the queue is paused; run \"oncue resume --queue {queue}\"",
                    queue = entry.name
                )
            }
            HoldReason::Paused(PausedBy::Process) => match &entry.attributes.process {
                Some(name) => {
                    format!("the process is paused; run \"oncue resume --process {name}\"")
                }
                None => reason.to_string(),
            },
            HoldReason::TriggerOffByOperator if self.serves_consumers(entry) => {
                format!("{reason}; gets and AMQP consumers still receive messages")
            }
            HoldReason::ConsumerOpen { .. } if self.shared.consumers.count(&entry.name) > 0 => {
                SUBSCRIBED.to_owned()
            }
            HoldReason::NoProcess(_) => match consumers_text(&self.cx, entry) {
                Some(text) => text.to_owned(),
                None => unserved_text(&self.cx.catalog, reason),
            },
            HoldReason::InOpenUnit(count) => match self.amqp_holders(entry) {
                Some(holders) => format!("{} {holders}", number_of(*count, "message")),
                None => self.store_state.reason_text(reason),
            },
            _ => self.store_state.reason_text(reason),
        }
    }

    /// Returns a phrase for `oncue explain` that says who is processing the queue's in-flight
    /// messages, if AMQP consumers have any unacknowledged. Otherwise returns `None`.
    fn amqp_holders(&self, entry: &QueueEntry) -> Option<&'static str> {
        // The trigger evaluation cannot supply this text, because it counts the messages of tasks
        // and of AMQP consumers together.
        let holders = match entry.gate.running() {
            0 => "awaiting acknowledgement by AMQP consumers",
            _ => "in use by tasks or AMQP consumers",
        };
        (self.shared.consumers.usage(&entry.name).unacked > 0).then_some(holders)
    }

    /// Returns whether clients can currently consume from the queue both with gets and with AMQP
    /// subscriptions.
    fn serves_consumers(&self, entry: &QueueEntry) -> bool {
        let attributes = &entry.attributes;
        attributes.get
            && attributes.usage != Usage::Transmission
            && attributes.home_elsewhere(&self.shared.name).is_none()
            && !(entry.paused || self.cx.catalog.host.paused)
    }

    /// Returns a note about the queue's unreadable messages, to append to the summary of `oncue
    /// explain`. Returns `None` if no damage is known.
    fn damage_clause(&self, queue: &QueueName) -> Option<String> {
        let damaged = self.shared.store.damaged_messages(queue);
        (damaged > 0).then(|| {
            format!(
                ". In addition, the store is damaged, and at least {messages} on this queue cannot \
                 be read (see \"oncue alarms\")",
                messages = number_of(damaged, "message")
            )
        })
    }

    /// Returns text such as "; the queue is full (10 of 10 messages)" to append to the `explain`
    /// command's summary, or `None` if the queue is not full.
    fn full_clause(&self, entry: &QueueEntry) -> Option<String> {
        let max = entry.attributes.max_depth;
        let queue = self.shared.queue_state(&entry.name)?;
        // Unlike `max-depth`, a declared length limit counts only ready messages.
        let count = match queue.declaration() {
            Some(declaration) if declaration.max_depth() == max => entry.counts.counted(0),
            _ => entry.counts.depth(),
        };
        let count = u64::try_from(count).unwrap_or(0);
        (count >= max).then(|| format!("; the queue is full ({count} of {max} messages)"))
    }

    /// Returns a sentence warning that no handler could run if a message arrived, and why. `oncue
    /// explain` appends it to the summary of an empty queue.
    fn unserved_clause(&self, entry: &QueueEntry) -> Option<String> {
        let why = match self.cx.catalog.unserved(entry)? {
            HoldReason::NoProcess(None) | HoldReason::ComponentCompiling(_) => return None,
            reason @ HoldReason::NoProcess(_) => unserved_text(&self.cx.catalog, &reason),
            // The sentence of an empty queue is not redacted, so it gives only the reason code.
            reason => reason_code(&reason).to_owned(),
        };
        Some(format!(
            ". If a message arrives, no handler can run for it: {why}"
        ))
    }

    /// Adds details about AMQP consumers and unloadable plugins to the checks that `oncue explain`
    /// lists. This keeps the checks consistent with the summary from [`Self::reason_text`].
    fn reword_conditions(&self, entry: &QueueEntry, conditions: &mut [ConditionView]) {
        let unserved = self.cx.catalog.unserved(entry);
        if let Some(holders) = self.amqp_holders(entry)
            && let Some(count) = conditions.iter_mut().find(|it| it.name == "messages-count")
        {
            count.value = count.value.replace("in open units of work", holders);
        }
        for condition in conditions.iter_mut().filter(|it| !it.holds) {
            match (condition.name.as_str(), &unserved) {
                ("no-consumer-open", _) if self.shared.consumers.count(&entry.name) > 0 => {
                    SUBSCRIBED.clone_into(&mut condition.value);
                }
                ("start-not-held", Some(reason)) => {
                    let text = unserved_text(&self.cx.catalog, reason);
                    condition.value = condition.value.replace(&reason.to_string(), &text);
                }
                _ => {}
            }
        }
    }

    /// Returns the summary sentence of `oncue explain`, which says why the queue's trigger does or
    /// does not fire.
    ///
    /// If the queue is backing off after a failed task, also returns that task's error for
    /// [`Explanation::cause`].
    fn sentence(
        &self,
        entry: &QueueEntry,
        verdict: &Verdict,
        seen: &VisibleQueues,
        now: Timestamp,
    ) -> (String, Option<LastCause>) {
        let name = &entry.name;
        let mut cause = None;
        let (reason, until) = match verdict {
            Verdict::Fire(cause) => {
                let sentence = format!("queue \"{name}\" triggers now ({})", cause.as_str());
                return (sentence, None);
            }
            Verdict::Hold { reason, until } => (reason, until),
        };
        let (cx, machines) = (&self.cx, &self.machines);
        let why = self.reason_text(entry, reason);
        let mut sentence = match reason {
            HoldReason::Empty => {
                let unserved = self.unserved_clause(entry).unwrap_or_default();
                format!("queue \"{name}\" is idle: {why}{unserved}")
            }
            // These reasons keep only tasks from starting. Applications still get the messages.
            HoldReason::TriggerTypeNone if self.serves_consumers(entry) => {
                format!("queue \"{name}\" is not triggered: {why}")
            }
            HoldReason::ConsumerOpen { .. } | HoldReason::Leased(_) => {
                format!("queue \"{name}\" is in use: {why}")
            }
            _ => format!("queue \"{name}\" is held: {why}"),
        };
        sentence.extend(machines.describe(&cx.catalog, name, reason, now));
        sentence.push_str(&machines.describe_holders(&cx.tasks, name, reason, seen, now));
        if self.suspects.blocked.contains(name) {
            sentence.push_str(
                " (also, the queue's next message was in flight when the host crashed; such \
                 messages run one at a time, and another is running now)",
            );
        } else if matches!(
            reason,
            HoldReason::RetryDelay(_) | HoldReason::BackingOff { .. }
        ) {
            cause = self.append_last_failure(name, &mut sentence);
        }
        // `next_due` is the earliest deadline of all queues, so it may belong to another queue.
        if let Some(until) = until.filter(|until| entry.next_due != Some(*until)) {
            let wait = oncue_core::quantity::format_duration(until.since(now));
            sentence.push_str(&format!("; next check in {wait}"));
        }
        (sentence, cause)
    }

    /// Appends to `text` a note about the last task that failed on `queue`, and returns that task's
    /// error.
    ///
    /// Returns `None` if the in-memory task history has no such task.
    fn append_last_failure(&self, queue: &QueueName, text: &mut String) -> Option<LastCause> {
        let records = self.shared.records.newest_first();
        let record = records.iter().find(|record| {
            // A failure of the host or of a database releases the message, but also backs off.
            let is_host_failure =
                record.outcome == Some(Outcome::Released) && record.detail.is_some();
            record.queue == *queue
                && (is_host_failure || record.outcome.is_some_and(Outcome::is_failure))
        })?;
        let (task, ending) = (record.id, record.outcome?);
        let outcome = ending.as_str();
        let detail = record.detail.as_deref().unwrap_or_default();
        text.push_str(&format!(
            " (task {task} was the last to fail, with the outcome {outcome}"
        ));
        let offset = text.len();
        text.push_str(&format!("; see \"oncue task show {task}\" for details)"));
        Some((offset, oncue_core::cause::summary(detail), ending))
    }

    /// Returns every condition that decides whether a queue's trigger fires. This includes
    /// conditions about the external service that its handler calls, and about which manager stores
    /// the queue.
    pub(super) fn explanation(&self, entry: &QueueEntry, now: Timestamp) -> trigger::Explanation {
        let (catalog, stopped) = (&self.cx.catalog, self.store_state.stopped);
        if let Some(explanation) = self.channels.explain(catalog, stopped, entry, now) {
            return explanation;
        }
        let mut explanation = trigger::explain(&self.cx.catalog.facts(entry), now);
        if let Some(target) = self.targets.of_queue(&entry.name) {
            target.lock().explain(entry, &mut explanation, now);
        }
        self.databases.explain(catalog, entry, &mut explanation);
        if self.shared.homes.is_used() {
            explain_home(&self.cx.catalog, entry, &mut explanation);
        }
        explanation
    }
}

/// Marks the condition called `name` as the one that keeps the queue from starting a task, and
/// unmarks all others. Used for the output of `oncue explain`.
fn mark_deciding(conditions: &mut [ConditionView], name: &str) {
    for condition in conditions {
        condition.decides = condition.name == name;
    }
}

pub(super) fn word(verdict: &Verdict) -> &'static str {
    match verdict {
        Verdict::Fire(_) => "fire",
        Verdict::Hold { .. } => "hold",
    }
}

/// Describes where a trigger condition's value comes from, including whether an attribute is a
/// default or was set by a manifest or an operator.
fn source(entry: &QueueEntry, source: ConditionSource) -> String {
    match source {
        ConditionSource::Attribute(name) => {
            let layer = match entry.definition.origin(name) {
                Origin::Default => "default",
                Origin::Manifest => "manifest",
                Origin::Operator => "operator",
            };
            format!("{name} ({layer})")
        }
        ConditionSource::Channel => "channel".to_owned(),
        ConditionSource::Operator => "operator".to_owned(),
        ConditionSource::Messages => "messages".to_owned(),
        ConditionSource::Consumers => "consumers".to_owned(),
        ConditionSource::Tasks => "tasks".to_owned(),
        ConditionSource::Process => "process table".to_owned(),
        ConditionSource::Ledger => "ledger".to_owned(),
        ConditionSource::Target => "target".to_owned(),
        ConditionSource::Host => "host".to_owned(),
    }
}

/// Returns the code that tells API clients why a queue's trigger does not fire.
pub(super) fn reason_code(reason: &HoldReason) -> &'static str {
    // After a restore, a queue waits for the other managers to confirm that it has not moved. The
    // metrics label this `home-elsewhere`, but that code would wrongly send a client to another
    // manager.
    match reason {
        HoldReason::HomeUnconfirmed(_) => "home-disputed",
        _ => reason.as_str(),
    }
}
