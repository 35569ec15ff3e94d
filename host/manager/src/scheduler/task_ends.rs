//! Handles the end of a task (trigger step 68): frees its resources, updates its queue's trigger
//! state and stores its record.

use oncue_core::canary::canary;
use oncue_core::outcome::Outcome;
use oncue_core::time::Timestamp;
use oncue_core::trigger::{self, Step};
use oncue_core::unit_of_work::Unit;

use super::main_loop::Manager;
use crate::contract::status::HostEvent;
use crate::contract::task_record::TaskRecord;
use crate::observe::stored_recordings::StoredRecordings;
use crate::observe::traces::call::TriggerTrace;
use crate::observe::traces::{Fired, Span, What};
use crate::queues::ManagerState;
use crate::queues::event::TaskEnd;

impl Manager {
    /// Frees a finished task's resources, updates its queue's trigger state and records the task.
    pub(super) fn task_ended(&mut self, end: TaskEnd, now: Timestamp) {
        let TaskEnd {
            mut record,
            failed_version,
            progressed,
            found_none,
            is_out_of_time,
            trigger,
            recordings,
        } = end;
        let Some(running) = self.cx.tasks.running.remove(&record.id) else {
            return;
        };
        let outcome = record.outcome.unwrap_or(Outcome::NoProgress);
        self.cx.tasks.waits.remove(&record.id);
        let mut gate_end = for_the_gate(&record, outcome, progressed);
        // Apply the changes of the task's last commit before the trigger is evaluated again.
        let queue_state = self.shared.queue_state(&running.queue);
        if let Some(queue_state) = &queue_state {
            self.absorb(queue_state, now);
        }
        if found_none
            && outcome == Outcome::NoProgress
            && let Some(entry) = self.cx.catalog.queues.get(&running.queue)
        {
            // Do not back off if no message is eligible, or if other tasks took the messages first.
            let others_did =
                queue_state.is_some_and(|queue_state| queue_state.removals() != running.removals);
            gate_end.found_nothing = others_did || entry.counted() == 0;
            if !gate_end.found_nothing {
                self.suspects.wait_if_blocked(&self.shared, &running.queue);
            }
        }
        let (cx, task) = (&mut self.cx, record.id);
        if self.targets.task_ended(cx, task, &running.queue, now) {
            gate_end.found_nothing |= outcome == Outcome::NoProgress;
        }
        if self.databases.is_used() {
            self.databases.task_ended(cx, task);
        }
        if self.machines.is_in_use {
            let machines = &mut self.machines;
            machines.task_ended(cx, task, &running, &mut gate_end, now);
        }
        let ledger = self.machines.ledger_mut(running.place);
        match self.cx.catalog.queues.get_mut(&running.queue) {
            Some(entry) => {
                if is_out_of_time && entry.counted() > 0 {
                    entry.gate.keep_owed(record.id);
                }
                trigger::finish(entry, ledger, record.id, running.grant, &gate_end, now);
            }
            None => ledger.give_back(running.grant),
        }
        self.cx.write_control(&running.queue);
        self.cx.ready.charge(&running.queue, record.cost.fuel);
        self.machines.capacity_freed(&mut self.cx, running.place);
        if !canary("task-end-asks-no-rule") {
            self.cx.ready.push(&running.queue);
        }
        let mut trace = running.trace;
        trace.pass(Step::ClearIndicator);
        record.steps = trace.numbers();
        record.start_latency = running.start_latency;
        if let Some(trigger) = trigger {
            record.trace = Some(trigger.context.trace.to_string());
            emit_trigger_span(&self.shared, trigger, &record, running.kind, running.held);
        }
        self.keep_record(record, failed_version.as_deref(), &recordings, outcome, now);
    }

    /// Adds a finished task to the metrics, saves its record and publishes that it has ended.
    fn keep_record(
        &mut self,
        record: TaskRecord,
        failed_version: Option<&str>,
        recordings: &StoredRecordings,
        outcome: Outcome,
        now: Timestamp,
    ) {
        *self.stats.outcomes.entry(outcome.as_str()).or_default() += 1;
        self.stats.counts.ended(&record, outcome.is_failure());
        if outcome.is_failure() {
            // The last message on the list may have committed.
            let failed = record.messages.iter().rfind(|it| it.outcome.is_failure());
            tracing::warn!(
                manager = self.shared.name, queue = %record.queue, process = %record.process,
                version = failed_version.unwrap_or(record.digest.as_str()), task = %record.id,
                message_id = failed.map(|it| tracing::field::display(it.id)),
                trace = record.trace, worker = record.worker.as_ref().map(|it| it.as_str()),
                outcome = outcome.as_str(), detail = record.detail.as_deref().unwrap_or(""),
                "a task failed"
            );
        }
        if record.has_failed() {
            // The failure's commit stored a partial record. This write adds the cost, log and
            // steps, so that they survive a restart.
            if let Some(row) = recordings.row(&record) {
                let unit = Unit {
                    task: Some(row),
                    keep_tasks: self.retention.policy.keep(0),
                    ..Unit::default()
                };
                self.cx.commits.submit(unit, None);
            }
        }
        // Store the record before publishing the event, because a subscriber may request the
        // record.
        let record = self.shared.records.add(record);
        self.shared.emit(|| HostEvent::TaskEnded {
            task: record.id,
            queue: record.queue.clone(),
            outcome,
            committed: record.committed,
            failed: record.failed,
            time: now,
        });
    }
}

/// Emits a tracing span for the start of a task. The span joins the trace of the first sampled
/// message that the task handled.
///
/// `held` lists each reason that delayed the start, with the time at which the delay began.
fn emit_trigger_span(
    shared: &ManagerState,
    trigger: TriggerTrace,
    record: &TaskRecord,
    kind: &'static str,
    held: Vec<(&'static str, u64)>,
) {
    let Some(tracer) = &shared.tracer else {
        return;
    };
    // Holds from before the triggering change do not belong to this span.
    let held = held.into_iter().filter(|(_, at)| *at >= trigger.began);
    let held = held.collect();
    tracer.emit(Span {
        context: trigger.context,
        parent: Some(trigger.parent),
        state: trigger.state,
        began: trigger.began,
        ended: trigger.entered.max(trigger.began),
        what: What::Trigger(Box::new(Fired {
            queue: record.queue.clone(),
            process: record.process.clone(),
            task: record.id,
            kind,
            steps: record.steps.clone(),
            held,
        })),
        links: Vec::new(),
        more_links: 0,
    });
}

/// Summarizes an ended task for its queue's trigger. The trigger uses the summary to decide whether
/// to start another task or back off.
fn for_the_gate(record: &TaskRecord, outcome: Outcome, progressed: bool) -> trigger::TaskEnd {
    trigger::TaskEnd {
        // A task that was cancelled to make room for another queue must not restart before that
        // queue has run.
        progress: progressed && outcome != Outcome::Cancelled,
        ended_ok: !outcome.is_failure() && outcome != Outcome::StateConflict,
        start_failed: (outcome == Outcome::StartFailed)
            .then(|| record.detail.clone().unwrap_or_default()),
        found_nothing: false,
    }
}
