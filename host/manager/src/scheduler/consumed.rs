//! Remembers which queues external consumers have used, so that the alarms notice when the
//! consumers do not return after a restart or a move.
//!
//! Each such queue has one row, which makes a checkpoint due and is written with it.

use std::collections::{BTreeMap, BTreeSet};

use oncue_core::declared::Declaration;
use oncue_core::definition::Origin;
use oncue_core::names::QueueName;
use oncue_core::queue_table::QueueEntry;
use oncue_core::time::{Millis, Timestamp};
use oncue_core::unit_of_work::{RecordChange, RecordKind, Unit};
use oncue_store::Recovered;

use super::catalog::Catalog;
use super::rows::{delete_row, host_rows, row};
use crate::queues::QueueState;
use crate::queues::declared::is_disposable;

const ROW_PREFIX: &str = "consumed/";

/// How long after a consumer's last request a new stall is still attributed to the consumer, on a
/// queue with a dead-letter exchange.
const CONSUMER_LINGER: Millis = 60_000;

/// The maximum number of served queues that a checkpoint saves.
const MAX_SAVED: usize = 1_000;

/// The state of the consumer of a queue with a dead-letter exchange.
#[derive(Default)]
struct Service {
    /// When the consumer was last seen working. `None` if it served the queue before the restart
    /// and has not returned yet.
    seen: Option<Timestamp>,
    /// Whether the queue was stalled at the last check.
    is_stalled: bool,
}

/// The queues that external consumers have used.
#[derive(Default)]
pub(crate) struct ConsumedQueues {
    known: BTreeSet<QueueName>,
    /// The queues that have had a consumer, but are not yet marked as such in the store.
    unsaved: BTreeSet<QueueName>,
    /// The queues with a dead-letter exchange that have a working consumer, or had one when their
    /// stall began. The stored mark does not show this, because a single get by an operator sets it
    /// for good.
    served: BTreeMap<QueueName, Service>,
    /// Whether a queue was added to `unsaved` or `served` since the last sweep.
    has_new_consumer: bool,
}

impl ConsumedQueues {
    /// Loads the stored marks. `served` is the previous run's [`Self::served_queues`].
    pub(crate) fn recover(recovered: &Recovered, served: Vec<QueueName>) -> Self {
        let rows = host_rows::<QueueName>(recovered, ROW_PREFIX);
        let known: BTreeSet<QueueName> = rows.map(|(queue, _, _)| queue).collect();
        // A queue without a mark was deleted after the checkpoint, or is short-lived.
        let served = served.into_iter().filter(|queue| known.contains(queue));
        let served = served.map(|queue| (queue, Service::default())).collect();
        Self {
            known,
            served,
            ..Self::default()
        }
    }

    /// Returns the queues with a dead-letter exchange whose consumers are expected to return after
    /// a restart.
    pub(super) fn served_queues(&self, catalog: &Catalog, now: Timestamp) -> Vec<QueueName> {
        let served = self.served.iter().filter(|(queue, service)| {
            let state = catalog.shared.queue_state(queue);
            let found = catalog.queues.get(queue).zip(state);
            self.known.contains(*queue)
                && found.is_some_and(|(entry, state)| {
                    self.is_served(entry, &state, service.is_stalled, now)
                })
        });
        let names = served.map(|(queue, _)| queue.clone());
        names.take(MAX_SAVED).collect()
    }

    /// Returns whether a consumer has ever read or subscribed to the queue.
    pub(super) fn contains(&self, entry: &QueueEntry) -> bool {
        is_used_in_this_run(entry) || self.known.contains(&entry.name)
    }

    /// Returns whether the queue is a delay queue or a buffer, whose messages are meant to wait
    /// until they expire or are pushed out.
    ///
    /// A process, a past or present consumer, or an explicit `alarm-oldest` shows that the messages
    /// are meant to be processed. On a retry queue, only a working consumer counts.
    pub(super) fn may_wait(&self, entry: &QueueEntry, declaration: Option<&Declaration>) -> bool {
        declaration.is_some_and(|it| it.arguments.discards_waiting_messages())
            && entry.attributes.process.is_none()
            && match declaration.is_some_and(is_retry_queue) {
                true => !self.served.contains_key(&entry.name),
                false => entry.counts.leased == 0 && !self.contains(entry),
            }
            && entry.definition.origin("alarm-oldest") == Origin::Default
    }

    /// Returns whether a queue with a dead-letter exchange has a working consumer, or had one when
    /// its stall began or the host stopped.
    pub(super) fn is_served(
        &self,
        entry: &QueueEntry,
        state: &QueueState,
        is_stalled: bool,
        now: Timestamp,
    ) -> bool {
        let is_recent = |time: Timestamp| now.since(time) < CONSUMER_LINGER;
        self.served.get(&entry.name).is_some_and(|service| {
            is_stalled
                || service.seen.is_none_or(is_recent)
                || state.last_empty_get().is_some_and(is_recent)
                || is_in_use(entry, now)
        })
    }

    /// Updates whether a queue with a dead-letter exchange is served. Set `is_working` if a
    /// consumer has shown since the last call that it serves the queue.
    pub(super) fn observe_service(
        &mut self,
        entry: &QueueEntry,
        state: &QueueState,
        is_working: bool,
        is_stalled: bool,
        now: Timestamp,
    ) {
        // A get that does not wait leaves the queue unused, although it may be a polling consumer.
        if is_working && (is_in_use(entry, now) || state.was_polled()) {
            let seen = Some(now);
            let service = Service { seen, is_stalled };
            let is_new = self.served.insert(entry.name.clone(), service).is_none();
            let is_retried = state
                .declaration()
                .is_some_and(|it| is_retry_queue(it) && !is_disposable(it));
            self.has_new_consumer |= is_new && is_retried;
        } else if !self.is_served(entry, state, is_stalled, now) {
            self.served.remove(&entry.name);
        } else if let Some(service) = self.served.get_mut(&entry.name) {
            service.is_stalled = is_stalled;
        }
    }

    /// Remembers the queue if a consumer has used it since the host started. Alarms use this to
    /// detect consumers that do not return after a restart.
    pub(super) fn observe(&mut self, entry: &QueueEntry, state: &QueueState) {
        if (is_used_in_this_run(entry) || has_polling_consumer(state))
            && !self.known.contains(&entry.name)
            && (!entry.name.is_reserved() || entry.name.is_dead_letter())
        {
            let disposable = state.declaration().filter(|it| is_disposable(it));
            if disposable.is_none() {
                self.unsaved.insert(entry.name.clone());
                self.has_new_consumer = true;
            }
            // A non-durable queue needs no stored mark, but may be a work queue until the restart.
            if disposable.is_none_or(|it| !it.auto_delete && it.arguments.expires.is_none()) {
                self.known.insert(entry.name.clone());
            }
        }
    }

    /// Adds `queue`, if given, to the in-memory set of queues that have had a consumer. The caller
    /// must already have saved that fact in the store.
    pub(super) fn insert_saved(&mut self, queue: Option<QueueName>) {
        self.known.extend(queue);
    }

    /// Returns whether a queue has gained a consumer since the last call.
    pub(super) fn take_new_consumer(&mut self) -> bool {
        std::mem::take(&mut self.has_new_consumer)
    }

    /// Returns store writes that save the newly found queues that have had a consumer.
    ///
    /// Queues in `frozen` are postponed to a later call, because they may be in the middle of being
    /// deleted. Saving one could leave an orphaned row.
    pub(super) fn take_rows(&mut self, frozen: &BTreeSet<QueueName>) -> Vec<RecordChange> {
        let due = self.unsaved.extract_if(.., |queue| !frozen.contains(queue));
        due.map(|queue| consumed_row(&queue)).collect()
    }

    /// Returns the store change that deletes a queue's "has had a consumer" mark, if it has one.
    /// Used when the queue is deleted.
    pub(super) fn deletion(&self, queue: &QueueName) -> Option<RecordChange> {
        self.known
            .contains(queue)
            .then(|| delete_row(RecordKind::Host, format!("{ROW_PREFIX}{queue}")))
    }

    pub(super) fn forget(&mut self, queue: &QueueName) {
        self.known.remove(queue);
        self.unsaved.remove(queue);
        self.served.remove(queue);
    }
}

/// Returns the store change that marks `queue` as having had a consumer.
pub(crate) fn consumed_row(queue: &QueueName) -> RecordChange {
    row(RecordKind::Host, &format!("{ROW_PREFIX}{queue}"), &true)
}

/// Returns whether the store changes in `unit` record that `queue` has had a consumer.
pub(super) fn has_consumed_row(unit: &Unit, queue: &QueueName) -> bool {
    let mut names = unit.records.iter().map(|it| it.name.as_str());
    names.any(|name| name.strip_prefix(ROW_PREFIX) == Some(queue.as_str()))
}

/// Returns whether all messages of the queue expire to a dead-letter exchange.
pub(super) fn is_retry_queue(declaration: &Declaration) -> bool {
    let arguments = &declaration.arguments;
    arguments.message_ttl.is_some() && arguments.dead_letter_exchange.is_some()
}

fn is_in_use(entry: &QueueEntry, now: Timestamp) -> bool {
    entry.waiting_inputs > 0
        || entry.counts.leased > 0
        || (entry.last_input_closed).is_some_and(|time| now.since(time) < CONSUMER_LINGER)
}

/// Returns whether a get has read the queue. A client's private reply queue does not count.
fn has_polling_consumer(state: &QueueState) -> bool {
    state.was_polled()
        && !state.name.is_server_named()
        && !state.declaration().is_some_and(|it| it.exclusive)
}

fn is_used_in_this_run(entry: &QueueEntry) -> bool {
    entry.waiting_inputs > 0 || entry.last_input_closed.is_some()
}
