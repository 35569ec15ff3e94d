//! Gives all hosts of a shared store the same set of plugins.
//!
//! The database has a `listing` of files by digest, and the owner serves from that listing instead
//! of its own directory. On each host, `sync` uploads changes from the `local` directory and
//! downloads changes from other hosts, and `conflict` decides which side is newer. The owner's
//! archived `versions` are copied to the followers, which `precompile` them.

pub mod checksum;
mod conflict;
mod contents;
mod listing;
mod local;
mod lost;
mod precompile;
mod sync;
#[cfg(test)]
mod tests;
mod versions;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use oncue_core::code::Code;
use oncue_core::names::PluginName;
use oncue_manager::contract::plugin::IgnoredFile;
use parking_lot::{Condvar, Mutex};

use super::compile::Cancelled;
use super::config::{self, PluginDirectoryConfig};
use super::digest::Digest;
use super::watch::Hint;
use crate::engine::Sandbox;
use crate::error::PluginError;
use contents::Contents;
pub use listing::{FileStore, NewListing};
use sync::Synchronizer;

/// The interval between two synchronisations of the directory with the database.
const POLL: Duration = Duration::from_millis(200);

/// The maximum time that a command waits for synchronisation with the database.
pub(super) const SYNC_TIMEOUT: Duration = Duration::from_secs(5);

/// A snapshot of the plugin files in the shared database. A host with a shared store loads plugins
/// from this snapshot instead of scanning its own directory.
#[derive(Debug, Default, PartialEq)]
pub(super) struct View {
    pub(super) files: BTreeMap<String, Digest>,
    /// The plugins that have a tombstone in the shared database for at least one file.
    ///
    /// Only a tombstone proves a deletion. A file can also be missing because the database was
    /// restored from backup.
    pub(super) with_removals: BTreeSet<String>,
    /// The digest of each file in the version archive, by path.
    kept: BTreeMap<String, Digest>,
    /// The plugins that have a file in this host's directory which is still being written.
    pub(super) writing: BTreeSet<PluginName>,
    /// The files in this host's plugins directory that cannot be uploaded to the shared database.
    pub(super) ignored: Vec<IgnoredFile>,
    /// The reason why this host's directory cannot be read.
    pub(super) scan_error: Option<String>,
}

#[derive(Default)]
struct State {
    /// A counter of the requests to synchronise with the database. One synchronisation pass
    /// satisfies all requests made before it began.
    asked: u64,
    answered: u64,
    terms: u64,
    /// A callback that wakes the plugin catalog when plugin files change in the shared database. It
    /// is set only while this host owns the shared store.
    catalog: Option<Hint>,
    /// Whether the local archive of plugin versions may have changed since it was last uploaded to
    /// the shared database.
    is_touched: bool,
    is_stopped: bool,
}

/// The state that a host's threads share to synchronise plugin files with the database.
pub struct SharedPlugins {
    pub(super) contents: Contents,
    /// The current snapshot of the shared plugin files. While this lock is held, the local copies
    /// of the files in the snapshot cannot be deleted.
    pub(super) view: Mutex<Arc<View>>,
    state: Mutex<State>,
    changed: Condvar,
    /// The flag that stops a standby host from precompiling plugins. It is set when this host
    /// becomes the active host or shuts down.
    cancelled: Cancelled,
}

impl std::fmt::Debug for SharedPlugins {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.contents.fmt(formatter)
    }
}

impl SharedPlugins {
    fn new(data: &std::path::Path) -> Arc<Self> {
        Arc::new(Self {
            contents: Contents::open(data.join("plugins-shared")),
            view: Mutex::default(),
            state: Mutex::default(),
            changed: Condvar::new(),
            cancelled: Cancelled::default(),
        })
    }

    /// Waits up to a few seconds until this host's plugin files have reached the database.
    pub fn wait_until_sent(&self) {
        self.settled_view();
    }

    /// Waits a few seconds at most for this host's files of `plugin` to reach the shared database.
    /// With `None`, waits for the files of all plugins.
    ///
    /// # Errors
    /// - `plugin-loading` if the upload is not confirmed in time.
    /// - `plugin-refused` if a file cannot be uploaded, for example because it is unreadable.
    pub fn check_sent(&self, plugin: Option<&str>) -> Result<(), (Code, String)> {
        let is_meant = |name: &str| plugin.is_none_or(|plugin| plugin == name);
        let is_whole = |view: &Arc<View>| !view.writing.iter().any(|it| is_meant(it.as_str()));
        let Some(view) = self.settled_view().filter(is_whole) else {
            let text = "nothing was changed. The request needs this host's latest plugin files, \
                which may not have reached the shared database yet. Try again, and see this host's \
                log if the error persists";
            return Err((Code::PluginLoading, text.to_owned()));
        };
        for IgnoredFile { file, reason } in &view.ignored {
            if listing::plugin_file(file).is_some_and(|(stem, _)| is_meant(stem)) {
                let text =
                    format!("\"{file}\" on this host cannot be shared with other hosts: {reason}");
                return Err((Code::PluginRefused, text));
            }
        }
        Ok(())
    }

    /// Synchronises with the shared database and returns a snapshot of its plugin files. Returns
    /// `None` if the database is unreachable.
    ///
    /// If local files are still being written, waits up to [`SYNC_TIMEOUT`] so that the snapshot
    /// can include them.
    fn settled_view(&self) -> Option<Arc<View>> {
        let end = Instant::now() + SYNC_TIMEOUT;
        if !self.catch_up(SYNC_TIMEOUT) {
            return None;
        }
        loop {
            let view = self.view.lock().clone();
            if view.writing.is_empty() || Instant::now() >= end || !self.pause() {
                return Some(view);
            }
        }
    }

    /// Waits until the plugin files have been synchronised with the database once. Returns false if
    /// no synchronisation succeeds within `time`.
    pub(super) fn catch_up(&self, time: Duration) -> bool {
        let ticket = self.ask();
        self.wait_for(ticket, time)
    }

    /// Waits until the plugin files have been synchronised with the database once, or until
    /// `is_given_up` returns true.
    pub(super) fn catch_up_unless(&self, is_given_up: impl Fn() -> bool) {
        let ticket = self.ask();
        while !self.wait_for(ticket, POLL) && !is_given_up() {}
    }

    fn ask(&self) -> u64 {
        let mut state = self.state.lock();
        state.asked += 1;
        state.is_touched = true;
        self.changed.notify_all();
        state.asked
    }

    fn wait_for(&self, ticket: u64, time: Duration) -> bool {
        let mut state = self.state.lock();
        let waits = |state: &mut State| state.answered < ticket;
        self.changed.wait_while_for(&mut state, waits, time);
        state.answered >= ticket
    }

    /// Waits for a state change or one poll interval. Returns false if the host is stopping.
    fn pause(&self) -> bool {
        let mut state = self.state.lock();
        if !state.is_stopped {
            self.changed.wait_for(&mut state, POLL);
        }
        !state.is_stopped
    }

    /// Prepares this host to take over the shared store. Blocks until the previous owner's plugin
    /// files and archived versions are downloaded, or until `stopping` is set.
    ///
    /// Also registers `catalog` as the callback for changes to the shared plugin files.
    pub(super) fn begin_term(&self, catalog: Hint, stopping: &AtomicBool) {
        let mut state = self.state.lock();
        state.terms += 1;
        state.catalog = Some(catalog);
        self.cancelled.store(true, Ordering::Relaxed);
        drop(state);
        self.catch_up_unless(|| stopping.load(Ordering::Relaxed));
    }

    /// Notes that this host's archive of old plugin versions may have changed. The background
    /// thread will then upload the changes to the shared database.
    pub(super) fn touch(&self) {
        self.state.lock().is_touched = true;
    }

    pub(super) fn end_term(&self) {
        // Wait only briefly, because a replaced owner cannot write and must become a follower soon.
        self.catch_up(POLL * 2);
        let mut state = self.state.lock();
        state.catalog = None;
        self.cancelled.store(state.is_stopped, Ordering::Relaxed);
    }

    fn show(&self, view: View) {
        let mut shown = self.view.lock();
        if **shown != view {
            *shown = Arc::new(view);
            drop(shown);
            if let Some(wake) = &self.state.lock().catalog {
                wake();
            }
        }
    }
}

/// A handle to the threads that synchronise plugin files between hosts. They run on every host of a
/// shared store, and stop when the handle is dropped.
#[derive(Debug)]
pub struct PluginSharing {
    shared: Arc<SharedPlugins>,
    compiler: Option<JoinHandle<()>>,
}

impl PluginSharing {
    /// Starts the threads that synchronise and precompile shared plugins.
    ///
    /// # Errors
    /// [`PluginError::Io`] if a thread cannot be started, or if the settings are invalid.
    pub fn start(
        config: &PluginDirectoryConfig,
        sandbox: &Sandbox,
        store: Box<dyn FileStore>,
    ) -> Result<Self, PluginError> {
        config::check(config)?;
        let failed = |error: io::Error| {
            PluginError::Io(format!(
                "cannot start a thread for sharing plugins: {error}"
            ))
        };
        let named = |name: &str| thread::Builder::new().name(name.to_owned());
        let shared = SharedPlugins::new(&config.data);
        let loader = config::loader(config, sandbox, &shared.cancelled)?;
        let local = local::Local::new(config.directory.clone(), config.settle);
        let sync = Synchronizer::new(shared.clone(), local, &config.data, store);
        let mut sharing = Self {
            shared: shared.clone(),
            compiler: None,
        };
        // This thread is not joined on shutdown, because it may be blocked on the database.
        named("oncue-files").spawn(|| sync.run()).map_err(failed)?;
        let compiler = named("oncue-ahead").spawn(move || precompile::run(&shared, &loader));
        sharing.compiler = Some(compiler.map_err(failed)?);
        Ok(sharing)
    }

    /// Returns a handle to the plugin files that this host shares with other hosts. Set it as
    /// [`PluginDirectoryConfig::shared`] to load plugins from those files.
    #[must_use]
    pub fn shared(&self) -> Arc<SharedPlugins> {
        self.shared.clone()
    }
}

impl Drop for PluginSharing {
    fn drop(&mut self) {
        self.shared.state.lock().is_stopped = true;
        self.shared.cancelled.store(true, Ordering::Relaxed);
        self.shared.changed.notify_all();
        if let Some(compiler) = self.compiler.take() {
            // The panic hook has already reported any panic.
            let _ = compiler.join();
        }
    }
}
