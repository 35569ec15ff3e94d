//! Calls the handler during a gradual rollout. The task runs the plugin's current version, and
//! routes some calls to the new version. If the new version fails, its call is rolled back without
//! counting an attempt or delaying the message. The current version is then called in the same unit
//! of work, and its result decides the message's outcome. If a database or the store refuses to
//! commit the new version's work, the current version gets the message in a later unit.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use oncue_core::message::MessageId;
use oncue_core::outcome::{CallEnd, Outcome};
use oncue_core::rollout::{Regression, Side, Ticket};
use oncue_store::CommitError;

use super::call::{begin_call, undo_call};
use super::failures::keep_failure;
use super::session::LiveSession;
use crate::contract::task::{CallReport, Delivered};
use crate::queues::micros_of;
use crate::tasks::handler::Handler;
use crate::tasks::open_unit::Savepoint;
use crate::tasks::progress::{backtrace, detail, is_guest_fault};
use crate::tasks::rollout::{PendingCalls, Rollout, Success};
use crate::tasks::target::TargetGate;

impl Rollout {
    /// Handles one message during a gradual rollout, and returns the result of the last handler
    /// call.
    ///
    /// The message goes to either the current or the new plugin version. If the new version fails,
    /// its work is undone and the current version is called instead.
    ///
    /// # Errors
    /// Fails if an earlier pipelined commit failed, which also rolls back this unit of work.
    pub(super) async fn call<H: Handler>(
        &self,
        session: &LiveSession,
        handler: &mut H,
        delivered: &Arc<Delivered>,
        savepoint: &Savepoint,
    ) -> Result<CallReport, CommitError> {
        let header = &delivered.message.header;
        let ticket = Ticket::new(&self.next.digest, header.group.as_deref(), header.id);
        let mut failure = self.status.lock().refused.remove(&header.id);
        if failure.is_none()
            && self.side(ticket, delivered) == Side::Next
            && handler.choose(Side::Next)
        {
            if let Some(trace) = &mut session.unit.lock().trace {
                trace.ran_version(&self.next.digest);
            }
            session.runs_next_version.store(true, Ordering::Relaxed);
            let (report, micros) = timed_call(session, handler, delivered).await;
            session.runs_next_version.store(false, Ordering::Relaxed);
            if report.end == CallEnd::Ok {
                let (message, fuel) = (header.id, report.fuel);
                self.succeeded(
                    session,
                    message,
                    Success::Next {
                        message,
                        fuel,
                        micros,
                    },
                );
                mark_as_handled_by_next(session, delivered);
                let remark = || format!("by {}", self.name());
                session.progress.lock().remark(header.id, remark);
                return Ok(report);
            }
            if session.must_run_alone() {
                return Ok(report);
            }
            session.pipeline.flush(session).await?;
            session.pipeline.wait_for_inputs(session).await?;
            if let Some(excuse_after_lapse) = session.excuse_after_lapse(&report) {
                return Ok(excuse_after_lapse);
            }
            let outcome = session.outcome(&report.end);
            if matches!(outcome, Outcome::Cancelled | Outcome::StateConflict)
                || session.is_interrupted_by_database()
            {
                return Ok(report);
            }
            session.called(&report, Duration::from_micros(micros));
            if may_be_outdated(session) {
                let call = Some((report.fuel, micros));
                postpone(session, header.id, |calls| calls.next_failure = call);
                session.progress.lock().begin_failure();
            } else {
                (self.status.lock().tally.next).add(false, report.fuel, micros);
            }
            self.undo(session, delivered, savepoint, &report);
            failure = Some(outcome);
        }
        let _fallback = failure.map(|_| Arc::clone(&self.status.lock().fallbacks));
        handler.choose(Side::Current);
        session.has_request_conflict.store(false, Ordering::Relaxed);
        let (report, micros) = timed_call(session, handler, delivered).await;
        self.count_current_call(session, (header.id, ticket), failure, &report, micros);
        Ok(report)
    }

    /// Counts a call of the current version. `failure` is how the new version failed on the same
    /// message, if it did.
    fn count_current_call(
        &self,
        session: &LiveSession,
        (message, ticket): (MessageId, Ticket),
        failure: Option<Outcome>,
        report: &CallReport,
        micros: u64,
    ) {
        let (is_ok, fuel, task) = (report.end == CallEnd::Ok, report.fuel, session.spec.id);
        let fallback =
            failure.map(|outcome| Success::Fallback(message, ticket, Regression { task, outcome }));
        // The new version may have broken the batch's database connection, for example by missing
        // its deadline in a statement. It would do so again when the batch is repeated.
        if let Some(failure) = failure
            && session.sql.is_some()
            && (is_ok || session.is_interrupted_by_database())
        {
            self.status.lock().pass_to_current(message, failure);
        }
        let is_paused = self.status.lock().policy.share == 0;
        match fallback {
            Some(fallback) if is_ok => self.succeeded(session, message, fallback),
            // A conflict means that the next version's request made the current version fail.
            Some(fallback) if session.has_request_conflict.load(Ordering::Relaxed) => {
                self.status.lock().count(fallback);
            }
            // An outage during a pause affects only the current version, and would excuse the next
            // version's later failures.
            None if is_paused => {}
            None if is_ok => self.succeeded(session, message, Success::Current { fuel, micros }),
            None if is_guest_fault(&report.end) => {
                self.status.lock().tally.current.add(false, fuel, micros);
            }
            // A second call gets only messages that have failed once, which would bias the
            // comparison.
            _ => {}
        }
    }

    /// Counts a successful call for `message`, or postpones that until its work has committed.
    fn succeeded(&self, session: &LiveSession, message: MessageId, success: Success) {
        if let Some(sql) = &session.sql {
            return sql.rollout_successes.lock().push(success);
        }
        if let Success::Fallback(_, ticket, _) = success {
            if !may_be_outdated(session) {
                return self.status.lock().count(success);
            }
            self.status.lock().tally.return_group(ticket);
        }
        postpone(session, message, |calls| calls.success = Some(success));
    }

    fn side(&self, ticket: Ticket, delivered: &Delivered) -> Side {
        let mut status = self.status.lock();
        let side = status.tally.side(status.share(), ticket);
        // The next version may have crashed the host, and a second crash would count against the
        // message.
        if side == Side::Next && delivered.message.attempts.interrupted_count > 0 {
            status.tally.return_group(ticket);
            return Side::Current;
        }
        side
    }

    /// Records a failure of the plugin version that is being rolled out, and undoes its work back
    /// to `savepoint`. The stable version can then handle the message.
    fn undo(
        &self,
        session: &LiveSession,
        delivered: &Arc<Delivered>,
        savepoint: &Savepoint,
        report: &CallReport,
    ) {
        session.fuel.fetch_add(report.fuel, Ordering::Relaxed);
        keep_failure(session, &self.next, report, Some((delivered, savepoint)));
        if let Some(trace) = undo_call(session, savepoint, report) {
            session.emit_trace(*trace);
        }
        begin_call(session, &mut session.unit.lock(), delivered);
        if let Some(target) = TargetGate::of(session) {
            target.count_repeat();
        }
        let outcome = session.outcome(&report.end);
        if outcome.is_failure() {
            let why = format!(
                "during a rollout, the plugin's {version} failed, so message {id} was passed to \
                 the current version instead. The next version's error was: {error}",
                version = self.name(),
                id = delivered.message.header.id,
                error = detail(&report.end)
            );
            let mut progress = session.progress.lock();
            progress.fail(None, outcome, why, backtrace(&report.end));
            progress.failed_version = Some(self.next.digest.as_str().into());
        }
    }

    fn name(&self) -> String {
        format!("next version {:.12}", self.next.digest)
    }
}

impl LiveSession {
    /// Counts the rollout's successful calls in a unit of work whose database commit succeeded.
    pub(super) fn count_rollout_calls(&self) {
        if let (Some(rollout), Some(sql)) = (self.rollout.get(), &self.sql) {
            let successes = std::mem::take(&mut *sql.rollout_successes.lock());
            let mut status = rollout.status.lock();
            successes.into_iter().for_each(|it| status.count(it));
        }
    }

    /// Counts the only call in a unit of work whose commit a database refused. Returns whether the
    /// rollout's new version made that call, so that the message is not at fault.
    pub(super) fn blame_next_version(&self) -> bool {
        let (Some(rollout), Some(sql)) = (self.rollout.get(), &self.sql) else {
            return false;
        };
        let success = sql.rollout_successes.lock().pop();
        success.is_some_and(|it| rollout.status.lock().count_refused(it))
    }
}

/// Returns whether a state conflict could still excuse a failure of the new version. Any other
/// failure counts at once, so that a faulty version gets no further messages.
fn may_be_outdated(session: &LiveSession) -> bool {
    session.sql.is_none() && !session.unit.lock().reads.is_empty()
}

/// Uses `record` to add a call to those that count when the work on `message` has committed.
fn postpone(session: &LiveSession, message: MessageId, record: impl FnOnce(&mut PendingCalls)) {
    let mut unit = session.unit.lock();
    let mut taken = unit.taken.iter_mut();
    if let Some(taken) = taken.find(|it| it.delivered.message.header.id == message) {
        record(taken.rollout_calls.get_or_insert_default());
    }
}

/// Records that the new version handled `delivered`, in case the store refuses the commit.
fn mark_as_handled_by_next(session: &LiveSession, delivered: &Arc<Delivered>) {
    for taken in &mut session.unit.lock().taken {
        taken.is_by_next_version |= Arc::ptr_eq(&taken.delivered, delivered);
    }
}

/// Calls the handler, and returns its report and the duration in microseconds.
async fn timed_call<H: Handler>(
    session: &LiveSession,
    handler: &mut H,
    delivered: &Arc<Delivered>,
) -> (CallReport, u64) {
    let begun = session.shared.clock.stopwatch();
    let report = handler.call(delivered).await;
    let took = session.shared.clock.stopwatch().saturating_sub(begun);
    (report, micros_of(took))
}
