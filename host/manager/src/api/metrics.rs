//! Metrics and alarms, for a monitoring system.

use std::collections::BTreeSet;

use oncue_core::alarm::Alarm;
use oncue_core::names::QueueName;
use oncue_core::time::Timestamp;

use super::handle::{Alarms, Metrics};
use crate::contract::command::Command;
use crate::contract::error::ApiError;
use crate::contract::numbers::{QueuesView, QueuesWanted};
use crate::contract::status::AlarmsView;
use crate::observe::alarm_counts::AlarmCount;
use crate::observe::snapshot::MetricsView;

impl Metrics<'_> {
    /// Returns the host-wide metrics, without the age of the oldest message.
    ///
    /// # Errors
    /// Fails only if the manager has stopped.
    pub async fn totals(self) -> Result<MetricsView, ApiError> {
        let state = self.ask(Command::Metrics).await?;
        let store = self.shared.store.status();
        let tracer = self.shared.tracer.as_ref();
        Ok(MetricsView::new(state, &self.shared.metrics, store, tracer))
    }

    /// Adds the age of the oldest ready message to the metrics. Reads the store once for each queue
    /// that has ready messages, so it may block on the disk.
    pub fn add_oldest_age(self, view: &mut MetricsView) {
        let mut backout_queues = BTreeSet::new();
        self.shared.each_queue_state(|state| {
            backout_queues.extend(state.attributes.load().backout_queue.clone());
        });
        let now = self.shared.now();
        for queue in &view.state.ready {
            let age = self.oldest(queue).map(|oldest| now.since(oldest));
            view.oldest_age = view.oldest_age.max(age);
            if !queue.is_dead_letter() && !backout_queues.contains(queue) {
                view.backlog_age = view.backlog_age.max(age);
            }
        }
    }

    /// Returns per-queue metrics, without the ages of the oldest messages.
    ///
    /// # Errors
    /// Fails only if the manager has stopped.
    pub async fn by_queue(self, wanted: QueuesWanted) -> Result<QueuesView, ApiError> {
        self.ask(|answer| Command::QueueMetrics(wanted, answer))
            .await
    }

    /// Fills in `oldest_age` for each queue in `view`, with the age of the queue's oldest ready
    /// message.
    pub fn add_queue_ages(self, view: &mut QueuesView) {
        let now = self.shared.now();
        for queue in view.queues.iter_mut().filter(|queue| queue.ready() > 0) {
            queue.oldest_age = self.oldest(&queue.name).map(|oldest| now.since(oldest));
        }
    }

    fn oldest(self, queue: &QueueName) -> Option<Timestamp> {
        self.shared.store.oldest(queue, 0)
    }
}

impl Alarms<'_> {
    /// Returns the raised alarms, newest first.
    ///
    /// # Errors
    /// Fails only if the manager has stopped.
    pub async fn list(self) -> Result<AlarmsView, ApiError> {
        self.ask(Command::Alarms).await
    }

    /// Reports that a put has waited for `millis` before reaching this manager. The next puts then
    /// raise `keys-unchecked` if their keys may have expired meanwhile.
    pub fn report_put_wait(self, millis: u64) {
        let shared = self.shared;
        (shared.channels.late.suspension).note_wait(millis, shared.now());
    }

    /// Raises `alarm` with `fault` as its reason, or clears it if `fault` is `None`. This is for
    /// faults that are detected outside the queue manager, such as an unreadable tokens file.
    ///
    /// # Errors
    /// Fails only if the manager has stopped.
    pub async fn report_fault(self, alarm: Alarm, fault: Option<String>) -> Result<(), ApiError> {
        self.ask(|answer| Command::HostFault(alarm, fault, answer))
            .await
    }

    /// Returns the counters of every kind of alarm, without querying the scheduler.
    #[must_use]
    pub fn counts(self) -> Vec<AlarmCount> {
        self.shared.alarm_counts.all()
    }
}
