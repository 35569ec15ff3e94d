//! The main thread of a plugins directory. It scans, hands checks to the compile threads, runs the
//! manager's commands and publishes the results.
//!
//! File system events only trigger scans, and only scans determine the state. The thread receives
//! its events through one bounded channel, and never waits for a compilation.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::SyncSender;

use oncue_core::code::Code;
use oncue_core::definition::Origin;
use oncue_core::names::PluginName;
use oncue_manager::contract::command::Answer;
use oncue_manager::contract::plugin::{Loading, PluginCommand, Scanned};
use oncue_manager::{ApiError, Handle};
use parking_lot::{Condvar, Mutex};
use serde::de::DeserializeOwned;
use tokio::sync::{mpsc, watch};
use tracing::{info, warn};

use super::archive::{Record, Source};
use super::bounds::SLOW_FILE;
use super::bridge;
use super::catalog::{
    CheckError, CheckJob, Passed, ServingState, StoredFiles, StoredOutputs, Update,
};
use super::compile::Cancelled;
use super::config::PluginDirectoryConfig;
use super::reconciler::Reconciler;
use super::refusal::Refusal;
use super::schedule::Schedule;
use super::shared::{SYNC_TIMEOUT, SharedPlugins};
use crate::host::Components;

/// The number of process definitions to read at a time, so that the scheduler is not held up.
const PROCESS_PAGE: usize = 32;

/// An event for the thread that scans the plugins directory and coordinates loading.
pub(crate) enum Event {
    /// A file may have changed, so the directory should be scanned.
    Hint,
    /// A compile thread has finished checking a version.
    Done(Box<CheckJob>, Result<Passed, CheckError>),
    Stop,
}

/// Signals that the initial loading of the plugins directory has finished.
#[derive(Default)]
pub(super) struct IdleSignal {
    pub(super) reached: Mutex<bool>,
    pub(super) changed: Condvar,
}

/// The state of the thread that scans the plugins directory and hands new plugin versions to the
/// compile threads.
pub(super) struct Thread {
    pub(super) events: mpsc::Receiver<Event>,
    pub(super) commands: mpsc::Receiver<PluginCommand>,
    pub(super) jobs: SyncSender<(CheckJob, Source)>,
    /// The number of compile threads that have no job.
    pub(super) idle: usize,
    pub(super) idle_signal: Arc<IdleSignal>,
    /// The shutdown flag. A flag is used because the event channel may be too full for a stop
    /// event.
    pub(super) stopping: Cancelled,
    /// Whether this thread has reported to the queue manager that the first scan of the plugins
    /// directory is complete.
    pub(super) is_read: bool,
    /// A watch channel that reports which plugins are still loading. Updates are skipped while the
    /// channel has no receivers.
    pub(super) loading: watch::Sender<Loading>,
    pub(super) shared: Option<Arc<SharedPlugins>>,
}

/// The reason why the main thread woke up.
enum Wake {
    Event(Option<Event>),
    Command(Option<PluginCommand>),
    Time,
}

impl Thread {
    pub(super) async fn run_term(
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
        let publish = async |update: Update| publish(handle, &config, update).await;
        let unload = Box::new(move |digest: &super::Digest| {
            components.remove(digest.as_str());
        });
        let (defined, outputs, files) = stored_definitions(handle).await;
        let mut reconciler = Reconciler::new(
            config.directory.clone(),
            config.data.join(super::archive::FOLDER),
            config.settle,
            config.capacity,
            publish,
            unload,
        )
        .with_keys(config.keys.clone())
        .with_stored_pins(parse_rows(handle.plugins().pins(), "version pin"))
        .with_defined(defined)
        .with_shared(config.shared.clone());
        reconciler.adopt_outputs(outputs).await;
        reconciler.adopt_removed(parse_rows(handle.plugins().removed(), "removal record"));
        reconciler.adopt_files(files).await;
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
                    save_removed(handle, reconciler.removed_records()).await;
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

    async fn handle_command<T: AsyncFnMut(Update) -> Result<(), Refusal>>(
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
                let _ = answer.send(Scanned {
                    loading: self.loading.subscribe(),
                    error: reconciler.scan_error(),
                });
            }
        }
    }

    /// Scans the directory, and notifies the manager once the initial scan is complete.
    async fn scan<T: AsyncFnMut(Update) -> Result<(), Refusal>>(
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
        save_removed(handle, reconciler.removed_records()).await;
        handle.plugins().set_ignored_files(reconciler.ignored());
        // Do not wait for a slow writer. Its plugin is published when the file is complete.
        if !self.is_read && (reconciler.has_settled() || schedule.now() >= SLOW_FILE) {
            self.is_read = true;
            // This fails only if the manager has stopped.
            let _ = handle.plugins().mark_read().await;
        }
    }

    /// Hands queued plugin versions to idle compile threads, which load and smoke-test them.
    fn dispatch<T: AsyncFnMut(Update) -> Result<(), Refusal>>(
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

/// Sends a change in a plugin's state to the queue manager.
///
/// First records in the message store whether the plugin is rolled back or in a gradual rollout, so
/// that backups include that state.
async fn publish(
    handle: &Handle,
    config: &PluginDirectoryConfig,
    update: Update,
) -> Result<(), Refusal> {
    let pin = update.pin.as_ref();
    let pin = pin.map(|pin| serde_json::to_vec(pin).expect("a pin is plain data"));
    handle
        .plugins()
        .set_pin(&update.plugin, pin.map(Into::into));
    // Hosts detect lost commits only in the log, and shared plugin files are not in the log. A
    // database that loses the files also loses this later entry.
    if config.shared.is_some() && !update.is_interim && update.state != ServingState::Compiling {
        handle.plugins().touch_pin(&update.plugin);
    }
    if let Err(error) = handle.plugins().save_pins().await {
        warn!(%error, "a plugin change could not be saved in the store. The host is retrying. \
                       Backups taken in the meantime may miss the plugin's latest rollback or \
                       rollout");
    }
    let changed = handle
        .plugins()
        .update(bridge::update(&config.directory, &update));
    changed.await.map_err(|refusal| match refusal.code {
        Some(_) => Refusal::verbatim(refusal.message),
        None => Refusal::from(refusal.message),
    })
}

/// Saves the records of removed plugins in the store, so that backups include them. Deletes every
/// stored record that is not in `records`.
async fn save_removed(handle: &Handle, records: impl Iterator<Item = (&PluginName, Record)>) {
    let rows = records.map(|(plugin, record)| {
        let bytes = serde_json::to_vec(&record).expect("a record is plain data");
        (plugin.clone(), bytes.into())
    });
    let is_changed = handle.plugins().set_removed(&rows.collect());
    if is_changed && let Err(error) = handle.plugins().save_pins().await {
        warn!(%error, "the records of removed plugins could not be saved in the store. The host is \
                       retrying. Backups taken in the meantime may miss a plugin's removal");
    }
}

/// Parses one stored JSON record per plugin. `kind` names an unreadable record in the warning.
fn parse_rows<T: DeserializeOwned>(
    rows: BTreeMap<PluginName, impl AsRef<[u8]>>,
    kind: &str,
) -> BTreeMap<PluginName, T> {
    let mut parsed = BTreeMap::new();
    for (plugin, bytes) in rows {
        match serde_json::from_slice(bytes.as_ref()) {
            Ok(row) => drop(parsed.insert(plugin, row)),
            Err(error) => {
                warn!(%plugin, %error, "ignoring the plugin's saved {kind}. The record in the \
                    store cannot be read")
            }
        }
    }
    parsed
}

/// Reads from the message store the plugin names that have definitions, each plugin's output
/// queue, and each queue's component file. Only output queues that a manifest set are included.
///
/// Call this before sending any plugin update to the queue manager, because an update overwrites
/// the stored setting.
async fn stored_definitions(handle: &Handle) -> (BTreeSet<PluginName>, StoredOutputs, StoredFiles) {
    let (mut defined, mut files) = (BTreeSet::new(), StoredFiles::new());
    let (mut stored, mut after) = (StoredOutputs::new(), None);
    loop {
        // This fails only if the manager has stopped.
        let page = handle.processes().list(after, PROCESS_PAGE).await;
        let page = page.unwrap_or_default();
        for process in &page {
            // A file without a readable manifest would also redefine the queue of its own name.
            let queues = process.queues.iter().map(|queue| queue.as_str());
            let names = queues.chain([process.name.as_str()]);
            defined.extend(names.filter_map(|name| PluginName::new(name).ok()));
            if let Ok(plugin) = PluginName::new(process.name.as_str()) {
                let owner = (plugin, process.attributes.component_for(&process.name));
                for queue in &process.queues {
                    // An operator may have bound a queue that another plugin's manifest lists.
                    if let Ok(view) = handle.queues().get(queue.clone()).await
                        && view.origins.get("process") == Some(&Origin::Manifest)
                    {
                        files.insert(queue.clone(), owner.clone());
                    }
                }
            }
            if let Some(output) = &process.attributes.output
                && process.origins.get("output") == Some(&Origin::Manifest)
                && !process.queues.is_empty()
                && let Ok(plugin) = PluginName::new(process.name.as_str())
            {
                let served = process.queues.iter().cloned();
                stored.insert(plugin, served.map(|it| (it, output.clone())).collect());
            }
        }
        let Some(last) = page.get(PROCESS_PAGE - 1) else {
            return (defined, stored, files);
        };
        after = Some(last.name.clone());
    }
}

/// Returns the operator's override of the plugin's `rollout.share`, if any. That attribute is the
/// percentage of messages that a new version gets during a rollout.
///
/// Returns `Some(0)` if rollouts are disabled on this host.
///
/// # Errors
/// Fails if the queue manager is unreachable. The new version must not start in that case, because
/// its percentage is unknown.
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
        Err(error) => return Err(CheckError::Host(Refusal::verbatim(error.message))),
    };
    let is_operators = process.origins.get("rollout.share") == Some(&Origin::Operator);
    Ok(is_operators.then_some(process.attributes.rollout.share))
}

/// Waits until a switch to another plugin version (a rollback or promotion) is saved in the shared
/// database, so that it survives a failover. Then returns `result`, the result of the switch.
///
/// Returns an error if the database does not confirm in time. Does not wait if the switch failed or
/// `shared` is `None`.
fn stored<T>(
    shared: Option<&SharedPlugins>,
    result: Result<T, (Code, Refusal)>,
) -> Result<T, (Code, Refusal)> {
    if result.is_err() || shared.is_none_or(|shared| shared.catch_up(SYNC_TIMEOUT)) {
        return result;
    }
    let text = "the requested version is active, but the database has not confirmed the change. A \
                failover may undo the change; check the plugin's version once the database is \
                reachable";
    Err((Code::CommitUnknown, text.to_owned().into()))
}

/// Sends the result of a rollback or promotion, unless the caller has stopped waiting.
fn reply(answer: Answer<Result<String, ApiError>>, result: Result<super::Digest, (Code, Refusal)>) {
    let result = result.map(|digest| digest.to_string());
    let _ = answer
        .send(result.map_err(|(code, refusal)| {
            ApiError::verbatim(code, refusal.or_code(code).to_string())
        }));
}
