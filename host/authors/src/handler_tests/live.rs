//! Connects the databases that `--database` names.

use std::sync::Arc;

use oncue_core::definition::{DatabaseDefinition, DatabasePatch};
use oncue_core::names::DatabaseName;
use oncue_databases::PostgresDatabases;
use oncue_manager::contract::database::Databases as _;
use oncue_runtime::Secrets;
use oncue_runtime::plugin::SinglePlugin;
use oncue_terminal::exit::{Exit, Failure};

use super::responses::LiveDatabases;

/// Creates the pools of the databases, or returns `None` if there are none. No connection is opened
/// yet.
///
/// # Errors
/// Fails if the plugin has no grant for one of the databases.
pub(super) fn databases(
    definitions: Vec<(DatabaseName, DatabasePatch)>,
    plugin: &SinglePlugin,
) -> Result<Option<LiveDatabases>, Failure> {
    if definitions.is_empty() {
        return Ok(None);
    }
    let password = |name: &str| Secrets::new(None).find(name).map_err(|error| error.0);
    let pools = PostgresDatabases::new(Arc::new(password));
    let mut names = Vec::new();
    for (name, patch) in definitions {
        if !plugin.attributes.grants.databases().any(|it| *it == name) {
            let message = format!(
                "the plugin has no grant for database \"{name}\"; correct the name, or add \
                 database = \"{name}\" under [process.grants] in the manifest"
            );
            return Err(Failure::new(Exit::Usage, message));
        }
        let attributes = DatabaseDefinition::from_manifest(patch).resolve();
        pools.define(&name, Some(Arc::new(attributes)));
        names.push(name);
    }
    let pools = Arc::new(pools);
    Ok(Some(LiveDatabases { pools, names }))
}
