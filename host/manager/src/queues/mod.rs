//! The state that the scheduler, tasks and API share: the store, the clock and one [`QueueState`]
//! per queue.
//!
//! This module makes no scheduling decisions. Trigger state and resource accounting belong to the
//! scheduler ([`crate::scheduler::main_loop`]), and a `QueueState` only reports changes to the
//! scheduler.

mod alternates;
pub(crate) mod backups;
mod changes;
pub(crate) mod channel;
pub mod consumer_trace;
pub(crate) mod consumers;
pub(crate) mod damage;
pub(crate) mod database_definitions;
pub mod databases;
pub mod dead_letters;
pub(crate) mod declared;
pub(crate) mod departed_keys;
pub mod event;
pub(crate) mod failing;
pub(crate) mod forward_failures;
mod history;
pub(crate) mod homes;
pub mod in_flight;
pub(crate) mod key_history;
pub(crate) mod lease_end;
pub(crate) mod lost_marks;
mod manifest_backouts;
mod moved_puts;
pub(crate) mod own_name;
pub mod pending;
mod plugin_pins;
mod recent;
pub(crate) mod redriven;
pub(crate) mod reply_addresses;
pub(crate) mod reply_room;
pub(crate) mod request_secret;
pub(crate) mod rerouting;
pub(crate) mod revision_base;
pub(crate) mod route;
pub(crate) mod routing;
mod share_refusals;
mod state;
pub(crate) mod state_expiry;
mod tenure;
pub(crate) mod versions;
mod volatility;
pub(crate) mod wake;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{self, AtomicBool, AtomicU8, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use oncue_core::code::Code;
use oncue_core::definition::nearest;
use oncue_core::exchange::ExchangeTable;
use oncue_core::message::{MessageId, Sequence};
use oncue_core::names::QueueName;
use oncue_core::quick_hash::QuickMap;
use oncue_core::time::{Skew, Timestamp};
use oncue_core::unit_of_work::OwnerId;
use oncue_store::Store;
use parking_lot::{Mutex, RwLock};
use tokio::sync::{Notify, broadcast};

use crate::contract::clock::Clock;
use crate::contract::cluster::Member;
use crate::contract::database::Databases;
use crate::contract::error::{Advice, ApiError, Suggestion};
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
use crate::queues::event::Inbox;
use crate::queues::in_flight::InFlight;

pub(crate) use history::Settler;
pub(crate) use state::Moment;
pub use state::QueueState;

/// The number of events by which a reader of `/v1/events` may fall behind before it misses events.
const EVENT_BACKLOG: usize = 1024;

/// The maximum number of queue names that are searched for a "did you mean" suggestion.
const MAX_COMPARED_NAMES: usize = 10_000;

/// The queue manager's state that the scheduler, tasks and API share.
pub struct ManagerState {
    /// The message store.
    pub store: Arc<dyn Store>,
    /// The store wrapper that tracks message body sizes. `store` points to the same object, but
    /// this field exposes the wrapper's own methods.
    body_sizes: Arc<declared::BodySizes>,
    /// Tracks whether this host still owns the shared store. `None` if the store is local.
    tenure: Option<tenure::OwnerTerm>,
    /// The machine's clocks.
    pub clock: Arc<dyn Clock>,
    pub(crate) random: Random,
    /// The host's monotonic time, derived from `clock`.
    pub(crate) time: SteadyTime,
    /// The queue manager's name.
    pub name: String,
    pub(crate) volatility: volatility::Volatility,
    /// For each process, the digest of its latest component whose results a batch would change.
    pub(crate) unbatched: Mutex<HashMap<oncue_core::names::ProcessName, Box<str>>>,
    /// The scheduler's inbox.
    pub inbox: Arc<Inbox>,
    /// The most recent task records.
    pub records: Records,
    /// The most recent failed units of work.
    pub failures: Failures,
    /// The failed attempts and dead-letter counts of each queue.
    pub(crate) failing: failing::FailingQueues,
    pub(crate) share_refusals: share_refusals::ShareRefusals,
    pub(crate) alternate_losses: alternates::AlternateLosses,
    pub(crate) manifest_backouts: manifest_backouts::ManifestBackouts,
    pub(crate) moved_puts: moved_puts::MovedPuts,
    pub(crate) key_history: key_history::KeyHistory,
    /// The messages that handlers are working on, recorded for crash recovery.
    pub in_flight: InFlight,
    /// The history of recent messages: which message led to each one, and what happened to it.
    pub(crate) history: History,
    /// The counters for monitoring.
    pub metrics: Metrics,
    /// How many alarms are active now, and how many have been raised since the host started.
    pub alarm_counts: AlarmCounts,
    /// Broadcasts host events to subscribers.
    pub events: broadcast::Sender<HostEvent>,
    /// Whether the host is at capacity and some queue is waiting for its handler to run.
    ///
    /// While this is set, running tasks exit after a limited time to make room.
    pub starved: AtomicBool,
    /// The maximum number of tasks that can execute in parallel, over all machines.
    pub(crate) workers: AtomicUsize,
    /// The estimated time needed to start a task and call its handler.
    ///
    /// For queues with the trigger type `first`, no new task is started if a running task is
    /// expected to fetch the message sooner.
    pub(crate) begins_in: Duration,
    /// The number of running tasks, over all queues.
    pub(crate) running: AtomicUsize,
    /// The number of running tasks that are about to fetch their next message. See
    /// [`crate::tasks::live::polling`].
    ///
    /// A task counts if it is expected to fetch in less time than it takes to start a new task.
    pub(crate) about_to_poll: AtomicUsize,
    /// The number of bytes that tasks have taken from the host-wide memory reserve. A task uses the
    /// reserve when it needs more than its own limit.
    pub(crate) borrowed_bytes: AtomicU64,
    /// Notified when the host begins to stop, so that waiting get requests return.
    pub stop: Notify,
    stopping: AtomicU8,
    pub(crate) backups: backups::Backups,
    pub(crate) plugin_pins: plugin_pins::PluginRows,
    pub(crate) removed_plugins: plugin_pins::PluginRows,
    pub(crate) expiring_plugins: state_expiry::ExpiringPlugins,
    request_secret: request_secret::RequestSecret,
    pub(crate) amqp_gate: versions::AmqpGate,
    pub(crate) database_definitions: database_definitions::DatabaseDefinitions,
    pub(crate) declared: declared::DeclaredQueues,
    pub(crate) homes: homes::Homes,
    pub(crate) consumers: consumers::ConsumerTable,
    pub(crate) channels: channel::Channels,
    /// The exchanges and bindings. Only the scheduler changes them.
    pub(crate) exchanges: RwLock<ExchangeTable>,
    /// The serial number of the most recently created queue. Serial numbers distinguish a recreated
    /// queue from a deleted queue of the same name.
    queue_serial: AtomicU64,
    /// The connection pools, counters and recovery state for the databases that handlers use.
    pub databases: databases::SharedDatabases,
    /// A number that distinguishes this manager from others in the same process.
    number: u64,
    queues: RwLock<QuickMap<QueueName, Arc<QueueState>>>,
    owners: AtomicU64,
    /// One lock per key-value namespace, which keeps a unit of work from losing write conflicts
    /// forever.
    ///
    /// Commits normally share the lock. After three conflicts, a unit takes it exclusively, so that
    /// its next attempt cannot conflict.
    alone: Mutex<HashMap<String, Arc<tokio::sync::RwLock<()>>>>,
    /// The tracer, if tracing is enabled.
    pub(crate) tracer: Option<Tracer>,
    /// A test hook that observes handlers' operations.
    pub(crate) probe: Option<Arc<dyn Probe>>,
}

/// The host's shutdown phase.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    Running,
    /// The store is being handed over to another host. No new tasks start, and running tasks end
    /// after their current unit of work. Clients are still served.
    HandingOver,
    /// The host is stopping. No new tasks start, and running tasks end after their current unit of
    /// work.
    Draining,
    /// The shutdown deadline has passed, and running tasks are terminated.
    Cancelling,
}

/// The arguments for creating a [`ManagerState`]. See that type for the meaning of each field.
pub(crate) struct StateParts {
    pub(crate) store: Arc<dyn Store>,
    pub(crate) member: Option<Arc<Member>>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) random: Random,
    pub(crate) name: String,
    pub(crate) is_volatile: bool,
    pub(crate) in_flight: InFlight,
    pub(crate) channels: channel::Channels,
    pub(crate) databases: Option<Arc<dyn Databases>>,
    pub(crate) record_bytes: usize,
    pub(crate) tracer: Option<Tracer>,
    pub(crate) probe: Option<Arc<dyn Probe>>,
    pub(crate) workers: usize,
    pub(crate) begins_in: Duration,
}

/// Converts a duration to microseconds, clamped to `1..=u64::MAX`.
pub(crate) fn micros_of(reading: Duration) -> u64 {
    u64::try_from(reading.as_micros())
        .unwrap_or(u64::MAX)
        .max(1)
}

impl ManagerState {
    /// Creates the shared state. The caller must register it as the store's change sink.
    #[must_use]
    pub(crate) fn new(parts: StateParts) -> Arc<Self> {
        let body_sizes = declared::BodySizes::new(parts.store);
        Arc::new(Self {
            store: body_sizes.clone(),
            body_sizes,
            tenure: parts.member.map(tenure::OwnerTerm::new),
            clock: parts.clock,
            time: SteadyTime::default(),
            name: parts.name,
            volatility: volatility::Volatility::new(parts.is_volatile),
            unbatched: Mutex::default(),
            inbox: Arc::new(Inbox::default()),
            records: Records::new(parts.record_bytes),
            failures: Failures::default(),
            in_flight: parts.in_flight,
            failing: failing::FailingQueues::default(),
            share_refusals: share_refusals::ShareRefusals::default(),
            alternate_losses: alternates::AlternateLosses::default(),
            manifest_backouts: manifest_backouts::ManifestBackouts::default(),
            moved_puts: moved_puts::MovedPuts::default(),
            key_history: key_history::KeyHistory::default(),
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
            plugin_pins: plugin_pins::PluginRows::new(plugin_pins::PIN_PREFIX),
            removed_plugins: plugin_pins::PluginRows::new(plugin_pins::REMOVED_PREFIX),
            expiring_plugins: Default::default(),
            request_secret: Default::default(),
            amqp_gate: Default::default(),
            database_definitions: Default::default(),
            declared: Default::default(),
            homes: homes::Homes::default(),
            consumers: consumers::ConsumerTable::default(),
            channels: parts.channels,
            exchanges: RwLock::default(),
            queue_serial: AtomicU64::new(0),
            databases: databases::SharedDatabases::new(parts.databases),
            number: recent::number(),
            queues: RwLock::default(),
            // The random prefix keeps owner ids unique among managers that use the same store.
            owners: AtomicU64::new(u64::from(parts.random.fork().u32(..)) << 32 | 1),
            random: parts.random,
            alone: Mutex::new(HashMap::new()),
            tracer: parts.tracer,
            probe: parts.probe,
        })
    }

    /// Returns a new, unique id under which messages can be claimed.
    pub fn new_owner(&self) -> OwnerId {
        OwnerId(self.owners.fetch_add(1, Ordering::Relaxed))
    }

    /// Returns the state of a queue, if the queue is defined.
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

    /// Calls `look` with a queue's state, if the queue is defined. A per-thread cache avoids the
    /// shared lock for recently used queues.
    pub(crate) fn look_up<T>(
        &self,
        queue: &QueueName,
        look: impl FnOnce(&Arc<QueueState>) -> T,
    ) -> Option<T> {
        recent::look_up(self.number, queue, look, || self.queue_state(queue))
    }

    /// Calls `look` with each queue's state. Queues cannot be created or deleted during the call.
    pub fn each_queue_state(&self, mut look: impl FnMut(&QueueState)) {
        for queue_state in self.queues.read().values() {
            look(queue_state);
        }
    }

    /// Registers a queue's state. This must happen before the queue's first message is committed.
    pub fn add_queue_state(&self, queue_state: Arc<QueueState>) {
        let name = queue_state.name.clone();
        let serial = self.queue_serial.fetch_add(1, Ordering::SeqCst) + 1;
        queue_state.serial.store(serial, Ordering::SeqCst);
        self.body_sizes.watch(&queue_state);
        self.queues.write().insert(name, queue_state);
    }

    /// Removes the state of a deleted queue and wakes the get requests that are waiting on the
    /// queue.
    pub fn remove_queue_state(&self, queue: &QueueName) {
        let removed = self.queues.write().remove(queue);
        self.failing.forget(queue);
        self.body_sizes.forget(queue);
        if let Some(queue_state) = removed {
            queue_state.gone.store(true, Ordering::SeqCst);
            self.moved_puts.forget(queue);
            self.key_history.reset(queue, self.now());
            self.forget_consumers(queue);
            queue_state.arrivals.notify_waiters();
        }
    }

    /// Returns the error for an undefined queue, suggesting a similar name if there is one.
    #[must_use]
    pub fn unknown_queue(&self, queue: &QueueName) -> ApiError {
        if queue.is_remote() {
            // An AMQP client may have declared a local queue whose name contains "@".
            let encoded = QueueName::from_amqp(queue.as_str()).ok();
            let meant = encoded.filter(|it| self.queue_state(it).is_some());
            let local = self.localized(queue);
            let (fact, fix) = match local.is_remote() {
                true => (
                    "belongs to another queue manager and only accepts puts here",
                    "send all other requests to the queue's own manager".to_owned(),
                ),
                false => (
                    "includes this queue manager's own name, which this request does not accept",
                    format!("use the local name \"{local}\""),
                ),
            };
            let advice = Advice {
                problem: format!("queue \"{queue}\" {fact}"),
                suggestion: meant.map(Suggestion::Queue),
                fix,
            };
            return ApiError::with_advice(Code::UnknownQueue, advice);
        }
        let queues = self.queues.read();
        let names = queues
            .keys()
            .take(MAX_COMPARED_NAMES)
            .map(QueueName::as_str);
        let meant = nearest(queue.as_str(), names).and_then(|it| QueueName::new(it).ok());
        ApiError::misspelled_queue(queue, meant)
    }

    /// Publishes an event. The closure is not called if there are no subscribers.
    pub fn emit(&self, event: impl FnOnce() -> HostEvent) {
        if self.events.receiver_count() > 0 {
            // Sending fails only if the last subscriber has just left.
            let _ = self.events.send(self.to_wall(event()));
        }
    }

    /// Logs an error and emits an event for a parked message. A parked message stays on its queue
    /// undelivered, because no backout or dead-letter queue can accept it.
    pub fn alarm_parked(&self, queue: &QueueName, message: MessageId) {
        tracing::error!(
            %queue, message_id = %message,
            "message parked: it stays on its queue undelivered. Neither the backout queue nor the \
             dead-letter queue can accept the message. Set a backout queue that has room"
        );
        self.emit(|| HostEvent::Parked {
            queue: queue.clone(),
            message,
            time: self.now(),
        });
    }

    /// Returns the host's shutdown phase.
    #[must_use]
    pub fn phase(&self) -> Phase {
        match self.stopping.load(Ordering::SeqCst) {
            0 => Phase::Running,
            1 => Phase::HandingOver,
            2 => Phase::Draining,
            _ => Phase::Cancelling,
        }
    }

    /// Advances the shutdown phase. An earlier phase than the current one is ignored.
    pub fn enter(&self, phase: Phase) {
        if phase != Phase::Running {
            self.in_flight.clear_suspects();
        }
        self.stopping.fetch_max(phase as u8, Ordering::SeqCst);
        self.stop.notify_waiters();
    }

    /// Waits until the host has reached `phase` or a later phase.
    pub async fn reached(&self, phase: Phase) {
        loop {
            let woken = self.stop.notified();
            let mut woken = std::pin::pin!(woken);
            // Subscribe before checking, so that a change in between is not missed.
            woken.as_mut().enable();
            if self.phase() >= phase {
                return;
            }
            woken.await;
        }
    }

    /// Records that messages were settled outside a task, for example by an operator.
    ///
    /// If they were the last messages of a failed batch, this lets the queue be processed in
    /// batches again.
    pub fn settled(&self, queue: &QueueName, messages: impl IntoIterator<Item = Sequence>) {
        if let Some(queue_state) = self.queue_state(queue) {
            queue_state.settled(messages);
        }
    }

    /// Returns the lock that protects a key-value namespace from endless write conflicts, creating
    /// it if needed.
    ///
    /// Commits normally share the lock. A unit of work that keeps conflicting takes it exclusively
    /// before its first read, which blocks competing commits.
    pub fn alone(&self, namespace: &str) -> Arc<tokio::sync::RwLock<()>> {
        Arc::clone(self.alone.lock().entry(namespace.to_owned()).or_default())
    }

    /// Returns the lock that orders commits to a key-value namespace, or `None` if the namespace
    /// has not needed one.
    ///
    /// [`Self::alone`] creates the lock after repeated write conflicts.
    #[must_use]
    pub fn existing_exclusive_lock(&self, namespace: &str) -> Option<Arc<tokio::sync::RwLock<()>>> {
        self.alone.lock().get(namespace).cloned()
    }

    /// Returns the monotonic time in microseconds. The result is at least 1.
    pub(crate) fn micros(&self) -> u64 {
        micros_of(self.clock.stopwatch())
    }

    /// Returns the current time for spans, in microseconds since the Unix epoch, or 0 if tracing is
    /// off.
    pub(crate) fn trace_time(&self) -> u64 {
        let time = |tracer: &Tracer| tracer.time(self.micros(), self.wall());
        self.tracer.as_ref().map_or(0, time)
    }

    /// Returns the host's current monotonic time, which is unaffected by jumps of the wall clock
    /// (see [`crate::contract::time`]).
    #[must_use]
    pub fn now(&self) -> Timestamp {
        self.time.at(self.clock.ran())
    }

    /// Returns the current wall-clock time, computed from the monotonic clock and the last measured
    /// offset between the two clocks.
    pub(crate) fn wall(&self) -> Timestamp {
        self.to_wall(self.now())
    }

    /// Converts a value's timestamps from the host's monotonic time to wall-clock time.
    pub(crate) fn to_wall<T: ToWall>(&self, mut value: T) -> T {
        self.shift_to_wall(&mut value);
        value
    }

    /// Converts the timestamps in `value` from monotonic time to wall-clock time, and returns the
    /// offset that was added.
    pub(crate) fn shift_to_wall(&self, value: &mut impl ToWall) -> Skew {
        let skew = self.time.skew();
        if skew.0 != 0 {
            value.shift(skew);
        }
        skew
    }
}
