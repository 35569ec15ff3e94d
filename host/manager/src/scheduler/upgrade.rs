//! Warnings for the first run on data of version 0.1.0, where the same data means something else.

use oncue_core::names::PluginName;
use oncue_core::unit_of_work::RecordKind;
use oncue_store::Recovered;

use super::checkpoint;
use super::main_loop::Manager;
use super::recovery::find;
use super::rows::HOST_ROW;
use crate::contract::plugin::PluginUpdate;

impl Manager {
    /// Finds out whether this is such a run, and names the schedules whose days differ.
    pub(crate) fn notice_upgrade(&mut self, recovered: &Recovered) {
        let has = |row| find(recovered, RecordKind::Host, row).is_some();
        self.is_upgraded = has(HOST_ROW) && !has(checkpoint::ROW);
        if !self.is_upgraded {
            return;
        }
        for entry in self.queues.iter() {
            let schedule = entry.attributes.schedule.as_deref();
            if let Some(schedule) = schedule.filter(|schedule| schedule.needs_both_days()) {
                tracing::warn!(
                    "queue \"{}\": schedule \"{}\" needs both day and weekday to match, where \
                     0.1.0 took either; to keep that, write the * as a range, 1-31 or 0-6",
                    entry.name,
                    schedule.cron
                );
            }
        }
    }

    /// Names the plugins that had one state with this one, when it first serves.
    pub(crate) fn warn_of_shared_state(&self, update: &PluginUpdate) {
        let known = self.plugins.get(&update.name);
        if !self.is_upgraded || digest(update).is_none() || known.and_then(digest).is_some() {
            return;
        }
        let all = self.plugins.values().chain([update]);
        let same = all.filter(|other| digest(other) == digest(update));
        let mut names: Vec<_> = same
            .map(|other| &other.name)
            .map(PluginName::as_str)
            .collect();
        names.sort_unstable();
        if let [first, _, ..] = names[..] {
            tracing::warn!(
                "plugins {} have the same bytes, and in 0.1.0 had one state; it stays with the \
                 first by name, \"{first}\", so give that name to the plugin that needs it",
                names.join(", ")
            );
        }
    }
}

fn digest(plugin: &PluginUpdate) -> Option<&str> {
    plugin
        .state
        .serving()
        .map(|version| version.digest.as_str())
}
