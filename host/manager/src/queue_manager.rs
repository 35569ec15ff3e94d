//! Opens a queue manager on a store, runs it on its own thread and shuts it down.
//!
//! Shutdown has two phases. While *draining*, no task starts and running tasks end after their
//! current unit of work. At the deadline, *cancelling* terminates the remaining tasks and rolls
//! them back without counting a failed attempt. The scheduler then exits and the store is closed.
//! No trigger is lost, because the next start computes triggers from the queues' contents.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use oncue_core::admission::{Demand, Resources};
use oncue_core::code::Code;
use oncue_core::message::MessageId;
use oncue_core::names::{Label, QueueName};
use oncue_core::time::Millis;
use oncue_store::Store;
use tokio::sync::mpsc;

use crate::api::Handle;
use crate::contract::channel::ChannelLink;
use crate::contract::clock::Clock;
use crate::contract::cluster::Member;
use crate::contract::database::Databases;
use crate::contract::error::ApiError;
use crate::contract::plugin::PluginCommand;
use crate::contract::probe::Probe;
use crate::contract::random::Random;
use crate::contract::status::BuildView;
use crate::contract::time::DatabaseClock;
use crate::observe::traces::{TraceConfig, Tracer};
use crate::queues::channel::Channels;
use crate::queues::in_flight::{InFlight, Mark};
use crate::queues::{ManagerState, Phase, StateParts, own_name};
use crate::scheduler::alarms::{Alarms, RaisedTimes};
use crate::scheduler::catalog::Catalog;
use crate::scheduler::checkpoint::{Checkpoint, Checkpoints};
use crate::scheduler::commits::Commits;
use crate::scheduler::consumed::ConsumedQueues;
use crate::scheduler::context::Context;
use crate::scheduler::due::DueMessages;
use crate::scheduler::inheritance::Inheritance;
use crate::scheduler::machines::{HostMachine, Machines};
use crate::scheduler::main_loop::Manager;
use crate::scheduler::recent_losses;
use crate::scheduler::restarts::Restarts;
use crate::scheduler::retention::{RecordRetention, Retention};
use crate::scheduler::rollouts::Rollouts;
use crate::scheduler::stale_marks::StaleMarks;
use crate::scheduler::stats::Stats;
use crate::scheduler::sweep::Sweep;
use crate::tasks::TaskHost;

mod replay;
mod trial;

pub use replay::replay;
pub use trial::trial_start;

/// The capacity of the channel that carries commands to the plugin loader.
const PLUGIN_COMMANDS: usize = 16;

/// How long a shutdown waits for tasks to end after it has terminated them.
const CUT_OFF: Duration = Duration::from_secs(5);

/// The configuration of a queue manager.
pub struct ManagerConfig {
    /// The queue manager's name.
    pub name: String,
    /// The program's build information, shown in the status.
    pub build: BuildView,
    /// The resources available for tasks: the number of concurrent tasks, memory and fuel (the
    /// WebAssembly CPU budget).
    pub capacity: Resources,
    /// This host's labels. A process definition lists labels in `runs-on` to choose the machines
    /// that run its tasks.
    ///
    /// Every host also has two implicit labels, which are `host` and the host's own name.
    pub labels: BTreeSet<Label>,
    /// Whether to run every process on this host regardless of `runs-on`, for local development.
    pub ignores_runs_on: bool,
    /// The resources that a task is assumed to need if its queue has no process definition.
    pub default_demand: Demand,
    /// The interval at which every queue is reevaluated, in milliseconds.
    pub sweep_period: Millis,
    /// The size and age limits for task records.
    pub retention: Retention,
    /// Whether an expired dead letter is marked and kept instead of deleted.
    pub keeps_expired_dead_letters: bool,
    /// The path of the file that lists the messages being handled, for crash recovery. `None` if
    /// the manager has no data directory.
    pub in_flight: Option<PathBuf>,
    /// The messages that were being handled when the previous run ended, as returned by
    /// [`Manager::in_flight`]. Simulations set this instead of using a file.
    pub left_in_flight: Option<Vec<(QueueName, MessageId)>>,
    /// This host's registration among the hosts that share a store, or `None` for a local store.
    /// The host must currently own the store.
    pub member: Option<Arc<Member>>,
    /// The transport to other managers. Without it, channels retry forever.
    pub channel_link: Option<Arc<dyn ChannelLink>>,
    /// The connections to the SQL databases that handlers use. If this is `None`, handlers that are
    /// configured to use a database are never started.
    pub databases: Option<Arc<dyn Databases>>,
    /// The grace period after startup or a store outage during which consumers' leases do not
    /// expire, in milliseconds.
    ///
    /// During a failover, other hosts buffer their clients' acknowledgements. The grace period
    /// gives those acknowledgements time to reach this host.
    pub lease_grace: Millis,
    /// The time without contact after which a worker is considered lost and its messages are
    /// redelivered, in milliseconds.
    pub worker_timeout: Millis,
    /// A fixed seed for all random numbers, including lease tokens. It is for tests only, and
    /// `None` in production.
    pub seed: Option<u64>,
    /// Returns the machine's free memory in bytes, if that can be measured.
    pub headroom: Option<Box<dyn Fn() -> Option<u64> + Send>>,
    /// The tracing configuration, or `None` to disable tracing.
    pub traces: Option<TraceConfig>,
    /// A test hook that observes handlers' operations. It is `None` in production.
    pub probe: Option<Arc<dyn Probe>>,
    /// Whether a plugins directory will be scanned after startup. If true, then until the first
    /// scan has finished, an unknown component is reported as compiling instead of missing.
    pub awaits_plugins: bool,
    /// Whether the store loses all data when the host stops.
    pub is_volatile: bool,
    /// Whether to pause the host, as [`Handle::pause_host`] does, before the scheduler first runs.
    /// The pause is stored during recovery. If this is false, a stored pause still applies.
    pub starts_paused: bool,
}

impl Default for ManagerConfig {
    fn default() -> Self {
        Self {
            name: crate::contract::channel::DEFAULT_NAME.to_owned(),
            build: BuildView::default(),
            capacity: Resources {
                slots: 1000,
                memory: 8 << 30,
                fuel: 1_000_000_000_000,
            },
            labels: BTreeSet::new(),
            ignores_runs_on: false,
            default_demand: Demand {
                memory: 64 << 20,
                fuel: 10_000_000_000,
            },
            sweep_period: 1000,
            retention: Retention::default(),
            keeps_expired_dead_letters: true,
            in_flight: None,
            left_in_flight: None,
            member: None,
            channel_link: None,
            databases: None,
            worker_timeout: 10_000,
            seed: None,
            headroom: None,
            traces: None,
            probe: None,
            awaits_plugins: false,
            is_volatile: false,
            starts_paused: false,
            lease_grace: 0,
        }
    }
}

/// A running queue manager.
pub struct QueueManager {
    handle: Handle,
    plugin_commands: Option<mpsc::Receiver<PluginCommand>>,
    thread: Option<JoinHandle<()>>,
}

impl Manager {
    /// Opens and recovers a manager without running it, for tests that step the scheduler manually.
    /// See also [`QueueManager::start`].
    ///
    /// # Errors
    /// The store cannot be read or written, or a stored definition is invalid.
    pub fn open(
        config: ManagerConfig,
        store: Arc<dyn Store>,
        clock: Arc<dyn Clock>,
        task_host: Arc<dyn TaskHost>,
    ) -> Result<(Self, Handle, mpsc::Receiver<PluginCommand>), ApiError> {
        pollster::block_on(Self::opening(config, store, clock, task_host))
    }

    /// The async version of [`Self::open`].
    ///
    /// Use this if the store makes progress only when the calling thread runs it, as in a
    /// simulation. Blocking in `open` would then deadlock.
    ///
    /// # Errors
    /// Same as [`Self::open`].
    pub async fn opening(
        mut config: ManagerConfig,
        store: Arc<dyn Store>,
        mut clock: Arc<dyn Clock>,
        task_host: Arc<dyn TaskHost>,
    ) -> Result<(Self, Handle, mpsc::Receiver<PluginCommand>), ApiError> {
        let recovered = store.take_recovered();
        config.name = own_name::settle(store.as_ref(), &config.name)?;
        // The file's timestamp is from this machine's clock, but a shared store uses the database's
        // clock.
        let file = config.in_flight.as_deref();
        let dated = file.filter(|_| config.member.is_none());
        let mut checkpoint = Checkpoint::of(&recovered, dated)?;
        let (in_flight, mut suspects) = open_in_flight(&mut config)?;
        if let Some(member) = config.member.clone() {
            if recovered.unclean {
                let inherited = Inheritance::of(&member);
                checkpoint.time = checkpoint.time.or_later(inherited.time);
                suspects.extend(inherited.in_flight);
            } else {
                // An owner has shut down cleanly since the file was written.
                suspects.clear();
            }
            clock = Arc::new(DatabaseClock {
                machine: clock,
                member,
            });
        }
        let random = Random::new(config.seed);
        let shared = ManagerState::new(StateParts {
            store,
            member: config.member.take(),
            clock,
            random: random.clone(),
            name: config.name.clone(),
            is_volatile: config.is_volatile,
            in_flight,
            channels: Channels::over(config.channel_link.take()),
            databases: config.databases.take(),
            record_bytes: config.retention.memory(),
            tracer: config.traces.take().map(|to| Tracer::new(to, random)),
            probe: config.probe.take(),
            workers: task_host.workers(),
            begins_in: task_host.begins_in(),
        });
        shared.time.resume(checkpoint.time, shared.clock.as_ref());
        let (plugins, plugin_commands) = mpsc::channel(PLUGIN_COMMANDS);
        let rollouts = Rollouts::new(plugins.clone());
        let timeout = config.worker_timeout;
        let handle = Handle::new(shared, plugins, config.awaits_plugins, timeout);
        let pauses = config.starts_paused;
        let mut manager = Self::new(config, task_host, checkpoint.alarms, rollouts, &handle);
        recent_losses::restore(&mut manager.cx, &mut manager.stalls, checkpoint.losses);
        manager.checkpoints.restarts = Restarts::after(checkpoint.short_runs, manager.shared.now());
        manager.stalls.resume(&manager.cx);
        manager.cx.consumed = ConsumedQueues::recover(&recovered, checkpoint.served);
        manager.take_over(&recovered, &suspects, pauses).await?;
        manager.stalls.resume_searches(&manager.cx);
        manager.schedules.resume_alarms(&mut manager.cx);
        Ok((manager, handle, plugin_commands))
    }

    /// Returns the queue and id of each message that a handler is processing.
    ///
    /// After a crash, recovery treats the messages that were in this state as possible causes of
    /// the crash.
    #[must_use]
    pub fn in_flight(&self) -> Vec<(QueueName, MessageId)> {
        Vec::from_iter(self.marks().into_iter().map(|mark| (mark.queue, mark.id)))
    }

    /// Returns a [`Mark`] for each message that a handler is processing, so that a crash can be
    /// attributed to those messages.
    ///
    /// Use [`crate::scheduler::inheritance::publish`] to share the marks with other hosts.
    #[must_use]
    pub fn marks(&self) -> Vec<Mark> {
        self.shared.in_flight.marked()
    }

    /// Creates a scheduler with empty state, before recovery.
    fn new(
        config: ManagerConfig,
        task_host: Arc<dyn TaskHost>,
        alarms: RaisedTimes,
        rollouts: Rollouts,
        handle: &Handle,
    ) -> Self {
        let shared = Arc::clone(&handle.shared);
        let (now, random) = (shared.now(), shared.random.fork());
        let host = HostMachine {
            capacity: config.capacity.at_least(config.default_demand),
            labels: config.labels,
            ignores_runs_on: config.ignores_runs_on,
            headroom: config.headroom,
        };
        let (demand, awaits_plugins) = (config.default_demand, config.awaits_plugins);
        Self {
            cx: Context {
                shared: Arc::clone(&shared),
                catalog: Catalog::new(Arc::clone(&shared), demand, rollouts, awaits_plugins),
                tasks: Default::default(),
                ready: Default::default(),
                alarms: Alarms::after(alarms),
                losses: Default::default(),
                consumed: Default::default(),
                commits: Commits::new(Arc::clone(&shared)),
                ran: 1,
            },
            machines: Machines::new(Arc::clone(&shared), task_host, handle.seats.clone(), host),
            targets: Default::default(),
            databases: Default::default(),
            schedules: Default::default(),
            declared: Default::default(),
            homes: Default::default(),
            channels: Default::default(),
            notes: Default::default(),
            suspects: Default::default(),
            due: DueMessages::new(config.lease_grace, config.keeps_expired_dead_letters),
            sweep: Sweep::new(config.sweep_period, now),
            stalls: Default::default(),
            dead_letters: Default::default(),
            store_state: Default::default(),
            checkpoints: Checkpoints::new(now),
            retention: RecordRetention {
                policy: config.retention,
                next_check: now,
            },
            expired_state: Default::default(),
            stale_marks: StaleMarks::new(now),
            commands: Default::default(),
            stats: Stats {
                build: config.build,
                started: now,
                ..Stats::default()
            },
            random,
            shared,
        }
    }
}

impl QueueManager {
    /// Opens a manager and runs it on its own thread.
    ///
    /// # Errors
    /// Those of [`Manager::open`], or the thread cannot be spawned.
    pub fn start(
        config: ManagerConfig,
        store: Arc<dyn Store>,
        clock: Arc<dyn Clock>,
        task_host: Arc<dyn TaskHost>,
    ) -> Result<Self, ApiError> {
        let (mut manager, handle, plugin_commands) =
            Manager::open(config, store, clock, task_host)?;
        let thread = std::thread::Builder::new()
            .name("oncue-manager".to_owned())
            .spawn(move || run(&mut manager))
            .map_err(|error| {
                let text = format!("cannot start the queue manager's thread: {error}");
                ApiError::new(Code::Internal, text)
            })?;
        Ok(Self {
            handle,
            plugin_commands: Some(plugin_commands),
            thread: Some(thread),
        })
    }

    /// Returns a handle for calling the queue manager.
    #[must_use]
    pub fn handle(&self) -> Handle {
        self.handle.clone()
    }

    /// Takes the receiver of commands for the plugins directory. Later calls return `None`.
    pub fn take_plugin_commands(&mut self) -> Option<mpsc::Receiver<PluginCommand>> {
        self.plugin_commands.take()
    }

    /// Shuts the manager down. Waits up to `deadline` for running tasks, terminates the rest and
    /// closes the store. Returns true if no task had to be terminated.
    pub async fn shutdown(mut self, deadline: Duration) -> bool {
        let shared = Arc::clone(&self.handle.shared);
        let drained = self.enter_and_wait(Phase::Draining, deadline).await;
        if !drained {
            tracing::warn!(
                "the shutdown deadline has passed; terminating the tasks that are still running. \
                 The termination does not count as a failed attempt for their messages"
            );
        }
        if !self.enter_and_wait(Phase::Cancelling, CUT_OFF).await {
            tracing::error!(
                "a task did not end after it was terminated; the shutdown continues \
                 without waiting for that task"
            );
        }
        shared.inbox.close();
        shared.inbox.wake_loop();
        let thread = self.thread.take();
        let store = Arc::clone(&shared.store);
        let closed = tokio::task::spawn_blocking(move || {
            if let Some(thread) = thread
                && thread.join().is_err()
            {
                tracing::error!("the manager's thread panicked");
            }
            store.close();
        });
        if closed.await.is_err() {
            tracing::error!(
                "the store could not be closed cleanly during shutdown, because the \
                 thread that closes it failed"
            );
        }
        drained
    }

    /// Enters a phase of the shutdown. Returns whether all tasks ended within `limit`.
    async fn enter_and_wait(&self, phase: Phase, limit: Duration) -> bool {
        let shared = &self.handle.shared;
        shared.enter(phase);
        shared.inbox.wake_loop();
        let idle = self.handle.until_idle();
        shared.clock.timeout(limit, idle).await.is_some()
    }
}

/// Opens the file that tracks the messages being handled. Also returns the entries that a crash of
/// the previous run left in the file.
fn open_in_flight(config: &mut ManagerConfig) -> Result<(InFlight, Vec<Mark>), ApiError> {
    if let Some(left) = config.left_in_flight.take() {
        let internal = |error| ApiError::new(Code::Internal, error);
        let marks = left.into_iter().map(|(queue, id)| Mark {
            queue,
            id,
            interrupted: 0,
            task: None,
        });
        return Ok((InFlight::in_memory().map_err(internal)?, marks.collect()));
    }
    let Some(path) = &config.in_flight else {
        return Ok((InFlight::none(), Vec::new()));
    };
    InFlight::open(path).map_err(|error| {
        let path = path.display();
        let text = format!(
            "cannot open the in-flight file \"{path}\", which lists the messages \
            being handled: {error}; check that the host's user can write to the file and its \
            directory"
        );
        ApiError::new(Code::StoreStopped, text)
    })
}

fn run(manager: &mut Manager) {
    let shared = Arc::clone(&manager.shared);
    while !shared.inbox.is_closed() {
        let next = manager.turn();
        let sleep = next.since(shared.now());
        shared.inbox.wait(sleep);
    }
    // Closing the store waits for this write.
    let now = manager.read_clocks();
    manager.checkpoints.write(&mut manager.cx, Vec::new(), now);
}
