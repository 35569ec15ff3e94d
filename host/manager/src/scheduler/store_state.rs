//! Tracks whether the store accepts writes, and reports when that changes.

use std::sync::atomic::Ordering;

use oncue_core::alarm::Alarm;
use oncue_core::canary::canary;
use oncue_core::time::Timestamp;
use oncue_core::trigger::HoldReason;
use oncue_store::StopReason;

use super::alarms::Subject;
use super::context::Context;
use super::declared::repair;
use super::host_alarms::HostAlarms;
use crate::contract::status::{ConditionView, HostEvent, store_word};
use crate::queues::ManagerState;

/// The start of the description of `store-damaged` if failing reads are its only cause.
const READS_FAIL: &str = "the store's files cannot be read";

/// Whether the store accepts writes.
#[derive(Default)]
pub(crate) struct StoreState {
    /// The reason why the store refuses writes, according to its latest event. `None` if the store
    /// is writable.
    pub(super) told: Option<StopReason>,
    /// The reason why this host cannot write to the store, if any. This is either the reason that
    /// the store reported, or the expiry of this host's lease on a shared store.
    pub(super) stopped: Option<StopReason>,
    pub(super) host_alarms: HostAlarms,
}

impl StoreState {
    /// Returns whether the scheduler and the store disagree about whether writes are possible. If
    /// so, the scheduler must poll the store instead of waiting for an event.
    pub(super) fn is_unreported(&self) -> bool {
        // The host's lease can expire without the store noticing. The store then sends no event
        // when the lease is renewed.
        self.stopped != self.told
    }

    fn is_lapse(&self) -> bool {
        matches!(
            self.stopped,
            Some(StopReason::Unconfirmed | StopReason::Moved)
        )
    }

    /// Recomputes whether the store accepts writes. Returns `true` if that state, or the reason for
    /// refusing writes, has changed.
    ///
    /// A change is also logged, emitted as an event and reflected in the alarms.
    pub(super) fn refresh(&mut self, cx: &mut Context, now: Timestamp) -> bool {
        let is_lapsed = cx.shared.is_lease_lapsed();
        let lapse = is_lapsed.then_some(StopReason::Unconfirmed);
        let why = self.told.or(lapse);
        if std::mem::replace(&mut self.stopped, why) == why {
            return false;
        }
        cx.catalog.host.store_stopped = why.is_some();
        let (state, is_lapse) = (store_word(why), self.is_lapse());
        if is_lapse {
            tracing::warn!(
                state,
                "this host's lease on the store has expired; no handlers run until it is renewed"
            );
            for session in cx.tasks.sessions() {
                session.met_lapse.store(true, Ordering::SeqCst);
            }
        } else if why.is_some() {
            tracing::error!(state, "the store is not accepting writes");
        } else {
            tracing::info!("the store is accepting writes again");
            // This iteration skipped the timers that expired during the stop, so run another.
            if !canary("freed-disk-leaves-dues") {
                cx.shared.inbox.wake_loop();
            }
        }
        cx.shared.emit(|| HostEvent::Store { state, time: now });
        let detail = why.filter(|_| !is_lapse).map(stop_detail);
        cx.set_alarm(Subject::Host, Alarm::StoreStopped, detail, now);
        self.host_alarms.check(cx, self.stopped, now);
        true
    }

    /// Raises `store-stopped` while a commit is stalled on the disk, and clears it afterwards. The
    /// alarm is left unchanged if the store has stopped for another reason.
    pub(super) fn check_stall_alarm(&self, cx: &mut Context, now: Timestamp) {
        let wait = cx.shared.store.commit_wait().saturating_mul(1_000);
        (cx.shared.channels.late.suspension).note_wait(wait, now);
        if self.stopped.is_none() {
            let stall = cx.shared.store.is_stalled().then_some(StopReason::Stalled);
            let detail = stall.map(stop_detail);
            cx.set_alarm(Subject::Host, Alarm::StoreStopped, detail, now);
        }
    }

    /// Formats `reason`, which says why a queue cannot start a task. If the store has stopped
    /// because this host may no longer own it, the text says so.
    pub(super) fn reason_text(&self, reason: &HoldReason) -> String {
        match (reason, self.stopped) {
            (HoldReason::StoreStopped, Some(StopReason::Unconfirmed)) => {
                "the database has not confirmed that this host still owns the store. Work resumes \
                 when the confirmation arrives or another host takes over. See \"oncue hosts\""
                    .to_owned()
            }
            (HoldReason::StoreStopped, Some(StopReason::Moved)) => {
                "this host no longer owns the shared store; work continues on the host that takes \
                 over (see \"oncue hosts\")"
                    .to_owned()
            }
            _ => reason.to_string(),
        }
    }

    /// Returns the line of `oncue explain` output that says whether this host owns the shared
    /// store. Returns `None` if the store is not shared.
    pub(super) fn owner_condition(&self, shared: &ManagerState) -> Option<ConditionView> {
        let name = &shared.member()?.identity().name;
        let holds = !self.is_lapse();
        let state = if holds {
            "confirmed"
        } else {
            store_word(self.stopped)
        };
        Some(ConditionView {
            name: "host-owns-store".to_owned(),
            holds,
            decides: false,
            value: format!("{name}, {state}"),
            source: "database".to_owned(),
        })
    }
}

/// Returns the detail of the `store-stopped` alarm.
fn stop_detail(why: StopReason) -> String {
    let cause = match why {
        StopReason::Full => "its disk is full or nearly full, or a quota or file limit was reached",
        StopReason::Damaged => "a flush failed on corrupt data",
        StopReason::SyncFailed => "a write or sync to its disk failed",
        StopReason::Stalled => {
            return "the store has been waiting for its disk for over a minute".to_owned();
        }
        StopReason::Missing => "its directory or files were truncated, deleted, moved or replaced",
        StopReason::Unconfirmed | StopReason::Moved => "this host may no longer own it",
        StopReason::Closed => "it was closed",
    };
    format!("the store is not accepting writes, because {cause}")
}

/// Returns the advice of the `store-stopped` alarm for the store's current stop reason.
pub(super) fn stop_fix(why: Option<StopReason>) -> String {
    let fix = match why {
        Some(StopReason::Full) => {
            "free disk space or inodes (for a shared store, also on the database server), but do \
             not delete the store's files, which hold messages. If the disk has free space, check \
             store-reserve, the disk quota, and the limits on file size and open files"
        }
        Some(StopReason::Damaged) => "follow the advice of the alarm store-damaged",
        Some(StopReason::SyncFailed) => "check the disk and restart the host",
        Some(StopReason::Stalled) => {
            "check the disk or network volume, and the kernel's log. Commits resume and this alarm \
             clears as soon as the disk responds"
        }
        _ => return Alarm::StoreStopped.cure(""),
    };
    fix.to_owned()
}

/// Returns the advice of the `store-damaged` alarm if `detail` describes failing reads. The usual
/// advice is a repair, which could discard intact data.
pub(super) fn read_fix(detail: &str) -> Option<String> {
    let fix = "check the disk and the kernel's log, the free memory and the limit on open files. \
               Do not repair the store, because its data may be intact. Hand a shared store over \
               to another host. This alarm clears five minutes after the last failed read";
    detail.starts_with(READS_FAIL).then(|| fix.to_owned())
}

/// Raises the `store-damaged` alarm if the store has detected corrupt data. The alarm stays raised
/// until the host stops, and returns at the next start if the store still reports the damage. It is
/// also raised while a repair awaits an operator's check, and while reads keep failing.
pub(super) fn check_damage_alarm(cx: &mut Context, now: Timestamp) {
    let detail = match cx.shared.store.damage() {
        Some(what) => Some(format!("the store is damaged: {what}")),
        None => repair::alarm_detail(&cx.shared),
    };
    let detail = detail.or_else(|| {
        let what = cx.shared.store.failing_reads()?;
        Some(format!("{READS_FAIL}: {what}"))
    });
    let listed = cx.alarms.detail(&(Subject::Host, Alarm::StoreDamaged));
    let may_clear = listed.is_some_and(|it| it.starts_with(READS_FAIL));
    if detail.is_some() || may_clear {
        cx.set_alarm(Subject::Host, Alarm::StoreDamaged, detail, now);
    }
}

/// Raises or clears the alarms for exhausted per-queue disk or memory quotas, and for messages that
/// are dropped, repeatedly requeued or repeatedly postponed.
pub(super) fn check_share_alarms(cx: &mut Context, now: Timestamp) {
    for (queue, detail) in cx.shared.share_refusals.alarms(now) {
        cx.set_alarm(Subject::Queue(queue), Alarm::ShareFull, detail, now);
    }
    for (queue, detail) in cx.shared.consumers.repeated_returns.alarms(now) {
        cx.set_alarm(Subject::Queue(queue), Alarm::RepeatedReturns, detail, now);
    }
    let repeated = &cx.shared.failing.repeated_deferrals;
    let deferrals = repeated.alarms(now, |queue| cx.shared.depth(queue) > 0);
    for (queue, detail) in deferrals {
        cx.set_alarm(Subject::Queue(queue), Alarm::RepeatedDeferrals, detail, now);
    }
    for (queue, detail) in cx.shared.failing.doubtful_requests.alarms(now) {
        cx.set_alarm(Subject::Queue(queue), Alarm::RequestInDoubt, detail, now);
    }
    for (queue, detail) in cx.shared.channels.late.alarms(now) {
        cx.set_alarm(Subject::Queue(queue), Alarm::KeysUnchecked, detail, now);
    }
    for (queue, detail) in cx.shared.declared.losses.alarms(now) {
        cx.set_alarm(Subject::Queue(queue), Alarm::MessagesDropped, detail, now);
    }
    let detail = cx.shared.alternate_losses.alarm(now);
    cx.set_alarm(Subject::Host, Alarm::MessagesDropped, detail, now);
}
