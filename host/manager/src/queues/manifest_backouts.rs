//! Records the backout queues that plugins' manifests name, so that access checks can read them
//! without querying the scheduler.

use std::collections::BTreeMap;

use oncue_core::definition::Change;
use oncue_core::names::{PluginName, QueueName};
use parking_lot::RwLock;

use crate::contract::plugin::PluginDefinitions;

/// The queues of one manifest, each with the backout queue that the manifest gives to it.
type Links = BTreeMap<QueueName, Option<QueueName>>;

/// The queues and backout queues of each plugin's manifest.
#[derive(Default)]
pub(crate) struct ManifestBackouts(RwLock<BTreeMap<PluginName, Links>>);

impl ManifestBackouts {
    /// Replaces the entries of `plugin` with those in `manifest`.
    pub(crate) fn set(&self, plugin: &PluginName, manifest: Option<&PluginDefinitions>) {
        let mut links = BTreeMap::new();
        for (queue, patch) in manifest.into_iter().flat_map(|it| &it.queues) {
            let backout = match &patch.backout_queue {
                Some(Change::Set(backout)) => backout.clone(),
                _ => None,
            };
            links.insert(queue.clone(), backout);
        }
        if links.is_empty() {
            self.0.write().remove(plugin);
        } else {
            self.0.write().insert(plugin.clone(), links);
        }
    }

    /// Returns the backout queue that a manifest gives to `queue`.
    pub(crate) fn get(&self, queue: &QueueName) -> Option<QueueName> {
        self.0.read().values().find_map(|it| it.get(queue)?.clone())
    }

    /// Returns whether a manifest lists `queue`.
    pub(crate) fn lists(&self, queue: &QueueName) -> bool {
        self.0.read().values().any(|it| it.contains_key(queue))
    }
}
