//! Moves dead letters back to their source queues.

use std::collections::{BTreeMap, BTreeSet};

use oncue_core::message::Attempts;
use oncue_core::names::QueueName;
use oncue_core::unit_of_work::Disposition;

use super::{DeadLetterFilter, DeadLettersDone, SkipReason};
use crate::api::handle::DeadLetters;
use crate::api::pending_puts::{PendingChecks, kept_record};
use crate::contract::error::ApiError;
use crate::queues::declared::RedriveRoom;

/// Counts the dead letters that stayed on `queue` without a recorded reason as in flight.
fn count_rest_as_in_flight(answer: &mut DeadLettersDone, queue: &QueueName) {
    let explained = answer.held_back + answer.skips.values().sum::<u64>();
    if answer.stayed > explained {
        let key = (SkipReason::InFlight, queue.clone());
        answer.skips.insert(key, answer.stayed - explained);
    }
}

impl DeadLetters<'_> {
    /// Moves dead letters back to their source queues and resets their attempt counts. First waits
    /// until any new plugin files for those queues have been loaded or rejected.
    ///
    /// A dead letter is skipped if:
    ///
    /// - Its source queue is deleted or being cleared.
    /// - Its source queue is at a declared length limit, and would discard a message to make room.
    /// - Its source queue is moving or has moved to another queue manager, and its handler has
    ///   already sent a request that would be sent again.
    /// - A second failure could route it to a queue that the caller may not write to.
    /// - Its idempotency key shows that it is a duplicate.
    /// - It is scheduled for later delivery, and the redrive cannot preserve the delay.
    /// - An older dead letter of its message group stays behind, although the filter matches it or
    ///   it has failed again on a backout queue.
    ///
    /// The following are skipped unless the filter asks for them:
    ///
    /// - Messages that their sender was not permitted to put. Select them by reason or by id.
    /// - Messages whose database transaction could run twice. Select them by id.
    /// - Messages that may arrive out of order in their group. Select them by id.
    /// - Messages that have expired or were already resent. Set `include_expired` or
    ///   `include_resent`.
    /// - Messages whose idempotency key the queue may have forgotten. Set `include_unchecked`.
    ///
    /// # Errors
    /// `unknown-queue`, `plugin-loading`, or a failed write.
    pub async fn redrive(
        self,
        queue: &QueueName,
        filter: &DeadLetterFilter,
    ) -> Result<DeadLettersDone, ApiError> {
        let plugins = self.handle.plugins();
        plugins
            .handlers_current(self.origins(queue, filter))
            .await?;
        let selection = self.select_dead_letters(queue, filter).await?;
        let mut guard = self.order_guard(queue, filter, &selection).await?;
        let (mut origins, mut held_back) = (BTreeSet::new(), 0);
        let (mut room, mut pending) = (RedriveRoom::default(), PendingChecks::default());
        let mut skips = BTreeMap::<(SkipReason, QueueName), u64>::new();
        let settled = self.settle_dead_letters(queue, filter, selection, |message, record| {
            let mut skip = |reason: SkipReason| {
                *skips.entry((reason, record.queue.clone())).or_default() += 1;
            };
            let destination = self.destination(message, record, filter);
            if destination.is_err() {
                guard.leave_behind(message, record);
            }
            let origin = destination.map_err(&mut skip).ok()?;
            guard.check(message, record).map_err(&mut skip).ok()?;
            if guard.holds_back(message, record) {
                held_back += 1;
                return None;
            }
            pending
                .admit(self.shared, message, record, filter)
                .map_err(&mut skip)
                .ok()?;
            if !room.admit(self.shared, &origin, &message.header) {
                skip(SkipReason::QueueFull);
                return None;
            }
            origins.insert(record.queue.clone());
            Some(Disposition::Move {
                to: self.shared.localized(&record.queue),
                record: kept_record(self.shared, record),
                attempts: Attempts::default(),
            })
        });
        let mut answer = settled.await?;
        (answer.held_back, answer.skips) = (held_back, skips);
        count_rest_as_in_flight(&mut answer, queue);
        // The messages have moved, so report success even if the scheduler does not reply.
        answer.origins.clone_from(&origins);
        let handlers = plugins.handlers(Some(origins)).await.unwrap_or_default();
        for (name, plugin) in handlers.plugins {
            if plugin.awaits_next() {
                answer.compiling.push(name);
            } else if plugin.reason.is_some() && plugin.digest.is_some() {
                answer.quarantined.push(name);
            }
        }
        Ok(answer)
    }

    /// Returns the queues to which a redrive would move messages.
    async fn origins(
        self,
        queue: &QueueName,
        filter: &DeadLetterFilter,
    ) -> Result<BTreeSet<QueueName>, ApiError> {
        if let Some(from) = &filter.from {
            return Ok(BTreeSet::from([from.clone()]));
        }
        let selection = self.select_dead_letters(queue, filter).await?;
        let selected = selection.oldest.into_values();
        Ok(selected.map(|(_, origin, _)| origin).collect())
    }
}
