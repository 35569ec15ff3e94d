//! The in-memory store: the reference model behind a lock.
//!
//! It keeps nothing after the process ends, refuses puts beyond a size limit and never waits for
//! I/O. It treats persistent and non-persistent messages alike. All rules are in
//! `oncue_core::queue::model`, and [`crate::faulty`] adds fault injection.
//!
//! For tests of the manager, it accepts several change sinks and can simulate a restart or a
//! restore.

use std::cell::Cell;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use arc_swap::ArcSwap;
use bytes::Bytes;
use oncue_core::cursor;
use oncue_core::message::{Body, Message, MessageId, Sequence};
use oncue_core::message_limits::fitting_metadata;
use oncue_core::names::QueueName;
use oncue_core::queue::Counts;
use oncue_core::queue::model::{self, LaidOut, Model, Over, Selection, State, Want};
use oncue_core::time::Timestamp;
use oncue_core::unit_of_work::{Chain, LeaseToken, OwnerId, Revision, Unit, UsedKey};

use crate::adaptive::AdaptiveMutex;
use crate::backup::Snapshot;
use crate::count::CachePadded;
use crate::{
    Browse, Browsed, ChangeSink, Commit, CommitError, Due, DueWhat, KnownKey, MessageState, Page,
    Recovered, Select, StopReason, Store, StoreError, StoreStatus, Take,
};

/// The default limit on the total size of message bodies in a memory store, in bytes.
pub const MEMORY_STORE_MAX_BYTES: u64 = 256 * 1024 * 1024;

/// The number of queues whose counts one store operation typically changes. A list of this capacity
/// is allocated before the store is locked.
const QUEUES_PER_CALL: usize = 2;

/// The maximum capacity that [`Store::take`] preallocates for its result before locking the store.
/// It exceeds the number of messages that a task requests at once.
const MESSAGES_PER_TAKE: usize = 32;

thread_local! {
    /// A reusable buffer for the changes to queue counts that one call collects. It is empty
    /// between calls, and is kept to avoid an allocation per call.
    static SPARE_CHANGES: Cell<Vec<(QueueName, Counts)>> = const { Cell::new(Vec::new()) };
}

/// A store that keeps everything in memory.
pub struct MemoryStore {
    recovered: Recovered,
    max_bytes: u64,
    /// The sequence number of the next message id. It is outside the lock, because every put first
    /// allocates an id.
    next: CachePadded<AtomicU64>,
    /// The receivers of change notifications. They are outside the lock, so that notifying them
    /// blocks no other caller.
    sinks: ArcSwap<Vec<Arc<dyn ChangeSink>>>,
    inner: AdaptiveMutex<Inner>,
}

struct Inner {
    model: Model,
    closed: bool,
}

impl MemoryStore {
    /// Creates an empty store. `origin` is the store's id, which becomes part of every message id.
    ///
    /// A put fails with [`CommitError::Full`] if all bodies together would exceed `max_bytes`.
    #[must_use]
    pub fn new(origin: u32, max_bytes: u64) -> Self {
        let recovered = Recovered {
            origin,
            ..Recovered::default()
        };
        Self::over(Model::new(origin, max_bytes), recovered, max_bytes, 1)
    }

    /// Advances the next sequence number by 2^40. This simulates the gap in message ids that
    /// follows a restore from a backup.
    pub fn skip_range(&self) {
        let range = 1 << crate::embedded::SEQUENCE_BITS;
        self.next.0.fetch_add(range, Ordering::Relaxed);
    }

    /// Simulates a restart by moving all data into a new store, in the state in which a durable
    /// store would recover it. `unclean` simulates a crash. This store is left closed and empty.
    #[must_use]
    pub fn restarted(&self, unclean: bool) -> Self {
        let origin = self.recovered.origin;
        let mut inner = self.inner.lock();
        inner.closed = true;
        let model = std::mem::replace(&mut inner.model, Model::new(origin, self.max_bytes));
        self.recover(model, origin, unclean)
    }

    /// Simulates a backup and its restore by copying all data into a new store with the id
    /// `origin`.
    #[must_use]
    pub fn copied(&self, origin: u32) -> Self {
        let model = self.inner.lock().model.clone();
        self.recover(model, origin, false)
    }

    fn recover(&self, mut model: Model, origin: u32, unclean: bool) -> Self {
        model.restart();
        let counts = |queue: &QueueName| Some((queue.clone(), model.counts(queue)?));
        let next = self.next.0.load(Ordering::SeqCst);
        let recovered = Recovered {
            origin,
            first_sequence: Sequence(next),
            records: model
                .records()
                .map(|(kind, name, row)| (kind, name.to_owned(), row.clone()))
                .collect(),
            counts: model.queues().filter_map(counts).collect(),
            unclean,
        };
        Self::over(model, recovered, self.max_bytes, next)
    }

    fn over(model: Model, recovered: Recovered, max_bytes: u64, next: u64) -> Self {
        let inner = Inner {
            model,
            closed: false,
        };
        Self {
            recovered,
            max_bytes,
            next: CachePadded(AtomicU64::new(next)),
            sinks: ArcSwap::default(),
            inner: AdaptiveMutex::new(inner),
        }
    }

    /// Locks the store, runs `call` on its in-memory data, and then reports any changed queue
    /// counts.
    fn run<T>(&self, call: impl FnOnce(&mut Model) -> T) -> T {
        self.run_open(|inner| call(&mut inner.model))
    }

    /// Runs `call` with the store locked, and then notifies the listeners of any changed queue
    /// counts.
    fn run_open<T>(&self, call: impl FnOnce(&mut Inner) -> T) -> T {
        // Unlock before notifying, because a notified thread immediately tries to take the lock.
        // Notifications from different threads may then be reordered, which is harmless for count
        // changes.
        // The spare list is unavailable while the thread exits.
        let mut changes = SPARE_CHANGES.try_with(Cell::take).unwrap_or_default();
        changes.reserve_exact(QUEUES_PER_CALL);
        let mut inner = self.inner.lock();
        let answer = call(&mut inner);
        inner.model.drain_changes_into(&mut changes);
        drop(inner);
        if !changes.is_empty() {
            let sinks = self.sinks.load();
            for (queue, change) in &changes {
                for sink in sinks.iter() {
                    sink.changed(queue, change);
                }
            }
        }
        // A list that a large call has grown is freed instead.
        if changes.capacity() <= QUEUES_PER_CALL {
            changes.clear();
            let _ = SPARE_CHANGES.try_with(|spare| spare.set(changes));
        }
        answer
    }

    /// Locks the store and runs the read-only `call` on its in-memory data.
    fn read<T>(&self, call: impl FnOnce(&Model) -> T) -> T {
        call(&self.inner.lock().model)
    }
}

impl Store for MemoryStore {
    fn attach(&self, sink: Arc<dyn ChangeSink>) {
        self.sinks.rcu(|sinks| {
            let mut sinks = Vec::clone(sinks);
            sinks.push(Arc::clone(&sink));
            sinks
        });
    }

    fn recovered(&self) -> Recovered {
        self.recovered.clone()
    }

    fn take_recovered(&self) -> Recovered {
        self.recovered()
    }

    fn next_id(&self) -> MessageId {
        MessageId {
            origin: self.recovered.origin,
            sequence: Sequence(self.next.0.fetch_add(1, Ordering::Relaxed)),
        }
    }

    fn take(&self, take: &Take) -> Result<Vec<Message>, StoreError> {
        let selection = match &take.select {
            Select::Next => Selection::Next,
            Select::NextOfIdleGroups => Selection::NextOfIdleGroups,
            Select::Id(id) => Selection::Id(*id),
            Select::Correlation(id) => Selection::Correlation(id),
        };
        let want = Want {
            queue: &take.queue,
            owner: take.owner,
            selection,
            max: take.max,
            fifo: take.fifo,
            skip_suspects: take.skip_suspects,
            now: take.now,
        };
        let mut taken = Vec::with_capacity(take.max.min(MESSAGES_PER_TAKE));
        if self.run(|model| model.take_into(&want, &mut taken)) {
            Ok(taken)
        } else {
            Err(StoreError::UnknownQueue(take.queue.clone()))
        }
    }

    /// Takes messages like `take`. Commits are applied immediately, so this store has no
    /// uncommitted messages.
    fn take_uncommitted(&self, take: &Take, _chain: &Chain) -> Result<Vec<Message>, StoreError> {
        self.take(take)
    }

    fn has_uncommitted(&self, _owner: OwnerId) -> bool {
        false
    }

    fn release(&self, owner: OwnerId, messages: &[(QueueName, Sequence)]) {
        self.run(|model| {
            for (queue, sequence) in messages {
                model.release(owner, queue, *sequence);
            }
        });
    }

    fn commit(&self, unit: Unit) -> Commit {
        let mut laid = LaidOut::from(unit);
        let done =
            self.run_open(|inner| (!inner.closed).then(|| inner.model.commit_laid_out(&mut laid)));
        match done {
            Some(done) => Commit::done(done.map_err(CommitError::from)),
            None => Commit::refused(
                laid.unit(),
                CommitError::Stopped("it was closed".to_owned()),
            ),
        }
    }

    /// Returns `true`, so that tasks prefetch messages.
    fn pipelines(&self) -> bool {
        // Commits complete immediately in this store, but prefetching still helps, because it takes
        // several messages with one lock acquisition.
        true
    }

    fn claim_due(
        &self,
        owner: OwnerId,
        now: Timestamp,
        max: usize,
    ) -> Result<Vec<Due>, StoreError> {
        let claimed = self.run(|model| model.claim_due(owner, now, max));
        let due = claimed.into_iter().map(|(queue, message, over)| Due {
            was_leased: matches!(over, Over::Lease | Over::LeaseAndExpiry),
            queue,
            message,
            what: over.into(),
        });
        Ok(due.collect())
    }

    fn mark_suspects_overdue(&self) {
        self.run(Model::mark_suspects_overdue);
    }

    fn has_suspect_in_flight(&self) -> bool {
        self.read(Model::has_suspect_in_flight)
    }

    fn next_due(&self) -> Option<Timestamp> {
        self.read(Model::next_due)
    }

    fn take_leased(
        &self,
        owner: OwnerId,
        token: LeaseToken,
    ) -> Result<(QueueName, Message), StoreError> {
        self.run(|model| model.take_leased(owner, token))
            .ok_or(StoreError::UnknownLease)
    }

    fn take_any(
        &self,
        owner: OwnerId,
        queue: &QueueName,
        id: MessageId,
    ) -> Result<Option<Message>, StoreError> {
        Ok(self.run(|model| model.take_any(owner, queue, id)))
    }

    fn browse(&self, browse: &Browse) -> Result<Page, StoreError> {
        let list = [browse.queue.as_str()];
        let read = |text: &str| {
            cursor::open(&list, text)?
                .parse::<model::BrowseCursor>()
                .ok()
        };
        let after = match browse.cursor.as_deref() {
            Some(text) => Some(read(text).ok_or(StoreError::BadCursor)?),
            None => None,
        };
        self.run(|model| {
            let unknown = || StoreError::UnknownQueue(browse.queue.clone());
            let (queue, now, ready_only) = (&browse.queue, browse.now, browse.ready_only);
            // Bodies are shared and not copied, so only metadata can end a page early.
            let page = model.browse(queue, after, browse.max, now, ready_only);
            let (messages, _) = page.ok_or_else(unknown)?;
            let max = fitting_metadata(messages.iter().map(|(message, _)| *message));
            let max = if max < messages.len() {
                max
            } else {
                browse.max
            };
            let page = model.browse(queue, after, max, now, ready_only);
            let (messages, next) = page.ok_or_else(unknown)?;
            let messages = messages.into_iter().map(browsed).collect();
            Ok(Page {
                messages,
                damaged: 0,
                next: next.map(|place| cursor::seal(&list, &place.to_string())),
            })
        })
    }

    fn find(&self, queue: &QueueName, id: MessageId) -> Result<Option<Browsed>, StoreError> {
        Ok(self.read(|model| model.find(queue, id).map(browsed)))
    }

    fn has_message(&self, sequence: Sequence) -> Result<bool, StoreError> {
        Ok(self.read(|model| model.body(sequence).is_some()))
    }

    fn read_body(&self, body: &Body, offset: u64, length: u64) -> Result<Bytes, StoreError> {
        let whole = match body {
            Body::Whole(bytes) => Some(bytes.clone()),
            Body::Stored { sequence, .. } => self.read(|model| model.body(*sequence).cloned()),
        };
        let whole = whole.ok_or(StoreError::Gone)?;
        let size = whole.len() as u64;
        let (start, end) = (offset.min(size), offset.saturating_add(length).min(size));
        let index =
            |at: u64| usize::try_from(at).expect("bounded by the length of bytes in memory");
        Ok(whole.slice(index(start)..index(end)))
    }

    fn oldest(&self, queue: &QueueName, priority: u8) -> Option<Timestamp> {
        self.read(|model| model.oldest(queue, priority))
    }

    fn key(
        &self,
        queue: &QueueName,
        key: &str,
        now: Timestamp,
    ) -> Result<Option<KnownKey>, StoreError> {
        let known = self.read(|model| model.key(queue, key, now));
        Ok(known.map(|(id, body_digest)| KnownKey { id, body_digest }))
    }

    fn oldest_in_backlog(&self, queue: &QueueName) -> Result<Option<Timestamp>, StoreError> {
        Ok(self.run(|model| model.oldest_in_backlog(queue)))
    }

    fn earliest(
        &self,
        queue: &QueueName,
        max: usize,
        max_bytes: u64,
    ) -> Result<Vec<Browsed>, StoreError> {
        let mut bytes = 0;
        Ok(self.run(|model| {
            let all = model.earliest(queue, max).into_iter().enumerate();
            let fitting = all.take_while(|(index, (message, _))| {
                bytes += message.body.len();
                *index == 0 || bytes <= max_bytes
            });
            fitting.map(|(_, found)| browsed(found)).collect()
        }))
    }

    fn keys(&self, queue: &QueueName, after: &str, max: usize) -> Result<Vec<UsedKey>, StoreError> {
        Ok(self.read(|model| model.keys(queue, after, max)))
    }

    fn state(&self, namespace: &str, key: &str) -> Result<Option<(Bytes, Revision)>, StoreError> {
        Ok(self.read(|model| model.state(namespace, key).cloned()))
    }

    fn state_keys(
        &self,
        namespace: &str,
        after: Option<&str>,
        max: usize,
    ) -> Result<Vec<String>, StoreError> {
        Ok(self.read(|model| {
            model
                .state_keys(namespace, after, max)
                .map(str::to_owned)
                .collect()
        }))
    }

    fn tasks(&self, before: Option<u64>, max: usize) -> Result<Vec<(u64, Bytes)>, StoreError> {
        Ok(self.read(|model| {
            model
                .tasks(before, max)
                .map(|(id, row)| (id, row.clone()))
                .collect()
        }))
    }

    fn snapshot(&self) -> Result<Option<Box<dyn Snapshot>>, StoreError> {
        Ok(None)
    }

    fn damage(&self) -> Option<String> {
        None
    }

    fn damaged_messages(&self, _queue: &QueueName) -> u64 {
        0
    }

    fn is_stalled(&self) -> bool {
        false
    }

    fn commit_wait(&self) -> u64 {
        0
    }

    fn failing_reads(&self) -> Option<String> {
        None
    }

    fn status(&self) -> StoreStatus {
        let inner = self.inner.lock();
        StoreStatus {
            stopped: inner.closed.then_some(StopReason::Closed),
            commits: inner.model.commits(),
            volatile_bytes: inner.model.bytes(),
            ..StoreStatus::default()
        }
    }

    fn close(&self) {
        if !std::mem::replace(&mut self.inner.lock().closed, true) {
            // Drop the sinks, because they refer to the store and would form a reference cycle.
            for sink in self.sinks.swap(Arc::default()).iter() {
                sink.stopped(Some(StopReason::Closed));
            }
        }
    }
}

fn browsed((message, state): (&Message, State)) -> Browsed {
    Browsed {
        message: message.clone(),
        state: state.into(),
    }
}

impl From<State> for MessageState {
    fn from(state: State) -> Self {
        match state {
            State::Ready => Self::Ready,
            State::InUnit => Self::InUnit,
            State::Leased(until) => Self::Leased(until),
            State::Waiting(wait, until) => Self::Waiting(wait, until),
            State::GroupHeld => Self::GroupHeld,
            State::Parked => Self::Parked,
        }
    }
}

impl From<Over> for DueWhat {
    fn from(over: Over) -> Self {
        match over {
            Over::Wait(wait) => Self::Wait(wait),
            Over::Lease => Self::Lease,
            Over::Expiry | Over::LeaseAndExpiry => Self::Expiry,
        }
    }
}
