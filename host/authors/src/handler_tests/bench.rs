//! The test bench, which runs a plugin in a real queue manager and sandbox over an in-memory store.
//!
//! Queues, tasks, units of work and failures behave as on a host. The only difference is that the
//! clock stands still until [`ActiveRun::retry_failed`] advances it, so at first each message is
//! attempted only once.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use oncue_core::admission::Resources;
use oncue_core::definition::{DatabasePatch, QueuePatch};
use oncue_core::exchange::ExchangeName;
use oncue_core::message::MessageId;
use oncue_core::names::{ProcessName, QueueName};
use oncue_core::unit_of_work::{StateWrite, Unit};
use oncue_manager::api::{DEFAULT_LEASE, GetRequest, MAX_TASKS, TaskFilter};
use oncue_manager::contract::plugin::{PluginDefinitions, PluginState, PluginUpdate};
use oncue_manager::contract::port::{MAX_WAIT, PutOptions, PutRequest};
use oncue_manager::contract::task_record::TaskRecord;
use oncue_manager::{Clock as _, Handle, ManagerConfig, ManualClock, QueueManager};
use oncue_runtime::network::intercept::Interceptor;
use oncue_runtime::plugin::SinglePlugin;
use oncue_runtime::profile::Profiler;
use oncue_runtime::{Components, Network, Sandbox, Secrets, WasmTaskHost};
use oncue_store::Store as _;
use oncue_store::memory::MemoryStore;
use oncue_terminal::exit::{Exit, Failure};
use tokio::runtime::Runtime;

use super::ids::ORIGIN;
use super::job::{Job, QUICK_RETRY};
use super::ledger::LedgerStore;
use super::observed::{BUCKET, Found, Observed, is_by_handler};
use super::probe::{CallProbe, InjectedFault};
use super::responses::{LiveDatabases, Masks, Mode, Outside, Sources, TestDatabases};

/// The capacity of the in-memory store used by a handler test, in bytes.
const MAX_BYTES: u64 = 1 << 30;

/// The number of sandbox worker threads: one is reserved for short tasks, and one runs any task.
const WORKERS: usize = 2;

/// How often to check whether a test run has finished, if no event arrives sooner.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The timeout for one test run. It is just above one hour, which is the longest that a task may
/// run.
const MAX_RUN: Duration = Duration::from_secs(3_700);

/// The minimum step by which the test clock is advanced so that failed messages can be retried, in
/// milliseconds.
const MIN_CLOCK_STEP: u64 = 60_000;

/// The maximum number of concurrent tasks in a test run. This is far more than one queue needs.
const SLOTS: u32 = 16;

/// The URL in the definition of a granted database. `TestDatabases` ignores definitions, so nothing
/// connects to it.
const UNUSED_URL: &str = "postgres://unused.invalid/test";

/// A loaded plugin with its sandbox, ready to be run any number of times.
pub(super) struct Bench {
    pub(super) plugin: SinglePlugin,
    runtime: Runtime,
    pub(super) tasks: Arc<WasmTaskHost>,
    network: Network,
    pub(super) masks: Masks,
    /// The real databases that a run may use.
    pub(super) live: Option<LiveDatabases>,
    /// The profiler, if runs are profiled.
    pub(super) profiler: Option<Profiler>,
}

impl Bench {
    /// Creates a test bench that runs `plugin` in `sandbox`.
    pub(super) fn new(
        plugin: SinglePlugin,
        sandbox: Sandbox,
        network: Network,
        secrets: Secrets,
    ) -> Result<Self, Failure> {
        let masks = Masks::new(&plugin.attributes.grants.secrets, &secrets);
        let components = Components::default();
        components.insert(plugin.version.digest.clone(), Arc::clone(&plugin.loaded));
        let workers = std::num::NonZeroUsize::new(WORKERS);
        let tasks = WasmTaskHost::new(sandbox, components, workers)
            .map_err(|error| Failure::new(Exit::Failed, error.to_string()))?
            .with_network(network.clone())
            .with_secrets(secrets);
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .build()
            .map_err(|error| Failure::new(Exit::Failed, format!("cannot start timers: {error}")))?;
        Ok(Self {
            plugin,
            runtime,
            network,
            masks,
            live: None,
            profiler: None,
            tasks: Arc::new(tasks),
        })
    }

    /// Starts a queue manager for one test run, and defines the queues and the process that `job`
    /// describes. No messages are put yet. The run may repeat recorded requests, as a fault can
    /// make a handler do.
    pub(super) fn begin(
        &self,
        job: &Job,
        injected: InjectedFault,
    ) -> Result<ActiveRun<'_>, Failure> {
        let mut sources = job.sources.clone();
        sources.switch(Mode::Play, Mode::Repeat);
        ActiveRun::start(self, job, injected, sources)
    }

    /// Puts the test's input messages and runs the handler until the queue is idle.
    ///
    /// The handler may try to use an undefined queue that its manifest's grants allow. In that case
    /// the queue is defined and the run starts again.
    pub(super) fn run(
        &self,
        job: &mut Job,
        injected: InjectedFault,
    ) -> Result<ActiveRun<'_>, Failure> {
        loop {
            let mut running = ActiveRun::start(self, job, injected, job.sources.clone())?;
            running.put(&job.puts)?;
            running.settle()?;
            // This loop ends, because each round adds a queue and the probe records a bounded
            // number.
            if !running.add_discovered_queues(job) {
                return Ok(running);
            }
            // The profile must cover only the round that is reported.
            drop(running);
            drop(self.profiler.as_ref().map(Profiler::take));
        }
    }
}

/// A test run in progress. Dropping it shuts down its queue manager.
pub(super) struct ActiveRun<'a> {
    bench: &'a Bench,
    manager: Option<QueueManager>,
    handle: Handle,
    clock: Arc<ManualClock>,
    store: Arc<LedgerStore>,
    pub(super) probe: Arc<CallProbe>,
    pub(super) outside: Arc<Outside>,
    databases: Arc<TestDatabases>,
    queue: QueueName,
    /// The queue and id of each input message that has been put.
    given: Vec<(QueueName, MessageId)>,
    state: std::collections::BTreeMap<String, Bytes>,
    begun: Instant,
}

impl<'a> ActiveRun<'a> {
    fn start(
        bench: &'a Bench,
        job: &Job,
        injected: InjectedFault,
        sources: Sources,
    ) -> Result<Self, Failure> {
        let memory = MemoryStore::new(ORIGIN, MAX_BYTES);
        seed(&memory, bench.plugin.version.plugin.as_str(), job)?;
        let store = Arc::new(LedgerStore::new(memory, injected));
        let is_intercepted = sources.http != Mode::Live;
        let outside = Arc::new(Outside::new(sources, bench.masks.clone()));
        let interceptor: Arc<dyn Interceptor> = outside.clone();
        bench
            .network
            .intercept(is_intercepted.then_some(interceptor));
        let databases = Arc::new(TestDatabases::new(outside.clone(), bench.live.as_ref()));
        let probe = Arc::new(CallProbe::new(injected, outside.clone()));
        let clock = Arc::new(ManualClock::with_real_timers(job.time));
        let config = ManagerConfig {
            name: "workshop".to_owned(),
            capacity: Resources {
                slots: SLOTS,
                memory: bench.plugin.attributes.memory.saturating_mul(SLOTS.into()),
                fuel: bench.plugin.attributes.fuel.saturating_mul(SLOTS.into()),
            },
            ignores_runs_on: true,
            seed: Some(0),
            probe: Some(probe.clone()),
            databases: Some(databases.clone()),
            ..ManagerConfig::default()
        };
        let tasks = bench.tasks.clone();
        let manager =
            QueueManager::start(config, store.clone(), clock.clone(), tasks).map_err(refused)?;
        let running = Self {
            handle: manager.handle(),
            manager: Some(manager),
            bench,
            clock,
            store,
            probe,
            outside,
            databases,
            queue: job.queue.clone(),
            given: Vec::new(),
            state: job.state.clone(),
            begun: Instant::now(),
        };
        bench.runtime.block_on(prepare(&running, job))?;
        Ok(running)
    }

    /// Puts input messages in a single unit of work.
    pub(super) fn put(&mut self, puts: &[PutRequest]) -> Result<(), Failure> {
        let put = self.handle.put(puts.to_vec(), None);
        let answers = self.bench.runtime.block_on(put).map_err(refused)?;
        let ids = puts.iter().zip(answers);
        let ids = ids.map(|(put, answer)| (put.queue.clone(), answer.id));
        self.given.extend(ids);
        Ok(())
    }

    /// Extends `job.queues` with every queue that the handler tried to use and has a grant for, so
    /// that the next run defines those queues. Returns whether any queue was added.
    pub(super) fn add_discovered_queues(&self, job: &mut Job) -> bool {
        let known = job.queues.len();
        let grants = &self.bench.plugin.attributes.grants;
        let wanted = self.probe.queues().into_iter().filter(|queue| {
            let exchange = ExchangeName::of_stand_in(queue);
            let granted = grants.may_put(queue)
                || grants.may_get(queue)
                || grants.may_browse(queue)
                || exchange.is_some_and(|it| grants.may_publish(&it));
            granted && *queue != job.queue && !queue.is_reserved()
        });
        job.queues.extend(wanted);
        job.queues.len() > known
    }

    /// Waits until no task is running and the queue's trigger would not start another.
    pub(super) fn settle(&self) -> Result<(), Failure> {
        self.bench.runtime.block_on(async {
            let mut events = self.handle.events();
            loop {
                let view = self
                    .handle
                    .queues()
                    .get(self.queue.clone())
                    .await
                    .map_err(refused)?;
                let busy = view.running > 0 || view.counts.in_unit > 0 || view.verdict == "fire";
                if !busy {
                    return Ok(());
                }
                if self.begun.elapsed() > MAX_RUN {
                    let text = format!(
                        "queue \"{queue}\" is still busy after an hour, so the run was stopped; \
                         check whether the handler keeps putting messages to \
                         its own queue",
                        queue = self.queue
                    );
                    return Err(Failure::new(Exit::Failed, text));
                }
                // An event only ends the wait early. The loop reads the queue's state again anyway.
                let _ = tokio::time::timeout(POLL_INTERVAL, events.recv()).await;
            }
        })
    }

    /// Advances the clock until failed messages are due again, and waits for their retries to
    /// finish.
    pub(super) fn retry_failed(&self) -> Result<(), Failure> {
        let now = self.clock.now();
        let due = self.store.next_due().unwrap_or(now);
        self.clock.advance(due.since(now).max(MIN_CLOCK_STEP));
        self.settle()
    }

    /// Advances the test clock just far enough to retry failed messages, without delivering
    /// messages that the handler put with a delay. The run must use the short retry delays of
    /// [`Job::with_quick_retries`].
    pub(super) fn retry_quickly(&self) -> Result<(), Failure> {
        // Twice the delay covers any jitter.
        self.clock.advance(2 * QUICK_RETRY);
        self.settle()
    }

    /// Sets the process's fuel limit for the messages that follow.
    pub(super) fn set_fuel(&self, fuel: u64) -> Result<(), Failure> {
        let name = ProcessName::from(&self.bench.plugin.version.plugin);
        let altered = self
            .handle
            .processes()
            .alter(name, super::job::fuel_patch(fuel));
        self.bench.runtime.block_on(altered).map_err(refused)?;
        Ok(())
    }

    /// Changes the attributes of the queue under test.
    pub(super) fn alter_queue(&self, patch: QueuePatch) -> Result<(), Failure> {
        let altered = self.handle.queues().alter(self.queue.clone(), patch);
        self.bench.runtime.block_on(altered).map_err(refused)?;
        Ok(())
    }

    /// Returns the results of the run so far.
    pub(super) fn observe(&self) -> Result<Observed, Failure> {
        let (queue, tasks) = self.bench.runtime.block_on(async {
            let queue = self
                .handle
                .queues()
                .get(self.queue.clone())
                .await
                .map_err(refused)?;
            Ok::<_, Failure>((queue, self.task_records().await?))
        })?;
        let find = |queue: &QueueName, id: MessageId| Found {
            id,
            left: self.handle.messages().peek(queue, id).ok(),
            failure: self.probe.last_failure(id),
        };
        let given = self.given.iter().map(|(queue, id)| find(queue, *id));
        let committed = self.store.committed();
        let puts = committed.iter().flat_map(|unit| &unit.puts);
        let follow_ups = puts.filter(|put| put.queue == self.queue && is_by_handler(put));
        Ok(Observed::new(
            given.collect(),
            follow_ups
                .map(|put| find(&put.queue, put.header.id))
                .collect(),
            &committed,
            tasks,
            self.state.clone(),
            queue,
            self.begun.elapsed(),
        )
        .with_ttls(&committed, self.clock.now()))
    }

    /// Returns the records of the run's tasks, newest first.
    async fn task_records(&self) -> Result<Vec<TaskRecord>, Failure> {
        let mut records = Vec::<TaskRecord>::new();
        loop {
            let filter = TaskFilter {
                queue: Some(self.queue.clone()),
                before: records.last().map(|record| record.id),
                max: MAX_TASKS,
                ..TaskFilter::default()
            };
            let page = self.handle.tasks().list(filter).await.map_err(refused)?;
            let is_last = page.len() < MAX_TASKS;
            records.extend(page);
            if is_last {
                return Ok(records);
            }
        }
    }

    /// Returns whether the test's planned fault has been injected yet.
    pub(super) fn was_injected(&self) -> bool {
        self.probe.was_injected() || self.store.was_injected()
    }

    /// Returns the number of the handler's commits that removed messages from a queue.
    pub(super) fn done_commits(&self) -> usize {
        self.store.done()
    }
}

impl Drop for ActiveRun<'_> {
    fn drop(&mut self) {
        if let Some(manager) = self.manager.take() {
            self.bench
                .runtime
                .block_on(manager.shutdown(Duration::ZERO));
        }
        self.databases.roll_back();
    }
}

fn refused(error: oncue_manager::ApiError) -> Failure {
    Failure::new(Exit::of_code(error.code), error.message)
}

/// Writes the test case's initial key-value state for the plugin to the store.
fn seed(store: &MemoryStore, plugin: &str, job: &Job) -> Result<(), Failure> {
    let writes = job.state.iter().map(|(key, value)| StateWrite {
        namespace: plugin.to_owned(),
        key: format!("{BUCKET}{key}"),
        value: Some(value.clone()),
    });
    let unit = Unit {
        writes: writes.collect(),
        ..Unit::default()
    };
    if unit.writes.is_empty() {
        return Ok(());
    }
    let written = store.commit(unit).wait();
    written.map_err(|error| Failure::new(Exit::Failed, error.to_string()))?;
    Ok(())
}

/// Sets up a test run: defines its queues, registers the plugin, and spawns the tasks that send
/// canned replies to the handler's requests.
async fn prepare(running: &ActiveRun<'_>, job: &Job) -> Result<(), Failure> {
    let (handle, plugin) = (&running.handle, &running.bench.plugin);
    let unserved = QueuePatch::parse_flags(&[("trigger".to_owned(), "none".to_owned())])
        .expect("an attribute that there is");
    for queue in &job.queues {
        let defined = handle.queues().define(queue.clone(), unserved.clone());
        defined.await.map_err(refused)?;
    }
    let flags = [("url", UNUSED_URL), ("processes", "*")];
    let flags = flags.map(|(name, value)| (name.to_owned(), value.to_owned()));
    let database = DatabasePatch::parse_flags(&flags).expect("valid attributes");
    for name in plugin.attributes.grants.databases() {
        let defined = handle.databases().define(name.clone(), database.clone());
        defined.await.map_err(refused)?;
    }
    let update = PluginUpdate {
        name: plugin.version.plugin.clone(),
        file: plugin.component.display().to_string(),
        state: PluginState::Ready(plugin.version.clone()),
        definitions: Some(PluginDefinitions {
            routing: Default::default(),
            process: plugin.definitions.process.clone(),
            queues: vec![(job.queue.clone(), job.base.clone())],
        }),
        previous: Vec::new(),
        facts: Vec::new(),
    };
    handle
        .plugins()
        .update(update)
        .await
        .map_err(|refusal| Failure::new(Exit::Refused, refusal.to_string()))?;
    let overrides = handle
        .queues()
        .alter(job.queue.clone(), job.overrides.clone());
    overrides.await.map_err(refused)?;
    if !job.process.is_empty() {
        let name = ProcessName::from(&plugin.version.plugin);
        let altered = handle.processes().alter(name, job.process.clone());
        altered.await.map_err(refused)?;
    }
    for (queue, answers) in &job.replies {
        tokio::spawn(answer(handle.clone(), queue.clone(), answers.clone()));
    }
    Ok(())
}

/// Replies to the requests that arrive on `queue` with `answers`, in order. Messages that are not
/// requests are discarded.
async fn answer(handle: Handle, queue: QueueName, answers: Vec<(Bytes, PutOptions)>) {
    let mut answers = answers.into_iter();
    let request = GetRequest {
        queue,
        wait: MAX_WAIT,
        max: 1,
        lease: DEFAULT_LEASE,
        id: None,
        correlation_id: None,
    };
    // This loop ends when the queue manager shuts down.
    while let Ok(got) = handle.leases().get(request.clone()).await {
        if got.is_empty() && handle.is_ready().is_err() {
            return;
        }
        for leased in got {
            let header = &leased.message.header;
            let reply_to = header.reply_to.clone();
            if let Some(reply_to) = reply_to.filter(|queue| *queue == QueueName::replies()) {
                // Once the replies are used up, the handler's request times out.
                let Some((body, options)) = answers.next() else {
                    continue;
                };
                let asked = header.correlation_id.clone();
                let put = PutRequest {
                    queue: reply_to,
                    body,
                    options: PutOptions {
                        correlation_id: Some(asked.unwrap_or_else(|| header.id.to_string())),
                        ..options
                    },
                };
                if handle.put(vec![put], None).await.is_err() {
                    return;
                }
            }
            if handle.leases().ack(leased.token).await.is_err() {
                return;
            }
        }
    }
}
