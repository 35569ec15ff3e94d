//! Implements [`TaskHost`] with the sandbox: starts a session's task on the executor threads if its
//! component is loaded.
//!
//! The manager decides what runs, whether there is capacity, and what happens to the messages.

use std::collections::{BTreeSet, HashMap};
use std::num::NonZeroUsize;
use std::sync::Arc;

use oncue_manager::contract::task::TaskId;
use oncue_manager::tasks::{StartError, TaskHost, TaskSession};
use parking_lot::RwLock;

use crate::engine::{Loaded, Sandbox};
use crate::error::PluginError;
use crate::network::Network;
use crate::pool::worker_count;
use crate::profile::Profiler;
use crate::secrets::{Secrets, TaskSecrets};
use crate::task;
use crate::worker::Workers;

/// A map of the loaded WebAssembly components, keyed by digest. Clones share the same map.
///
/// Entries are added and removed as the files in the plugins directory change. A running task keeps
/// the component that it started with.
#[derive(Clone, Debug, Default)]
pub struct Components(Arc<RwLock<HashMap<String, Arc<Loaded>>>>);

impl Components {
    /// Adds a version, replacing any version with the same digest and therefore the same code.
    pub fn insert(&self, digest: String, loaded: Arc<Loaded>) {
        self.0.write().insert(digest, loaded);
    }

    /// Removes a version. Running tasks keep using it.
    pub fn remove(&self, digest: &str) -> Option<Arc<Loaded>> {
        self.0.write().remove(digest)
    }

    /// Returns the version with the given digest.
    #[must_use]
    pub fn get(&self, digest: &str) -> Option<Arc<Loaded>> {
        self.0.read().get(digest).cloned()
    }

    /// Returns the number of loaded versions.
    #[must_use]
    pub fn len(&self) -> usize {
        self.0.read().len()
    }

    /// Returns whether no components are loaded.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

/// Runs tasks in the sandbox. Dropping it aborts the running tasks, so stop the manager first.
pub struct WasmTaskHost {
    sandbox: Sandbox,
    components: Components,
    workers: Workers,
    secrets: Secrets,
    network: Arc<Network>,
}

impl std::fmt::Debug for WasmTaskHost {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("WasmTaskHost")
            .field("components", &self.components.len())
            .field("tasks", &self.workers.live())
            .finish_non_exhaustive()
    }
}

impl WasmTaskHost {
    /// Starts `workers` executor threads, or one for each core if `workers` is `None`.
    ///
    /// # Errors
    /// [`PluginError::Io`] if a thread cannot be started.
    pub fn new(
        sandbox: Sandbox,
        components: Components,
        workers: Option<NonZeroUsize>,
    ) -> Result<Self, PluginError> {
        let workers = Workers::start(sandbox.clone(), worker_count(workers)).map_err(|error| {
            PluginError::Io(format!("cannot start the executor threads: {error}"))
        })?;
        Ok(Self {
            sandbox,
            components,
            workers,
            secrets: Secrets::new(None),
            network: Arc::default(),
        })
    }

    /// Sets the source from which the secrets of plugins are read.
    #[must_use]
    pub fn with_secrets(mut self, secrets: Secrets) -> Self {
        self.secrets = secrets;
        self
    }

    /// Sets the network through which handlers connect to the servers that they are allowed to
    /// reach.
    #[must_use]
    pub fn with_network(mut self, network: Network) -> Self {
        self.workers.lingering = network.lingering.clone();
        self.network = Arc::new(network);
        self
    }

    /// Profiles every instance that is created from now on, which makes handlers much slower.
    #[must_use]
    pub fn start_profiling(&self) -> Profiler {
        self.sandbox.start_profiling()
    }

    /// Returns the number of tasks that have started and not yet ended.
    #[must_use]
    pub fn tasks(&self) -> usize {
        self.workers.live()
    }
}

impl TaskHost for WasmTaskHost {
    fn workers(&self) -> usize {
        self.workers.count()
    }

    fn instances(&self) -> Option<u32> {
        Some(self.sandbox.limits().slots)
    }

    fn waiting(&self) -> BTreeSet<TaskId> {
        self.workers.waiting()
    }

    fn is_same_secret_file(&self, one: &str, other: &str) -> bool {
        self.secrets.share_a_file(one, other)
    }

    fn start(&self, session: Arc<TaskSession>) -> Result<(), StartError> {
        let component = &session.spec().component;
        let Some(loaded) = self.components.get(&component.digest) else {
            let (plugin, digest) = (&component.plugin, &component.digest);
            return Err(StartError(format!(
                "plugin \"{plugin}\" version {digest} is not loaded; wait for its compilation or \
                deploy it again [start-failed]"
            )));
        };
        if loaded.bound(component.style).is_none() {
            return Err(StartError(format!(
                "plugin \"{}\" does not export the kind of handler that its manifest asks for \
                 (style = \"{}\"); set style = \"auto\" to detect the kind from the plugin's \
                 exports [start-failed]",
                component.plugin, component.style
            )));
        }
        let names = &session.spec().attributes.grants.secrets;
        let given = match session.sent_secrets() {
            Some(sent) => TaskSecrets::new(sent.to_vec()),
            None if session.is_replay() => TaskSecrets::placeholders(names),
            None => self
                .secrets
                .resolve(names)
                .map_err(|error| StartError(error.to_string()))?,
        };
        let given = Arc::new(given);
        let grants = &session.spec().attributes.grants;
        let is_offline = grants.http.is_empty() && grants.sockets.is_empty();
        let network = (!is_offline).then(|| Arc::clone(&self.network));
        let next = session.next_version();
        let next = next.and_then(|next| self.components.get(&next.digest));
        let (sandbox, id) = (self.sandbox.clone(), session.spec().id);
        self.workers.spawn(id, |meter| {
            task::run(sandbox, loaded, next, session, given, network, meter)
        });
        Ok(())
    }
}
