//! Begins one handler call within a unit of work, and rolls the call back if it fails.

use super::session::LiveSession;
use crate::contract::task::{CallReport, Delivered};
use crate::observe::traces::call::CallTrace;
use crate::tasks::open_unit::{OpenUnit, Savepoint};
use crate::tasks::reads::CallReads;

/// Resets the unit's per-call state before the handler is called for `delivered`.
#[inline]
pub(crate) fn begin_call(session: &LiveSession, unit: &mut OpenUnit, delivered: &Delivered) {
    let header = &delivered.message.header;
    unit.hop = header.hop_count;
    unit.input = Some(header.id);
    unit.requests = 0;
    unit.call_reads = CallReads::new(!unit.writes.is_empty());
    unit.call_reads.earlier_puts = unit.puts.len();
    session.recorder.lock().restart();
    unit.trace = session.traces.of(&session.shared, &session.spec, delivered);
}

/// Rolls back the gets, puts and writes of a failed handler call. Returns the call's tracing data,
/// if the call was being traced.
pub(crate) fn undo_call(
    session: &LiveSession,
    savepoint: &Savepoint,
    report: &CallReport,
) -> Option<Box<CallTrace>> {
    let (extra, owner, mut trace) = {
        let mut unit = session.unit.lock();
        // In a rollout, the other version may now be called for the same message.
        if let Some(taken) = unit.taken_input() {
            taken.accepted_requests = 0;
        }
        (unit.roll_back(savepoint), unit.owner, unit.trace.take())
    };
    if let Some(trace) = &mut trace {
        session.trace_failed(trace, report);
    }
    session.release(owner, &extra);
    trace
}
