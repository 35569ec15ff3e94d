//! The catalog's state for one plugin: the desired version, the serving version, and the last
//! update that was published to the manager.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use oncue_core::definition::Style;
use oncue_core::names::{PluginName, QueueName};
use oncue_manager::contract::plugin::NEXT_UNGUARDED;

use super::super::archive::{ArchivedVersion, Pin, Record};
use super::super::bounds::KEPT_VERSIONS;
use super::super::digest::Digest;
use super::super::manifest::Definitions;
use super::super::refusal::Refusal;
use super::candidate::{Candidate, Component, Key, queues};
use super::lost_output::outputs;
use super::{Action, PINNED, RollbackId, ServingState, Update, Version};

/// The maximum number of rejected plugin updates that are remembered per plugin. They are
/// remembered to avoid resending them to the queue manager until [`PluginEntry::retry`] is called.
const MAX_REFUSALS: usize = 4;

/// The progress of loading and smoke-testing one plugin version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum VersionCheck {
    /// A check of this plugin version has been requested and has not finished. `before` is the
    /// error from the previous attempt, if that attempt was [`Self::Deferred`].
    Asked { before: Option<Refusal> },
    /// The version loaded successfully and can run tasks.
    Passed(Passed),
    /// The version can never run, for the given reason.
    Failed(Refusal),
    /// The check failed because of a fault on the host, not in the plugin, so it will be retried.
    /// `is_due` becomes true when it is time for the retry (see [`PluginEntry::retry`]).
    Deferred { reason: Refusal, is_due: bool },
}

/// The result of successfully loading and smoke-testing a version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Passed {
    /// The kind of handler that this plugin version implements, such as `message` or `trigger`.
    pub(crate) style: Style,
    /// Named details for display, such as the size and the compile time.
    pub(crate) facts: Vec<(String, String)>,
}

/// A plugin version that loaded and passed its smoke test, with its process and queue definitions.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct GoodVersion {
    pub(super) key: Key,
    pub(super) version: Version,
    /// `None` if the version's manifest is unknown, so that it serves with the stored definitions.
    pub(super) definitions: Option<Arc<Definitions>>,
    pub(super) facts: Vec<(String, String)>,
}

/// An update that the manager refused, with the reason.
#[derive(Clone, Debug)]
pub(super) struct RefusedUpdate {
    pub(super) update: Update,
    pub(super) reason: Refusal,
}

/// A rollback whose result has not been sent to the caller yet.
#[derive(Clone, Debug)]
pub(super) struct PendingRollback {
    pub(super) id: RollbackId,
    pub(super) component: Digest,
    /// The plugin's previous version pin, if any. It is restored if this rollback fails.
    pub(super) before: Option<Pin>,
}

/// Returns the name-value pairs shown in a plugin's status, without those that apply only during a
/// rollback or rollout.
fn lasting(facts: &[(String, String)]) -> Vec<(String, String)> {
    let lasts = |fact: &&(String, String)| fact.0 != PINNED && fact.0 != NEXT_UNGUARDED;
    facts.iter().filter(lasts).cloned().collect()
}

/// Makes `component` the newest version in the version history `record`, keeping at most
/// `KEPT_VERSIONS` older versions. `wanted` supplies the version's file name and manifests.
pub(super) fn put_first(record: &mut Record, wanted: &Candidate, component: Digest) {
    let known = record.versions.iter().find(|it| it.component == component);
    let reinstated = match (known, record.versions.first()) {
        (Some(known), Some(newest)) if newest.component == component => known.reinstated,
        // Replacing a reinstated version with its successor is an upgrade again.
        (Some(known), Some(newest)) => {
            newest.file != wanted.file && !known.rolled_back && !newest.reinstated
        }
        _ => false,
    };
    let version = ArchivedVersion {
        component,
        file: wanted.file.clone(),
        manifest: wanted.manifest_text.clone(),
        embedded: wanted.embedded_text.clone(),
        rolled_back: false,
        reinstated,
    };
    let versions = &mut record.versions;
    versions.retain(|kept| kept.component != version.component);
    versions.insert(0, version);
    versions.truncate(1 + KEPT_VERSIONS);
}

#[derive(Debug, Default)]
pub(super) struct PluginEntry {
    /// The plugin's component and settings as found in the plugins directory, or `None` if its
    /// files were removed.
    pub(super) wanted: Option<Candidate>,
    pub(super) good: Option<GoodVersion>,
    pub(super) record: Record,
    pub(super) checks: BTreeMap<Key, VersionCheck>,
    /// The last status update for this plugin that the queue manager accepted.
    pub(super) published: Option<Update>,
    /// The queues that the manager has assigned to this plugin.
    pub(super) bound: BTreeSet<QueueName>,
    pub(super) waiting: Option<PendingRollback>,
    pub(super) refusals: Vec<RefusedUpdate>,
    /// The manager's last reason for rejecting an update. It is kept so that retries do not log the
    /// same warning again.
    pub(super) last_denial: Option<Refusal>,
    /// Whether the host may run an archived version if the plugin's file is invalid at start-up.
    /// Cleared once the plugin is ready or its file is found to be deleted.
    pub(super) may_restore: bool,
    /// An operator's override of the manifest's `rollout.share` (the percentage of messages that go
    /// to a new version), if there is one.
    pub(super) share: Option<u8>,
    /// Whether the store has definitions that this plugin's manifest would replace.
    pub(super) is_defined: bool,
    /// Whether those definitions were in the store at start-up, and the plugin has not been removed
    /// since.
    pub(super) is_inherited: bool,
}

impl PluginEntry {
    /// Creates the in-memory state for a plugin from its saved version history, `record`, if any.
    ///
    /// Unless it was uninstalled, the plugin keeps its claim on the queues that it last consumed
    /// from.
    pub(super) fn new(plugin: &PluginName, record: Option<Record>) -> Self {
        let record = record.unwrap_or_default();
        let last = record
            .versions
            .first()
            .filter(|_| !record.uninstalled)
            .map(|version| Candidate::kept(plugin, version));
        Self {
            bound: last.map(|last| last.queues()).unwrap_or_default(),
            may_restore: !record.versions.is_empty() && !record.removed,
            record,
            ..Self::default()
        }
    }

    /// Returns the key (component and manifest digests) of the plugin version that should run.
    ///
    /// This is normally the version in the plugins directory. After a rollback or during a gradual
    /// rollout, it is the older version.
    pub(super) fn key(&self, plugin: &PluginName) -> Option<Key> {
        let wanted = self.effective(plugin)?;
        let component = match self.pin() {
            Some(pin) => pin.component.clone(),
            None => wanted.digest()?.clone(),
        };
        Some(Key {
            component,
            manifest: wanted.manifest.clone(),
        })
    }

    /// Returns the plugin's effective settings, or `None` if its files were removed.
    ///
    /// After a rollback or during a rollout, the manifest embedded in the previous version applies,
    /// unless a manifest file overrides it. If that manifest is unknown, this returns the settings
    /// of the plugin's file (see [`Self::lacks_pinned_manifest`]).
    pub(super) fn effective(&self, plugin: &PluginName) -> Option<Cow<'_, Candidate>> {
        let wanted = self.wanted.as_ref()?;
        let pinned = self.pin().and_then(|pin| {
            let mut versions = self.record.versions.iter();
            versions.find(|version| version.component == pin.component)
        });
        Some(match pinned {
            Some(version) if self.rollout().is_some() => wanted.during_rollout(plugin, version),
            Some(version) => wanted.with_version(plugin, version),
            None => Cow::Borrowed(wanted),
        })
    }

    /// Returns the plugin's current rollback or gradual rollout, if any.
    ///
    /// A saved [`Pin`] is ignored if the plugin's component file has changed since the pin was
    /// created.
    pub(super) fn pin(&self) -> Option<&Pin> {
        let file = self.wanted.as_ref().and_then(Candidate::digest)?;
        let pin = self.record.pin.as_ref();
        pin.filter(|pin| pin.instead_of == *file)
    }

    /// Returns whether a rollback or a gradual rollout is keeping the plugin's previous version
    /// running.
    pub(super) fn is_pinned(&self) -> bool {
        self.pin().is_some()
    }

    /// Returns the versions that a rollback from `serving` can go to, newest first.
    pub(super) fn previous(&self, serving: Option<&Digest>) -> Vec<Digest> {
        let versions = self
            .record
            .versions
            .iter()
            .filter(|version| !version.rolled_back || Some(&version.component) == serving)
            .map(|version| &version.component);
        let digests: Vec<&Digest> = match serving {
            Some(serving) if self.record.pin.is_some() => versions
                .skip_while(|digest| *digest != serving)
                .skip(1)
                .collect(),
            serving => versions.filter(|digest| Some(*digest) != serving).collect(),
        };
        digests.into_iter().take(KEPT_VERSIONS).cloned().collect()
    }

    /// Returns whether `update` differs from the state that the manager already has.
    pub(super) fn is_new_state(&self, update: &Update) -> bool {
        match (&self.published, &update.state) {
            (None, ServingState::Removed) => false,
            (published, _) => published.as_ref() != Some(update),
        }
    }

    /// Records that the queue manager has applied `update`, by updating the plugin's active
    /// version, queues and version history.
    pub(super) fn accepted(&mut self, update: Update) {
        if let Some(definitions) = &update.definitions {
            self.bound = queues(definitions);
        }
        match &update.state {
            _ if update.is_interim => {}
            ServingState::Ready(version) => {
                let definitions = update.definitions.clone();
                if let Some(definitions) = &definitions {
                    self.record.outputs = outputs(definitions, version.style);
                    self.record.named_files = self.named_files(&update.plugin);
                    self.record.served.clone_from(&self.bound);
                }
                self.good = self.key(&update.plugin).map(|key| GoodVersion {
                    key,
                    version: version.clone(),
                    definitions,
                    facts: lasting(&update.facts),
                });
                self.may_restore = false;
                self.record.removed = false;
                self.record.uninstalled = false;
                self.record.had_manifest_file = false;
                self.record.overridden = None;
                self.remember(version.component.clone());
            }
            ServingState::Quarantined {
                serving: Some(version),
                ..
            } if self.good.is_none() => {
                self.adopt(version, &update);
            }
            ServingState::Missing => {
                self.good = None;
                self.may_restore = false;
                self.record.removed = !self.record.versions.is_empty();
            }
            _ => {}
        }
        self.remember_file();
        self.published = Some(update);
    }

    /// Records the name of the plugin's component file, if that file exists.
    fn remember_file(&mut self) {
        let (Some(wanted), Some(newest)) = (&self.wanted, self.record.versions.first()) else {
            return;
        };
        if wanted.component != Component::Absent {
            self.record.last_file = (wanted.file != newest.file).then(|| wanted.file.clone());
        }
    }

    /// Returns whether an earlier version should serve until the absent component of `wanted`
    /// arrives. That is the case if the manifest names a new file, but not if the file was deleted.
    pub(super) fn awaits_file(&self, wanted: &Candidate) -> bool {
        let newest = self.record.versions.first().map(|version| &version.file);
        let last = self.record.last_file.as_ref().or(newest);
        // A blank manifest has lost the file's name, and must give up the plugin's queues.
        let text = wanted.manifest_text.as_deref();
        (self.good.is_some() || self.may_restore)
            && last.is_some_and(|last| *last != wanted.file)
            && text.is_some_and(|text| !text.trim().is_empty())
    }

    /// Records that the host has fallen back to an archived version because the plugin's file is
    /// invalid.
    fn adopt(&mut self, version: &Version, update: &Update) {
        let kept = self
            .record
            .versions
            .iter()
            .find(|kept| kept.component == version.component);
        let kept = kept.map(|kept| Candidate::kept(&update.plugin, kept));
        self.good = Some(GoodVersion {
            key: Key {
                component: version.component.clone(),
                manifest: kept.and_then(|kept| kept.manifest),
            },
            version: version.clone(),
            definitions: update.definitions.clone(),
            facts: update.facts.clone(),
        });
    }

    /// Clears `last_denial` and records `component` as the newest version in the plugin's history.
    ///
    /// If the plugin is pinned to an older version, records only the manifest file with which that
    /// version now runs. A start would otherwise fall back to an outdated manifest.
    fn remember(&mut self, component: Digest) {
        self.last_denial = None;
        let is_pinned = self.is_pinned();
        let Some(wanted) = &self.wanted else { return };
        if !is_pinned {
            return put_first(&mut self.record, wanted, component);
        }
        let mut versions = self.record.versions.iter_mut();
        if let Some(serving) = versions.find(|it| it.component == component) {
            serving.manifest.clone_from(&wanted.manifest_text);
        }
    }

    /// Records that the queue manager rejected `update`. Returns actions that log a warning and
    /// fail any pending rollback to the rejected version.
    pub(super) fn denied(
        &mut self,
        plugin: &PluginName,
        update: Update,
        reason: Refusal,
    ) -> Vec<Action> {
        let mut actions = Vec::new();
        // The update is retried repeatedly, so log each reason only once.
        if self.last_denial.as_ref() != Some(&reason) {
            actions.push(Action::Warn(format!("plugin \"{plugin}\": {reason}")));
            self.last_denial = Some(reason.clone());
        }
        if let ServingState::Ready(version) = &update.state {
            actions.extend(self.waiting_denied(plugin, version, &reason));
        }
        if self.refusals.len() >= MAX_REFUSALS {
            self.refusals.remove(0);
        }
        self.refusals.push(RefusedUpdate { update, reason });
        actions
    }

    /// Returns whether the plugin's oldest archived version may be deleted. It must be kept if a
    /// rollback or rollout uses it, or if it is the only version.
    pub(super) fn can_evict(&self) -> bool {
        let versions = &self.record.versions;
        let last = versions.last().map(|version| &version.component);
        versions.len() > 1 && self.record.pin.as_ref().map(|pin| &pin.component) != last
    }

    /// Allows this plugin's failed operations to be retried. These are:
    ///
    /// - Status updates that the queue manager rejected.
    /// - Loads that failed because of a problem on the host.
    pub(super) fn retry(&mut self) {
        self.refusals.clear();
        for check in self.checks.values_mut() {
            if let VersionCheck::Deferred { is_due, .. } = check {
                *is_due = true;
            }
        }
    }

    /// Marks a plugin version as queued for loading and testing. Returns `false` if it is already
    /// queued.
    pub(super) fn ask(&mut self, key: &Key) -> bool {
        // The same version can be requested twice: as the current file, and as a fallback from the
        // archive.
        let before = match self.checks.get(key) {
            Some(VersionCheck::Asked { .. }) => return false,
            Some(VersionCheck::Deferred { reason, .. }) => Some(reason.clone()),
            _ => None,
        };
        self.checks
            .insert(key.clone(), VersionCheck::Asked { before });
        true
    }

    /// Discards the cached load and test results of plugin versions that are no longer needed.
    pub(super) fn prune(&mut self, plugin: &PluginName) {
        let mut wanted: BTreeSet<Key> = self.key(plugin).into_iter().collect();
        wanted.extend(self.file_key().filter(|_| self.can_be_promoted(plugin)));
        wanted.extend(self.good.as_ref().map(|good| good.key.clone()));
        if self.may_restore && self.good.is_none() {
            wanted.extend(self.record.versions.iter().filter_map(|version| {
                let kept = Candidate::kept(plugin, version);
                let component = kept.digest()?.clone();
                Some(Key {
                    component,
                    manifest: kept.manifest,
                })
            }));
        }
        self.checks.retain(|key, _| wanted.contains(key));
    }

    /// Returns the digests of the components that must stay in the archive for this plugin.
    pub(super) fn components(&self) -> impl Iterator<Item = &Digest> {
        let file = self
            .wanted
            .iter()
            .filter_map(|wanted| match &wanted.component {
                Component::There(digest) => Some(digest),
                Component::Absent | Component::Unreadable(_) => None,
            });
        let kept = self
            .record
            .versions
            .iter()
            .map(|version| &version.component);
        let pin = self.record.pin.iter().map(|pin| &pin.component);
        let good = self.good.iter().map(|good| &good.version.component);
        file.chain(kept).chain(pin).chain(good)
    }
}
