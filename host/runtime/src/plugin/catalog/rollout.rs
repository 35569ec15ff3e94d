//! Rollouts: the current version is pinned while the one in the file gets a share of the messages.
//!
//! As with a rollback, the pin survives a restart. A third version replaces the next one, even if
//! the rollout is paused, and is compared with the current one from the beginning.

use oncue_core::code::Code;
use oncue_core::definition::{ProcessAttributes, Style};
use oncue_core::names::PluginName;
use oncue_core::rollout::{Policy, Tally, Verdict};
use oncue_manager::contract::rollout::{NextVersion, RolloutReport};

use super::super::archive::{Pin, Record, RolloutState};
use super::super::digest::Digest;
use super::super::refusal::{DEPLOY_AGAIN, Refusal};
use super::entry::{GoodVersion, PluginEntry, VersionCheck, put_first};
use super::target::CheckStatus;
use super::{Action, Catalog, CheckJob, Key, ServingState, Update, attributes};

/// The state of a plugin's new version while it is gradually rolled out.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Next {
    Running(Box<NextVersion>),
    /// The host aborted the rollout and withdrew the new version. The string is the full message
    /// for the operator.
    TakenBack(String),
}

/// Methods for gradual rollouts of plugins.
///
/// The methods that change a rollout return a modified copy of the plugin's [`Record`]. The caller
/// must write the copy to disk, and then apply it with [`Self::set_record`].
impl Catalog {
    /// Overrides the manifest's `rollout.share`, the percentage of messages that a new plugin
    /// version gets during a rollout. `None` removes the override.
    ///
    /// A rollout can start as soon as a new version passes its smoke test, so call this at that
    /// point with the operator's current setting.
    pub(crate) fn override_share(&mut self, plugin: &PluginName, share: Option<u8>) {
        if let Some(entry) = self.entries.get_mut(plugin) {
            entry.share = share;
        }
    }

    /// Adds the plugin's rollback or rollout state, including the rollout's counters, to an update
    /// for the queue manager.
    ///
    /// Call this just before sending the update. If the counters were added earlier, every change
    /// to them would cause another update to be sent.
    pub(crate) fn with_record(&self, mut update: Update) -> Update {
        update.pin = self.pin_to_store(&update.plugin);
        let entry = self.entries.get(&update.plugin);
        if let Some(Next::Running(next)) = &mut update.next
            && let Some(kept) = entry.and_then(PluginEntry::rollout)
        {
            next.tally = kept.tally.clone();
        }
        update
    }

    /// Returns a copy of the plugin's [`Record`], updated with the queue manager's report on a
    /// gradual rollout.
    ///
    /// The report contains the rollout's counters and a decision to promote, abort or wait. Returns
    /// `None` if the report is outdated or changes nothing.
    pub(crate) fn reported(&self, report: RolloutReport) -> Option<Record> {
        let entry = self.entries.get(&report.plugin)?;
        let is_open = entry.rollout()?.taken_back.is_none();
        if !is_open || entry.pin()?.instead_of.as_str() != report.digest {
            return None;
        }
        let taken_back = match report.verdict {
            Verdict::Promote => return self.promoted(&report.plugin, &report.digest).ok(),
            Verdict::TakeBack(reason) => Some(reason),
            Verdict::Wait(_) => None,
        };
        let (mut record, tally) = (entry.record.clone(), report.tally);
        record.pin.as_mut()?.rollout = Some(Box::new(RolloutState { tally, taken_back }));
        (record != entry.record).then_some(record)
    }

    /// Returns the version history as it would be after promoting the plugin's new version. Does
    /// not change the catalog.
    ///
    /// Fails if the new version cannot be promoted, or if its digest does not start with `version`.
    pub(crate) fn promoted(
        &self,
        plugin: &PluginName,
        version: &str,
    ) -> Result<Record, (Code, Refusal)> {
        let refuse = |code, fact: &str| {
            let text = format!("plugin \"{plugin}\" {fact}");
            Err((code, Refusal::from(text)))
        };
        let Some(entry) = self.entries.get(plugin) else {
            let fact = "is not in the plugins directory; run oncue plugin list to see the plugins";
            return refuse(Code::UnknownPlugin, fact);
        };
        let key = entry.file_key().filter(|_| entry.can_be_promoted(plugin));
        let (Some(wanted), Some(key)) = (&entry.wanted, key) else {
            let fact = "has no next version to promote, because no rollout is in progress. To \
                 start one, set rollout.share above 0 and replace the plugin's file";
            return refuse(Code::NoRollout, fact);
        };
        if !key.component.as_str().starts_with(version) {
            let next = key.component.short();
            let fact = format!(
                "is rolling out a different version ({next}) from the one requested, so nothing \
                 was promoted. Review version {next} before you promote it"
            );
            return refuse(Code::NoRollout, &fact);
        }
        let unfit = || match entry.checks.get(&key) {
            Some(VersionCheck::Passed(_)) => None,
            Some(VersionCheck::Failed(reason) | VersionCheck::Deferred { reason, .. }) => {
                Some(reason.clone())
            }
            _ => Some(
                "the version to promote is still being loaded; try again"
                    .to_owned()
                    .into(),
            ),
        };
        let fault = wanted.fault(plugin, &self.capacity);
        let fault = fault.or_else(|| self.conflict(plugin, &wanted.queues()));
        let fault = fault.or_else(|| entry.lost_output_of_file(plugin));
        let fault = fault.or_else(|| entry.lost_manifest_refusal());
        if let Some(reason) = fault.or_else(unfit) {
            let prefix = format!("plugin \"{plugin}\" cannot be promoted: ");
            return Err((Code::PluginRefused, reason.prefixed(&prefix)));
        }
        let mut record = entry.record.clone();
        record.pin = None;
        put_first(&mut record, wanted, key.component);
        Ok(record)
    }

    /// Returns the version history as it would be after cancelling the plugin's rollout and keeping
    /// the old version. Does not change the catalog.
    ///
    /// Returns `None` if there is no rollout.
    pub(crate) fn withdrawn(&self, plugin: &PluginName) -> Option<Record> {
        let entry = self.entries.get(plugin)?;
        entry.rollout()?;
        let mut record = entry.record.clone();
        record.pin.as_mut()?.rollout = None;
        Some(record)
    }

    /// Replaces the plugin's version history in memory, after the caller has written it to disk.
    pub(crate) fn set_record(&mut self, plugin: &PluginName, record: Record) {
        if let Some(entry) = self.entries.get_mut(plugin) {
            entry.record = record;
        }
    }

    /// Returns the digest of the plugin's active version, or an error if the plugin is not ready to
    /// handle messages. Use this to report the result of a request to end a rollout.
    pub(crate) fn ready(&self, plugin: &PluginName) -> Result<Digest, (Code, Refusal)> {
        let published = self
            .entries
            .get(plugin)
            .and_then(|entry| entry.published.as_ref());
        let reason = match published.map(|update| &update.state) {
            Some(ServingState::Ready(version)) => return Ok(version.component.clone()),
            Some(ServingState::Quarantined { reason, .. }) => reason.clone(),
            _ => {
                let text = "the plugin's files have changed in the meantime; run oncue plugin list \
                     to see its state";
                Refusal::from(text.to_owned())
            }
        };
        let prefix = format!(
            "plugin \"{plugin}\" has ended its rollout as requested, but the plugin is not ready \
             to handle messages: "
        );
        Err((Code::PluginRefused, reason.prefixed(&prefix)))
    }
}

impl PluginEntry {
    /// Returns the progress of the gradual rollout of the version in the plugins directory, if it
    /// has one.
    pub(super) fn rollout(&self) -> Option<&RolloutState> {
        self.pin()?.rollout.as_deref()
    }

    /// Returns whether an operator may switch the plugin to its newly deployed version. This is
    /// allowed in two cases:
    ///
    /// - The new version is in a gradual rollout.
    /// - The plugin was rolled back, but the old version fails to load.
    pub(super) fn can_be_promoted(&self, plugin: &PluginName) -> bool {
        let pinned_has_failed = || {
            let check = self.key(plugin).and_then(|key| self.checks.get(&key));
            matches!(
                check,
                Some(
                    VersionCheck::Failed(_)
                        | VersionCheck::Deferred { .. }
                        | VersionCheck::Asked { before: Some(_) }
                )
            )
        };
        self.rollout().is_some() || (self.is_pinned() && pinned_has_failed())
    }

    /// Returns the digests of the plugin's current component and manifest files, ignoring any
    /// rollback or rollout.
    pub(super) fn file_key(&self) -> Option<Key> {
        let wanted = self.wanted.as_ref()?;
        Some(Key {
            component: wanted.digest()?.clone(),
            manifest: wanted.manifest.clone(),
        })
    }

    /// Starts a gradual rollout, in which the current version keeps running while a new version
    /// gets a percentage of the messages.
    ///
    /// A rollout starts only if the new version has been loaded and tested successfully, and that
    /// percentage (`rollout.share`) is above 0.
    pub(super) fn begin_rollout(&mut self, plugin: &PluginName) -> Option<Action> {
        let key = self.file_key()?;
        let has_passed = matches!(self.checks.get(&key), Some(VersionCheck::Passed(_)));
        if self.is_pinned() || !has_passed || self.lost_output_of_file(plugin).is_some() {
            return None;
        }
        // `settle_pin` has kept either an open rollout, which continues even if paused with share
        // 0, or a restored rollback.
        if let Some(pin) = &mut self.record.pin {
            pin.instead_of = key.component;
            pin.rollout = Some(Box::default());
            return Some(Action::Remember(plugin.clone(), self.record.clone()));
        }
        let newest = self.record.versions.first()?;
        if newest.component == key.component {
            return None;
        }
        let current = match &self.good {
            Some(good) if good.key.component == key.component => return None,
            Some(good) => {
                let mut versions = self.record.versions.iter();
                versions.find(|kept| kept.component == good.key.component)?
            }
            // The file was replaced while the host was down.
            None if self.may_restore => newest,
            None => return None,
        };
        let in_force = self.wanted.as_ref()?.during_rollout(plugin, current);
        let policy = attributes(in_force.definitions.as_ref().ok()?).rollout;
        if self.share.unwrap_or(policy.share) == 0 {
            return None;
        }
        self.record.pin = Some(Pin {
            component: current.component.clone(),
            instead_of: key.component,
            rollout: Some(Box::default()),
        });
        Some(Action::Remember(plugin.clone(), self.record.clone()))
    }

    /// Returns a warning if a gradual rollout is configured but the plugin has no previous version
    /// to roll out from. The new version in `update` then gets all messages at once.
    ///
    /// Call this before passing `update` to [`Self::accepted`].
    pub(super) fn skipped_rollout(&self, update: &Update) -> Option<Action> {
        let ServingState::Ready(version) = &update.state else {
            return None;
        };
        let newest = self.record.versions.first();
        let is_known = newest.is_some_and(|kept| kept.component == version.component);
        if is_known || self.good.is_some() || self.is_pinned() {
            return None;
        }
        let policy = attributes(update.definitions.as_ref()?).rollout;
        let share = self.share.unwrap_or(policy.share);
        (share > 0).then(|| {
            Action::Warn(format!(
                "plugin \"{plugin}\": no gradual rollout was started. The new version {short} gets \
                 all messages although rollout.share is {share}. The plugin has no previous \
                 version to share them with, because it is new, the store was restored into a new \
                 data directory, or its file was removed (next time, overwrite the file without \
                 removing it first). After a restore, check that this is the version you want",
                plugin = update.plugin,
                short = version.component.short()
            ))
        })
    }

    /// Combines the states of the plugin's old and new versions during a rollout or after a
    /// rollback. `current` is the old version's status.
    ///
    /// Returns the plugin's overall status, the new version's rollout state, and a job that checks
    /// the new version if one is needed.
    pub(super) fn with_next(
        &self,
        plugin: &PluginName,
        current: CheckStatus,
    ) -> (CheckStatus, Option<Next>, Option<CheckJob>) {
        let pin = self.pin().filter(|_| self.can_be_promoted(plugin));
        let (Some(pin), Some(wanted), Some(key)) = (pin, &self.wanted, self.file_key()) else {
            return (current, None, None);
        };
        let definitions = wanted.definitions.clone().unwrap_or_default();
        let (checked, job) = match self.check_status(plugin, &key, &wanted.file, &definitions) {
            CheckStatus::Pending(job) => (None, job),
            CheckStatus::Passed(next) => (Some(Ok(next)), None),
            CheckStatus::Failed(reason, job) => (Some(Err(reason.to_string())), job),
        };
        let (file, short) = (&wanted.file, key.component.short());
        let current = match current {
            CheckStatus::Passed(current) => current,
            CheckStatus::Pending(_) => return (current, None, job),
            CheckStatus::Failed(reason, again) => {
                let rollout_status = if pin.is_open_rollout() {
                    "is being rolled out"
                } else {
                    "was rolled back"
                };
                let pinned = pin.component.short();
                let problem = format!(
                    "the plugin's previous version ({pinned}) is still needed, because the new \
                     version ({short}) {rollout_status}. The previous version cannot be loaded: "
                );
                let fix = format!(
                    ". Put version {pinned} into the plugins directory. That ends the rollback or \
                     rollout, so version {short} can get all messages if it is copied in again. \
                     Alternatively, give version {short} all messages now by running oncue plugin \
                     promote {plugin}"
                );
                let reason = reason.without_suffix(DEPLOY_AGAIN);
                let reason = reason.prefixed(&problem).suffixed(&fix);
                return (CheckStatus::Failed(reason, again), None, job);
            }
        };
        let is_known = !self.lacks_pinned_manifest();
        let taken_back = self.rollout().and_then(|kept| kept.taken_back.as_ref());
        let next = match (taken_back, checked) {
            (Some(reason), _) => Next::TakenBack(format!(
                "\"{file}\" version {short} was rolled back: {reason}. Deploy a corrected version, \
                 or run \"oncue plugin rollback {plugin}\" to confirm this automatic rollback and \
                 stay on the current version [{}]",
                Code::PluginRefused
            )),
            // Wait for both versions. Otherwise a restart would move message groups back and forth.
            (None, None) => return (CheckStatus::Pending(None), None, job),
            (None, Some(checked)) => Next::Running(Box::new(NextVersion {
                digest: key.component.to_string(),
                style: checked.and_then(|next| style_beside(&current, &next, is_known)),
                tally: Tally::default(),
            })),
        };
        (CheckStatus::Passed(current), Some(next), job)
    }
}

/// Checks that two plugin versions can run at the same time during a gradual rollout. Returns the
/// kind of handler that `next` exports, or the reason why they cannot. `is_known` is false if the
/// manifest of `current` is unknown.
fn style_beside(
    current: &GoodVersion,
    next: &GoodVersion,
    is_known: bool,
) -> Result<Style, String> {
    let seen_by_handlers = |good: &GoodVersion| ProcessAttributes {
        description: String::new(),
        rollout: Policy::default(),
        ..attributes(&good.definitions.clone().unwrap_or_default())
    };
    let obstacle = if current.version.style.works_the_queue()
        || next.version.style.works_the_queue()
    {
        "a handler that reads the queue itself (trigger style) does not support gradual rollouts. \
         Promote the new version to give it all messages at once"
    } else if !is_known {
        "the plugin's version history was lost, so the host cannot compare the manifests of the \
         two versions. Promote the new version, or add a separate manifest file, which applies to \
         both"
    } else if seen_by_handlers(current) != seen_by_handlers(next) {
        "the manifests embedded in the two versions set different process attributes, such as \
         limits or grants. To run the versions side by side, add a separate manifest file, which \
         applies to both"
    } else {
        return Ok(next.version.style);
    };
    Err(obstacle.to_owned())
}
