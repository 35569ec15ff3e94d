//! Computes the update to publish for a plugin, and the checks that must run first.

use std::collections::BTreeSet;
use std::sync::Arc;

use oncue_core::code::Code;
use oncue_core::names::{PluginName, QueueName};
use oncue_manager::contract::plugin::{NEXT_UNGUARDED, UNGUARDED};

use super::super::manifest::Definitions;
use super::super::refusal::Refusal;
use super::candidate::{Candidate, Capacity, Key, attributes};
use super::entry::{GoodVersion, Passed, PluginEntry, RefusedUpdate, VersionCheck};
use super::lost_output::LastOutput;
use super::rollout::Next;
use super::{CheckJob, NEXT_VERSION, PINNED, ServingState, Update, Version};

/// The work needed to bring one plugin up to date with its files.
pub(super) struct Target {
    /// The plugin status to send to the queue manager, or `None` if there is nothing to report yet.
    pub(super) update: Option<Update>,
    /// The jobs to start, each of which loads and tests one version of the plugin.
    pub(super) jobs: Vec<CheckJob>,
}

impl Target {
    fn publish(update: Update) -> Self {
        Self {
            update: Some(update),
            jobs: Vec::new(),
        }
    }
}

/// The result of looking for an earlier plugin version to fall back to when the current file is
/// invalid.
enum Restored {
    Serves(GoodVersion),
    /// A possible fallback version is still being loaded and tested.
    Pending,
    Nothing,
}

/// The progress of loading and testing one plugin version. If a variant holds a [`CheckJob`], the
/// caller must start that job.
pub(super) enum CheckStatus {
    Pending(Option<CheckJob>),
    Passed(GoodVersion),
    /// The plugin version failed to load or failed its test, for the given reason. The `CheckJob`
    /// is present if it is time to try again.
    Failed(Refusal, Option<CheckJob>),
}

/// Returns the error for a manifest that names a component file that does not exist yet.
fn not_arrived(wanted: &Candidate) -> Refusal {
    let (manifest, file) = (&wanted.source_name, &wanted.file);
    let text = format!(
        "\"{manifest}\" needs the component \"{file}\", which is not in the plugins directory; \
         copy the file there, or correct the manifest's \"component\" attribute"
    );
    Refusal::new(Code::PluginRefused, text)
}

impl PluginEntry {
    /// Works out the next steps for this plugin: the status to report to the queue manager, and the
    /// versions to load and test.
    ///
    /// `conflict` returns an error if another plugin uses any of the given queues. `last_output` is
    /// the result of `Catalog::last_output`, and is used to detect a lost manifest.
    pub(super) fn target(
        &self,
        plugin: &PluginName,
        capacity: &Capacity,
        last_output: Option<LastOutput<'_>>,
        conflict: impl Fn(&BTreeSet<QueueName>) -> Option<Refusal>,
    ) -> Target {
        let Some(wanted) = self.effective(plugin) else {
            return Target::publish(self.update(plugin, ServingState::Removed, None));
        };
        if let Some(reason) = wanted.fault(plugin, capacity) {
            let definitions = wanted
                .definitions
                .as_ref()
                .ok()
                .filter(|_| !plugin.is_reserved());
            let clash = conflict(&wanted.queues()).is_some();
            return self.refused(plugin, reason, definitions.cloned(), clash, &conflict);
        }
        // A candidate without a fault has definitions.
        let definitions = self.mark_if_lost(wanted.definitions.clone().unwrap_or_default());
        if let Some(reason) = conflict(&wanted.queues()) {
            return self.refused(plugin, reason, Some(definitions), true, &conflict);
        }
        if let Some(reason) = self.lost_override(plugin, &wanted) {
            return self.refused(plugin, reason, None, false, &conflict);
        }
        let Some(key) = self.key(plugin) else {
            if self.awaits_file(&wanted) {
                let reason = not_arrived(&wanted);
                return self.refused(plugin, reason, Some(definitions), false, &conflict);
            }
            let update = self.update(plugin, ServingState::Missing, Some(definitions.clone()));
            return self.unless_refused(plugin, update, definitions, &conflict);
        };
        let status = self.check_status(plugin, &key, &wanted.file, &definitions);
        if let CheckStatus::Passed(good) = &status
            && let Some(reason) = self.lost_output(plugin, &wanted, good.version.style, last_output)
        {
            return self.refused(plugin, reason, Some(definitions), false, &conflict);
        }
        let (status, next, job) = self.with_next(plugin, status);
        let mut target = match status {
            CheckStatus::Passed(good) => {
                let state = ServingState::Ready(good.version.clone());
                let mut update = self.update(plugin, state, Some(definitions.clone()));
                update.facts = self.facts(&good, &wanted, next.as_ref());
                update.next = next;
                self.unless_refused(plugin, update, definitions, &conflict)
            }
            CheckStatus::Pending(job) if self.good.is_some() => Target {
                update: self.interim(),
                jobs: job.into_iter().collect(),
            },
            CheckStatus::Pending(job) => {
                let jobs = job.into_iter().collect();
                let update =
                    self.update(plugin, ServingState::Compiling, Some(definitions.clone()));
                let target = self.unless_refused(plugin, update, definitions, &conflict);
                Target { jobs, ..target }
            }
            CheckStatus::Failed(reason, job) => {
                let mut target = self.refused(plugin, reason, Some(definitions), false, &conflict);
                target.jobs.extend(job);
                target
            }
        };
        target.jobs.extend(job);
        target
    }

    /// Returns the status details of a plugin that is ready.
    fn facts(
        &self,
        good: &GoodVersion,
        wanted: &Candidate,
        next: Option<&Next>,
    ) -> Vec<(String, String)> {
        let mut facts = good.facts.clone();
        facts.extend(wanted.packed_fact().map(|at| ("manifest".to_owned(), at)));
        if matches!(next, Some(Next::Running(_))) {
            facts.extend(self.next_unguarded());
        }
        if self.is_pinned() && next.is_none() {
            let until = "to this version by a rollback, until the plugin's file changes".to_owned();
            facts.push((PINNED.to_owned(), until));
        }
        facts
    }

    /// Returns a warning, as `(label, text)`, if the version being rolled out has a known compiler
    /// or runtime bug that the host could not patch.
    fn next_unguarded(&self) -> Option<(String, String)> {
        let VersionCheck::Passed(next) = self.checks.get(&self.file_key()?)? else {
            return None;
        };
        let (_, warning) = next.facts.iter().find(|(name, _)| name == UNGUARDED)?;
        Some((NEXT_UNGUARDED.to_owned(), warning.clone()))
    }

    /// Returns the status update for a plugin whose component file is still being written. The
    /// plugin is shown as `Compiling`, and its definitions are unchanged.
    ///
    /// Returns `None` if the queue manager has already accepted or rejected the same update.
    pub(super) fn arriving(&self, plugin: &PluginName) -> Option<Update> {
        let mut update = self.update(plugin, ServingState::Compiling, None);
        if self.wanted.is_none() {
            update.file = format!("{plugin}.wasm");
        }
        let is_refused = self.refusals.iter().any(|refusal| refusal.update == update);
        (!is_refused && self.is_new_state(&update)).then_some(update)
    }

    /// Returns a copy of the plugin's last status update, with an added note that a new version is
    /// being compiled.
    fn interim(&self) -> Option<Update> {
        let published = self.published.as_ref();
        let mut update = published
            .filter(|published| published.state.serving().is_some())?
            .clone();
        // The file of that rollout may have been replaced.
        update.next.take_if(|_| self.rollout().is_none());
        if !update.is_interim {
            update.is_interim = true;
            let fact = (NEXT_VERSION.to_owned(), "is being compiled".to_owned());
            update.facts.push(fact);
        }
        let is_refused = self.refusals.iter().any(|refusal| refusal.update == update);
        (!is_refused).then_some(update)
    }

    /// Wraps `update` in a [`Target`], unless the queue manager has already rejected the same
    /// update. In that case, quarantines the plugin with [`Self::refused`].
    fn unless_refused(
        &self,
        plugin: &PluginName,
        update: Update,
        definitions: Arc<Definitions>,
        conflict: &impl Fn(&BTreeSet<QueueName>) -> Option<Refusal>,
    ) -> Target {
        match self
            .refusals
            .iter()
            .find(|refusal| refusal.update == update)
        {
            None => Target::publish(update),
            Some(RefusedUpdate { reason, .. }) => {
                self.refused(plugin, reason.clone(), Some(definitions), true, conflict)
            }
        }
    }

    /// Returns the status update and jobs for a plugin whose current files cannot run because of
    /// `reason`. The plugin is quarantined, and falls back to an earlier working version if it has
    /// one.
    ///
    /// - `conflict` returns an error if another plugin uses the queues of a fallback version.
    /// - If `unbound` is true and there is no fallback, a new plugin gives up its queues.
    fn refused(
        &self,
        plugin: &PluginName,
        reason: Refusal,
        definitions: Option<Arc<Definitions>>,
        unbound: bool,
        conflict: &impl Fn(&BTreeSet<QueueName>) -> Option<Refusal>,
    ) -> Target {
        let mut jobs = Vec::new();
        let serving = match &self.good {
            Some(good) => Some(good.clone()),
            None => match self.restore(plugin, conflict, &mut jobs) {
                Restored::Serves(good) => Some(good),
                // Leave the state unchanged until the archived version has been checked, but
                // announce a plugin that the manager does not know yet.
                Restored::Pending => {
                    let news = || self.update(plugin, ServingState::Compiling, None);
                    return Target {
                        update: self.published.is_none().then(news),
                        jobs,
                    };
                }
                Restored::Nothing => None,
            },
        };
        let (version, published, facts) = match serving {
            Some(good) => (Some(good.version), good.definitions, good.facts),
            None if unbound => {
                let process = definitions
                    .map(|all| all.process.clone())
                    .unwrap_or_default();
                let alone = Definitions {
                    process,
                    ..Definitions::default()
                };
                (None, Some(self.mark_if_lost(Arc::new(alone))), Vec::new())
            }
            None => (None, definitions, Vec::new()),
        };
        let quarantined = |serving| ServingState::Quarantined {
            reason: reason.clone(),
            serving,
        };
        let is_refused = |update: &Update| self.refusals.iter().any(|it| it.update == *update);
        let mut update = self.update(plugin, quarantined(version), published);
        update.facts = facts;
        // The manager can refuse the archived definitions too, but must learn of the quarantine.
        if self.good.is_none() && is_refused(&update) {
            update = self.update(plugin, quarantined(None), None);
        }
        Target {
            update: (!is_refused(&update)).then_some(update),
            jobs,
        }
    }

    /// Finds the newest archived version to run when the plugin's file is invalid at start-up. Adds
    /// a job to `jobs` if a version must be tested first.
    fn restore(
        &self,
        plugin: &PluginName,
        conflict: &impl Fn(&BTreeSet<QueueName>) -> Option<Refusal>,
        jobs: &mut Vec<CheckJob>,
    ) -> Restored {
        // Versions whose queues now belong to another plugin are skipped.
        if !self.may_restore {
            return Restored::Nothing;
        }
        // A pin admits only its own version. Newer versions were rolled back, and an older one
        // would replace the pinned version's definitions.
        let pin = self.record.pin.as_ref();
        let versions = self.record.versions.iter();
        let versions = versions.filter(|it| pin.is_none_or(|pin| pin.component == it.component));
        for version in versions.filter(|version| !version.rolled_back) {
            let kept = Candidate::kept(plugin, version);
            let (Ok(definitions), Some(component)) = (&kept.definitions, kept.digest()) else {
                continue;
            };
            if conflict(&kept.queues()).is_some() {
                continue;
            }
            let key = Key {
                component: component.clone(),
                manifest: kept.manifest.clone(),
            };
            // A version that never had a manifest is a valid fallback for files that have one.
            let mut definitions = Arc::clone(definitions);
            if definitions.routing.manifest_is_lost {
                definitions = self.mark_if_lost(definitions);
            }
            match self.check_status(plugin, &key, &kept.file, &definitions) {
                CheckStatus::Passed(good) => return Restored::Serves(good),
                CheckStatus::Pending(job) => {
                    jobs.extend(job);
                    return Restored::Pending;
                }
                CheckStatus::Failed(_, job) => jobs.extend(job),
            }
        }
        Restored::Nothing
    }

    pub(super) fn check_status(
        &self,
        plugin: &PluginName,
        key: &Key,
        file: &str,
        definitions: &Arc<Definitions>,
    ) -> CheckStatus {
        let job = || CheckJob {
            plugin: plugin.clone(),
            key: key.clone(),
            file: file.to_owned(),
            attributes: attributes(definitions),
        };
        match self.checks.get(key) {
            None => CheckStatus::Pending(Some(job())),
            Some(VersionCheck::Asked { before: None }) => CheckStatus::Pending(None),
            Some(
                VersionCheck::Failed(reason)
                | VersionCheck::Asked {
                    before: Some(reason),
                },
            ) => CheckStatus::Failed(reason.clone(), None),
            Some(VersionCheck::Deferred { reason, is_due }) => {
                CheckStatus::Failed(reason.clone(), is_due.then(job))
            }
            Some(VersionCheck::Passed(Passed { style, facts })) => {
                CheckStatus::Passed(GoodVersion {
                    key: key.clone(),
                    version: Version {
                        component: key.component.clone(),
                        style: *style,
                    },
                    definitions: Some(Arc::clone(definitions)),
                    facts: facts.clone(),
                })
            }
        }
    }

    fn update(
        &self,
        plugin: &PluginName,
        state: ServingState,
        definitions: Option<Arc<Definitions>>,
    ) -> Update {
        let file = match &self.wanted {
            Some(wanted) => wanted.file.clone(),
            None => self
                .published
                .as_ref()
                .map(|published| published.file.clone())
                .unwrap_or_default(),
        };
        let previous = self.previous(state.serving().map(|version| &version.component));
        let definitions = definitions.filter(|_| !self.keeps_stored(plugin, &state));
        Update {
            plugin: plugin.clone(),
            file,
            state,
            definitions,
            next: None,
            previous,
            facts: Vec::new(),
            is_interim: false,
            pin: None,
        }
    }
}
