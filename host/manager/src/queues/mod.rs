//! What the manager's loop, its tasks and its applications share: the store, the clock, and one
//! state per queue (`state`).
//!
//! Nothing here decides. Gates, indicators, counts and the ledger belong to the loop alone
//! ([`crate::scheduler::main_loop`]); a queue state only carries changes towards it.

pub(crate) mod backups;
pub(crate) mod channel;
pub mod consumer_trace;
pub mod dead_letters;
pub mod event;
pub(crate) mod failing;
mod history;
pub(crate) mod homes;
pub mod in_flight;
pub(crate) mod lease_end;
pub(crate) mod own_name;
pub mod pending;
mod plugin_pins;
mod recent;
pub(crate) mod route;
mod state;
mod tenure;
pub(crate) mod wake;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{self, AtomicBool, AtomicU8, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use oncue_core::canary::canary;
use oncue_core::code::Code;
use oncue_core::definition::nearest;
use oncue_core::message::{MessageId, Sequence};
use oncue_core::names::QueueName;
use oncue_core::queue::Counts;
use oncue_core::quick_hash::QuickMap;
use oncue_core::time::{Skew, Timestamp};
use oncue_core::unit_of_work::OwnerId;
use oncue_store::{ChangeSink, CommitError, StopReason, Store};
use parking_lot::{Mutex, RwLock};
use tokio::sync::{Notify, broadcast};

use crate::contract::clock::Clock;
use crate::contract::cluster::Member;
use crate::contract::error::ApiError;
use crate::contract::probe::Probe;
use crate::contract::random::Random;
use crate::contract::status::HostEvent;
use crate::contract::time::{SteadyTime, ToWall};
use crate::observe::alarm_counts::AlarmCounts;
use crate::observe::failed_units::Failures;
use crate::observe::history::History;
use crate::observe::metrics::Metrics;
use crate::observe::records::Records;
use crate::observe::traces::Tracer;
use crate::queues::event::{Event, Inbox};
use crate::queues::in_flight::InFlight;
use wake::{CountChange, WakeTarget};

pub(crate) use history::Settler;
pub(crate) use state::Moment;
pub use state::QueueState;

/// Events that a slow reader of `/v1/events` may lag behind before it skips some.
const EVENT_BACKLOG: usize = 1024;

/// Queue names that a wrong one is compared with, to say which was meant.
const MAX_COMPARED_NAMES: usize = 10_000;

/// Shared by the loop, tasks and applications.
pub struct ManagerState {
    /// Where messages are.
    pub store: Arc<dyn Store>,
    /// Where that store is shared.
    tenure: Option<tenure::OwnerTerm>,
    /// The machine's clocks.
    pub clock: Arc<dyn Clock>,
    pub(crate) random: Random,
    /// The host's own time, made of them.
    pub(crate) time: SteadyTime,
    /// The queue manager's name, in trigger messages.
    pub name: String,
    /// Where the loop waits.
    pub inbox: Arc<Inbox>,
    /// Task records, newest in memory.
    pub records: Records,
    /// What the last failed units held.
    pub failures: Failures,
    /// Which queues fail, and where their dead letters are.
    pub(crate) failing: failing::FailingQueues,
    /// Messages that handlers work on.
    pub in_flight: InFlight,
    /// Which message led to which.
    pub(crate) history: History,
    /// What is counted for monitoring.
    pub metrics: Metrics,
    /// Alarms in numbers.
    pub alarm_counts: AlarmCounts,
    /// What happens, for whoever watches.
    pub events: broadcast::Sender<HostEvent>,
    /// True while some queue is held at step 52 for want of room on the host: ends quanta.
    pub starved: AtomicBool,
    /// Tasks that are on a processor at the same time, at most, on all machines together.
    pub(crate) workers: AtomicUsize,
    /// How soon a task that is started calls its handler.
    pub(crate) begins_in: Duration,
    /// Tasks in process, of all queues.
    pub(crate) running: AtomicUsize,
    /// Those of them that are about to poll ([`crate::tasks::live::polling`]).
    pub(crate) about_to_poll: AtomicUsize,
    /// Bytes that tasks hold beyond their memory grants.
    pub(crate) borrowed_bytes: AtomicU64,
    /// Woken when the host begins to stop, so that waiting gets answer.
    pub stop: Notify,
    stopping: AtomicU8,
    pub(crate) backups: backups::Backups,
    pub(crate) plugin_pins: plugin_pins::PluginPins,
    pub(crate) homes: homes::Homes,
    pub(crate) channels: channel::Channels,
    /// Tells it from others in this process.
    number: u64,
    queues: RwLock<QuickMap<QueueName, Arc<QueueState>>>,
    owners: AtomicU64,
    /// Held by a unit that met three state conflicts, so that it runs alone in its namespace.
    alone: Mutex<HashMap<String, Arc<tokio::sync::RwLock<()>>>>,
    /// Records traces, if anybody does.
    pub(crate) tracer: Option<Tracer>,
    /// A bench's look at guests' calls.
    pub(crate) probe: Option<Arc<dyn Probe>>,
}

/// Whether a change alone, without messages that became ready, may matter to the rule or to timers.
fn moves_time(delta: &Counts) -> bool {
    // Destructured so that a new field cannot be forgotten here.
    let Counts {
        ready: _,
        in_unit: _,
        bytes: _,
        leased,
        leased_open,
        delayed,
        retrying,
        deferred,
        group_held,
        parked,
    } = *delta;
    leased | leased_open | delayed | retrying | deferred | group_held | parked != 0
}

/// What the host is doing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    Running,
    /// Tasks end as in a drain, while clients are served as ever.
    HandingOver,
    /// Ending: no new task, running ones end at their next boundary.
    Draining,
    /// The deadline is over: running tasks are cut off.
    Cancelling,
}

/// What a [`ManagerState`] is made of; see its fields.
pub(crate) struct StateParts {
    pub(crate) store: Arc<dyn Store>,
    pub(crate) member: Option<Arc<Member>>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) random: Random,
    pub(crate) name: String,
    pub(crate) in_flight: InFlight,
    pub(crate) channels: channel::Channels,
    pub(crate) record_bytes: usize,
    pub(crate) tracer: Option<Tracer>,
    pub(crate) probe: Option<Arc<dyn Probe>>,
    pub(crate) workers: usize,
    pub(crate) begins_in: Duration,
}

/// A reading of the stopwatch in microseconds; never 0.
pub(crate) fn micros_of(reading: Duration) -> u64 {
    u64::try_from(reading.as_micros())
        .unwrap_or(u64::MAX)
        .max(1)
}

impl ManagerState {
    /// Everything, around a store. The caller attaches it as the store's sink.
    #[must_use]
    pub(crate) fn new(parts: StateParts) -> Arc<Self> {
        Arc::new(Self {
            store: parts.store,
            tenure: parts.member.map(tenure::OwnerTerm::new),
            clock: parts.clock,
            time: SteadyTime::default(),
            name: parts.name,
            inbox: Arc::new(Inbox::default()),
            records: Records::new(parts.record_bytes),
            failures: Failures::default(),
            in_flight: parts.in_flight,
            failing: failing::FailingQueues::default(),
            history: History::default(),
            metrics: Metrics::default(),
            alarm_counts: AlarmCounts::default(),
            events: broadcast::channel(EVENT_BACKLOG).0,
            starved: AtomicBool::new(false),
            workers: AtomicUsize::new(parts.workers),
            begins_in: parts.begins_in,
            running: AtomicUsize::new(0),
            about_to_poll: AtomicUsize::new(0),
            borrowed_bytes: AtomicU64::new(0),
            stop: Notify::new(),
            stopping: AtomicU8::new(0),
            backups: backups::Backups::default(),
            plugin_pins: plugin_pins::PluginPins::default(),
            homes: homes::Homes::default(),
            channels: parts.channels,
            number: recent::number(),
            queues: RwLock::default(),
            // Two managers over one store must never name the same owner.
            owners: AtomicU64::new(u64::from(parts.random.fork().u32(..)) << 32 | 1),
            random: parts.random,
            alone: Mutex::new(HashMap::new()),
            tracer: parts.tracer,
            probe: parts.probe,
        })
    }

    /// A new owner of messages.
    pub fn new_owner(&self) -> OwnerId {
        OwnerId(self.owners.fetch_add(1, Ordering::Relaxed))
    }

    /// The state of a queue, if it is defined.
    #[must_use]
    pub fn queue_state(&self, queue: &QueueName) -> Option<Arc<QueueState>> {
        self.queues.read().get(queue).cloned()
    }

    /// Returns a queue's depth, or 0 if the queue is not defined.
    pub(crate) fn depth(&self, queue: &QueueName) -> u64 {
        self.queue_state(queue).map_or(0, |state| state.depth())
    }

    /// Returns a queue's backout queue.
    pub(crate) fn backout_queue(&self, queue: &QueueName) -> Option<QueueName> {
        let attributes = self.queue_state(queue)?.attributes.load();
        attributes.backout_queue.clone()
    }

    /// Looks at the state of a queue, if it is defined: one that this thread has just looked at,
    /// without a lock that all threads share.
    pub(crate) fn look_up<T>(
        &self,
        queue: &QueueName,
        look: impl FnOnce(&Arc<QueueState>) -> T,
    ) -> Option<T> {
        recent::look_up(self.number, queue, look, || self.queue_state(queue))
    }

    /// Calls `look` for each queue's state. Holds up those who define queues, and nobody else.
    pub fn each_queue_state(&self, mut look: impl FnMut(&QueueState)) {
        for queue_state in self.queues.read().values() {
            look(queue_state);
        }
    }

    /// Adds a queue state; before the queue's first message can be committed.
    pub fn add_queue_state(&self, queue_state: Arc<QueueState>) {
        let name = queue_state.name.clone();
        self.queues.write().insert(name, queue_state);
    }

    /// Removes the state of a deleted queue. Gets that wait on it learn that it is gone.
    pub fn remove_queue_state(&self, queue: &QueueName) {
        let removed = self.queues.write().remove(queue);
        self.failing.forget(queue);
        if let Some(queue_state) = removed {
            queue_state.gone.store(true, Ordering::SeqCst);
            queue_state.arrivals.notify_waiters();
        }
    }

    /// The error for a queue that is not defined, with the name that was meant, if one is near.
    #[must_use]
    pub fn unknown_queue(&self, queue: &QueueName) -> ApiError {
        if queue.is_remote() {
            let text = format!("queue \"{queue}\" only takes puts here; ask its own queue manager");
            return ApiError::new(Code::UnknownQueue, text);
        }
        let queues = self.queues.read();
        let names = queues
            .keys()
            .take(MAX_COMPARED_NAMES)
            .map(QueueName::as_str);
        let meant = nearest(queue.as_str(), names).and_then(|it| QueueName::new(it).ok());
        ApiError::misspelled_queue(queue, meant)
    }

    /// Puts a queue on the dirty list, once, and asks for a turn.
    pub fn mark(&self, queue_state: &Arc<QueueState>) {
        queue_state.wakeups().mark(true, &ToLoop(self, queue_state));
    }

    /// Takes a change over; answers the queue state when messages became ready and waiting gets
    /// must know.
    fn queue_state_changed(
        &self,
        queue_state: &Arc<QueueState>,
        delta: &Counts,
    ) -> Option<Arc<QueueState>> {
        let depth = delta.depth();
        if depth != 0 {
            queue_state.moving.depth.fetch_add(depth, Ordering::Relaxed);
        }
        if depth < 0 {
            queue_state.moving.removals.fetch_add(1, Ordering::Relaxed);
        }
        *queue_state.moving.delta.lock() += delta;
        let change = CountChange {
            ready: delta.ready.iter().sum(),
            arrived: delta.ready.iter().any(|n| *n > 0),
            moves_time: moves_time(delta),
        };
        queue_state
            .wakeups()
            .changed(change, &ToLoop(self, queue_state));
        change.arrived.then(|| Arc::clone(queue_state))
    }

    /// The rule was asked for a queue: whether messages that become ready there can change its
    /// answer. While they cannot, they do not wake the loop.
    pub(crate) fn set_wakes_on_messages(&self, queue_state: &QueueState, wakes: bool) {
        if queue_state.wakeups().set_wakes_loop(wakes) {
            self.inbox.wake_loop();
        }
    }

    /// A unit of work was refused: where that was for want of room, as
    /// [`Self::refused_for_room`].
    pub(crate) fn note_refusal(&self, error: &CommitError) {
        if let CommitError::QueueFull { queue, .. } = error {
            self.refused_for_room(queue);
        }
    }

    /// A put was refused because the queue is full: its alarm is asked in the next turn.
    pub fn refused_for_room(&self, queue: &QueueName) {
        if let Some(queue_state) = self.queue_state(queue)
            && !queue_state.refused.swap(true, Ordering::Relaxed)
        {
            queue_state
                .wakeups()
                .mark(false, &ToLoop(self, &queue_state));
        }
    }

    /// Tells whoever watches; nothing is made when nobody does.
    pub fn emit(&self, event: impl FnOnce() -> HostEvent) {
        if self.events.receiver_count() > 0 {
            // The last one may just have gone.
            let _ = self.events.send(self.to_wall(event()));
        }
    }

    /// A message is set aside because nothing can take it: a person must act.
    pub fn alarm_parked(&self, queue: &QueueName, message: MessageId) {
        tracing::error!(
            %queue, %message,
            "message parked: neither its backout queue nor the dead-letter queue can take it"
        );
        self.emit(|| HostEvent::Parked {
            queue: queue.clone(),
            message,
            time: self.now(),
        });
    }

    /// What the host is doing.
    #[must_use]
    pub fn phase(&self) -> Phase {
        match self.stopping.load(Ordering::SeqCst) {
            0 => Phase::Running,
            1 => Phase::HandingOver,
            2 => Phase::Draining,
            _ => Phase::Cancelling,
        }
    }

    /// Moves the host towards its end; never back.
    pub fn enter(&self, phase: Phase) {
        if phase != Phase::Running {
            self.in_flight.clear_suspects();
        }
        self.stopping.fetch_max(phase as u8, Ordering::SeqCst);
        self.stop.notify_waiters();
    }

    /// Resolves once the host is at `phase` or past it.
    pub async fn reached(&self, phase: Phase) {
        loop {
            let woken = self.stop.notified();
            let mut woken = std::pin::pin!(woken);
            // Registered before the look, so a change in between is not missed.
            woken.as_mut().enable();
            if self.phase() >= phase {
                return;
            }
            woken.await;
        }
    }

    /// Messages of a queue were settled by someone else than a task: what their failed units
    /// limited is over.
    pub fn settled(&self, queue: &QueueName, messages: impl IntoIterator<Item = Sequence>) {
        if let Some(queue_state) = self.queue_state(queue) {
            queue_state.settled(messages);
        }
    }

    /// The lock by which a unit runs alone in a namespace: it holds it for writing from before its
    /// first read, and other units hold it for reading while they commit. One per namespace that
    /// ever met three conflicts.
    pub fn alone(&self, namespace: &str) -> Arc<tokio::sync::RwLock<()>> {
        Arc::clone(self.alone.lock().entry(namespace.to_owned()).or_default())
    }

    /// That lock, when a unit of the namespace ever had to run alone.
    #[must_use]
    pub fn existing_exclusive_lock(&self, namespace: &str) -> Option<Arc<tokio::sync::RwLock<()>>> {
        self.alone.lock().get(namespace).cloned()
    }

    /// The stopwatch in microseconds; never 0.
    pub(crate) fn micros(&self) -> u64 {
        micros_of(self.clock.stopwatch())
    }

    /// Now by the clock of spans, in microseconds since the Unix epoch; 0 when nobody traces.
    pub(crate) fn trace_time(&self) -> u64 {
        let time = |tracer: &Tracer| tracer.time(self.micros(), self.wall());
        self.tracer.as_ref().map_or(0, time)
    }

    /// Steady time now: see [`crate::contract::time`].
    #[must_use]
    pub fn now(&self) -> Timestamp {
        self.time.at(self.clock.ran())
    }

    /// The wall clock now, as far as the loop has followed it.
    pub(crate) fn wall(&self) -> Timestamp {
        self.to_wall(self.now())
    }

    /// A value as it leaves the manager: its moments by the wall clock.
    pub(crate) fn to_wall<T: ToWall>(&self, mut value: T) -> T {
        self.shift_to_wall(&mut value);
        value
    }

    /// [`Self::to_wall`] in place; answers what was added.
    pub(crate) fn shift_to_wall(&self, value: &mut impl ToWall) -> Skew {
        let skew = self.time.skew();
        if skew.0 != 0 {
            value.shift(skew);
        }
        skew
    }
}

/// The way of one queue's changes to the loop.
struct ToLoop<'a>(&'a ManagerState, &'a Arc<QueueState>);

impl WakeTarget for ToLoop<'_> {
    fn note_time(&self) {
        let (shared, moving) = (self.0, &self.1.moving);
        if moving.marked.load(Ordering::Relaxed) == 0 {
            // First the one that is read first: a mark that is seen is whole.
            let micros = shared.micros();
            moving.marked_micros.store(micros, Ordering::Relaxed);
            moving.marked.store(shared.now().0, Ordering::Relaxed);
        }
    }

    fn list(&self, mut wake: bool) {
        if canary("arrival-wakes-no-loop") {
            wake = false;
        }
        self.0.inbox.ready(Arc::clone(self.1), wake);
    }

    fn wake(&self) {
        self.0.inbox.wake_loop();
    }

    fn are_all_polling(&self) -> bool {
        let polling = self.0.about_to_poll.load(Ordering::SeqCst);
        polling >= self.0.running.load(Ordering::SeqCst)
    }
}

impl ChangeSink for ManagerState {
    fn changed(&self, queue: &QueueName, delta: &Counts) {
        let changed = self.look_up(queue, |queue_state| {
            self.queue_state_changed(queue_state, delta)
        });
        match changed {
            Some(None) => {}
            Some(_) if canary("arrival-wakes-no-get") => {}
            // Out of the look: whom it wakes may look up queues, too.
            Some(Some(queue_state)) => queue_state.arrivals.notify_waiters(),
            None => tracing::error!(queue = %queue, "a queue that is not defined changed"),
        }
    }

    fn stopped(&self, why: Option<StopReason>) {
        self.note_store_stop(why);
        self.inbox.push(Event::StoreStopped(why));
    }
}
