//! Prevents two plugins from serving the same queue.

use std::collections::BTreeSet;

use oncue_core::code::Code;
use oncue_core::names::{PluginName, QueueName};

use super::super::refusal::Refusal;
use super::Catalog;

/// Returns the error message for two plugins that claim one queue. The order of `one` and `other`
/// does not matter.
pub(crate) fn both_claim(one: &str, other: &str, queue: &QueueName) -> Refusal {
    let (first, second) = if one < other {
        (one, other)
    } else {
        (other, one)
    };
    let text = format!(
        "\"{first}\" and \"{second}\" both claim queue \"{queue}\"; remove one of the plugins, or \
         name another queue in its manifest"
    );
    Refusal::new(Code::QueueClaimed, text)
}

impl Catalog {
    /// Returns an error if `plugin` cannot have one of `queues` because another plugin uses or
    /// requests that queue.
    ///
    /// A queue stays with its owner in the store for as long as that plugin has files, even if they
    /// are invalid or still being written.
    pub(super) fn conflict(
        &self,
        plugin: &PluginName,
        queues: &BTreeSet<QueueName>,
    ) -> Option<Refusal> {
        let own = self.entries.get(plugin)?;
        let file = own
            .wanted
            .as_ref()
            .map(|wanted| wanted.source_name.as_str())
            .unwrap_or_default();
        let others = || self.entries.iter().filter(|(name, _)| *name != plugin);
        let owns = |queue: &QueueName| self.owners.get(queue) == Some(plugin);
        for queue in queues.iter().filter(|queue| !owns(queue)) {
            let owner = (self.owners.get(queue))
                .filter(|it| self.entries.contains_key(*it) || self.is_unsettled(it, None));
            if owner.is_none() && own.bound.contains(queue) {
                continue;
            }
            let bound = || others().find(|(_, other)| other.bound.contains(queue));
            if let Some(name) = owner.or_else(|| bound().map(|(name, _)| name)) {
                let holder = match self.entries.get(name).and_then(|it| it.wanted.as_ref()) {
                    Some(wanted) => wanted.source_name.clone(),
                    None => name.to_string(),
                };
                let text = format!(
                    "\"{file}\" claims queue \"{queue}\", which \"{holder}\" already serves; \
                     remove one of the plugins, or name another queue in its manifest"
                );
                return Some(Refusal::new(Code::QueueClaimed, text));
            }
            let rival = others().find_map(|(name, other)| {
                let wanted = other.effective(name)?;
                let requested = wanted.queues();
                // A plugin that is refused in any case must not block this one.
                let claims = requested.contains(queue)
                    && !other.lacks_pinned_manifest()
                    && !requested.iter().any(owns)
                    && self.retired_conflict(name, &requested).is_none()
                    && self.named_file_conflict(name, &requested).is_none();
                claims.then(|| wanted.source_name.clone())
            });
            if let Some(rival) = rival {
                return Some(both_claim(file, &rival, queue));
            }
        }
        None
    }
}
