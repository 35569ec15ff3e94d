//! Scans the plugins directory, reads completely written files, and performs the catalog's actions.
//!
//! It has no thread or clock of its own. `directory` provides both, and tests call it directly.

mod shared;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use oncue_core::code::Code;
use oncue_core::names::PluginName;
use oncue_manager::contract::plugin::{IgnoredFile, LoadStage, Loading};
use oncue_manager::contract::rollout::RolloutReport;
use tracing::{debug, info, warn};

use super::archive::{Pin, Record, Source, VersionArchive};
use super::bounds::{MAX_KEPT_BYTES, MAX_ROUNDS};
use super::catalog::{
    Action, Capacity, Catalog, CheckError, CheckJob, FileState, ManifestFile, Passed, RollbackId,
    StoredFiles, StoredOutputs, Update,
};
use super::digest::Digest;
use super::refusal::Refusal;
use super::scan::{self, Content, FileKind, FileStamp, classify};
use super::settle::{Moment, Settler};
use super::shared::{SharedPlugins, View};
use super::signatures::PluginKeys;
use super::writers::Writers;

/// The callback that receives the result of a rollback.
pub(crate) type RollbackReply = Box<dyn FnOnce(Result<Digest, (Code, Refusal)>) + Send>;

/// Keeps the manager's plugins in sync with the files in one plugins directory.
pub(crate) struct Reconciler<T> {
    directory: PathBuf,
    settler: Settler,
    writers: Writers,
    catalog: Catalog,
    kept: VersionArchive,
    /// The callback that sends a change in a plugin's state to the queue manager and waits for the
    /// response.
    publish: T,
    /// Unloads a component, so that no new task can use it.
    unload: Box<dyn FnMut(&Digest) + Send>,
    jobs: VecDeque<CheckJob>,
    /// The digests of the components that are loaded in the sandbox.
    loaded: BTreeSet<Digest>,
    /// The digests of the components that the archive kept at the last cleanup, or `None` before
    /// the first cleanup.
    components: Option<BTreeSet<Digest>>,
    /// The files that could not be read. Each retry reads them again.
    unreadable: BTreeSet<String>,
    rollbacks: BTreeMap<RollbackId, RollbackReply>,
    next_rollback: RollbackId,
    /// The error from the last scan, if the directory could not be read.
    scan_error: Option<String>,
    skipped: usize,
    keys: PluginKeys,
    /// The plugin files that all hosts on a shared store have in common. If set, they are used
    /// instead of the local directory.
    shared: Option<Arc<SharedPlugins>>,
    /// The state of the shared plugin files at the last scan.
    view: Arc<View>,
    taken: shared::Taken,
}

impl<T: AsyncFnMut(Update) -> Result<(), Refusal>> Reconciler<T> {
    /// Creates a reconciler for the plugins in `directory`, without scanning it yet. Loads each
    /// plugin's version history from the archive directory `kept`.
    pub(crate) fn new(
        directory: PathBuf,
        kept: PathBuf,
        settle: Duration,
        capacity: Capacity,
        publish: T,
        unload: Box<dyn FnMut(&Digest) + Send>,
    ) -> Self {
        let mut kept = VersionArchive::open(kept);
        let records = kept.read_records();
        Self {
            writers: Writers::new(directory.clone()),
            directory,
            settler: Settler::new(settle),
            catalog: Catalog::new(capacity, records),
            kept,
            publish,
            unload,
            jobs: VecDeque::new(),
            loaded: BTreeSet::new(),
            components: None,
            unreadable: BTreeSet::new(),
            rollbacks: BTreeMap::new(),
            next_rollback: 1,
            scan_error: None,
            skipped: 0,
            keys: PluginKeys::default(),
            shared: None,
            view: Arc::default(),
            taken: BTreeMap::new(),
        }
    }

    /// Requires plugin files to be signed with one of `keys`.
    pub(crate) fn with_keys(mut self, keys: PluginKeys) -> Self {
        self.keys = keys;
        self
    }

    pub(crate) fn with_shared(mut self, shared: Option<Arc<SharedPlugins>>) -> Self {
        self.shared = shared;
        self
    }

    /// Sets `pins`, the message store's copy of each plugin's rollback or rollout state. The copy
    /// is used if that state is missing from this host's disk.
    pub(crate) fn with_stored_pins(mut self, pins: BTreeMap<PluginName, Pin>) -> Self {
        self.catalog.set_stored_pins(pins);
        self
    }

    /// Sets the plugin names for which the store has definitions. A component file that does not
    /// serve leaves those definitions unchanged.
    pub(crate) fn with_defined(mut self, plugins: BTreeSet<PluginName>) -> Self {
        self.catalog.set_defined(plugins);
        self
    }

    /// Restores the names of the plugins' output queues from `stored`, for example after a restore
    /// from backup. Existing local records are kept.
    pub(crate) async fn adopt_outputs(&mut self, stored: StoredOutputs) {
        // These names let the host reject a plugin that has lost its manifest. Such a plugin would
        // have no output queue, so its output would be discarded.
        let actions = self.catalog.adopt_outputs(stored);
        self.perform(actions).await;
    }

    /// Restores the records of removed plugins from `stored`. Call this after
    /// [`Self::adopt_outputs`], so that a stored process definition takes precedence.
    pub(crate) fn adopt_removed(&mut self, stored: BTreeMap<PluginName, Record>) {
        self.catalog.adopt_removed(stored);
    }

    /// Returns the records of removed plugins, for saving in the store.
    pub(crate) fn removed_records(&self) -> impl Iterator<Item = (&PluginName, Record)> {
        self.catalog.removed_records()
    }

    /// Restores the names of the component files that manifests name from `stored`. Call this after
    /// [`Self::adopt_removed`].
    pub(crate) async fn adopt_files(&mut self, stored: StoredFiles) {
        let actions = self.catalog.adopt_files(stored);
        self.perform(actions).await;
    }

    /// Scans the directory once and applies any changes.
    pub(crate) async fn scan(&mut self, now: Moment) {
        if let Some(shared) = self.shared.clone() {
            self.read_shared(&shared);
            self.reconcile().await;
            let actions = self.catalog.mark_uninstalled(&self.view.with_removals);
            self.perform(actions).await;
            return shared.touch();
        }
        let listing = match scan::list(&self.directory, !self.keys.is_empty()) {
            Ok(listing) => listing,
            Err(error) => {
                // Do not treat this as the removal of all files. A mount may be briefly
                // unavailable.
                let text = error.to_string();
                if self.scan_error.as_ref() != Some(&text) {
                    let directory = self.directory.display();
                    warn!(
                        "\"{directory}\" cannot be read ({text}); the loaded plugins are unchanged"
                    );
                    self.scan_error = Some(text);
                }
                return;
            }
        };
        if self.scan_error.take().is_some() {
            info!("\"{}\" can be read again", self.directory.display());
        }
        if listing.skipped > self.skipped {
            let count = listing.skipped;
            warn!(
                "{count} files in \"{}\" are ignored because the directory has too many entries; \
                 move files that are not plugins elsewhere",
                self.directory.display()
            );
        }
        self.skipped = listing.skipped;
        self.writers.catch_up();
        let is_writing = |file: &str| self.writers.is_writing(file);
        let round = self.settler.scan(&listing.files, now, is_writing);
        for file in &round.slow {
            warn!("\"{file}\" is still being written; it is loaded once its writer has closed it");
        }
        for file in round.recovered {
            info!("\"{file}\" is now completely written");
        }
        for (file, look) in round.settled {
            self.writers.watch_link(&file);
            self.read(&file, look, now);
        }
        self.catalog.set_unsettled(self.settler.unsettled());
        for file in round.held_open.iter().chain(&round.slow) {
            self.catalog.stalled(file);
        }
        self.reconcile().await;
        let actions = self.catalog.mark_absent_as_removed();
        self.perform(actions).await;
    }

    /// Reads a plugin file that has stopped changing, and updates the catalog of known plugins.
    /// `look` is the file's metadata from the last scan, or `None` if the file was removed.
    fn read(&mut self, file: &str, look: Option<FileStamp>, now: Moment) {
        self.unreadable.remove(file);
        let state = match look {
            None => None,
            Some(FileStamp::Unreadable(reason)) => Some(Err(Refusal::from(format!(
                "cannot be accessed ({reason}); make it a file that the host's user can read"
            )))),
            Some(FileStamp::File(print)) => {
                let Some((stem, kind)) = classify(file) else {
                    return;
                };
                match scan::read(&self.directory.join(file), &print, kind.max_bytes()) {
                    Ok(Content::Changed) => {
                        self.settler.disturb(file, now);
                        return;
                    }
                    Ok(Content::Bytes(bytes)) => {
                        let signed = self.keys.check(&self.directory.join(file), &bytes);
                        Some(signed.and_then(|it| self.take(file, stem, kind, bytes, it)))
                    }
                    Err(error) => Some(Err(Refusal::from(format!("cannot be read: it {error}")))),
                }
            }
        };
        let state = state.map(|state| {
            state.unwrap_or_else(|reason| {
                self.unreadable.insert(file.to_owned());
                FileState::Unreadable(reason)
            })
        });
        self.catalog.settled(file, state);
    }

    fn take(
        &mut self,
        file: &str,
        stem: &str,
        kind: FileKind,
        bytes: Vec<u8>,
        signature: Option<String>,
    ) -> Result<FileState, Refusal> {
        match kind {
            FileKind::Component => {
                let embedded = ManifestFile::embedded(&bytes, file);
                let digest = self.kept.keep(bytes)?;
                if let Some(signature) = signature {
                    self.kept.keep_signature(&digest, &signature)?;
                }
                Ok(FileState::Component(digest, embedded))
            }
            FileKind::Manifest => {
                // The catalog warns about an invalid name.
                let plugin =
                    PluginName::new(stem).map_err(|error| Refusal::verbatim(error.to_string()))?;
                let manifest = ManifestFile::read(&bytes, file, &plugin);
                Ok(FileState::Manifest(Arc::new(manifest)))
            }
        }
    }

    /// Retries everything that failed earlier: reading plugin files, sending updates to the
    /// manager, and loading versions.
    pub(crate) async fn retry(&mut self, now: Moment) {
        for file in self.unreadable.clone() {
            self.read_again(&file, now);
        }
        self.catalog.retry();
        self.reconcile().await;
    }

    fn read_again(&mut self, file: &str, now: Moment) {
        self.settler.disturb(file, now);
        if let Some(taken) = self.taken.get_mut(file) {
            *taken = None;
        }
    }

    /// Returns the earliest time at which a recently modified file will have been unchanged long
    /// enough to be read. Returns `None` if no file is waiting to be read.
    pub(crate) fn next_scan(&self) -> Option<Moment> {
        self.settler.next()
    }

    /// Dequeues the next job to load and test a plugin version, skipping jobs that are no longer
    /// needed. Also returns the location of the component's bytes.
    pub(crate) fn next_job(&mut self) -> Option<(CheckJob, Source)> {
        while let Some(job) = self.jobs.pop_front() {
            if self.catalog.awaits(&job.plugin, &job.key) {
                let source = self.kept.source(&job.key.component);
                return Some((job, source));
            }
        }
        None
    }

    /// Returns the plugins whose files are still being written or compiled.
    pub(crate) fn loading(&self) -> Loading {
        let mut loading = self.catalog.loading();
        let writing = self.view.writing.iter().cloned();
        loading.extend(writing.map(|plugin| (plugin, LoadStage::Writing)));
        loading
    }

    /// Returns the reason why the last scan could not read the directory, if it failed.
    pub(crate) fn scan_error(&self) -> Option<String> {
        let error = self.scan_error.as_ref().or(self.view.scan_error.as_ref());
        error.cloned()
    }

    /// Returns the files in the plugins directory that are ignored, because their names are invalid
    /// or they cannot be uploaded to the shared database.
    pub(crate) fn ignored(&self) -> Vec<IgnoredFile> {
        [self.catalog.ignored(), self.view.ignored.clone()].concat()
    }

    /// Returns whether no file is still being written.
    pub(crate) fn has_settled(&self) -> bool {
        self.settler.next().is_none() && self.view.writing.is_empty()
    }

    /// Returns whether no plugin file is being written and no plugin version is waiting for a
    /// compile thread.
    pub(crate) fn is_idle(&self) -> bool {
        self.jobs.is_empty() && self.has_settled()
    }

    /// Applies the result of loading and smoke-testing a version.
    pub(crate) async fn checked(
        &mut self,
        job: CheckJob,
        result: Result<Passed, CheckError>,
        now: Moment,
    ) {
        match &result {
            Ok(_) => {
                self.loaded.insert(job.key.component.clone());
            }
            Err(CheckError::Host(reason)) => {
                debug!("plugin \"{}\" will be retried later: {reason}", job.plugin);
                // The archived copy may be damaged, so read the file again.
                self.read_again(&job.file, now);
            }
            Err(CheckError::Refused(_)) => {}
        }
        self.catalog.checked(&job.plugin, job.key, result);
        self.reconcile().await;
    }

    /// Rolls a plugin back. `answer` is called once the previous version is active or has failed to
    /// load.
    pub(crate) async fn roll_back(&mut self, plugin: &PluginName, answer: RollbackReply) {
        if let Some(record) = self.catalog.withdrawn(plugin) {
            let kept = self.keep_rollout(plugin, record).await;
            return answer(kept.and_then(|()| self.catalog.ready(plugin)));
        }
        let id = self.next_rollback;
        self.next_rollback += 1;
        self.rollbacks.insert(id, answer);
        let actions = self.catalog.rollback(plugin, id);
        self.perform(actions).await;
        self.reconcile().await;
    }

    /// Sets the percentage of messages that a new version of `plugin` gets during a rollout. If
    /// `share` is `None`, the manifest's `rollout.share` applies.
    pub(crate) fn override_share(&mut self, plugin: &PluginName, share: Option<u8>) {
        self.catalog.override_share(plugin, share);
    }

    /// Promotes the new version of a rollout, and returns its digest once it is active.
    pub(crate) async fn promote(
        &mut self,
        plugin: &PluginName,
        version: &str,
    ) -> Result<Digest, (Code, Refusal)> {
        let record = self.catalog.promoted(plugin, version)?;
        self.keep_rollout(plugin, record).await?;
        self.catalog.ready(plugin)
    }

    /// Handles the queue manager's progress report on a gradual rollout. Saves the reported
    /// counters, and promotes or withdraws the new plugin version if the report says to.
    pub(crate) async fn reported(&mut self, report: RolloutReport) {
        let plugin = report.plugin.clone();
        if let Some(record) = self.catalog.reported(report)
            && let Err((_, text)) = self.keep_rollout(&plugin, record).await
        {
            warn!("{text}");
        }
    }

    /// Applies a change to a plugin's gradual rollout, such as promoting or withdrawing the new
    /// version. `record` is the plugin's updated version history. It is written to disk first, so
    /// that a restart cannot undo the change.
    async fn keep_rollout(
        &mut self,
        plugin: &PluginName,
        record: Record,
    ) -> Result<(), (Code, Refusal)> {
        self.kept.write_record(plugin, &record).map_err(|error| {
            let text = format!(
                "plugin \"{plugin}\": its version history cannot be written ({error}), so its \
                 rollout cannot end; free some disk space"
            );
            (Code::StoreFull, Refusal::from(text))
        })?;
        if record.pin.is_none() {
            info!(
                "plugin \"{plugin}\": the next version is promoted, so it is now the current \
                version and the rollout has ended"
            );
        }
        self.catalog.set_record(plugin, record);
        self.reconcile().await;
        Ok(())
    }

    /// Brings the plugins to their desired state by performing the actions that the catalog
    /// requests, until it requests no more. Then unloads unused components.
    async fn reconcile(&mut self) {
        for _ in 0..MAX_ROUNDS {
            let actions = self.catalog.decide();
            if actions.is_empty() {
                break;
            }
            self.perform(actions).await;
        }
        self.clean_up();
        if let Some(shared) = &self.shared {
            shared.touch();
        }
    }

    async fn perform(&mut self, actions: Vec<Action>) {
        let mut actions = VecDeque::from(actions);
        while let Some(action) = actions.pop_front() {
            match action {
                Action::Check(job) => self.jobs.push_back(*job),
                Action::Publish(update) => {
                    let answer = (self.publish)(self.catalog.with_record((*update).clone())).await;
                    actions.extend(self.catalog.published(*update, answer));
                }
                Action::Remember(plugin, record) => {
                    if let Err(error) = self.kept.write_record(&plugin, &record) {
                        let reason = format!(
                            "the plugin's version history file cannot be written \
                                ({error})"
                        );
                        warn!(
                            "plugin \"{plugin}\": {reason}; changes to its version history are not \
                             saved until the file can be written"
                        );
                        actions.extend(self.catalog.record_failed(&plugin, &reason));
                    }
                    actions.extend(self.evict_if_full());
                }
                Action::Forget(plugin) => {
                    if let Err(error) = self.kept.remove_record(&plugin) {
                        warn!(
                            "plugin \"{plugin}\": its version history cannot be removed ({error})"
                        );
                    }
                }
                Action::Answer(id, result) => {
                    if let Some(answer) = self.rollbacks.remove(&id) {
                        answer(result);
                    }
                }
                Action::Warn(text) => warn!("{text}"),
            }
        }
    }

    /// Evicts one old version if the archive exceeds its disk limit.
    fn evict_if_full(&mut self) -> Option<Action> {
        let components = self.catalog.components();
        let total: u64 = components.iter().map(|digest| self.kept.size(digest)).sum();
        if total <= MAX_KEPT_BYTES {
            None
        } else {
            self.catalog.evict_oldest()
        }
    }

    /// Unloads components that are no longer needed, and deletes them from the archive.
    fn clean_up(&mut self) {
        let wanted = self.catalog.loaded();
        for digest in self
            .loaded
            .iter()
            .filter(|digest| !wanted.contains(*digest))
        {
            (self.unload)(digest);
        }
        self.loaded.retain(|digest| wanted.contains(digest));
        let components = self.catalog.components();
        if self.components.as_ref() != Some(&components) {
            self.kept.collect(&components);
            self.components = Some(components);
        }
    }
}

#[cfg(test)]
#[path = "reconciler_tests.rs"]
mod tests;
