//! Stands for the drain on a worker: makes the calls that the owner sends, and reports their ends.

use std::sync::Arc;

use oncue_core::outcome::{CallEnd, Outcome};
use oncue_core::quantity::format_millis;
use oncue_core::rollout::Side;

use super::questions::Guesses;
use super::{Shadow, unpack};
use crate::contract::exchange::frames::{Observed, Operation, Step};
use crate::contract::task::{CallReport, Delivered, TaskCost};
use crate::contract::waiting::until;
use crate::tasks::about_to_poll::give_way;
use crate::tasks::{Handler, RoundTrips, TaskSession};

struct NextCall {
    message: Arc<Delivered>,
    side: Option<Side>,
    needs_new_instance: bool,
}

impl Shadow {
    /// Makes calls until the owner ends the task.
    pub(crate) async fn drain(&self, session: &TaskSession, handler: &mut impl Handler) {
        let next = || match self.is_stopped() {
            true => Some(None),
            false => self.next_call().map(Some),
        };
        let is_void = || (self.is_stopped() || self.inbox.lock().window.is_some()).then_some(());
        while let Some(call) = until(&self.arrived, next).await {
            if call.needs_new_instance {
                handler.discard_instance();
            }
            if call.side.is_some_and(|side| !handler.choose(side)) {
                return;
            }
            tokio::select! {
                biased;
                () = until(&self.arrived, is_void) => drop(observed(session, false)),
                () = self.call(session, handler, &call.message) => {}
            }
            give_way().await;
        }
    }

    fn next_call(&self) -> Option<NextCall> {
        let window = self.inbox.lock().window.take();
        let mut running = self.running.lock();
        if let Some(mut window) = window {
            running.guesses = Guesses::default();
            running.guesses.allow(window.ids.take());
            running.window = window;
        }
        let parcel = running.window.messages.pop_front()?;
        running.call = running.window.first;
        running.window.first += 1;
        running.max_output = parcel.max_output;
        Some(NextCall {
            message: unpack(parcel),
            side: running.window.side,
            needs_new_instance: std::mem::take(&mut running.window.needs_new_instance),
        })
    }

    async fn call(
        &self,
        session: &TaskSession,
        handler: &mut impl Handler,
        message: &Arc<Delivered>,
    ) {
        session.recorder.lock().restart();
        // So the owner can tell a worker that dies of a suspect from one that never had it.
        let is_suspect = message.message.attempts.interrupted_count > 0;
        if is_suspect && self.ask(session, Operation::Begin).await.is_err() {
            return;
        }
        self.running.lock().unanswered = 0;
        let begun = session.shared.micros();
        let report = handler.call(message).await;
        self.report(
            session,
            report,
            session.shared.micros().saturating_sub(begun),
        );
    }

    /// Reports the end of a call. After a failure the owner takes the rest of the window back.
    pub(crate) fn report(&self, session: &TaskSession, mut report: CallReport, micros: u64) {
        let has_failed = report.end != CallEnd::Ok;
        let mut running = self.running.lock();
        if has_failed {
            running.window.messages.clear();
        }
        let (is_last, delay) = (running.window.messages.is_empty(), running.unanswered);
        drop(running);
        let is_late = session.outcome(&report.end) == Outcome::PastDeadline;
        // A link that is only slow is no excuse: its handler may be what floods it.
        if is_late && delay > session.spec.attributes.task_deadline / 2 {
            report.end = CallEnd::HostFailed(format!(
                "ran past task-deadline while a worker waited {} for the host; not charged; check \
                 the network, or raise task-deadline",
                format_millis(delay)
            ));
        }
        let waited = self.round_trips.millis();
        if let CallEnd::Stopped { detail, .. } = &mut report.end
            && is_late
            && waited > session.spec.attributes.task_deadline / 2
        {
            let waited = format_millis(waited);
            *detail += &format!(", or set runs-on = [\"host\"]: round trips took {waited}");
        }
        self.send_observed(session, has_failed);
        self.send(Step::Report(report, micros), is_last);
    }

    pub(super) fn send_observed(&self, session: &TaskSession, with_inputs: bool) {
        if let Some(observed) = observed(session, with_inputs) {
            self.send(Step::Observed(Box::new(observed)), false);
        }
    }

    /// Reports the end of the task.
    pub(crate) fn finish(&self, session: &TaskSession, cost: TaskCost) {
        let failure = session.progress.lock().detail.take();
        self.send(Step::Finished(Box::new(cost), failure), true);
    }
}

/// Takes what the sandbox has told the session, if anything.
fn observed(session: &TaskSession, with_inputs: bool) -> Option<Observed> {
    let refusals = std::mem::take(&mut *session.refusals.lock());
    let noticed = std::mem::take(&mut *session.noticed.lock());
    let is_empty = refusals.is_empty() && noticed.unset.is_empty() && noticed.exit_status.is_none();
    (with_inputs || !is_empty).then(|| Observed {
        refusals,
        unset: noticed.unset,
        exit_status: noticed.exit_status,
        inputs: with_inputs.then(|| session.recorder.lock().take_inputs()),
    })
}

impl TaskSession {
    /// On a worker: the guest's waits for the owner.
    #[must_use]
    pub fn round_trips(&self) -> Option<Arc<RoundTrips>> {
        Some(Arc::clone(&self.shadow.get()?.round_trips))
    }

    /// Finishes a task that its host has accepted and cannot begin. No message is charged.
    pub fn fail_start(&self, why: String) {
        self.progress
            .lock()
            .fail(None, Outcome::StartFailed, why, None);
        self.finish(TaskCost::default());
    }
}
