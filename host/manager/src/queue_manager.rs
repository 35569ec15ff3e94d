//! The queue manager as a whole: opened over a store, run on a thread of its own, shut down by a
//! protocol.
//!
//! Shutdown: no new task starts and running ones end at their next unit boundary (*draining*); at
//! the deadline what still runs is cut off, undone and uncharged (*cancelling*); then the loop ends
//! and the store is closed. What was owed is owed again at the next start, because owed is
//! computed.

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
use crate::scheduler::context::Context;
use crate::scheduler::due::DueMessages;
use crate::scheduler::inheritance::Inheritance;
use crate::scheduler::machines::{HostMachine, Machines};
use crate::scheduler::main_loop::Manager;
use crate::scheduler::retention::{RecordRetention, Retention};
use crate::scheduler::rollouts::Rollouts;
use crate::scheduler::stats::Stats;
use crate::scheduler::sweep::Sweep;
use crate::tasks::TaskHost;

mod replay;
mod trial;

pub use replay::replay;
pub use trial::trial_start;

/// Commands to the plugins directory that may wait.
const PLUGIN_COMMANDS: usize = 16;

/// After the deadline of a shutdown, how long tasks that were cut off may take to be gone.
const CUT_OFF: Duration = Duration::from_secs(5);

/// How a queue manager is set up.
pub struct ManagerConfig {
    /// Its name, in trigger messages.
    pub name: String,
    /// What the program was built from, to be shown.
    pub build: BuildView,
    /// All there is to run tasks with.
    pub capacity: Resources,
    /// What `runs-on` may ask of this host, beside `host` and its name.
    pub labels: BTreeSet<Label>,
    /// Runs every process here, whatever its `runs-on`: for an author's machine.
    pub ignores_runs_on: bool,
    /// What step 50 reserves for a queue to which nothing is bound.
    pub default_demand: Demand,
    /// Milliseconds between two sweeps.
    pub sweep_period: Millis,
    /// How much is kept of task records.
    pub retention: Retention,
    /// Whether a dead letter that expires is marked and kept, or deleted.
    pub keeps_expired_dead_letters: bool,
    /// The in-flight file; `None` for a volatile manager.
    pub in_flight: Option<PathBuf>,
    /// Stands for that file in a simulation: what [`Manager::in_flight`] said at the last end.
    pub left_in_flight: Option<Vec<(QueueName, MessageId)>>,
    /// This host among those of a shared store, which it must own.
    pub member: Option<Arc<Member>>,
    /// The way to other managers. Without it, channels retry for ever.
    pub channel_link: Option<Arc<dyn ChannelLink>>,
    /// For so many milliseconds after a start or a lapse, no consumer's lease is taken back: acks
    /// that other hosts have held meanwhile go first.
    pub lease_grace: Millis,
    /// After so many milliseconds of silence a worker's messages go elsewhere.
    pub worker_timeout: Millis,
    /// Seed of all chance, lease tokens included: for tests. A host has `None`.
    pub seed: Option<u64>,
    /// Real memory headroom in bytes, if it can be measured.
    pub headroom: Option<Box<dyn Fn() -> Option<u64> + Send>>,
    /// Records traces, and where to; `None` records none.
    pub traces: Option<TraceConfig>,
    /// Sees the calls of guests: a bench's. A host has none.
    pub probe: Option<Arc<dyn Probe>>,
    /// Whether a plugins directory will be read. Until it has been, a component that was not
    /// reported counts as compiling rather than missing.
    pub awaits_plugins: bool,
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
            worker_timeout: 10_000,
            seed: None,
            headroom: None,
            traces: None,
            probe: None,
            awaits_plugins: false,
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
    /// A manager over a store: recovered, not yet running. For tests, which step it by hand; see
    /// [`QueueManager::start`].
    ///
    /// # Errors
    /// A store that cannot be read or written, or definitions that cannot be understood.
    pub fn open(
        config: ManagerConfig,
        store: Arc<dyn Store>,
        clock: Arc<dyn Clock>,
        task_host: Arc<dyn TaskHost>,
    ) -> Result<(Self, Handle, mpsc::Receiver<PluginCommand>), ApiError> {
        pollster::block_on(Self::opening(config, store, clock, task_host))
    }

    /// [`Self::open`] for a caller whose own thread steps the store.
    ///
    /// # Errors
    /// As [`Self::open`].
    pub async fn opening(
        mut config: ManagerConfig,
        store: Arc<dyn Store>,
        mut clock: Arc<dyn Clock>,
        task_host: Arc<dyn TaskHost>,
    ) -> Result<(Self, Handle, mpsc::Receiver<PluginCommand>), ApiError> {
        let recovered = store.take_recovered();
        config.name = own_name::settle(store.as_ref(), &config.name)?;
        // The file's date is by this machine's clock, which a shared store does not go by.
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
                // An owner has ended in order since the file was written.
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
            in_flight,
            channels: Channels::over(config.channel_link.take()),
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
        let mut manager = Self::new(config, task_host, checkpoint.alarms, rollouts, &handle);
        manager.take_over(&recovered, &suspects).await?;
        Ok((manager, handle, plugin_commands))
    }

    /// The messages that would be suspects if the process died now.
    #[must_use]
    pub fn in_flight(&self) -> Vec<(QueueName, MessageId)> {
        Vec::from_iter(self.marks().into_iter().map(|mark| (mark.queue, mark.id)))
    }

    /// The same as the in-flight file has them, for [`crate::scheduler::inheritance::publish`].
    #[must_use]
    pub fn marks(&self) -> Vec<Mark> {
        self.shared.in_flight.marked()
    }

    /// A loop that knows nothing of the store yet.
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
                commits: Commits::new(Arc::clone(&shared)),
                ran: 1,
            },
            machines: Machines::new(Arc::clone(&shared), task_host, handle.seats.clone(), host),
            targets: Default::default(),
            schedules: Default::default(),
            homes: Default::default(),
            channels: Default::default(),
            notes: Default::default(),
            suspects: Default::default(),
            due: DueMessages::new(config.lease_grace, config.keeps_expired_dead_letters),
            sweep: Sweep::new(config.sweep_period, now),
            stalls: Default::default(),
            dead_letters: Default::default(),
            store_state: Default::default(),
            checkpoints: Checkpoints { next: now },
            retention: RecordRetention {
                policy: config.retention,
                next_check: now,
            },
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
    /// Opens a manager and runs it on a thread of its own.
    ///
    /// # Errors
    /// As [`Manager::open`], or no thread could be made.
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
                let text = format!("the manager's thread cannot be made: {error}");
                ApiError::new(Code::Internal, text)
            })?;
        Ok(Self {
            handle,
            plugin_commands: Some(plugin_commands),
            thread: Some(thread),
        })
    }

    /// To talk to it.
    #[must_use]
    pub fn handle(&self) -> Handle {
        self.handle.clone()
    }

    /// The plugins directory's end of its commands. `None` the second time.
    pub fn take_plugin_commands(&mut self) -> Option<mpsc::Receiver<PluginCommand>> {
        self.plugin_commands.take()
    }

    /// Ends it: drains for at most `deadline`, then cuts off, then closes the store. True when
    /// every task ended by itself.
    pub async fn shutdown(mut self, deadline: Duration) -> bool {
        let shared = Arc::clone(&self.handle.shared);
        let drained = self.enter_and_wait(Phase::Draining, deadline).await;
        if !drained {
            tracing::warn!("tasks still run at the shutdown deadline: they are cut off, uncharged");
        }
        if !self.enter_and_wait(Phase::Cancelling, CUT_OFF).await {
            tracing::error!("a task did not end when it was cut off");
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
            tracing::error!("the store could not be closed");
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

/// The in-flight file, and the messages that stood in it after an unclean end.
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
        let text = format!("in-hand file \"{path}\" cannot be opened: {error}");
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
    // Closing the store waits for it.
    let now = manager.read_clocks();
    manager.checkpoints.write(&mut manager.cx, Vec::new(), now);
}
