//! Units of work that were submitted and are not yet known to be durable, and messages that were
//! fetched ahead of their calls. The rules are in `host/docs/design/durability.md`.
//!
//! All units of a task that wait for their sync form one chain and one owner holds all their
//! messages: the store applies them in order, and a refused one undoes every later one. Here they
//! are kept, awaited and taken note of; which unit may be submitted without waiting is decided by
//! [`super::drain`]. A session that is lost hands what is pending to the loop.

use std::collections::VecDeque;
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::atomic::{AtomicU32, Ordering};
use std::task::Poll;

use oncue_core::canary::canary;
use oncue_core::definition::TriggerType;
use oncue_core::message::{DeadLetterReason, Message, MessageId};
use oncue_core::names::QueueName;
use oncue_core::outcome::Outcome;
use oncue_core::unit_of_work::{Chain, OwnerId, Receipt, TaskRow, Unit};
use oncue_store::{Commit, CommitError};
use parking_lot::Mutex;
use tokio::sync::{OwnedRwLockReadGuard, OwnedRwLockWriteGuard};

use crate::contract::port::PortError;
use crate::contract::task_record::PutCount;
use crate::observe::metrics::By;
use crate::observe::traces::call::CallTrace;
use crate::queues::Settler;
use crate::queues::event::Event;
use crate::queues::pending::Pending;
use crate::tasks::open_unit::{OpenUnit, TakenMessage};
use crate::tasks::progress::count_puts;
use crate::tasks::task::Task;

/// Units of one task that may wait for their sync. It must cover what a fast handler does during a
/// sync; it bounds how much is run again after a refusal, and how many suspects a crash makes.
pub const PIPELINE_UNITS: usize = 256;

/// Bytes of puts in those units.
const PIPELINE_BYTES: u64 = 4 << 20;

/// State conflicts in a row after which a unit runs alone in its namespace.
const CONFLICTS_BEFORE_LOCK: u32 = 3;

/// A unit that was submitted.
#[derive(Debug)]
struct Submitted {
    commit: Commit,
    owner: OwnerId,
    /// Its messages; those without a decision go back once it is durable.
    taken: Vec<TakenMessage>,
    puts: Vec<PutCount>,
    /// How many they are, those to further queues among them.
    put: u64,
    /// Those of them that are dead letters, past the hop limit.
    dead: u64,
    bytes: u64,
    /// The trace of the unit as a whole (trigger style).
    trace: Option<Box<CallTrace>>,
    /// Kept until it is answered: no unit of the namespace runs alone meanwhile.
    _namespace_guard: Option<OwnedRwLockReadGuard<()>>,
}

/// What a session has under way.
#[derive(Debug)]
struct ChainState {
    owner: OwnerId,
    chain: Chain,
    submitted: VecDeque<Submitted>,
    bytes: u64,
    prefetched: VecDeque<Message>,
    /// Why the first unit of the chain was refused that was.
    refusal: Option<CommitError>,
    /// The handled messages of that unit, if it was refused as too large.
    oversized: Vec<(QueueName, MessageId)>,
}

impl ChainState {
    fn new(owner: OwnerId) -> Self {
        Self {
            owner,
            chain: Chain::default(),
            submitted: VecDeque::new(),
            bytes: 0,
            prefetched: VecDeque::new(),
            refusal: None,
            oversized: Vec::new(),
        }
    }

    /// Begins a new chain. The messages of an oversized unit are still to be dealt with.
    fn restart(&mut self, owner: OwnerId) {
        *self = Self {
            oversized: std::mem::take(&mut self.oversized),
            ..Self::new(owner)
        };
    }

    fn pop(&mut self) -> Option<Submitted> {
        let oldest = self.submitted.pop_front()?;
        self.bytes -= oldest.bytes;
        Some(oldest)
    }
}

/// Whether a task may submit a unit before the last one is durable. Never with a network grant or a
/// target: what has left the host cannot be undone. One start of `every` is one message.
fn may_pipeline(Task { shared, spec, .. }: &Task) -> bool {
    !spec.component.style.works_the_queue()
        && spec.queue_attributes.trigger != TriggerType::Every
        && spec.attributes.grants.http.is_empty()
        && !spec.queue_attributes.target.is_set()
        && shared.store.pipelines()
}

/// The submitted units and prefetched messages of one task.
pub(crate) struct Pipeline {
    /// Whether a unit may be submitted before the previous one is durable.
    pub(crate) is_enabled: bool,
    /// Counts the messages that submitted units have settled, for the task's quantum.
    pub(crate) served: AtomicU32,
    /// Locked after the open unit, never before it.
    state: Mutex<ChainState>,
    /// Held while the task's unit has exclusive use of its state namespace.
    pub(super) exclusive: Mutex<Option<OwnedRwLockWriteGuard<()>>>,
}

impl Pipeline {
    #[inline]
    pub(super) fn new(task: &Task, owner: OwnerId) -> Self {
        Self {
            is_enabled: may_pipeline(task),
            served: AtomicU32::new(0),
            state: Mutex::new(ChainState::new(owner)),
            exclusive: Mutex::new(None),
        }
    }

    /// Returns the handled messages of the unit that was refused as too large.
    pub(super) fn take_oversized(&self) -> Vec<(QueueName, MessageId)> {
        std::mem::take(&mut self.state.lock().oversized)
    }

    /// Who holds the messages of the open unit and of those under way.
    pub(crate) fn owner(&self) -> OwnerId {
        self.state.lock().owner
    }

    /// The same, and the chain of those units.
    pub(crate) fn owner_and_chain(&self) -> (OwnerId, Chain) {
        let state = self.state.lock();
        (state.owner, state.chain.clone())
    }

    /// Whether the task may begin on messages that are not yet durable: what it does follows them
    /// in its chain. Of type `first` only: the others count messages, or start for each.
    pub(crate) fn may_take_uncommitted(&self, task: &Task) -> bool {
        self.is_enabled
            && task.spec.queue_attributes.trigger == TriggerType::First
            && !task.queue_state.is_limited()
    }

    /// After three state conflicts in a row the next unit runs alone: no other unit of its
    /// namespace that uses state commits before this one has ended.
    pub(crate) async fn lock_namespace_after(&self, task: &Task, conflicts: u32) {
        if conflicts >= CONFLICTS_BEFORE_LOCK && self.exclusive.lock().is_none() {
            let guard = task.shared.alone(task.namespace()).write_owned().await;
            *self.exclusive.lock() = Some(guard);
        }
    }

    /// Waits while another unit of the namespace runs alone.
    async fn wait_for_namespace(&self, task: &Task) -> Option<OwnedRwLockReadGuard<()>> {
        let uses_state = {
            let unit = task.unit.lock();
            !(unit.reads.is_empty() && unit.writes.is_empty())
        };
        if !uses_state || self.exclusive.lock().is_some() {
            return None;
        }
        let lock = task.shared.known_alone(task.namespace())?;
        Some(lock.read_owned().await)
    }

    /// Commits the open unit and waits until it, and what was submitted before it, is durable.
    /// Undecided messages go back uncharged. The session then has a new, empty unit.
    ///
    /// # Errors
    /// As the store's commit. Nothing is in flight then: everything is back, uncharged.
    pub(crate) async fn commit(&self, task: &Task) -> Result<(), CommitError> {
        self.submit(task).await;
        self.flush(task).await
    }

    /// Submits the open unit; the session then has a new, empty one. Waits only while another unit
    /// of the namespace runs alone, and only for a unit that uses state.
    pub(crate) async fn submit(&self, task: &Task) {
        let namespace_guard = self.wait_for_namespace(task).await;
        let (owner, chain) = self.owner_and_chain();
        let mut done = std::mem::replace(&mut *task.unit.lock(), OpenUnit::new(owner));
        let puts = count_puts(&done.puts);
        let put = done.puts.len() as u64;
        let dead = done.puts.iter().filter(|put| put.dead_letter.is_some());
        let dead = dead.count() as u64;
        let bytes = done.output_bytes;
        let mut unit = done.to_commit(task.namespace());
        if canary("puts-apart-from-gets") {
            let puts = std::mem::take(&mut unit.puts);
            drop(task.shared.store.commit(Unit {
                puts,
                ..Unit::default()
            }));
        }
        unit.task = failure_row(task);
        unit.chain = self.is_enabled.then_some(chain);
        let settled = u32::try_from(unit.settles.len()).unwrap_or(u32::MAX);
        self.served.fetch_add(settled, Ordering::Relaxed);
        let is_nothing = unit.settles.is_empty() && unit.puts.is_empty() && unit.writes.is_empty();
        let commit = if is_nothing {
            Commit::done(Ok(Receipt {
                commit: 0,
                puts: Vec::new(),
            }))
        } else {
            task.shared.store.commit(unit)
        };
        let mut state = self.state.lock();
        state.bytes += bytes;
        state.submitted.push_back(Submitted {
            commit,
            owner: done.owner,
            taken: done.taken,
            puts,
            put,
            dead,
            bytes,
            trace: done.trace.take(),
            _namespace_guard: namespace_guard,
        });
    }

    /// Takes the answers that are there, without waiting.
    pub(crate) fn collect_results(&self, task: &Task) {
        loop {
            let mut state = self.state.lock();
            let oldest = state.submitted.front_mut();
            let Some(answer) = oldest.and_then(|oldest| oldest.commit.try_answer()) else {
                return;
            };
            let answered = state.pop();
            drop(state);
            if let Some(submitted) = answered {
                self.complete(task, submitted, answer);
            }
        }
    }

    /// Waits until the oldest unit under way is answered; false when there is none.
    pub(crate) async fn wait_for_oldest(&self, task: &Task) -> bool {
        let answered = poll_fn(|context| {
            let mut state = self.state.lock();
            let Some(oldest) = state.submitted.front_mut() else {
                return Poll::Ready(None);
            };
            match Pin::new(&mut oldest.commit).poll(context) {
                Poll::Pending => Poll::Pending,
                Poll::Ready(answer) => Poll::Ready(state.pop().map(|unit| (unit, answer))),
            }
        })
        .await;
        match answered {
            None => false,
            Some((submitted, answer)) => {
                self.complete(task, submitted, answer);
                true
            }
        }
    }

    /// Waits until every unit under way is answered.
    ///
    /// # Errors
    /// Why the first of them was refused that was. Then nothing is in flight any more: it, what
    /// followed it, the open unit and what was fetched are back, uncharged.
    pub(crate) async fn flush(&self, task: &Task) -> Result<(), CommitError> {
        while self.wait_for_oldest(task).await {}
        let refusal = self.state.lock().refusal.take();
        match refusal {
            None => Ok(()),
            Some(error) => {
                self.release_all(task);
                Err(error)
            }
        }
    }

    /// Before a guest sees more than the message it was called for, or does what is seen before its
    /// unit is committed: nothing of its task is under way any more, what was fetched ahead is
    /// back, and the message is durable.
    ///
    /// # Errors
    /// [`PortError::Cancelled`] when a unit under way was refused: this one is undone with it.
    pub(crate) async fn flush_for_guest(&self, task: &Task) -> Result<(), PortError> {
        if !self.is_enabled {
            return Ok(());
        }
        self.release_prefetched(task);
        while self.wait_for_oldest(task).await {}
        if self.wait_for_inputs(task).await.is_err() || self.was_refused() {
            return Err(PortError::Cancelled(CommitError::Undone.to_string()));
        }
        Ok(())
    }

    /// Waits until every message in flight is durable.
    ///
    /// # Errors
    /// When one does not come to be: what was done with it is undone.
    pub(crate) async fn wait_for_inputs(&self, task: &Task) -> Result<(), CommitError> {
        let (owner, chain) = self.owner_and_chain();
        if task.shared.store.has_uncommitted(owner) {
            // A unit of the chain is answered after what the chain follows, and as that was.
            let unit = Unit {
                chain: Some(chain.clone()),
                ..Unit::default()
            };
            task.shared.store.commit(unit).await?;
        }
        match chain.is_cut() {
            true => Err(CommitError::Undone),
            false => Ok(()),
        }
    }

    /// True when a unit under way was refused, until [`Self::caught_up`] has told it.
    pub(crate) fn was_refused(&self) -> bool {
        self.state.lock().refusal.is_some()
    }

    /// True when no other unit may be submitted before one is answered.
    pub(crate) fn is_full(&self) -> bool {
        let state = self.state.lock();
        state.submitted.len() >= PIPELINE_UNITS || state.bytes >= PIPELINE_BYTES
    }

    /// What the store has said of a unit.
    fn complete(&self, task: &Task, submitted: Submitted, answer: Result<Receipt, CommitError>) {
        for taken in &submitted.taken {
            task.shared.in_flight.clear(taken.in_flight);
        }
        task.memory.return_borrowed(&task.shared);
        match answer {
            Ok(receipt) => {
                remember(task, &submitted, &receipt);
                self.on_durable(task, submitted);
            }
            Err(error) => {
                task.shared.note_refusal(&error);
                let places: Vec<_> = submitted.taken.iter().map(TakenMessage::place).collect();
                if !canary("refused-unit-stays-held") {
                    task.shared.store.release(submitted.owner, &places);
                }
                let mut state = self.state.lock();
                if state.refusal.is_none() && matches!(error, CommitError::TooLarge { .. }) {
                    let handled = submitted
                        .taken
                        .iter()
                        .filter(|it| it.is_done && !it.is_reply);
                    let handled = handled.map(|it| &it.delivered);
                    state.oversized = handled
                        .map(|it| (it.queue.clone(), it.message.header.id))
                        .collect();
                }
                state.refusal.get_or_insert(error);
            }
        }
    }

    fn on_durable(&self, task: &Task, mut submitted: Submitted) {
        emit_traces(task, &mut submitted);
        *self.exclusive.lock() = None;
        let mut released = Vec::new();
        let mut progress = task.progress.lock();
        progress.conflicts = 0;
        progress.put(&submitted.puts);
        for put in &submitted.puts {
            task.shared
                .look_up(&put.queue, |queue_state| queue_state.came(put.messages));
        }
        let metrics = &task.shared.metrics;
        metrics.handlers.put.add(submitted.put);
        metrics.dead_letters(DeadLetterReason::HopLimit, submitted.dead);
        for taken in &submitted.taken {
            let id = taken.delivered.message.header.id;
            let Some(disposition) = &taken.disposition else {
                released.push(taken.place());
                continue;
            };
            if !taken.is_reply {
                metrics.settled(By::Handler, disposition);
            }
            progress.has_progressed = true;
            task.queue_state.settled([id.sequence]);
            if taken.is_done {
                progress.note(id, Outcome::Committed, None);
                if !task.queue_state.has_succeeded() {
                    note_successes(task, &submitted);
                }
            }
        }
        drop(progress);
        if canary("untried-messages-stay-held") {
            return;
        }
        if !released.is_empty() {
            task.shared.store.release(submitted.owner, &released);
        }
    }

    /// The session ends with units under way: its host has lost it. They may still become durable,
    /// or be refused, and then their messages are given back; the loop sees to that.
    pub(crate) fn hand_over(&self, task: &Task) {
        let mut state = self.state.lock();
        let submitted = std::mem::take(&mut state.submitted);
        state.bytes = 0;
        drop(state);
        let mut orphans = Vec::with_capacity(submitted.len());
        for unit in submitted {
            let mut places = Vec::new();
            let mut not_tried = Vec::new();
            for taken in &unit.taken {
                task.shared.in_flight.clear(taken.in_flight);
                match taken.disposition {
                    Some(_) => places.push(taken.place()),
                    None => not_tried.push(taken.place()),
                }
            }
            task.shared.store.release(unit.owner, &not_tried);
            orphans.push(Pending {
                commit: unit.commit,
                held: Some((unit.owner, places)),
                spans: Vec::new(),
            });
        }
        if !orphans.is_empty() {
            task.shared.inbox.push(Event::Orphaned(orphans));
        }
    }

    /// Messages that are fetched and not yet called.
    pub(crate) fn prefetched_count(&self) -> usize {
        self.state.lock().prefetched.len()
    }

    /// Copies of the first of them.
    pub(crate) fn peek_prefetched(&self, most: usize) -> Vec<Message> {
        self.state
            .lock()
            .prefetched
            .iter()
            .take(most)
            .cloned()
            .collect()
    }

    /// Keeps what was taken for the open unit's owner until its turn comes.
    pub(crate) fn add_prefetched(&self, messages: Vec<Message>) {
        self.state.lock().prefetched.extend(messages);
    }

    /// The next fetched message. One whose life ended while it waited for its turn goes back, so
    /// that its expiry is seen to.
    pub(crate) fn next_prefetched(&self, task: &Task) -> Option<Message> {
        loop {
            let message = self.state.lock().prefetched.pop_front()?;
            let expires = message.header.expires;
            if expires.is_none_or(|time| time > task.shared.now()) {
                return Some(message);
            }
            let place = (task.queue_state.name.clone(), message.header.id.sequence);
            task.shared.store.release(self.owner(), &[place]);
        }
    }

    /// Gives back what was fetched and not called.
    pub(crate) fn release_prefetched(&self, task: &Task) {
        let mut state = self.state.lock();
        if state.prefetched.is_empty() {
            return;
        }
        let (owner, ahead) = (state.owner, std::mem::take(&mut state.prefetched));
        drop(state);
        let place = |message: &Message| (task.queue_state.name.clone(), message.header.id.sequence);
        let places: Vec<_> = ahead.iter().map(place).collect();
        task.shared.store.release(owner, &places);
    }

    /// Gives everything back that is still in flight, uncharged, and begins a new chain with an
    /// empty unit. Nothing is under way any more, or it was handed over.
    pub(crate) fn release_all(&self, task: &Task) {
        self.release_prefetched(task);
        task.memory.return_borrowed(&task.shared);
        let owner = task.shared.new_owner();
        let open = OpenUnit::new(owner);
        self.state.lock().restart(owner);
        let unit = std::mem::replace(&mut *task.unit.lock(), open);
        *self.exclusive.lock() = None;
        task.release(unit.owner, &unit.taken);
    }
}

/// The record of a task that has failed, to be durable with the failure's own commit and with
/// no later one.
fn failure_row(task: &Task) -> Option<TaskRow> {
    let mut progress = task.progress.lock();
    if !std::mem::take(&mut progress.unrecorded) {
        return None;
    }
    progress.outcome.filter(|outcome| outcome.is_failure())?;
    let mut record = progress.record(&task.spec, task.started);
    record.ended = Some(task.shared.now());
    record.cost.fuel = task.fuel.load(Ordering::Relaxed);
    record.cost.log_tail.clone_from(&progress.log_tail);
    record.cost.notes = task
        .notes
        .hints(&task.spec, record.detail.as_deref(), &progress.log_tail);
    progress.recordings.row_with_last(&record)
}

/// Notes a success for each queue from which the unit completed a message. Under load, only the
/// first unit after a sweep gets here.
#[cold]
fn note_successes(task: &Task, submitted: &Submitted) {
    for taken in submitted.taken.iter().filter(|taken| taken.is_done) {
        let queue = &taken.delivered.queue;
        task.shared.look_up(queue, |state| state.note_success());
    }
}

/// Adds a durable unit to the history of its messages.
fn remember(task: &Task, submitted: &Submitted, receipt: &Receipt) {
    for put in &receipt.puts {
        task.shared.history.confirm(put.id);
    }
    for taken in &submitted.taken {
        let Some(disposition) = &taken.disposition else {
            continue;
        };
        let delivered = &taken.delivered;
        let by = Settler::Task(task.spec.id, delivered.skew);
        task.shared
            .remember(&delivered.queue, &delivered.message, disposition, by);
    }
}

/// Reports what the unit did, in the traces of its messages.
fn emit_traces(task: &Task, submitted: &mut Submitted) {
    let calls = submitted.taken.iter_mut();
    let calls = calls.filter_map(|taken| taken.trace.take());
    for trace in submitted.trace.take().into_iter().chain(calls) {
        task.emit_trace(*trace);
    }
}
