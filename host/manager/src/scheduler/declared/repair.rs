//! Protects messages and raises an alarm after a store repair that may have lost definitions. An
//! accepted loss in a shared store and the restore of a salvaged copy count as such repairs.
//!
//! The store cannot tell which rows a repair lost or reverted, so one guard covers all of them. An
//! operator ends the alarm by resuming the host. The guard lasts until the next start after that,
//! so that queues can be drained and replaced safely.

use std::sync::atomic::Ordering::Relaxed;

use oncue_core::alarm::Alarm;
use oncue_core::unit_of_work::{RecordChange, RecordKind};
use oncue_store::Recovered;
use oncue_store::backup::UNCHECKED_REPAIR_ROW;

use crate::queues::ManagerState;
use crate::queues::declared::GuardedRuns;
use crate::scheduler::alarms::Subject;
use crate::scheduler::context::Context;
use crate::scheduler::rows::{delete_row, find, is_placeholder, row};

/// The name of the host record that holds the [`GuardedRuns`].
const GUARDED_RUNS_ROW: &str = "guarded-runs";

const DETAIL: &str = "the store may have lost commits, because it was repaired, started with \
    --accept-loss, or restored from a host's local copy. Messages may be missing or be handled \
    again. Definitions, AMQP declarations, bindings, pauses and plugins' state may be lost or \
    outdated, so messages may be misrouted, and paused or scheduled work may run again";

const FIX: &str = "check \"oncue export\", \"oncue exchange bindings\", \"oncue queue list\" and \
    the plugins' state, and correct them. Replace any AMQP client's queue that has lost its \
    arguments. Then run \"oncue resume\", even if the host is not paused, to clear this alarm. \
    Afterwards, drain any non-persistent messages and any queue that exceeds its length limit. \
    Then restart the host that owns the store, because it suspends the rules that delete messages \
    until then";

/// Suspends the rules that delete messages if a repair may have left outdated definitions. Call
/// this at startup, before the queues are loaded.
pub(super) fn recover(shared: &ManagerState, recovered: &Recovered) {
    let is_unchecked = find(recovered, RecordKind::Host, UNCHECKED_REPAIR_ROW).is_some();
    let mut queues = recovered.counts.iter().map(|(queue, _)| queue.as_str());
    let has_placeholder = queues.any(|queue| {
        queue.starts_with("recovered-")
            && find(recovered, RecordKind::Queue, queue).is_none_or(is_placeholder)
    });
    if is_unchecked || has_placeholder {
        let declared = &shared.declared;
        declared.is_repair_unchecked.store(is_unchecked, Relaxed);
        declared.may_be_outdated.store(true, Relaxed);
        tracing::error!(
            "queues may have outdated definitions after a store repair or a loss of commits. To \
             prevent message loss, the host has suspended x-expires, auto-delete, and length \
             limits that drop messages. Messages that would be dropped for other reasons go to \
             oncue.dead-letter. To return to normal: (1) Check the definitions with \
             \"oncue export\". (2) Define, or drain and delete, any queue that a repair named \
             recovered-N. (3) Run \"oncue resume\". (4) Drain any non-persistent messages and any \
             queue that exceeds its length limit, and restart the host"
        );
    }
}

/// Loads the earlier guarded runs, and returns the store change that records the start or the end
/// of a guard. Call this after [`recover`], and commit the change before the host accepts puts.
pub(in crate::scheduler) fn record_run(
    shared: &ManagerState,
    recovered: &Recovered,
) -> Option<RecordChange> {
    let stored: GuardedRuns = find(recovered, RecordKind::Host, GUARDED_RUNS_ROW)
        .and_then(|bytes| serde_json::from_slice(bytes).ok())
        .unwrap_or_default();
    let (mut runs, declared) = (stored.clone(), &shared.declared);
    let is_guarded = declared.may_be_outdated.load(Relaxed);
    runs.start_run(recovered.first_sequence, is_guarded);
    let runs = declared.guarded_runs.get_or_init(|| runs);
    (*runs != stored).then(|| row(RecordKind::Host, GUARDED_RUNS_ROW, runs))
}

fn is_unchecked(shared: &ManagerState) -> bool {
    shared.declared.is_repair_unchecked.load(Relaxed)
}

/// Returns the detail of the alarm `store-damaged` if a repair awaits an operator's check.
pub(in crate::scheduler) fn alarm_detail(shared: &ManagerState) -> Option<String> {
    is_unchecked(shared).then(|| DETAIL.to_owned())
}

/// Returns the advice for the alarm `store-damaged` if an unchecked repair is its only cause.
pub(in crate::scheduler) fn alarm_fix(shared: &ManagerState) -> Option<String> {
    (is_unchecked(shared) && shared.store.damage().is_none()).then(|| FIX.to_owned())
}

/// Returns the store change which records that an operator has checked the repair, or `None` if no
/// repair awaits a check.
pub(in crate::scheduler) fn confirmation(shared: &ManagerState) -> Option<RecordChange> {
    is_unchecked(shared).then(|| delete_row(RecordKind::Host, UNCHECKED_REPAIR_ROW.to_owned()))
}

/// Ends the alarm. Call this once the [`confirmation`] is committed.
pub(in crate::scheduler) fn confirm(cx: &mut Context) {
    let was_unchecked = cx.shared.declared.is_repair_unchecked.swap(false, Relaxed);
    if was_unchecked && cx.shared.store.damage().is_none() {
        let now = cx.shared.now();
        cx.set_alarm(Subject::Host, Alarm::StoreDamaged, None, now);
    }
}
