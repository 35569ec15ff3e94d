//! Calls during a rollout. The task belongs to the current version and lends some calls to the next
//! one. A failure there is undone like any other, but the message is neither charged nor delayed:
//! the current version is called for it in the same unit of work, and that call decides.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use oncue_core::outcome::{CallEnd, Outcome};
use oncue_core::rollout::{Policy, Regression, Side, Tally, Ticket, Verdict};
use oncue_store::CommitError;
use parking_lot::Mutex;

use super::Handler;
use super::drain::{begin_call, undo_call};
use super::open_unit::Savepoint;
use super::session::TaskSession;
use super::settle::{backtrace, detail, is_blamed};
use crate::contract::task::{CallReport, ComponentVersion, Delivered};
use crate::queues::micros_of;

/// A rollout, shared between the loop and the plugin's tasks.
#[derive(Debug)]
pub(crate) struct Rollout {
    pub(crate) next: ComponentVersion,
    pub(crate) standing: Mutex<Standing>,
}

/// What changes of a rollout.
#[derive(Debug, Default)]
pub(crate) struct Standing {
    pub(crate) policy: Policy,
    pub(crate) tally: Tally,
    /// Why it is taken back. Set by the task that finds out, so that it gets no further message.
    pub(crate) taken_back: Option<String>,
}

impl Standing {
    /// Percent of the messages that the next version gets now.
    pub(crate) fn share(&self) -> u8 {
        if self.taken_back.is_some() {
            0
        } else {
            self.policy.share
        }
    }

    /// The verdict; one to take back is final.
    pub(crate) fn judge(&mut self) -> Verdict {
        if let Some(reason) = &self.taken_back {
            return Verdict::TakeBack(reason.clone());
        }
        let verdict = self.tally.verdict(&self.policy);
        if let Verdict::TakeBack(reason) = &verdict {
            self.taken_back = Some(reason.clone());
        }
        verdict
    }
}

impl Rollout {
    /// Calls one version for a message, or both; answers the call that decides about it.
    ///
    /// # Errors
    /// The whole unit is undone, because one before it was.
    pub(super) async fn call<H: Handler>(
        &self,
        session: &TaskSession,
        handler: &mut H,
        delivered: &Arc<Delivered>,
        savepoint: &Savepoint,
    ) -> Result<CallReport, CommitError> {
        let header = &delivered.message.header;
        let ticket = Ticket::new(&self.next.digest, header.group.as_deref(), header.id);
        let mut failure = None;
        if self.side(ticket, delivered) == Side::Next && handler.choose(Side::Next) {
            if let Some(trace) = &mut session.unit.lock().trace {
                trace.ran_version(&self.next.digest);
            }
            let (report, micros) = timed_call(session, handler, delivered).await;
            if report.end == CallEnd::Ok {
                self.standing
                    .lock()
                    .tally
                    .next
                    .add(true, report.fuel, micros);
                let remark = || format!("by {}", self.name());
                session.progress.lock().remark(header.id, remark);
                return Ok(report);
            }
            session.caught_up().await?;
            session.in_flight_is_durable().await?;
            if let Some(excused) = session.excused(&report) {
                return Ok(excused);
            }
            let outcome = session.outcome(&report.end);
            if matches!(outcome, Outcome::Cancelled | Outcome::StateConflict) {
                return Ok(report);
            }
            session.called(&report, Duration::from_micros(micros));
            self.standing
                .lock()
                .tally
                .next
                .add(false, report.fuel, micros);
            self.undo(session, delivered, savepoint, &report);
            failure = Some(outcome);
        }
        handler.choose(Side::Current);
        let (report, micros) = timed_call(session, handler, delivered).await;
        let is_ok = report.end == CallEnd::Ok;
        let mut standing = self.standing.lock();
        match failure {
            Some(outcome) if is_ok => {
                let task = session.spec.id;
                standing
                    .tally
                    .regressed(ticket, Regression { task, outcome });
                standing.judge();
            }
            None if is_ok || is_blamed(&report.end) => {
                standing.tally.current.add(is_ok, report.fuel, micros);
            }
            // Second calls get only what has failed once, and would spoil the comparison.
            _ => {}
        }
        Ok(report)
    }

    fn side(&self, ticket: Ticket, delivered: &Delivered) -> Side {
        let mut standing = self.standing.lock();
        let side = standing.tally.side(standing.share(), ticket);
        // The next version may be what ended the host, and a second crash would be charged.
        if side == Side::Next && delivered.message.attempts.interrupted_count > 0 {
            standing.tally.return_group(ticket);
            return Side::Current;
        }
        side
    }

    /// Records a failed call of the next version, and leaves the unit as it was before it.
    fn undo(
        &self,
        session: &TaskSession,
        delivered: &Arc<Delivered>,
        savepoint: &Savepoint,
        report: &CallReport,
    ) {
        session.fuel.fetch_add(report.fuel, Ordering::Relaxed);
        session.keep_failure_of(&self.next, report, Some((delivered, savepoint)));
        if let Some(trace) = undo_call(session, savepoint, report) {
            session.emit_trace(*trace);
        }
        begin_call(session, &mut session.unit.lock(), delivered);
        let outcome = session.outcome(&report.end);
        if outcome.is_failure() {
            let why = format!(
                "{} failed, and message {} went to the current version: {}",
                self.name(),
                delivered.message.header.id,
                detail(&report.end)
            );
            session
                .progress
                .lock()
                .fail(None, outcome, why, backtrace(&report.end));
        }
    }

    fn name(&self) -> String {
        format!("next version {:.12}", self.next.digest)
    }
}

/// A call, and its microseconds.
async fn timed_call<H: Handler>(
    session: &TaskSession,
    handler: &mut H,
    delivered: &Arc<Delivered>,
) -> (CallReport, u64) {
    let begun = session.shared.clock.stopwatch();
    let report = handler.call(delivered).await;
    let took = session.shared.clock.stopwatch().saturating_sub(begun);
    (report, micros_of(took))
}

impl TaskSession {
    /// The version that gets a share of this task's messages, during a rollout.
    #[must_use]
    pub fn next_version(&self) -> Option<&ComponentVersion> {
        self.rollout.get().map(|rollout| &rollout.next)
    }
}
