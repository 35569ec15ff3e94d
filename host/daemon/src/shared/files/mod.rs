//! Shares plugins, tokens and console sessions between the hosts of a store through the database.

mod plugins;
pub(super) mod restore;
mod sessions;
mod tokens;
pub(super) mod versions;

use std::io;
use std::sync::Arc;

use anyhow::Context as _;
use oncue_access::Access;
use oncue_access::tokens::shared::POLL;
use oncue_postgres::Postgres;
use oncue_runtime::Sandbox;
use oncue_runtime::plugin::{PluginDirectoryConfig, PluginSharing, SharedPlugins};
use oncue_store::cluster::{Member, Role};
use oncue_terminal::exit::{Exit, Failure};

pub(super) use self::tokens::SharedTokens;
use self::versions::VersionTracker;

/// Keeps this host's plugins, access tokens and sessions in sync with the other hosts, through the
/// shared PostgreSQL database.
///
/// It lives as long as the process. All its methods block.
pub(super) struct SharedFiles {
    member: Arc<Member>,
    tokens: SharedTokens,
    plugins: PluginSharing,
}

impl SharedFiles {
    pub(super) fn start(
        database: &Postgres,
        member: &Arc<Member>,
        (tokens, access): (SharedTokens, &Access),
        versions: Arc<VersionTracker>,
        directory: &PluginDirectoryConfig,
        sandbox: &Sandbox,
    ) -> Result<Self, Failure> {
        tokens
            .follow(member.clone(), access.clone(), Arc::clone(&versions))
            .context("cannot start the thread that synchronizes access tokens between hosts")?;
        let store = plugins::store(database, member.clone(), versions);
        let plugins = PluginSharing::start(directory, sandbox, store)
            .map_err(|error| Failure::new(Exit::of_code(error.code()), error.to_string()))?;
        // Wait, so that a file copied in after the ready line is not mistaken for one found at
        // startup.
        plugins.shared().wait_until_sent();
        Ok(Self {
            member: member.clone(),
            tokens,
            plugins,
        })
    }

    pub(super) fn plugins(&self) -> Arc<SharedPlugins> {
        self.plugins.shared()
    }

    /// Loads the latest access tokens and web console sessions from the database, as this host
    /// takes over as the active host.
    ///
    /// Call this before starting the queue manager, so that no request is checked against outdated
    /// tokens.
    pub(super) fn begin_term(&self, access: &Access) -> Result<(), Failure> {
        while let Err(error) = self.tokens.refresh() {
            if error.kind() == io::ErrorKind::Unsupported
                || *self.member.role().borrow() != Role::Owning
            {
                return Err(Failure::new(Exit::Failed, error.to_string()));
            }
            std::thread::sleep(POLL);
        }
        warn_of_sessions(sessions::resume(
            &mut self.tokens.connection(),
            &self.member,
            access,
        ));
        Ok(())
    }

    /// Saves the queue manager's name in the database, so that hosts that join later can check that
    /// they have the right store.
    pub(super) fn record_name(&self, name: &str) {
        super::store_name::record(&mut self.tokens.connection(), name);
    }

    /// Saves the web console's login sessions for the host that will own the shared store next.
    /// Call this after serving the last request and before giving up ownership.
    pub(super) fn end_term(&self, access: &Access) {
        if let Some(all) = sessions::take(&self.member, access) {
            warn_of_sessions(
                sessions::swap(&mut self.tokens.connection(), &self.member, &all).map(drop),
            );
        }
    }
}

fn warn_of_sessions(passed: io::Result<()>) {
    if let Err(error) = passed {
        tracing::warn!(
            "web console sessions could not be passed between hosts, so users must log \
            in again: {error}"
        );
    }
}
