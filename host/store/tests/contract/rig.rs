//! The test rig: a store, a sink that sums the reported changes, and helpers for building units of
//! work.
//!
//! The rig checks a store against browse results and commit results, never against the store's own
//! counts.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use oncue_core::message::{Attempts, Message, MessageId};
use oncue_core::names::QueueName;
use oncue_core::queue::Counts;
use oncue_core::time::Timestamp;
use oncue_core::unit_of_work::{
    Disposition, LeaseToken, OwnerId, Receipt, RecordChange, RecordKind, Settle, Unit, Wait,
};
use oncue_store::{
    Browse, Browsed, ChangeSink, CommitError, Due, MessageState, Page, Select, StopReason, Store,
    StoreError, Take,
};
use parking_lot::Mutex;

use crate::draft::Draft;

/// The current time in all tests that do not advance it.
pub const NOW: Timestamp = Timestamp(1_000_000);

/// A time that is later than every timer in the tests.
pub const END: Timestamp = Timestamp(9_000_000);

/// The page size for the rig's browsing. It is small, so that cursors are exercised.
const PAGE: usize = 7;

/// Creates and reopens stores of one kind for the contract tests.
pub trait Harness {
    /// Creates a new, empty store.
    fn open(&self) -> Arc<dyn Store>;

    /// Closes or kills `store`, and opens its data again. Only stores that survive restarts
    /// implement this.
    fn reopen(&self, store: Arc<dyn Store>, ending: Ending) -> Arc<dyn Store> {
        drop(store);
        panic!("this store keeps nothing, so it cannot end by {ending:?}");
    }
}

/// The way in which a test shuts a store down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    /// The store is closed cleanly with `Store::close`.
    Close,
    /// The store stops as if its process had died, without closing or writing anything more.
    Kill,
}

/// Both ways of shutting a store down.
pub const ENDINGS: [Ending; 2] = [Ending::Close, Ending::Kill];

/// A change sink that sums all reported changes and records invalid notifications.
#[derive(Default)]
pub struct RecordingSink {
    inner: Mutex<Telling>,
}

#[derive(Default)]
struct Telling {
    sums: BTreeMap<QueueName, Counts>,
    faults: Vec<String>,
    changes: usize,
    stopped: Vec<Option<StopReason>>,
}

impl ChangeSink for RecordingSink {
    fn changed(&self, queue: &QueueName, delta: &Counts) {
        let mut inner = self.inner.lock();
        inner.changes += 1;
        if delta.is_zero() {
            inner
                .faults
                .push(format!("{queue}: told that nothing changed"));
        }
        let sum = inner.sums.entry(queue.clone()).or_default();
        *sum += delta;
        let sum = *sum;
        if has_negative(&sum) {
            inner
                .faults
                .push(format!("{queue}: below zero after {delta:?}: {sum:?}"));
        }
    }

    fn stopped(&self, why: Option<StopReason>) {
        self.inner.lock().stopped.push(why);
    }
}

fn has_negative(counts: &Counts) -> bool {
    let Counts {
        ready,
        in_unit,
        leased,
        leased_open,
        delayed,
        retrying,
        deferred,
        group_held,
        parked,
        bytes,
    } = *counts;
    let others = [
        in_unit,
        leased,
        leased_open,
        delayed,
        retrying,
        deferred,
        group_held,
        parked,
        bytes,
    ];
    ready.iter().chain(&others).any(|n| *n < 0)
}

/// A store under test, with helper methods and a record of the changes that it reported.
pub struct Rig {
    harness: Rc<dyn Harness>,
    /// The store under test. It is `None` only while it is being reopened.
    store: Option<Arc<dyn Store>>,
    reported: Arc<RecordingSink>,
    queues: Vec<QueueName>,
    next_owner: AtomicU64,
}

impl Rig {
    pub fn new(harness: impl Harness + 'static) -> Self {
        Self::of(Rc::new(harness))
    }

    /// Creates a rig with a new store of the same kind.
    pub fn fresh(&self) -> Self {
        Self::of(self.harness.clone())
    }

    fn of(harness: Rc<dyn Harness>) -> Self {
        let store = harness.open();
        let reported = Arc::new(RecordingSink::default());
        store.attach(reported.clone());
        Self {
            harness,
            store: Some(store),
            reported,
            queues: Vec::new(),
            next_owner: AtomicU64::new(1),
        }
    }

    /// Shuts the store down and reopens it, resets the recorded counts to the recovered ones, and
    /// checks them.
    pub fn reopen(&mut self, ending: Ending) {
        // Keep no handle, because a store may lock its directory until the last one is dropped.
        let store = self.store.take().expect("the rig has a store");
        let store = self.harness.reopen(store, ending);
        self.reported = Arc::new(RecordingSink::default());
        self.reported.inner.lock().sums = store.recovered().counts.into_iter().collect();
        store.attach(self.reported.clone());
        self.store = Some(store);
        self.check();
    }

    pub fn store(&self) -> &dyn Store {
        self.store.as_deref().expect("the rig has a store")
    }

    /// Defines a queue.
    pub fn define(&mut self, name: &str) -> QueueName {
        let queue = queue(name);
        self.commit(Unit {
            records: vec![record(&queue, Some("definition"))],
            ..Unit::default()
        })
        .expect("a queue can be defined");
        if !self.queues.contains(&queue) {
            self.queues.push(queue.clone());
        }
        queue
    }

    /// Returns a new owner id for taking messages.
    pub fn owner(&self) -> OwnerId {
        OwnerId(self.next_owner.fetch_add(1, Ordering::Relaxed))
    }

    /// Commits a unit of work and waits for the result.
    pub fn commit(&self, unit: Unit) -> Result<Receipt, CommitError> {
        self.store().commit(unit).wait()
    }

    /// Starts building a message for the queue.
    pub fn draft(&self, queue: &QueueName) -> Draft<'_> {
        Draft::new(self, queue)
    }

    /// Puts one default message and returns its id.
    pub fn put(&self, queue: &QueueName) -> MessageId {
        self.draft(queue).send()
    }

    /// Takes up to `max` messages in delivery order.
    pub fn take(&self, queue: &QueueName, owner: OwnerId, max: usize) -> Vec<Message> {
        self.store()
            .take(&Take {
                max,
                ..next(queue, owner)
            })
            .expect("a take works")
    }

    /// Takes up to `max` messages and returns their ids.
    pub fn take_ids(&self, queue: &QueueName, owner: OwnerId, max: usize) -> Vec<MessageId> {
        ids(&self.take(queue, owner, max))
    }

    /// Takes one message for a new owner, and returns both.
    pub fn take_one(&self, queue: &QueueName) -> (OwnerId, Message) {
        let owner = self.owner();
        let mut taken = self.take(queue, owner, 1);
        (owner, taken.pop().expect("there is a message to take"))
    }

    /// Takes one message by its id.
    pub fn take_id(&self, queue: &QueueName, owner: OwnerId, id: MessageId) -> Option<Message> {
        let take = Take {
            select: Select::Id(id),
            ..next(queue, owner)
        };
        self.store().take(&take).expect("a take works").pop()
    }

    /// Commits a unit of work that applies `disposition` to one taken message.
    pub fn settle(
        &self,
        owner: OwnerId,
        queue: &QueueName,
        id: MessageId,
        disposition: Disposition,
    ) -> Result<Receipt, CommitError> {
        self.commit(Unit {
            owner: Some(owner),
            settles: vec![settle(queue, id, disposition)],
            ..Unit::default()
        })
    }

    /// Returns one taken message to its queue.
    pub fn release(&self, owner: OwnerId, queue: &QueueName, id: MessageId) {
        self.store().release(owner, &[(queue.clone(), id.sequence)]);
    }

    /// Takes the next message and commits `disposition` for it.
    pub fn take_and(&self, queue: &QueueName, disposition: Disposition) -> MessageId {
        let (owner, message) = self.take_one(queue);
        let id = message.header.id;
        self.settle(owner, queue, id, disposition)
            .expect("what is held can be settled");
        id
    }

    /// Takes all messages that are due at `now`, sorted by id.
    pub fn claim(&self, owner: OwnerId, now: Timestamp) -> Vec<Due> {
        let mut due = self
            .store()
            .claim_due(owner, now, usize::MAX)
            .expect("a claim works");
        due.sort_by_key(|due| due.message.header.id);
        due
    }

    /// Returns the state of one message, or `None` if it does not exist.
    pub fn state(&self, queue: &QueueName, id: MessageId) -> Option<MessageState> {
        self.store()
            .find(queue, id)
            .expect("a find works")
            .map(|found| found.state)
    }

    /// Returns all messages in a queue, including expired ones.
    pub fn everything(&self, queue: &QueueName) -> Vec<Browsed> {
        self.browse_all(queue, Timestamp(0), false)
    }

    /// Browses a queue page by page and returns all its messages.
    pub fn browse_all(&self, queue: &QueueName, now: Timestamp, ready_only: bool) -> Vec<Browsed> {
        let mut all = Vec::new();
        let mut cursor = None;
        loop {
            let page = self
                .browse(queue, cursor, PAGE, now, ready_only)
                .expect("a browse works");
            assert!(
                page.messages.len() <= PAGE,
                "a page is longer than was asked"
            );
            all.extend(page.messages);
            if page.next.is_none() {
                return all;
            }
            cursor = page.next;
        }
    }

    pub fn browse(
        &self,
        queue: &QueueName,
        cursor: Option<String>,
        max: usize,
        now: Timestamp,
        ready_only: bool,
    ) -> Result<Page, StoreError> {
        self.store().browse(&Browse {
            queue: queue.clone(),
            cursor,
            max,
            now,
            ready_only,
        })
    }

    /// Returns a queue's counts as the manager would know them, which is the sum of all reported
    /// changes.
    pub fn counts(&self, queue: &QueueName) -> Counts {
        self.reported
            .inner
            .lock()
            .sums
            .get(queue)
            .copied()
            .unwrap_or_default()
    }

    /// Returns the number of change notifications so far.
    pub fn changes(&self) -> usize {
        self.reported.inner.lock().changes
    }

    /// Returns the stop and resume notifications so far.
    pub fn stops(&self) -> Vec<Option<StopReason>> {
        self.reported.inner.lock().stopped.clone()
    }

    /// Asserts that the reported counts of every queue match the messages that a browse finds.
    pub fn check(&self) {
        let faults = self.reported.inner.lock().faults.clone();
        assert!(faults.is_empty(), "the sink was told wrongly: {faults:#?}");
        assert_eq!(self.store().damage(), None);
        if self.store().status().stopped == Some(StopReason::Closed) {
            // The store is closed, so it cannot be browsed.
            return;
        }
        for queue in &self.queues {
            match self.browse(queue, None, 1, NOW, false) {
                Err(StoreError::UnknownQueue(_)) => {
                    assert!(
                        self.counts(queue).is_zero(),
                        "{queue} is deleted but counts"
                    );
                }
                _ => self.check_queue(queue),
            }
        }
    }

    fn check_queue(&self, queue: &QueueName) {
        let reported = self.counts(queue);
        let mut found = totals(&self.everything(queue));
        // A browse does not show which leases are unselective. The lease tests check that count.
        assert!(
            (0..=found.leased).contains(&reported.leased_open),
            "{queue}: {reported:?}"
        );
        found.leased_open = reported.leased_open;
        assert_eq!(
            reported, found,
            "queue {queue}: told (left) is not what a browse finds (right)"
        );
    }
}

/// Asserts that a closed store has dropped its change sink. A sink usually refers to its store, so
/// keeping it would leak both.
pub fn check_sink_is_let_go(harness: &impl Harness) {
    let (store, reported) = (harness.open(), Arc::new(RecordingSink::default()));
    store.attach(reported.clone());
    store.close();
    assert_eq!(reported.inner.lock().stopped, [Some(StopReason::Closed)]);
    assert_eq!(Arc::strong_count(&reported), 1);
}

/// Computes a queue's counts from its messages.
fn totals(messages: &[Browsed]) -> Counts {
    let mut counts = Counts::default();
    for Browsed { message, state } in messages {
        counts.bytes += i64::try_from(message.body.len()).expect("a body is not that long");
        *match state {
            MessageState::Ready => &mut counts.ready[usize::from(message.header.priority)],
            MessageState::InUnit => &mut counts.in_unit,
            MessageState::Leased(_) => &mut counts.leased,
            MessageState::Waiting(Wait::Delay, _) => &mut counts.delayed,
            MessageState::Waiting(Wait::Retry, _) => &mut counts.retrying,
            MessageState::Waiting(Wait::Defer, _) => &mut counts.deferred,
            MessageState::GroupHeld => &mut counts.group_held,
            MessageState::Parked => &mut counts.parked,
        } += 1;
    }
    counts
}

/// Builds a request to take the next message of a queue.
pub fn next(queue: &QueueName, owner: OwnerId) -> Take {
    Take {
        queue: queue.clone(),
        owner,
        select: Select::Next,
        max: 1,
        fifo: false,
        skip_suspects: false,
        now: NOW,
    }
}

/// Parses a queue name, and panics if it is invalid.
pub fn queue(name: &str) -> QueueName {
    name.parse().expect("a valid queue name")
}

/// Builds the change that defines a queue, or deletes it if `value` is `None`.
pub fn record(queue: &QueueName, value: Option<&'static str>) -> RecordChange {
    RecordChange {
        kind: RecordKind::Queue,
        name: queue.to_string(),
        value: value.map(Bytes::from),
    }
}

/// Builds the operation that applies `disposition` to one taken message.
pub fn settle(queue: &QueueName, id: MessageId, disposition: Disposition) -> Settle {
    Settle {
        queue: queue.clone(),
        sequence: id.sequence,
        disposition,
    }
}

/// Returns the disposition that makes a message wait until `until`, without counting a failed
/// attempt.
pub fn later(wait: Wait, until: Timestamp) -> Disposition {
    Disposition::Later {
        until,
        wait,
        attempts: Attempts::default(),
    }
}

/// Returns the disposition that leases a message until `until`, as a get without a selector does.
pub fn lease(token: u128, until: Timestamp) -> Disposition {
    Disposition::Lease {
        until,
        token: LeaseToken(token),
        selective: false,
        attempts: Attempts::default(),
    }
}

/// Returns the disposition that removes a message.
pub fn remove() -> Disposition {
    Disposition::Remove
}

/// Returns the disposition that requeues a message immediately, without counting a failed attempt.
pub fn requeue() -> Disposition {
    Disposition::Requeue(Attempts::default())
}

pub fn ids(messages: &[Message]) -> Vec<MessageId> {
    messages.iter().map(|message| message.header.id).collect()
}
