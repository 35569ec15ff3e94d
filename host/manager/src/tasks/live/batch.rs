//! Calls the handler for each message of the open unit of work, and decides each message's outcome.
//! The [message loop](super::drain) fetches the messages and commits the unit.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use oncue_core::outcome::{CallEnd, Outcome};
use oncue_core::unit_of_work::Disposition;
use oncue_store::CommitError;

use super::call::{begin_call, undo_call};
use super::failures::keep_failure;
use super::session::LiveSession;
use super::shared_limits::{is_batch_full, limit_used_by_earlier_calls};
use crate::contract::task::{CallReport, Delivered};
use crate::queues::Phase;
use crate::tasks::handler::Handler;
use crate::tasks::open_unit::Savepoint;
use crate::tasks::progress::{detail, is_guest_fault};
use crate::tasks::target::TargetGate;

/// The combined outcome of the handler calls in one unit of work.
#[derive(Default)]
pub(super) struct Calls {
    /// Whether any message of the batch failed, or was left unhandled because the batch ended
    /// early.
    pub(super) failed: bool,
    /// Whether the task ends after this unit of work.
    pub(super) ended: bool,
}

/// Calls the handler for each message of the unit of work.
///
/// Commits are pipelined, so an earlier unit's commit can fail during these calls. The current unit
/// is then rolled back too, and the error is returned.
pub(super) async fn call_all<H: Handler>(
    session: &LiveSession,
    handler: &mut H,
    count: usize,
) -> Result<Calls, CommitError> {
    let (mut calls, target) = (Calls::default(), TargetGate::of(session));
    for index in 0..count {
        if index > 0 {
            // A task is asked to end when its process definition changes. The remaining messages
            // must not run with grants that may have been revoked.
            let is_ending = session.signals.stop_at_boundary.load(Ordering::SeqCst)
                || session.shared.phase() != Phase::Running;
            if is_ending
                || is_batch_full(session, index)
                || session.needs_own_transactions()
                || has_expired(session, index)
            {
                calls.failed = true;
                break;
            }
            session.polling.check_backlog(session, count - index);
        }
        match call_one(session, handler, index).await? {
            Settled::Succeeded => continue,
            Settled::Failed if !target.is_some_and(TargetGate::is_circuit_open) => {
                calls.failed = true;
            }
            // The instance has trapped or the target's circuit is open. The rest of the batch
            // is released without counting an attempt.
            Settled::Failed | Settled::Trapped => {
                calls.failed = true;
                break;
            }
            Settled::NotTried => {
                calls.failed = true;
                calls.ended = true;
                break;
            }
        }
    }
    Ok(calls)
}

/// Returns whether message `index` of the open unit of work expired during the earlier calls.
fn has_expired(session: &LiveSession, index: usize) -> bool {
    let unit = session.unit.lock();
    let expires = (unit.taken.get(index)).and_then(|it| it.delivered.message.header.expires);
    // A delivered message has wall-clock times.
    expires.is_some_and(|time| time <= session.shared.wall())
}

async fn call_one<H: Handler>(
    session: &LiveSession,
    handler: &mut H,
    index: usize,
) -> Result<Settled, CommitError> {
    if session.shared.in_flight.is_full() {
        // Submitted units occupy slots too, and free them when they complete.
        session.pipeline.flush(session).await?;
    }
    if session.shared.is_lease_lapsed() {
        return Ok(Settled::NotTried);
    }
    let Some((delivered, savepoint)) = mark_in_flight(session, index) else {
        return Ok(Settled::NotTried);
    };
    let begun = session.shared.clock.stopwatch();
    session.polling.call_begins(begun);
    let report = match session.rollout.get() {
        None => handler.call(&delivered).await,
        // Boxed, so that it does not enlarge the future of tasks without a rollout.
        Some(rollout) => Box::pin(rollout.call(session, handler, &delivered, &savepoint)).await?,
    };
    let took = session.shared.clock.stopwatch().saturating_sub(begun);
    session.polling.call_took(session, took);
    session.called(&report, handler.last_call_time().unwrap_or(took));
    session.fuel.fetch_add(report.fuel, Ordering::Relaxed);
    if report.end == CallEnd::Ok {
        if let Some(target) = TargetGate::of(session) {
            target.succeeded(&delivered);
        }
        let mut unit = session.unit.lock();
        // Messages that the handler got during this call are done too.
        for taken in unit.taken.iter_mut().skip(savepoint.taken) {
            taken.disposition = Some(Disposition::Remove);
        }
        let mut trace = unit.trace.take();
        if let Some(trace) = &mut trace {
            let now = session.shared.trace_time();
            trace.end(now, Outcome::Committed, None, report.fuel);
        }
        if let Some(taken) = unit.taken.get_mut(index) {
            taken.disposition = Some(Disposition::Remove);
            taken.is_done = true;
            taken.trace = trace;
        }
        return Ok(Settled::Succeeded);
    }
    if session.must_run_alone() {
        drop(undo_call(session, &savepoint, &report));
        return Ok(Settled::Trapped);
    }
    let used_up = limit_used_by_earlier_calls(session, index, &report);
    // The failure counts only if the earlier units and the message itself become durable.
    session.pipeline.flush(session).await?;
    if is_guest_fault(&report.end) {
        session.pipeline.wait_for_inputs(session).await?;
    }
    let mut report = session.excuse_after_lapse(&report).unwrap_or(report);
    if let Some(why) = used_up {
        report.end = CallEnd::HostFailed(why.to_owned());
    }
    Ok(failed_call(session, &delivered, &savepoint, &report))
}

enum Settled {
    Succeeded,
    Failed,
    Trapped,
    NotTried,
}

/// Prepares the handler call for message `index` of the open unit of work. Marks the message as in
/// flight, for crash recovery.
///
/// Returns the message, and a savepoint to roll back to if the call fails.
fn mark_in_flight(session: &LiveSession, index: usize) -> Option<(Arc<Delivered>, Savepoint)> {
    let mut unit = session.unit.lock();
    let taken = unit.taken.get_mut(index)?;
    let delivered = Arc::clone(&taken.delivered);
    taken.in_flight = session.mark(&delivered);
    begin_call(session, &mut unit, &delivered);
    let savepoint = unit.savepoint();
    Some((delivered, savepoint))
}

/// Rolls back a failed handler call, and decides whether its message is retried or moved to a
/// backout or dead-letter queue.
fn failed_call(
    session: &LiveSession,
    delivered: &Arc<Delivered>,
    savepoint: &Savepoint,
    report: &CallReport,
) -> Settled {
    let call = Some((delivered, savepoint));
    keep_failure(session, &session.spec.component, report, call);
    let trace = undo_call(session, savepoint, report);
    if !is_guest_fault(&report.end) {
        let detail = detail(&report.end);
        let outcome = session.outcome(&report.end);
        session.progress.lock().fail(None, outcome, detail, None);
        return Settled::NotTried;
    }
    session.progress.lock().begin_failure();
    session.note_failure(delivered, &report.end);
    let disposition = session.after_failure(std::slice::from_ref(delivered), report);
    {
        let mut unit = session.unit.lock();
        unit.decide(delivered, disposition.into_iter().next().flatten());
        // The trace is emitted when the failure has been committed.
        unit.keep_trace(delivered, trace);
    }
    match report.end {
        CallEnd::Stopped { .. } => Settled::Trapped,
        _ => Settled::Failed,
    }
}
