//! Rollbacks: pins the version before the serving one until the component file changes.

use oncue_core::code::Code;
use oncue_core::names::PluginName;

use super::super::archive::Pin;
#[cfg(test)]
use super::super::archive::Record;
use super::super::refusal::Refusal;
use super::candidate::Candidate;
use super::entry::{PendingRollback, PluginEntry, VersionCheck};
use super::{Action, Catalog, RollbackId, ServingState, Version};

impl Catalog {
    /// Starts rolling the plugin back to its previous version. The files in the plugins directory
    /// are not changed.
    ///
    /// The catalog reports the result in an [`Action::Answer`] with the same `id`, once the
    /// previous version is active or the rollback has failed.
    pub(crate) fn rollback(&mut self, plugin: &PluginName, id: RollbackId) -> Vec<Action> {
        let refuse = |code: Code, why: Refusal| vec![Action::Answer(id, Err((code, why)))];
        let Some(wanted) = self
            .entries
            .get(plugin)
            .and_then(|entry| entry.wanted.as_ref())
        else {
            let text = format!(
                "plugin \"{plugin}\" is not in the plugins directory; run oncue plugin list to see \
                 the plugins"
            );
            return refuse(Code::UnknownPlugin, text.into());
        };
        // An older component would be refused for the same reason.
        let fault = wanted.fault(plugin, &self.capacity);
        if let Some(reason) = fault.or_else(|| self.conflict(plugin, &wanted.queues())) {
            return refuse(Code::PluginRefused, not_rolled_back(plugin, reason));
        }
        let Some(entry) = self.entries.get_mut(plugin) else {
            return Vec::new();
        };
        match entry.pin_previous(plugin, id) {
            Ok(()) => vec![Action::Remember(plugin.clone(), entry.record.clone())],
            Err(text) => refuse(Code::NoPreviousVersion, text.into()),
        }
    }

    /// Cancels a pending rollback because it could not be saved to disk and so would not survive a
    /// restart.
    pub(crate) fn record_failed(&mut self, plugin: &PluginName, reason: &str) -> Vec<Action> {
        let Some(entry) = self.entries.get_mut(plugin) else {
            return Vec::new();
        };
        let Some(waiting) = entry.waiting.take() else {
            return Vec::new();
        };
        entry.record.pin = waiting.before;
        let why = not_rolled_back(plugin, reason.to_owned().into());
        vec![Action::Answer(waiting.id, Err((Code::StoreFull, why)))]
    }

    /// Returns the plugin's version history.
    #[cfg(test)]
    pub(super) fn record(&self, plugin: &PluginName) -> Option<&Record> {
        self.entries.get(plugin).map(|entry| &entry.record)
    }
}

impl PluginEntry {
    fn pin_previous(&mut self, plugin: &PluginName, id: RollbackId) -> Result<(), String> {
        if self.waiting.is_some() {
            return Err(format!(
                "plugin \"{plugin}\" is being rolled back already; wait for the rollback to finish"
            ));
        }
        let file = self.wanted.as_ref().and_then(Candidate::digest).cloned();
        let (Some(file), Some(good)) = (file, &self.good) else {
            return Err(format!(
                "plugin \"{plugin}\" has no active version to roll back; deploy a working \
                version"
            ));
        };
        let serving = good.version.component.clone();
        let previous = self.previous(Some(&serving));
        let Some(component) = previous.into_iter().next() else {
            return Err(format!(
                "plugin \"{plugin}\" has no working version older than {current}; deploy a working \
                 version instead",
                current = serving.short()
            ));
        };
        let mut versions = self.record.versions.iter();
        if versions.any(|kept| kept.component == serving && kept.reinstated) {
            return Err(format!(
                "plugin \"{plugin}\" was not rolled back, because an edit to its manifest has \
                 already reverted it to the earlier version {current}. A rollback would override \
                 that edit with version {other}. To run another version, name its component file \
                 in the manifest",
                current = serving.short(),
                other = component.short()
            ));
        }
        let pin = Pin {
            component: component.clone(),
            instead_of: file,
            rollout: None,
        };
        let before = self.record.pin.replace(pin);
        self.waiting = Some(PendingRollback {
            id,
            component,
            before,
        });
        Ok(())
    }

    /// Ends the plugin's rollback if it no longer applies, and returns the actions that the caller
    /// must perform.
    ///
    /// - A rollback that is in effect ends when a new component file passes its smoke test.
    /// - A rollback that is still starting fails if the older version cannot run, or if the
    ///   plugin's files are changed or deleted.
    pub(super) fn settle_pin(&mut self, plugin: &PluginName) -> Vec<Action> {
        let mut actions = Vec::new();
        let Some(pin) = &self.record.pin else {
            return actions;
        };
        let file = self.wanted.as_ref().and_then(Candidate::digest);
        let replacement = file.filter(|file| **file != pin.instead_of);
        if (pin.is_open_rollout() || self.needs_pin_for_rollout())
            && !self.record.uninstalled
            && replacement.is_some_and(|file| *file != pin.component)
        {
            // The pin stays; `begin_rollout` gives it the next version that passes.
            return actions;
        }
        let file_check = self.file_key().and_then(|key| self.checks.get(&key));
        if self.waiting.is_none()
            && replacement.is_some_and(|file| *file != pin.component)
            && !matches!(file_check, Some(VersionCheck::Passed(_)))
        {
            // The file may be an interrupted copy of the version that was rolled back.
            return actions;
        }
        if self.waiting.is_none() && replacement == Some(&pin.component) {
            let (previous, new) = (pin.component.short(), pin.instead_of.short());
            actions.push(Action::Warn(format!(
                "plugin \"{plugin}\": the rollback or rollout has ended, because the plugin's file \
                 is now the previous version ({previous}). If version {new} is copied in again, it \
                 counts as a new deployment and can get all messages"
            )));
        }
        if replacement.is_some() || (self.wanted.is_none() && self.waiting.is_some()) {
            match &mut self.waiting {
                Some(waiting) if self.wanted.is_none() => self.record.pin = waiting.before.take(),
                _ => self.unpin(),
            }
            let text = format!(
                "plugin \"{plugin}\": the rollback was cancelled because the plugin's \
                 file changed; check the new version, and roll back again if needed"
            );
            actions.extend(self.fail_rollback(Code::PluginRefused, text.into()));
            actions.push(Action::Remember(plugin.clone(), self.record.clone()));
            return actions;
        }
        // Once a pin is in effect, a fault of the pinned version promotes nothing.
        if self.waiting.is_none() {
            return actions;
        }
        let check = self.key(plugin).and_then(|key| self.checks.get(&key));
        if let Some(VersionCheck::Failed(reason) | VersionCheck::Deferred { reason, .. }) = check {
            let why = not_rolled_back(plugin, reason.clone());
            self.record.pin = self
                .waiting
                .as_mut()
                .and_then(|waiting| waiting.before.take());
            actions.push(Action::Warn(why.to_string()));
            actions.extend(self.fail_rollback(Code::PluginRefused, why));
            actions.push(Action::Remember(plugin.clone(), self.record.clone()));
        }
        actions
    }

    /// Removes the version pin, and moves the pinned version to the front of the plugin's history.
    ///
    /// For example, if v1 is pinned, `[v3, v2, v1]` becomes `[v1, v3, v2]`. The versions v3 and v2
    /// are marked as rolled back, so that a later rollback does not choose them.
    fn unpin(&mut self) {
        let Some(pin) = self.record.pin.take() else {
            return;
        };
        // The file may bring the bytes of a pinned version that was missing.
        self.checks
            .retain(|_, check| !matches!(check, VersionCheck::Deferred { .. }));
        let versions = &mut self.record.versions;
        if let Some(at) = versions
            .iter()
            .position(|kept| kept.component == pin.component)
        {
            for newer in versions.iter_mut().take(at) {
                newer.rolled_back = true;
            }
            let mut version = versions.remove(at);
            version.rolled_back = false;
            versions.insert(0, version);
        }
    }

    /// Fails a pending rollback to `version` after the queue manager has rejected that version. The
    /// client that asked for the rollback receives `reason`.
    ///
    /// Does nothing if no such rollback is pending.
    pub(super) fn waiting_denied(
        &mut self,
        plugin: &PluginName,
        version: &Version,
        reason: &Refusal,
    ) -> Vec<Action> {
        if self
            .waiting
            .as_ref()
            .is_none_or(|it| it.component != version.component)
        {
            return Vec::new();
        }
        self.record.pin = self
            .waiting
            .as_mut()
            .and_then(|waiting| waiting.before.take());
        let why = not_rolled_back(plugin, reason.clone());
        let mut actions = vec![Action::Remember(plugin.clone(), self.record.clone())];
        actions.extend(self.fail_rollback(Code::PluginRefused, why));
        actions
    }

    fn fail_rollback(&mut self, code: Code, why: Refusal) -> Option<Action> {
        let waiting = self.waiting.take()?;
        Some(Action::Answer(waiting.id, Err((code, why))))
    }

    /// Returns the action that replies to a pending rollback request, or `None` if the outcome is
    /// not known yet.
    ///
    /// The rollback has succeeded once the older version is ready. It has failed if the plugin is
    /// quarantined (marked as unable to run).
    pub(super) fn answer_waiting(&mut self) -> Option<Action> {
        let (waiting, published) = (self.waiting.as_ref()?, self.published.as_ref()?);
        match &published.state {
            ServingState::Ready(version) if version.component == waiting.component => {
                let waiting = self.waiting.take()?;
                Some(Action::Answer(waiting.id, Ok(waiting.component)))
            }
            // The candidate as a whole is refused, for instance for its manifest.
            ServingState::Quarantined { reason, .. } => {
                let why = reason.clone();
                self.record.pin = self
                    .waiting
                    .as_mut()
                    .and_then(|waiting| waiting.before.take());
                self.fail_rollback(Code::PluginRefused, why)
            }
            _ => None,
        }
    }
}

fn not_rolled_back(plugin: &PluginName, reason: Refusal) -> Refusal {
    reason.prefixed(&format!("plugin \"{plugin}\" cannot be rolled back: "))
}
