//! Runs a queue manager with the real sandbox inside the benchmark's process.
//!
//! [`start`] serves the echo sample with the settings that most scenarios use. Use [`Setup`] for
//! other samples, other settings or another number of worker threads.

use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use bytes::Bytes;
use oncue_core::admission::Resources;
use oncue_core::definition::{ProcessPatch, QueuePatch};
use oncue_core::names::{PluginName, QueueName};
use oncue_manager::contract::plugin::{PluginDefinitions, PluginState, PluginUpdate};
use oncue_manager::contract::port::{PutOptions, PutRequest};
use oncue_manager::contract::probe::Probe;
use oncue_manager::contract::task::ComponentVersion;
use oncue_manager::scheduler::retention::Retention;
use oncue_manager::{Handle, ManagerConfig, QueueManager, SystemClock};
use oncue_runtime::engine::{compile, pools};
use oncue_runtime::{Components, Loaded, Sandbox, SandboxConfig, WasmTaskHost};
use oncue_store::Store;
use oncue_store::embedded::{EmbeddedOptions, EmbeddedStore};
use oncue_store::memory::MemoryStore;

/// The timeout for a manager's shutdown.
pub(crate) const END: Duration = Duration::from_secs(5);

/// The memory store's capacity in bytes, which is large enough never to limit a run.
const MEMORY: u64 = 4 << 30;

/// An attribute's name and value.
pub(crate) type Flag = (&'static str, &'static str);

/// A plugin and the queue of the same name that it serves.
#[derive(Clone)]
pub(crate) struct Serving {
    pub(crate) name: &'static str,
    pub(crate) loaded: Arc<Loaded>,
    /// Attributes of the process definition.
    pub(crate) process: Vec<Flag>,
    /// Attributes of the queue.
    pub(crate) queue: Vec<Flag>,
}

/// The configuration of an in-process queue manager.
#[derive(Clone)]
pub(crate) struct Setup {
    pub(crate) persistent: bool,
    /// The number of worker threads. The default is one per core.
    pub(crate) workers: Option<NonZeroUsize>,
    pub(crate) serving: Vec<Serving>,
    /// The output queues, which have no handler.
    pub(crate) outputs: Vec<&'static str>,
    pub(crate) probe: Option<Arc<dyn Probe>>,
    /// The size limit for retained task records, in bytes. `None` uses the host's default.
    pub(crate) records: Option<u64>,
}

impl Setup {
    /// Returns a setup in which the echo sample serves `echo` and puts to `echo.out`.
    pub(crate) fn echo(echo: &Arc<Loaded>, persistent: bool) -> Self {
        let serving = Serving {
            name: "echo",
            loaded: Arc::clone(echo),
            process: vec![("grants.put", "echo.out")],
            queue: vec![("max-tasks", "4")],
        };
        Self {
            persistent,
            workers: None,
            serving: vec![serving],
            outputs: vec!["echo.out"],
            probe: None,
            records: None,
        }
    }
}

/// Creates a sandbox for `slots` instances, with the same pool layout as a host.
pub(crate) fn sandbox(slots: u32) -> anyhow::Result<Sandbox> {
    Ok(Sandbox::new(SandboxConfig {
        slots: Some(slots),
        pools: pools(None),
    })?)
}

/// Compiles and loads the echo sample.
pub(crate) fn load_echo(sandbox: &Sandbox) -> anyhow::Result<Arc<Loaded>> {
    load(sandbox, oncue_artifacts::ECHO)
}

/// Compiles and loads the component at the path `sample`.
pub(crate) fn load(sandbox: &Sandbox, sample: &str) -> anyhow::Result<Arc<Loaded>> {
    let component = std::fs::read(sample).with_context(|| format!("read sample {sample}"))?;
    let file = tempfile::NamedTempFile::new()?;
    std::fs::write(file.path(), compile(&component)?)?;
    Ok(Arc::new(sandbox.load(file.path())?))
}

/// Creates a temporary directory on the disk under test, inside `ONCUE_BENCH_DIR` or else the
/// build's target folder.
pub(crate) fn directory() -> anyhow::Result<tempfile::TempDir> {
    let place = match std::env::var_os("ONCUE_BENCH_DIR") {
        Some(named) => PathBuf::from(named),
        None => {
            let program = std::env::current_exe()?;
            program.parent().unwrap_or(Path::new(".")).to_owned()
        }
    };
    let folder = tempfile::Builder::new().prefix("bench-").tempdir_in(&place);
    folder.with_context(|| format!("make a folder in {}", place.display()))
}

/// Creates an empty in-memory store.
pub(crate) fn memory() -> Arc<dyn Store> {
    Arc::new(MemoryStore::new(1, MEMORY))
}

/// Creates an embedded store in the subdirectory `name` of `directory`.
pub(crate) fn embedded(directory: &Path, name: &str) -> anyhow::Result<Arc<dyn Store>> {
    let store = EmbeddedStore::open(&directory.join(name), EmbeddedOptions::default())?;
    Ok(Arc::new(store))
}

/// Starts a manager on `store` that copies messages from `echo` to `echo.out`.
pub(crate) async fn start(
    store: Arc<dyn Store>,
    sandbox: &Sandbox,
    echo: &Arc<Loaded>,
    persistent: bool,
) -> anyhow::Result<QueueManager> {
    start_with(store, sandbox, &Setup::echo(echo, persistent)).await
}

/// Starts a manager on `store` with the given setup.
pub(crate) async fn start_with(
    store: Arc<dyn Store>,
    sandbox: &Sandbox,
    setup: &Setup,
) -> anyhow::Result<QueueManager> {
    let components = Components::default();
    for serving in &setup.serving {
        // The plugin's name is unique, so it can serve as the component's digest.
        components.insert(serving.name.to_owned(), Arc::clone(&serving.loaded));
    }
    let tasks = WasmTaskHost::new(sandbox.clone(), components, setup.workers)?;
    let clock = Arc::new(SystemClock);
    let usual = Retention::default();
    let config = ManagerConfig {
        capacity: Resources {
            slots: sandbox.limits().slots,
            ..ManagerConfig::default().capacity
        },
        probe: setup.probe.clone(),
        retention: Retention {
            bytes: setup.records.unwrap_or(usual.bytes),
            ..usual
        },
        ..ManagerConfig::default()
    };
    // Starting blocks on the disk, which is not allowed on an async runtime thread.
    let begin = move || QueueManager::start(config, store, clock, Arc::new(tasks));
    let manager = tokio::task::spawn_blocking(begin).await??;
    let handle = manager.handle();
    for output in &setup.outputs {
        let patch = queue_patch(setup, &[("trigger", "none")])?;
        handle.queues().define(name(output), patch).await?;
    }
    for serving in &setup.serving {
        let update = update(setup, serving)?;
        handle.plugins().update(update).await?;
    }
    Ok(manager)
}

/// Returns the queue attributes for `setup`, extended by `more`.
pub(crate) fn queue_patch(setup: &Setup, more: &[Flag]) -> anyhow::Result<QueuePatch> {
    let persistence = if setup.persistent {
        "persistent"
    } else {
        "non-persistent"
    };
    let mut flags = vec![
        ("default-persistence".to_owned(), persistence.to_owned()),
        ("max-depth".to_owned(), "100000000".to_owned()),
    ];
    flags.extend(more.iter().map(owned));
    QueuePatch::parse_flags(&flags).map_err(|faults| anyhow::anyhow!("{faults:?}"))
}

fn owned((name, value): &Flag) -> (String, String) {
    ((*name).to_owned(), (*value).to_owned())
}

fn update(setup: &Setup, serving: &Serving) -> anyhow::Result<PluginUpdate> {
    let plugin = PluginName::new(serving.name)?;
    let flags: Vec<_> = serving.process.iter().map(owned).collect();
    let process = ProcessPatch::parse_flags(&flags).map_err(|f| anyhow::anyhow!("{f:?}"))?;
    let queue = queue_patch(setup, &serving.queue)?;
    let version = ComponentVersion {
        plugin: plugin.clone(),
        digest: serving.name.to_owned(),
        style: serving.loaded.style(),
    };
    Ok(PluginUpdate {
        name: plugin,
        file: format!("{}.wasm", serving.name),
        state: PluginState::Ready(version),
        definitions: Some(PluginDefinitions {
            routing: Default::default(),
            process,
            queues: vec![(name(serving.name), queue)],
        }),
        previous: Vec::new(),
        facts: Vec::new(),
    })
}

/// Puts `count` messages of `length` bytes from `producers` concurrent producers, each of which
/// waits for every put to complete.
pub(crate) async fn put_all(
    handle: &Handle,
    queue: &str,
    count: usize,
    length: usize,
    producers: usize,
) -> anyhow::Result<()> {
    let body = Bytes::from(vec![b'x'; length]);
    let mut running = Vec::new();
    for producer in 0..producers {
        let (handle, body, queue) = (handle.clone(), body.clone(), name(queue));
        let share = count / producers + usize::from(producer < count % producers);
        running.push(tokio::spawn(async move {
            for _ in 0..share {
                let (queue, body) = (queue.clone(), body.clone());
                let put = PutRequest {
                    queue,
                    body,
                    options: PutOptions::default(),
                };
                handle.put(vec![put], None).await?;
            }
            anyhow::Ok(())
        }));
    }
    for producer in running {
        producer.await??;
    }
    Ok(())
}

/// Waits until a queue holds `depth` messages.
pub(crate) async fn wait_for(handle: &Handle, queue: &str, depth: u64) -> anyhow::Result<()> {
    while handle.queues().get(name(queue)).await?.depth < depth {
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    Ok(())
}

/// Checks that each message had exactly one effect: the input queue is empty, the output queue has
/// one message per put, and there are no dead letters.
pub(crate) async fn check_done(
    handle: &Handle,
    queue: &str,
    output: &str,
    put: u64,
) -> anyhow::Result<()> {
    // The last task commits before it ends, so the depths are already final.
    let left = handle.queues().get(name(queue)).await?.depth;
    let out = handle.queues().get(name(output)).await?.depth;
    let dead = handle.status().await?.dead_letters;
    anyhow::ensure!(
        left == 0 && out == put && dead == 0,
        "{put} messages were put to {queue}: {out} are in {output}, {left} are left, {dead} are \
         dead letters"
    );
    Ok(())
}

pub(crate) fn name(queue: &str) -> QueueName {
    QueueName::new(queue).expect("a queue's name")
}
