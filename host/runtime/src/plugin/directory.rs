//! The threads behind a running host's plugins directory: one scans and decides, and a few compile.
//!
//! File system events only trigger scans, and only scans determine the state. The main thread
//! receives its events through one bounded channel, and never waits for a compilation.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use oncue_core::code::Code;
use oncue_core::definition::Origin;
use oncue_core::names::PluginName;
use oncue_manager::contract::command::Answer;
use oncue_manager::contract::plugin::{Loading, PluginCommand};
use oncue_manager::panics::contain;
use oncue_manager::{ApiError, Handle};
use parking_lot::{Condvar, Mutex};
use tokio::sync::{mpsc, watch};
use tracing::{info, warn};

use super::archive::{Pin, Source};
use super::bounds::{COMPILE_MEMORY, COMPILE_TIMEOUT, MAX_COMMANDS, RESCAN, SETTLE, SLOW_FILE};
use super::bridge;
use super::catalog::{Capacity, CheckError, CheckJob, Passed, Update};
use super::compile::{Cancelled, CompileBounds, Compiler};
use super::loader::{Loader, cache_in};
use super::reconciler::Reconciler;
use super::schedule::Schedule;
use super::shared::{SYNC_TIMEOUT, SharedPlugins};
use super::signatures::PluginKeys;
use super::storage::make_private;
use crate::engine::Sandbox;
use crate::error::PluginError;
use crate::host::Components;

/// The settings of a plugins directory.
#[derive(Clone, Debug)]
pub struct PluginDirectoryConfig {
    /// The path of the plugins directory. It need not exist yet.
    pub directory: PathBuf,
    /// The host's data directory, which holds the compile cache and archived versions. It must not
    /// be inside the plugins directory.
    pub data: PathBuf,
    /// The time for which a file must stay unchanged before it counts as completely written.
    pub settle: Duration,
    /// The interval between periodic scans and retries.
    pub rescan: Duration,
    /// Whether to subscribe to change notifications from the file system.
    pub watch: bool,
    /// The maximum number of concurrent compilations.
    pub compile_concurrency: usize,
    /// The resource limits for one compilation.
    pub compile: CompileBounds,
    /// Selects the process in which components are compiled.
    pub compiler: Compiler,
    /// The host's total resources, which no plugin's limits may exceed.
    pub capacity: Capacity,
    /// The keys with which plugins must be signed. By default no signature is required.
    pub keys: PluginKeys,
    /// Whether gradual rollouts are enabled. If not, a new version replaces the old version
    /// immediately, regardless of `rollout.share`.
    pub rollouts: bool,
    /// The plugin files that all hosts on a shared store have in common. If set, plugins are loaded
    /// from these files instead of the local directory.
    pub shared: Option<Arc<SharedPlugins>>,
}

impl PluginDirectoryConfig {
    /// Creates a configuration with the default settings.
    #[must_use]
    pub fn new(directory: PathBuf, data: PathBuf, compiler: Compiler, capacity: Capacity) -> Self {
        Self {
            directory,
            data,
            settle: SETTLE,
            rescan: RESCAN,
            watch: true,
            compile_concurrency: 1,
            compile: CompileBounds {
                timeout: COMPILE_TIMEOUT,
                memory: COMPILE_MEMORY,
            },
            compiler,
            capacity,
            keys: PluginKeys::default(),
            rollouts: true,
            shared: None,
        }
    }
}

/// An event for the plugins directory's main thread.
pub(crate) enum Event {
    /// A file may have changed, so the directory should be scanned.
    Hint,
    /// A compile thread has finished checking a version.
    Done(Box<CheckJob>, Result<Passed, CheckError>),
    Stop,
}

/// Signals that the initial loading of the plugins directory has finished.
#[derive(Default)]
struct IdleSignal {
    reached: Mutex<bool>,
    changed: Condvar,
}

/// A handle to the threads that watch and load a plugins directory. Dropping it stops them.
pub struct PluginDirectory {
    inbox: mpsc::Sender<Event>,
    cancelled: Cancelled,
    idle_signal: Arc<IdleSignal>,
    threads: Vec<JoinHandle<()>>,
}

impl std::fmt::Debug for PluginDirectory {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PluginDirectory")
            .field("threads", &self.threads.len())
            .finish()
    }
}

impl PluginDirectory {
    /// Starts watching a directory and returns immediately. Each plugin is published to the manager
    /// once its files are completely written.
    ///
    /// # Errors
    /// [`PluginError::Io`] if a thread or timer cannot be created, or if the settings are invalid.
    pub fn start(
        config: PluginDirectoryConfig,
        sandbox: &Sandbox,
        components: &Components,
        handle: Handle,
        commands: mpsc::Receiver<PluginCommand>,
    ) -> Result<Self, PluginError> {
        check(&config)?;
        let cancelled: Cancelled = Arc::new(AtomicBool::new(false));
        let idle_signal = Arc::new(IdleSignal::default());
        let (inbox, events) = mpsc::channel(MAX_COMMANDS);
        let mut directory = Self {
            inbox,
            cancelled,
            idle_signal: Arc::clone(&idle_signal),
            threads: Vec::new(),
        };
        let workers = config.compile_concurrency.max(1);
        let (jobs, work) = sync_channel(workers);
        let work = Arc::new(Mutex::new(work));
        for index in 0..workers {
            let loader = loader(&config, sandbox, &directory.cancelled)?;
            let (work, done) = (Arc::clone(&work), directory.inbox.clone());
            let components = components.clone();
            directory.spawn(format!("oncue-compile-{index}"), move || {
                compile(&loader, &components, &work, &done);
            })?;
        }
        let (inbox, components) = (directory.inbox.clone(), components.clone());
        let stopping = Arc::clone(&directory.cancelled);
        directory.spawn("oncue-plugins".to_owned(), move || {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_time()
                .build();
            let runtime = runtime.expect("a runtime without I/O needs nothing of the system");
            let thread = Thread {
                events,
                commands,
                jobs,
                idle: workers,
                idle_signal,
                stopping,
                is_read: false,
                loading: watch::Sender::default(),
                shared: config.shared.clone(),
            };
            runtime.block_on(thread.run_term(config, components, &handle, inbox));
        })?;
        Ok(directory)
    }

    fn spawn(
        &mut self,
        name: String,
        body: impl FnOnce() + Send + 'static,
    ) -> Result<(), PluginError> {
        let thread = thread::Builder::new()
            .name(name)
            .spawn(body)
            .map_err(|error| {
                PluginError::Io(format!(
                    "cannot start a thread for the plugins directory: {error}"
                ))
            })?;
        self.threads.push(thread);
        Ok(())
    }

    /// Requests a scan of the directory without waiting for a change notification.
    pub fn rescan(&self) {
        // If the channel is full, a scan will happen anyway.
        let _ = self.inbox.try_send(Event::Hint);
    }

    /// Waits until every plugin that was present at start-up is serving or has been refused.
    /// Returns false if `timeout` expires first.
    #[must_use]
    pub fn wait_until_idle(&self, timeout: Duration) -> bool {
        let mut reached = self.idle_signal.reached.lock();
        self.idle_signal
            .changed
            .wait_while_for(&mut reached, |reached| !*reached, timeout);
        *reached
    }

    /// Stops scanning and cancels compilations. Loaded plugins keep serving.
    pub fn shutdown(mut self) {
        self.stop();
    }

    fn stop(&mut self) {
        self.cancelled.store(true, Ordering::Relaxed);
        // If the channel is full, the thread sees the flag after its next event.
        let _ = self.inbox.try_send(Event::Stop);
        for thread in self.threads.drain(..) {
            // The panic hook has already reported any panic.
            let _ = thread.join();
        }
    }
}

impl Drop for PluginDirectory {
    fn drop(&mut self) {
        self.stop();
    }
}

pub(super) fn loader(
    config: &PluginDirectoryConfig,
    sandbox: &Sandbox,
    cancelled: &Cancelled,
) -> Result<Loader, PluginError> {
    let engine = bridge::compatibility()?;
    let cache = cache_in(&config.data, &engine);
    let made = Loader::new(
        sandbox.clone(),
        Some(cache),
        config.compiler.clone(),
        engine,
        config.compile,
        Arc::clone(cancelled),
    );
    let mut loader = made.map_err(|error| {
        PluginError::Io(format!("the plugin loader cannot be started: {error}"))
    })?;
    loader.keys = config.keys.clone();
    Ok(loader)
}

/// Creates the data directory. Fails if it is the plugins directory, because scans would then find
/// the host's own files.
pub(super) fn check(config: &PluginDirectoryConfig) -> Result<(), PluginError> {
    let (plugins, data) = (&config.directory, &config.data);
    let resolved = |path: &Path| path.canonicalize().unwrap_or_else(|_| path.to_path_buf());
    if resolved(plugins) == resolved(data) {
        return Err(PluginError::Io(format!(
            "\"{}\" is both the plugins directory and the data directory; use two separate \
            directories",
            plugins.display()
        )));
    }
    make_private(data).map_err(|error| {
        PluginError::Io(format!("\"{}\" cannot be created: {error}", data.display()))
    })
}

/// Runs the loop of one compile thread until the job channel is closed.
fn compile(
    loader: &Loader,
    components: &Components,
    work: &Mutex<Receiver<(CheckJob, Source)>>,
    done: &mpsc::Sender<Event>,
) {
    loop {
        let next = work.lock().recv();
        let Ok((job, source)) = next else { return };
        let result = CheckError::on_panic(&job.file, || loader.check(&job, &source, components));
        if done
            .blocking_send(Event::Done(Box::new(job), result))
            .is_err()
        {
            return;
        }
    }
}

impl CheckError {
    /// Runs a plugin check and converts a panic into an error, so that a bad plugin file cannot
    /// crash the host.
    pub(super) fn on_panic<T>(
        file: &str,
        check: impl FnOnce() -> Result<T, Self>,
    ) -> Result<T, Self> {
        contain(check).unwrap_or_else(|_| {
            let why = format!("\"{file}\": the host panicked while loading it; report this");
            Err(Self::Host(why))
        })
    }
}

/// The state of the main thread, which scans the plugins directory and dispatches checks.
struct Thread {
    events: mpsc::Receiver<Event>,
    commands: mpsc::Receiver<PluginCommand>,
    jobs: SyncSender<(CheckJob, Source)>,
    /// The number of compile threads that have no job.
    idle: usize,
    idle_signal: Arc<IdleSignal>,
    /// The shutdown flag. A flag is used because the event channel may be too full for a stop
    /// event.
    stopping: Cancelled,
    /// Whether the manager has been notified that the initial scan is complete.
    is_read: bool,
    /// Publishes the plugins that are loading. It is updated only while it has subscribers.
    loading: watch::Sender<Loading>,
    shared: Option<Arc<SharedPlugins>>,
}

/// The reason why the main thread woke up.
enum Wake {
    Event(Option<Event>),
    Command(Option<PluginCommand>),
    Time,
}

impl Thread {
    async fn run_term(
        self,
        config: PluginDirectoryConfig,
        components: Components,
        handle: &Handle,
        inbox: mpsc::Sender<Event>,
    ) {
        let Some(shared) = self.shared.clone() else {
            return self.run(config, components, handle, inbox).await;
        };
        let hints = inbox.clone();
        // If the channel is full, a scan will happen anyway.
        shared.begin_term(
            Arc::new(move || drop(hints.try_send(Event::Hint))),
            &self.stopping,
        );
        self.run(config, components, handle, inbox).await;
        shared.end_term();
    }

    async fn run(
        mut self,
        config: PluginDirectoryConfig,
        components: Components,
        handle: &Handle,
        inbox: mpsc::Sender<Event>,
    ) {
        let publish = async |update: Update| publish(handle, &config.directory, update).await;
        let unload = Box::new(move |digest: &super::Digest| {
            components.remove(digest.as_str());
        });
        let mut reconciler = Reconciler::new(
            config.directory.clone(),
            config.data.join(super::archive::FOLDER),
            config.settle,
            config.capacity,
            publish,
            unload,
        )
        .with_keys(config.keys.clone())
        .with_stored_pins(stored_pins(handle))
        .with_shared(config.shared.clone());
        let workers = self.idle;
        let mut schedule = Schedule::new(&config, inbox);
        let mut commands_open = true;
        while !self.stopping.load(Ordering::Relaxed) {
            self.dispatch(&mut reconciler);
            if !self.loading.is_closed() {
                self.loading.send_replace(reconciler.loading());
            }
            if schedule.has_scanned && self.idle == workers && reconciler.is_idle() {
                self.signal_idle();
            }
            let wake = tokio::select! {
                biased;
                event = self.events.recv() => Wake::Event(event),
                command = self.commands.recv(), if commands_open => Wake::Command(command),
                () = tokio::time::sleep_until(schedule.due(reconciler.next_scan()).into()) => {
                    Wake::Time
                }
            };
            match wake {
                Wake::Event(None | Some(Event::Stop)) => return,
                Wake::Event(Some(Event::Hint)) => schedule.hint(),
                Wake::Event(Some(Event::Done(job, result))) => {
                    self.idle += 1;
                    let share = overriding_share(&config, handle, &job.plugin).await;
                    let result = result.and_then(|passed| {
                        reconciler.override_share(&job.plugin, share?);
                        Ok(passed)
                    });
                    reconciler.checked(*job, result, schedule.now()).await;
                }
                Wake::Command(None) => commands_open = false,
                Wake::Command(Some(command)) => {
                    self.handle_command(command, &mut reconciler, &mut schedule, handle)
                        .await;
                }
                Wake::Time => self.scan(&mut reconciler, &mut schedule, handle).await,
            }
        }
    }

    async fn handle_command<T: AsyncFnMut(Update) -> Result<(), String>>(
        &mut self,
        command: PluginCommand,
        reconciler: &mut Reconciler<T>,
        schedule: &mut Schedule,
        handle: &Handle,
    ) {
        match command {
            PluginCommand::Rollback(plugin, answer) => {
                let shared = self.shared.clone();
                let done = move |result| reply(answer, stored(shared.as_deref(), result));
                reconciler.roll_back(&plugin, Box::new(done)).await;
            }
            PluginCommand::Promote(plugin, version, answer) => {
                let result = reconciler.promote(&plugin, &version).await;
                reply(answer, stored(self.shared.as_deref(), result));
            }
            PluginCommand::Rollout(report) => reconciler.reported(*report).await,
            PluginCommand::Look(answer) => {
                if let Some(shared) = &self.shared {
                    // If the database stays unreachable, the caller times out and ends this wait.
                    shared.catch_up_unless(|| {
                        answer.is_closed() || self.stopping.load(Ordering::Relaxed)
                    });
                }
                self.scan(reconciler, schedule, handle).await;
                self.loading.send_replace(reconciler.loading());
                // The caller may have stopped waiting.
                let _ = answer.send(self.loading.subscribe());
            }
        }
    }

    /// Scans the directory, and notifies the manager once the initial scan is complete.
    async fn scan<T: AsyncFnMut(Update) -> Result<(), String>>(
        &mut self,
        reconciler: &mut Reconciler<T>,
        schedule: &mut Schedule,
        handle: &Handle,
    ) {
        if schedule.begin_scan() {
            // The first failure was logged.
            let _ = handle.plugins().save_pins().await;
            reconciler.retry(schedule.now()).await;
        }
        reconciler.scan(schedule.now()).await;
        handle.plugins().set_ignored_files(reconciler.ignored());
        // Do not wait for a slow writer. Its plugin is published when the file is complete.
        if !self.is_read && (reconciler.has_settled() || schedule.now() >= SLOW_FILE) {
            self.is_read = true;
            // This fails only if the manager has stopped.
            let _ = handle.plugins().mark_read().await;
        }
    }

    /// Sends pending checks to idle compile threads.
    fn dispatch<T: AsyncFnMut(Update) -> Result<(), String>>(
        &mut self,
        reconciler: &mut Reconciler<T>,
    ) {
        while self.idle > 0 {
            let Some(work) = reconciler.next_job() else {
                return;
            };
            // The channel has room for one job per thread.
            if self.jobs.try_send(work).is_err() {
                return;
            }
            self.idle -= 1;
        }
    }

    fn signal_idle(&self) {
        let mut reached = self.idle_signal.reached.lock();
        if !*reached {
            *reached = true;
            info!("the plugins directory is loaded");
            self.idle_signal.changed.notify_all();
        }
    }
}

/// Saves the plugin's current rollback or rollout in the store, so that backups include it. Then
/// passes the update to the manager.
async fn publish(handle: &Handle, directory: &Path, update: Update) -> Result<(), String> {
    let pin = update.pin.as_ref();
    let pin = pin.map(|pin| serde_json::to_vec(pin).expect("a pin is plain data"));
    handle
        .plugins()
        .set_pin(&update.plugin, pin.map(Into::into));
    if let Err(error) = handle.plugins().save_pins().await {
        warn!(%error, "a rollback or rollout could not be saved in the store, so backups do not \
            include it yet; retrying");
    }
    let changed = handle.plugins().update(bridge::update(directory, &update));
    changed.await.map_err(|refusal| refusal.to_string())
}

fn stored_pins(handle: &Handle) -> BTreeMap<PluginName, Pin> {
    let mut pins = BTreeMap::new();
    for (plugin, bytes) in handle.plugins().pins() {
        match serde_json::from_slice(&bytes) {
            Ok(pin) => drop(pins.insert(plugin, pin)),
            Err(error) => warn!(%plugin, %error, "the stored rollback or rollout cannot be read"),
        }
    }
    pins
}

/// Returns the operator's override of the plugin's `rollout.share`, if any. Fails if the manager is
/// unreachable, because a new version must not be accepted without this value.
async fn overriding_share(
    config: &PluginDirectoryConfig,
    handle: &Handle,
    plugin: &PluginName,
) -> Result<Option<u8>, CheckError> {
    if !config.rollouts {
        return Ok(Some(0));
    }
    let process = match handle.processes().get(plugin.into()).await {
        Ok(process) => process,
        Err(error) if error.code == Code::UnknownProcess => return Ok(None),
        Err(error) => return Err(CheckError::Host(error.message)),
    };
    let is_operators = process.origins.get("rollout.share") == Some(&Origin::Operator);
    Ok(is_operators.then_some(process.attributes.rollout.share))
}

/// Waits until a successful rollback or promotion is saved in the shared database, so that it
/// survives a failover. Returns an error if the database does not confirm it in time.
fn stored<T>(
    shared: Option<&SharedPlugins>,
    result: Result<T, (Code, String)>,
) -> Result<T, (Code, String)> {
    if result.is_err() || shared.is_none_or(|shared| shared.catch_up(SYNC_TIMEOUT)) {
        return result;
    }
    let text = "the requested version is active, but the database has not confirmed the change, so \
        a failover may undo it; check the plugin's version once the database is reachable";
    Err((Code::CommitUnknown, text.to_owned()))
}

/// Sends the result of a rollback or promotion, unless the caller has stopped waiting.
fn reply(answer: Answer<Result<String, ApiError>>, result: Result<super::Digest, (Code, String)>) {
    let result = result.map(|digest| digest.to_string());
    let _ = answer.send(result.map_err(|(code, text)| {
        // Some messages already end with their code.
        match Code::split(&text) {
            (_, Some(_)) => ApiError::verbatim(code, text),
            (_, None) => ApiError::new(code, text),
        }
    }));
}

#[cfg(test)]
#[path = "directory_tests.rs"]
mod tests;
