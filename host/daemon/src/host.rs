//! Starts and stops the core of a host: the store, task threads, queue manager and plugin watcher.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use oncue_core::admission::Demand;
use oncue_core::code::Code;
use oncue_databases::PostgresDatabases;
use oncue_manager::observe::traces::TraceConfig;
use oncue_manager::scheduler::retention::Retention;
use oncue_manager::{Handle, ManagerConfig, QueueManager, SystemClock};
use oncue_postgres::Postgres;
use oncue_runtime::plugin::{
    Capacity, CompileCommand, Compiler, PluginDirectory, PluginDirectoryConfig, PluginKeys,
};
use oncue_runtime::{Components, HostFiles, SandboxLimits, Secrets, WasmTaskHost};
use oncue_service::Doctor;
use oncue_store::Store;
use oncue_store::embedded::{EmbeddedOptions, EmbeddedStore, OpenError};
use oncue_store::memory::MemoryStore;
use oncue_terminal::exit::{Exit, Failure};
use tokio::runtime::Runtime;

use super::capacity::{TaskRuntime, workers};
use super::home::{self, Home, IN_FLIGHT_FILE};
use super::{for_workers, machine, peers, put_back, store_ids};
use crate::config::Config;
use crate::doctor;

/// Opens the local store. Fails if another host is using the same directory.
fn open_store(config: &Config, home: &Home) -> Result<Arc<dyn Store>, Failure> {
    if config.is_on("volatile") {
        if home.data.join(home::STORE).exists() || home.data.join(home::COPY).exists() {
            tracing::warn!(
                "this host ignores the store in data directory \"{directory}\", because \
                 \"volatile\" is on. It starts with empty queues, and loses all new messages when \
                 it stops. To use the store, restart without --volatile",
                directory = home.data.display()
            );
        } else {
            tracing::info!("\"volatile\" is on, so this host loses all messages when it stops");
        }
        let memory = machine::memory_capacity();
        return Ok(Arc::new(MemoryStore::new(fastrand::u32(..), memory)));
    }
    for warning in store_ids::loss_check_warnings(&home.data) {
        tracing::warn!("{warning}");
    }
    let mut options = store_ids::with_loss_checks(&home.data, store_options(config));
    let is_put_back = put_back::detect(&home.data);
    options.is_put_back = is_put_back;
    let opened = EmbeddedStore::open(&home::store_path(&home.data)?, options);
    let store = opened.map_err(open_failure)?;
    if is_put_back {
        tracing::warn!(
            "the data directory was replaced by a copy, such as one made with cp, rsync or tar. \
             Any changes made after the copy was taken are lost. Other queue managers may have \
             seen those changes, so every outgoing channel waits until you run \"oncue channel \
             reset\". Incoming channels do not wait, and an idle one does not detect missing \
             messages. Run \"oncue channel ping NAME\" on each sending queue manager, where NAME \
             is the name of this queue manager"
        );
    }
    if let Some(warning) = put_back::copy_elsewhere_warning(&home.data) {
        tracing::warn!("{warning}");
    }
    put_back::record(&home.data);
    let origin = store.next_id().origin;
    store_ids::record(&home.data, origin);
    crate::shared::note_local_store(&home.data, origin);
    Ok(Arc::new(store))
}

pub(super) fn store_options(config: &Config) -> EmbeddedOptions {
    let defaults = EmbeddedOptions::default();
    EmbeddedOptions {
        accept_loss: config.is_on("accept-loss"),
        randomizes_counters: true,
        reserve_bytes: config
            .number("store-reserve")
            .unwrap_or(defaults.reserve_bytes),
        ballast_bytes: config
            .number("store-ballast")
            .unwrap_or(defaults.ballast_bytes),
        layer_bytes: config
            .number("store-log")
            .map_or(defaults.layer_bytes, EmbeddedOptions::layer_of),
        ..defaults
    }
}

pub(super) fn open_failure(error: OpenError) -> Failure {
    let exit = match &error {
        OpenError::InUse { .. } => Exit::of_code(Code::StoreInUse),
        _ => Exit::Failed,
    };
    Failure::new(exit, error.to_string())
}

/// The components of a running host, except its listener.
pub struct Host {
    manager: QueueManager,
    limits: SandboxLimits,
    plugins: PluginDirectory,
    /// Present only if the host has a durable local store.
    renewer: Option<put_back::Renewer>,
}

impl Host {
    /// Returns a handle to the host's queue manager.
    pub fn handle(&self) -> Handle {
        self.manager.handle()
    }

    /// Returns the checker that runs the `oncue doctor` checks inside this host.
    pub(crate) fn doctor(&self, config: &Config) -> Doctor {
        let member = self.handle().member().cloned();
        doctor::within(config.clone(), self.limits, Some(self.handle()), member)
    }
}

/// Starts all of a host's components except the listener. If `starts_paused` is true, the host is
/// paused before it can start any work.
///
/// # Errors
/// Fails if the store cannot be opened or a component cannot be started.
pub fn start_host(
    config: &Config,
    home: &Home,
    io: &Runtime,
    traces: Option<TraceConfig>,
    starts_paused: bool,
) -> Result<Host, Failure> {
    let store = open_store(config, home)?;
    let renewer = (!config.is_on("volatile"))
        .then(|| put_back::Renewer::start(&home.data))
        .transpose()
        .context("cannot start the thread that renews the file \"store-place\"")?;
    let runtime = TaskRuntime::make(config, home)?;
    let given = ManagerConfig {
        traces,
        starts_paused,
        channel_link: Some(Arc::new(peers::of(config, io.handle().clone()))),
        ..ManagerConfig::default()
    };
    let host = start_on(config, home, &runtime, store, given)?;
    Ok(Host { renewer, ..host })
}

/// Returns the [`Secrets`] from which handlers' secrets are read. It refuses to read the files that
/// hold the host's own credentials, such as its TLS key.
pub(super) fn handler_secrets(config: &Config) -> Secrets {
    let path = |setting: &str| config.optional(setting).map(PathBuf::from);
    let mut named = Vec::from_iter(path("tls-key").map(|file| ("tls-key", file)));
    // A host with an invalid URL does not start.
    if let Some(url) = config.optional("store")
        && let Ok(store) = Postgres::new(url, config.duration("store-lease"))
    {
        let files = store.credential_files().into_iter();
        named.extend(files.map(|file| ("store", file)));
    }
    Secrets::new(path("secrets-dir")).without(HostFiles {
        named,
        client_certs: path("handler-client-certs"),
    })
}

/// Starts a host on a store that is already open.
///
/// `given` supplies the base options for the queue manager. Options derived from `config` override
/// them.
pub(super) fn start_on(
    config: &Config,
    home: &Home,
    runtime: &TaskRuntime,
    store: Arc<dyn Store>,
    given: ManagerConfig,
) -> Result<Host, Failure> {
    let (sandbox, capacity) = (&runtime.sandbox, runtime.capacity);
    let components = Components::default();
    let secrets = Secrets::new(config.optional("secrets-dir").map(PathBuf::from));
    let tasks = WasmTaskHost::new(sandbox.clone(), components.clone(), workers(config))
        .context("cannot start the threads that run tasks")?
        .with_network(runtime.network.clone())
        .with_secrets(handler_secrets(config));
    let directories = secrets.directories().to_vec();
    let passwords = move |name: &str| secrets.find(name).map_err(|error| error.0);
    let pools = PostgresDatabases::new(Arc::new(passwords)).with_secret_directories(directories);
    let is_volatile = config.is_on("volatile");
    let manager_config = ManagerConfig {
        name: config.text("name").to_owned(),
        build: crate::build::view(),
        capacity,
        in_flight: (!is_volatile).then(|| home.data.join(IN_FLIGHT_FILE)),
        headroom: Some(Box::new(machine::headroom())),
        worker_timeout: for_workers::timeout(config)?,
        retention: retention(config),
        keeps_expired_dead_letters: config.text("expired-dead-letters") == "keep",
        awaits_plugins: true,
        is_volatile,
        labels: config.labels(),
        ignores_runs_on: home.is_dev,
        databases: Some(Arc::new(pools)),
        ..given
    };
    let mut manager = QueueManager::start(
        manager_config,
        store,
        Arc::new(SystemClock),
        Arc::new(tasks),
    )
    .map_err(|error| Failure::new(Exit::of_code(error.code), error.message))?;
    let directory = plugin_directory(config, home, runtime)?;
    let commands = manager
        .take_plugin_commands()
        .expect("they are taken once, here");
    let plugins =
        PluginDirectory::start(directory, sandbox, &components, manager.handle(), commands)
            .map_err(|error| Failure::new(Exit::of_code(error.code()), error.to_string()))?;
    Ok(Host {
        manager,
        limits: sandbox.limits(),
        plugins,
        renewer: None,
    })
}

/// Returns the configured retention limits for task records.
fn retention(config: &Config) -> Retention {
    let defaults = Retention::default();
    let age = config.duration("task-records-age").as_millis();
    Retention {
        bytes: config.number("task-records").unwrap_or(defaults.bytes),
        age: u64::try_from(age).unwrap_or(u64::MAX),
    }
}

/// Returns the public keys that plugins must be signed with.
///
/// # Errors
/// Returns a usage error if the `plugin-keys` setting is given but contains no valid key.
pub fn plugin_keys(config: &Config) -> Result<PluginKeys, Failure> {
    let Some(setting) = config.optional("plugin-keys") else {
        return Ok(PluginKeys::default());
    };
    PluginKeys::parse(setting).map_err(|fact| {
        let message = format!("setting \"plugin-keys\": {fact}");
        Failure::coded(Code::InvalidConfiguration, message)
    })
}

pub(super) fn plugin_directory(
    config: &Config,
    home: &Home,
    runtime: &TaskRuntime,
) -> Result<PluginDirectoryConfig, Failure> {
    let command = CompileCommand::this_binary()
        .context("cannot find this executable, which is needed to compile plugins")?;
    let limits = Capacity {
        total: Demand {
            memory: runtime.capacity.memory,
            fuel: runtime.capacity.fuel,
        },
        table_elements: runtime.sandbox.limits().max_table_elements,
    };
    let usual = PluginDirectoryConfig::new(
        home.plugins.clone(),
        home.data.clone(),
        Compiler::Child(command),
        limits,
    );
    Ok(PluginDirectoryConfig {
        settle: config.duration("plugin-settle"),
        rescan: config.duration("plugin-rescan"),
        keys: plugin_keys(config)?,
        rollouts: !home.is_dev,
        shared: runtime.plugins.clone(),
        ..usual
    })
}

/// Shuts down the plugin watcher, the tasks and the store, in that order.
pub async fn end_host(host: Host, deadline: Duration) {
    let plugins = host.plugins;
    // The shutdown blocks while it joins threads that may be waiting for a compilation to stop.
    if tokio::task::spawn_blocking(move || plugins.shutdown())
        .await
        .is_err()
    {
        tracing::error!(
            "the watcher of the plugins directory did not stop cleanly; the shutdown \
            continues"
        );
    }
    if host.manager.shutdown(deadline).await {
        tracing::info!("stopped; all tasks finished");
    } else {
        tracing::warn!(
            "stopped; tasks were aborted at the shutdown deadline, and their messages were \
             requeued"
        );
    }
    if let Some(renewer) = host.renewer {
        // The panic hook has already reported a panic, and the store is unaffected.
        let _ = tokio::task::spawn_blocking(move || renewer.finish()).await;
    }
}
