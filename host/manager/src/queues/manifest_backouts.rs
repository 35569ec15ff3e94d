//! Records the backout queues that plugins' manifests name, so that access checks can read them
//! without querying the scheduler.

use std::collections::BTreeMap;

use oncue_core::definition::Change;
use oncue_core::names::{PluginName, QueueName};
use parking_lot::RwLock;

use crate::contract::plugin::PluginDefinitions;

/// For each plugin, the backout queue that its manifest gives to each queue.
#[derive(Default)]
pub(crate) struct ManifestBackouts(RwLock<BTreeMap<PluginName, BTreeMap<QueueName, QueueName>>>);

impl ManifestBackouts {
    /// Replaces the entries of `plugin` with those in `manifest`.
    pub(crate) fn set(&self, plugin: &PluginName, manifest: Option<&PluginDefinitions>) {
        let mut links = BTreeMap::new();
        for (queue, patch) in manifest.into_iter().flat_map(|it| &it.queues) {
            if let Some(Change::Set(Some(backout))) = &patch.backout_queue {
                links.insert(queue.clone(), backout.clone());
            }
        }
        if links.is_empty() {
            self.0.write().remove(plugin);
        } else {
            self.0.write().insert(plugin.clone(), links);
        }
    }

    /// Returns the backout queue that a manifest gives to `queue`.
    pub(crate) fn get(&self, queue: &QueueName) -> Option<QueueName> {
        self.0.read().values().find_map(|it| it.get(queue).cloned())
    }
}
