//! Backs out a failed unit of work, and decides which messages get a failed attempt.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use oncue_core::backout::{self, Blame, Case, Culprit, Decision, Trouble};
use oncue_core::canary::canary;
use oncue_core::definition::{QueueAttributes, Style};
use oncue_core::message::MessageId;
use oncue_core::names::QueueName;
use oncue_core::outcome::{CallEnd, Outcome};
use oncue_core::unit_of_work::Disposition;
use oncue_store::{CommitError, Select};

use super::failures::keep_failure;
use super::session::LiveSession;
use crate::contract::task::{CallReport, Delivered};
use crate::observe::traces::call::CallTrace;
use crate::tasks::open_unit::TakenMessage;
use crate::tasks::progress::{backtrace, bare_report, detail, is_guest_fault, outcome};
use crate::tasks::target::TargetGate;

/// An input message of a unit of work that was too large to commit.
#[derive(Debug)]
pub(super) struct Oversized {
    queue: QueueName,
    id: MessageId,
    is_by_next_version: bool,
}

impl From<&TakenMessage> for Oversized {
    fn from(taken: &TakenMessage) -> Self {
        Self {
            queue: taken.delivered.queue.clone(),
            id: taken.delivered.message.header.id,
            is_by_next_version: taken.is_by_next_version,
        }
    }
}

impl LiveSession {
    /// Decides what happens to each message of a failed unit of work, such as a retry or
    /// dead-lettering. All `members` must come from the same queue.
    ///
    /// Returns one entry per message. An entry of `None` returns that message to the queue
    /// unchanged.
    pub(crate) fn after_failure(
        &self,
        members: &[Arc<Delivered>],
        report: &CallReport,
    ) -> Vec<Option<Disposition>> {
        let none = || vec![None; members.len()];
        let Some(trouble) = Trouble::of(&report.end) else {
            return none();
        };
        self.progress.lock().log_tail.clone_from(&report.log_tail);
        let Some(first) = members.first() else {
            return none();
        };
        let Some(queue_state) = self.shared.queue_state(&first.queue) else {
            return none();
        };
        let attributes = queue_state.attributes.load_full();
        let culprit = self.culprit(&report.log_tail);
        let case = self.case(first, &attributes, &culprit);
        self.shared.attempt_failed(
            &queue_state,
            &trouble,
            members.iter().map(|member| member.message.header.id),
            Some(self.spec.id),
        );
        if let Trouble::Deferred(delay) = &trouble {
            let repeated = &self.shared.failing.repeated_deferrals;
            for member in members {
                repeated.note(
                    &member.queue,
                    &attributes,
                    &member.message,
                    *delay,
                    case.now,
                );
            }
        }
        if let Some(target) = TargetGate::of(self)
            && let Some(not_counted) = target.failed(members, &case, &trouble, outcome(&report.end))
        {
            return not_counted;
        }
        let attempts = Vec::from_iter(members.iter().map(|it| it.message.attempts));
        let decisions = backout::after_failed_unit(&case, &attempts, &trouble);
        let decide = |(decision, member): (Decision, &Arc<Delivered>)| {
            let decision = decision.inheriting(&member.message);
            if decision.is_parked() {
                self.shared
                    .alarm_parked(&member.queue, member.message.header.id);
            }
            match decision {
                Decision::Release => None,
                Decision::Settle(disposition) => Some(disposition),
            }
        };
        decisions.into_iter().zip(members).map(decide).collect()
    }

    /// Returns the details that a dead letter records about the task that failed: its process,
    /// component digest, id and last log lines (`log_tail`).
    pub(crate) fn culprit(&self, log_tail: &str) -> Culprit {
        Culprit {
            process: Some(self.spec.process.clone()),
            digest: Some(self.spec.component.digest.clone()),
            task: Some(self.spec.id),
            log_tail: (!log_tail.is_empty()).then(|| log_tail.to_owned()),
        }
    }

    /// Builds the input for the backout policy, which decides whether a failed message is retried
    /// or moved to a backout queue. `culprit` describes the handler that failed.
    pub(crate) fn case<'a>(
        &self,
        failed: &'a Delivered,
        attributes: &'a QueueAttributes,
        culprit: &'a Culprit,
    ) -> Case<'a> {
        Case {
            queue: &failed.queue,
            attributes,
            attempts: failed.message.attempts,
            culprit,
            room: crate::queues::dead_letters::room(&self.shared, attributes),
            now: self.shared.now(),
            random: self.shared.random.fork().u64(..),
        }
    }

    /// Ends the trace of a failed call.
    pub(crate) fn trace_failed(&self, trace: &mut CallTrace, report: &CallReport) {
        let outcome = self.outcome(&report.end);
        let why = detail(&report.end);
        trace.end(self.shared.trace_time(), outcome, Some(why), report.fuel);
    }

    /// Counts a call of the handler in the metrics.
    pub(crate) fn called(&self, report: &CallReport, time: Duration) {
        let outcome = self.outcome(&report.end);
        self.shared.metrics.called(outcome, time);
    }

    /// Returns a replacement for `report` that blames the host instead of the handler, if the host
    /// lost its lease on the store during a failed call. Returns `None` if `report` needs no
    /// change.
    ///
    /// When a report is replaced, the task is also asked to end.
    pub(super) fn excuse_after_lapse(&self, report: &CallReport) -> Option<CallReport> {
        // The handler may simply have timed out waiting for the store, so no failed attempt is
        // counted.
        let lapsed = self.met_lapse.load(Ordering::SeqCst) || self.shared.is_lease_lapsed();
        if !(lapsed && is_guest_fault(&report.end)) {
            return None;
        }
        self.stop_at_boundary();
        Some(CallReport {
            end: CallEnd::HostFailed(format!(
                "no failed attempt is counted, because the host lost contact with the shared \
                 store. That may have caused the handler's error: {error}",
                error = detail(&report.end)
            )),
            fuel: report.fuel,
            log_tail: report.log_tail.clone(),
        })
    }

    /// Adds a message's failed attempt to the task's record.
    pub(crate) fn note_failure(&self, delivered: &Delivered, end: &CallEnd) {
        let id = delivered.message.header.id;
        if let Some(probe) = &self.shared.probe {
            probe.failed(id, outcome(end), &detail(end));
        }
        self.progress
            .lock()
            .fail(Some(id), outcome(end), detail(end), backtrace(end));
    }

    /// Rolls back the open unit of work after a failure.
    ///
    /// If the handler is at fault, the unit's messages are treated as follows:
    ///
    /// - A single message gets a failed attempt.
    /// - A batch started by a `depth` trigger fails as a whole, so every message gets a failed
    ///   attempt.
    /// - In any other batch, the culprit is unknown. No attempt is counted, and the messages are
    ///   retried one at a time.
    pub(crate) async fn undo_unit(&self, report: &CallReport) {
        if let Some(sql) = &self.sql {
            Box::pin(sql.roll_back(self)).await;
        }
        let excuse_after_lapse = self.excuse_after_lapse(report);
        let report = excuse_after_lapse.as_ref().unwrap_or(report);
        keep_failure(self, &self.spec.component, report, None);
        self.back_out(report).await;
    }

    /// Treats a unit of work that was too large to commit as a handler failure, because an
    /// identical retry would fail again.
    ///
    /// If the unit held several handler calls, their messages are retried one at a time instead.
    /// If the new version in a rollout made the call, the current version gets the message.
    pub(super) async fn fail_oversized(&self, error: &CommitError) {
        // The failed commit returned the messages to their queues. They must be taken again before
        // a failed attempt can be counted.
        let handled = self.pipeline.take_oversized();
        if handled.len() > 1 && !self.spec.component.style.works_the_queue() {
            // Each call of the batch may fit on its own.
            let sequences = handled.iter().map(|it| it.id.sequence);
            return self.queue_state.failed_together(sequences);
        }
        if let (Some(rollout), [message]) = (self.rollout.get(), &*handled)
            && message.is_by_next_version
        {
            return rollout.status.lock().count_oversized(message.id);
        }
        let owner = self.pipeline.owner();
        for Oversized { queue, id, .. } in handled {
            let Some(queue_state) = self.shared.queue_state(&queue) else {
                continue;
            };
            // Only a ready message is taken. Since its release, another task or a consumer may
            // have taken, leased, delayed or parked it, and that outcome must stay in effect.
            let taken = self.take(owner, &queue_state, Select::Id(id), 1);
            if let Some(message) = taken.unwrap_or_default().pop() {
                let delivered = self.deliver(&queue_state, message);
                self.unit.lock().got(delivered, None);
            }
        }
        let end = CallEnd::Stopped {
            outcome: Outcome::OutputLimit,
            detail: error.to_string(),
            backtrace: None,
        };
        self.back_out(&bare_report(end)).await;
    }

    /// Rolls back the open unit of work after a failure, discarding its puts and key-value writes.
    ///
    /// If the failure counts as a failed delivery attempt, each input message is scheduled for a
    /// retry or dead-lettered. Otherwise the messages return to their queues unchanged.
    pub(super) async fn back_out(&self, report: &CallReport) {
        let taken: Vec<Arc<Delivered>> = {
            let mut unit = self.unit.lock();
            if let Some(trace) = &mut unit.trace {
                self.trace_failed(trace, report);
            }
            unit.puts.clear();
            unit.publishes = None;
            unit.output_bytes = 0;
            if !canary("backout-keeps-state") {
                unit.writes.clear();
            }
            unit.reads.clear();
            // A reply is not an input, so it is released and never gets a failed attempt.
            unit.taken
                .iter()
                .filter(|taken| !taken.is_reply)
                .map(|taken| Arc::clone(&taken.delivered))
                .collect()
        };
        let trigger = self.spec.queue_attributes.trigger;
        let blamed = is_guest_fault(&report.end) && !taken.is_empty();
        if !blamed || backout::blame(taken.len(), Style::Trigger, trigger) == Blame::Nobody {
            if blamed {
                // This includes messages of other queues, since one of them may cause the failures.
                let sequences = taken.iter().map(|taken| taken.message.header.id.sequence);
                self.queue_state.failed_together(sequences);
            } else if is_guest_fault(&report.end)
                && let Some(target) = TargetGate::of(self)
            {
                target.failed_without_message(outcome(&report.end));
            }
            let (outcome, detail) = (self.outcome(&report.end), detail(&report.end));
            self.progress
                .lock()
                .fail(None, outcome, detail, backtrace(&report.end));
            // No commit follows, so the trace is emitted now.
            let trace = self.unit.lock().trace.take();
            if let Some(trace) = trace {
                self.emit_trace(*trace);
            }
            self.pipeline.release_all(self);
            return;
        }
        for queue in BTreeSet::from_iter(taken.iter().map(|it| &it.queue)) {
            let members = Vec::from_iter(taken.iter().filter(|it| it.queue == *queue).cloned());
            let dispositions = self.after_failure(&members, report);
            for (member, disposition) in members.iter().zip(dispositions) {
                self.note_failure(member, &report.end);
                self.unit.lock().decide(member, disposition);
            }
        }
        if let Err(error) = self.pipeline.commit(self).await {
            tracing::warn!(task = %self.spec.id, %error,
                "could not record a message's failed attempt in the store. The attempt may not \
                 count towards the message's retry limit");
        }
    }
}
