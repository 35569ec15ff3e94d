//! One set of plugins for all hosts of a shared store.
//!
//! The database has a `listing` of files by digest, and the owner serves from that, whatever its
//! own directory holds. On each host `exchange` sends what was dropped into the `local` directory
//! and writes back what was dropped elsewhere; `rule` says which of the two a difference is. Kept
//! `versions` go from the owner to the others, who compile `ahead`.

mod ahead;
mod contents;
mod exchange;
mod listing;
mod local;
mod rule;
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
use super::digest::Digest;
use super::directory::{self, PluginDirectoryConfig};
use super::watch::Hint;
use crate::engine::Sandbox;
use crate::error::PluginError;
use contents::Contents;
use exchange::Exchange;
pub use listing::{FileStore, NewListing};

/// Time between two looks at the directory and the database.
const POLL: Duration = Duration::from_millis(200);

/// How long a command waits for the database.
pub(super) const PATIENCE: Duration = Duration::from_secs(5);

/// What the catalog goes by.
#[derive(Debug, Default, PartialEq)]
pub(super) struct View {
    pub(super) files: BTreeMap<String, Digest>,
    /// By their paths in the folder of kept versions.
    kept: BTreeMap<String, Digest>,
    /// Plugins with a file in this host's directory that is not whole yet.
    pub(super) writing: BTreeSet<PluginName>,
    /// Files in this host's directory that cannot be shared.
    pub(super) ignored: Vec<IgnoredFile>,
}

#[derive(Default)]
struct State {
    /// Counts the waits for a round; a round answers those that began before it.
    asked: u64,
    answered: u64,
    turns: u64,
    /// Wakes the catalog, while this host is the owner.
    catalog: Option<Hint>,
    /// The catalog may have changed its kept versions.
    is_touched: bool,
    is_stopped: bool,
}

/// Where the threads of one host meet.
pub struct SharedPlugins {
    pub(super) contents: Contents,
    /// While it is locked, the contents that it names stay.
    pub(super) view: Mutex<Arc<View>>,
    state: Mutex<State>,
    changed: Condvar,
    /// Ends a compilation ahead.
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

    /// Waits, for a few seconds at most, until the database has what was dropped on this host.
    pub fn wait_until_sent(&self) {
        self.settled_view();
    }

    /// The same, and says whether the files of one plugin, or of all, have arrived.
    ///
    /// # Errors
    /// `plugin-loading` while one may be on its way, `plugin-refused` when one cannot be shared.
    pub fn check_sent(&self, plugin: Option<&str>) -> Result<(), (Code, String)> {
        let is_meant = |name: &str| plugin.is_none_or(|plugin| plugin == name);
        let is_whole = |view: &Arc<View>| !view.writing.iter().any(|it| is_meant(it.as_str()));
        let Some(view) = self.settled_view().filter(is_whole) else {
            let text = "this host's plugin files are still being written, or have not reached \
                        the database; nothing was changed, try again or see this host's log";
            return Err((Code::PluginLoading, text.to_owned()));
        };
        for IgnoredFile { file, reason } in &view.ignored {
            if listing::plugin_file(file).is_some_and(|(stem, _)| is_meant(stem)) {
                let text = format!("\"{file}\" of this host is not shared: {reason}");
                return Err((Code::PluginRefused, text));
            }
        }
        Ok(())
    }

    /// The view once no file is being written, or patience is over. `None` without the database.
    fn settled_view(&self) -> Option<Arc<View>> {
        let end = Instant::now() + PATIENCE;
        if !self.catch_up(PATIENCE) {
            return None;
        }
        loop {
            let view = self.view.lock().clone();
            if view.writing.is_empty() || Instant::now() >= end || !self.pause() {
                return Some(view);
            }
        }
    }

    /// Waits for a whole round with the database; false when none has succeeded in time.
    pub(super) fn catch_up(&self, time: Duration) -> bool {
        let ticket = self.ask();
        self.wait_for(ticket, time)
    }

    /// The same for as long as somebody cares.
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

    /// Waits for news, or for a moment; false at the end.
    fn pause(&self) -> bool {
        let mut state = self.state.lock();
        if !state.is_stopped {
            self.changed.wait_for(&mut state, POLL);
        }
        !state.is_stopped
    }

    /// Waits until files and kept versions are as the last owner left them, or for `stopping`.
    pub(super) fn begin_turn(&self, catalog: Hint, stopping: &AtomicBool) {
        let mut state = self.state.lock();
        state.turns += 1;
        state.catalog = Some(catalog);
        self.cancelled.store(true, Ordering::Relaxed);
        drop(state);
        self.catch_up_unless(|| stopping.load(Ordering::Relaxed));
    }

    /// Has the kept versions sent with the next round.
    pub(super) fn touch(&self) {
        self.state.lock().is_touched = true;
    }

    pub(super) fn end_turn(&self) {
        // Only briefly: an owner that was replaced cannot write, and has to follow soon.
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

/// The threads that share plugins, through all turns of a host. Dropping it stops them.
#[derive(Debug)]
pub struct PluginSharing {
    shared: Arc<SharedPlugins>,
    compiler: Option<JoinHandle<()>>,
}

impl PluginSharing {
    /// # Errors
    /// [`PluginError::Io`] when a thread cannot be had, or the settings contradict each other.
    pub fn start(
        config: &PluginDirectoryConfig,
        sandbox: &Sandbox,
        store: Box<dyn FileStore>,
    ) -> Result<Self, PluginError> {
        directory::check(config)?;
        let failed = |error: io::Error| PluginError::Io(format!("plugins have no thread: {error}"));
        let named = |name: &str| thread::Builder::new().name(name.to_owned());
        let shared = SharedPlugins::new(&config.data);
        let loader = directory::loader(config, sandbox, &shared.cancelled)?;
        let local = local::Local::new(config.directory.clone(), config.settle);
        let exchange = Exchange::new(shared.clone(), local, &config.data, store);
        let mut sharing = Self {
            shared: shared.clone(),
            compiler: None,
        };
        // The end does not wait for this one, which may be waiting for the database.
        named("oncue-files")
            .spawn(|| exchange.run())
            .map_err(failed)?;
        let compiler = named("oncue-ahead").spawn(move || ahead::run(&shared, &loader));
        sharing.compiler = Some(compiler.map_err(failed)?);
        Ok(sharing)
    }

    /// For [`PluginDirectoryConfig::shared`].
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
            // A panic there was printed there.
            let _ = compiler.join();
        }
    }
}
