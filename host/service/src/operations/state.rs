//! The key-value state of plugins.

use oncue_api_types::StateEntry;
use oncue_core::names::PluginName;
use oncue_manager::api::NewValue;

use super::facet::facet;
use crate::error::Result;
use crate::operation::Operation::*;
use crate::session::Subject::*;

facet!(State, state, "the state of plugins");

impl State<'_> {
    /// Returns a page of a plugin's keys that start with `prefix`, and the key after which the next
    /// page begins.
    pub async fn list(
        self,
        plugin: &PluginName,
        prefix: String,
        after: Option<String>,
        max: usize,
    ) -> Result<(Vec<StateEntry>, Option<String>)> {
        let work = async {
            self.handle().state().check_known(plugin).await?;
            let plugin = plugin.clone();
            self.scanning(move |it| it.state().list(&plugin, &prefix, after.as_deref(), max))
                .await
        };
        self.perform(ListState, OnObject(plugin.as_str()), work)
            .await
    }

    /// Returns one key with its value.
    pub async fn show(self, plugin: &PluginName, key: &str) -> Result<StateEntry> {
        let work = async {
            self.handle().state().check_known(plugin).await?;
            let (plugin, key) = (plugin.clone(), key.to_owned());
            self.scanning(move |it| it.state().get(&plugin, &key)).await
        };
        let object = format!("{plugin}/{key}");
        self.perform(ShowState, OnObject(&object), work).await
    }

    /// Sets a key in a plugin's state. If `if_revision` is given, the key's current revision must
    /// equal it.
    pub async fn set(
        self,
        plugin: &PluginName,
        key: &str,
        new: NewValue,
        if_revision: Option<u64>,
    ) -> Result<StateEntry> {
        let work = async {
            let state = self.handle().state();
            state.check_known(plugin).await?;
            state.set(plugin, key, new, if_revision).await
        };
        let object = format!("{plugin}/{key}");
        self.perform(SetState, OnObject(&object), work).await
    }

    /// Deletes a key from a plugin's state. If `if_revision` is given, the key's current revision
    /// must equal it.
    pub async fn delete(
        self,
        plugin: &PluginName,
        key: &str,
        if_revision: Option<u64>,
    ) -> Result<()> {
        let work = async {
            let state = self.handle().state();
            state.check_known(plugin).await?;
            state.delete(plugin, key, if_revision).await
        };
        let object = format!("{plugin}/{key}");
        self.perform(DeleteState, OnObject(&object), work).await
    }
}
