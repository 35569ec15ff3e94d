//! The state that the scheduler's features share. One feature cannot access another feature through
//! this state.

use std::sync::Arc;

use oncue_core::alarm::{Alarm, Change};
use oncue_core::fairness::Fairness;
use oncue_core::names::{ProcessName, QueueName};
use oncue_core::queue_table::QueueEntry;
use oncue_core::time::{Millis, Timestamp};
use oncue_core::unit_of_work::RecordKind;

use super::alarms::{Alarms, Subject};
use super::catalog::Catalog;
use super::commits::Commits;
use super::consumed::ConsumedQueues;
use super::recent_losses::RecentLosses;
use super::rows::row;
use super::task_table::TaskTable;
use crate::contract::status::HostEvent;
use crate::queues::ManagerState;

/// The scheduler state that all its features share: definitions, running tasks, alarms and pending
/// commits.
pub(crate) struct Context {
    pub(crate) shared: Arc<ManagerState>,
    pub(crate) catalog: Catalog,
    pub(crate) tasks: TaskTable,
    /// The queues to check for a possible task start in this iteration of the scheduler loop.
    /// [`Fairness`] decides their order.
    pub(crate) ready: Fairness,
    pub(crate) alarms: Alarms,
    pub(crate) losses: RecentLosses,
    pub(crate) consumed: ConsumedQueues,
    pub(crate) commits: Commits,
    /// The monotonic clock's reading ([`crate::Clock::ran`]) at the start of this iteration of the
    /// scheduler loop.
    pub(crate) ran: Millis,
}

impl Context {
    /// Reports that alarms of a queue were raised or cleared. The caller keeps track of which
    /// alarms are active.
    pub(super) fn report_alarms(
        &mut self,
        queue: &QueueName,
        changes: impl IntoIterator<Item = Change>,
        now: Timestamp,
    ) {
        for change in changes {
            let subject = Subject::Queue(queue.clone());
            self.alarms.report(&self.catalog, subject, change, now);
        }
    }

    /// Raises a queue's alarm with the given detail, or clears it for `None`.
    pub(super) fn set_queue_alarm(
        &mut self,
        queue: &QueueName,
        alarm: Alarm,
        raised: Option<String>,
        now: Timestamp,
    ) {
        let entry = self.catalog.queues.get_mut(queue);
        let change = entry.and_then(|entry| entry.watch.turn(alarm, raised));
        self.report_alarms(queue, change, now);
    }

    /// Raises an alarm with the description in `raised`, or clears the alarm if that is `None`. The
    /// caller does not need to track whether the alarm is already active.
    pub(super) fn set_alarm(
        &mut self,
        subject: Subject,
        alarm: Alarm,
        raised: Option<String>,
        now: Timestamp,
    ) {
        let key = (subject, alarm);
        let was = self.alarms.is_listed(&key);
        if let Some(change) = Change::between(alarm, was, raised) {
            self.alarms.report(&self.catalog, key.0, change, now);
        }
    }

    /// Starts or stops sending alarm notifications to a queue, according to its `receives_alarms`
    /// attribute. A new receiver is sent all alarms that are currently raised.
    pub(super) fn update_alarm_receiver(&mut self, name: &QueueName, now: Timestamp) {
        let entry = self.catalog.queues.get(name);
        if !entry.is_some_and(|entry| entry.attributes.receives_alarms) {
            let removed = self.alarms.receivers.by_name.remove(name);
            let was = removed.is_some_and(|it| it.is_reported);
            let change = Change::between(Alarm::AlarmsUndelivered, was, None);
            self.report_alarms(name, change, now);
        } else if !self.alarms.receivers.by_name.contains_key(name)
            && let Some(queue) = self.shared.queue_state(name)
        {
            let raised = self.alarms.view(&self.shared).alarms;
            let receivers = &mut self.alarms.receivers;
            receivers.add(&self.catalog, queue, &raised, now);
        }
    }

    /// Raises the `alarms-undelivered` alarm for each queue to which alarm notifications keep
    /// failing, and clears it for the others. Called periodically.
    pub(super) fn check_alarm_delivery(&mut self, now: Timestamp) {
        let receivers = self.alarms.receivers.by_name.iter_mut();
        let catalog = &self.catalog;
        let changes =
            receivers.filter_map(|(name, it)| Some((name.clone(), it.check(catalog, now)?)));
        for (name, change) in changes.collect::<Vec<_>>() {
            self.report_alarms(&name, [change], now);
        }
    }

    /// Saves whether a queue's trigger is on or off, if that has changed.
    ///
    /// The caller need not wait for this write before starting a task. The store commits in order,
    /// so the write is durable before the task's work is.
    pub(super) fn write_control(&mut self, queue: &QueueName) {
        if !self.catalog.frozen.contains(queue)
            && let Some(entry) = self.catalog.queues.get_mut(queue)
        {
            write_control_of(entry, &mut self.commits);
        }
    }

    /// Makes the scheduler try again to start tasks for every queue that uses the process
    /// definition `process`. Any back-off from earlier attempts is cleared.
    pub(super) fn clear_holds_of(&mut self, process: &ProcessName) {
        self.clear_holds_where(|bound| bound == process);
    }

    pub(super) fn clear_holds_where(&mut self, is_meant: impl Fn(&ProcessName) -> bool) {
        for entry in self.catalog.queues.iter_mut() {
            if entry.attributes.process.as_ref().is_some_and(&is_meant) {
                entry.gate.clear_hold();
                if !entry.is_idle() {
                    self.ready.push(&entry.name);
                }
            }
        }
    }

    /// Logs that the definition of `name` has changed, and emits a [`HostEvent::Defined`]. `what`
    /// is the kind of object, such as `"channel"`.
    pub(super) fn announce(&self, what: &'static str, name: &str, now: Timestamp) {
        tracing::info!(what, name, "definition changed");
        self.shared.emit(|| HostEvent::Defined {
            what,
            name: name.to_owned(),
            time: now,
        });
    }
}

/// Saves whether the trigger of `entry` is on or off, if that has changed.
#[inline]
pub(super) fn write_control_of(entry: &mut QueueEntry, commits: &mut Commits) {
    if let Some(record) = entry.gate.take_control_change() {
        commits.write(vec![row(RecordKind::Control, entry.name.as_str(), &record)]);
    }
}
