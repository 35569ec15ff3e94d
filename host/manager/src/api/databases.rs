//! Defines, inspects and tests the databases that handlers use.

use oncue_core::code::Code;
use oncue_core::definition::DatabasePatch;
use oncue_core::names::DatabaseName;

use super::handle::Databases;
use crate::contract::command::Command;
use crate::contract::database_command::{
    DatabaseCommand, DatabasePing, DatabaseView, DatabasesView,
};
use crate::contract::error::ApiError;
use crate::queues::databases::DatabaseCounts;

/// The warning that a ping returns while the host reports lost commits. It omits the alarm's
/// details, because the caller may lack the right to see them.
const LOST_COMMITS: &str = "the database has lost commits, or may have; run \"oncue alarms\" and \
    follow the steps of the alarm messages-in-doubt";

impl Databases<'_> {
    /// Returns all databases.
    ///
    /// # Errors
    /// The manager is stopping.
    pub async fn list(self) -> Result<DatabasesView, ApiError> {
        let databases = self.ask(Command::Databases).await?;
        Ok(DatabasesView { databases })
    }

    /// Returns one database.
    ///
    /// # Errors
    /// `unknown-database`.
    pub async fn get(self, name: DatabaseName) -> Result<DatabaseView, ApiError> {
        self.try_ask(|answer| Command::DatabaseOne(name, answer))
            .await
    }

    /// Returns a database's counters without asking the scheduler.
    #[must_use]
    pub fn counts(self, name: &DatabaseName) -> DatabaseCounts {
        self.shared.databases.counts(name)
    }

    /// Creates a database or alters an existing one. The returned flag is true if the database was
    /// created. The database need not be reachable.
    ///
    /// # Errors
    /// `invalid-definition` with all validation errors, or a failed write.
    pub async fn define(
        self,
        name: DatabaseName,
        patch: DatabasePatch,
    ) -> Result<(DatabaseView, bool), ApiError> {
        let command = |answer| DatabaseCommand::Define(Box::new(patch), answer);
        self.try_ask(|answer| Command::Database(name, command(answer)))
            .await
    }

    /// Alters a database.
    ///
    /// # Errors
    /// Same as [`Self::define`], or `unknown-database`.
    pub async fn alter(
        self,
        name: DatabaseName,
        patch: DatabasePatch,
    ) -> Result<DatabaseView, ApiError> {
        let command = |answer| DatabaseCommand::Alter(Box::new(patch), answer);
        let altered = self.try_ask(|answer| Command::Database(name, command(answer)));
        Ok(altered.await?.0)
    }

    /// Deletes a database's definition. Nothing in the database itself is changed.
    ///
    /// # Errors
    /// `unknown-database`, or `database-in-use` unless `force` is set.
    pub async fn delete(self, name: DatabaseName, force: bool) -> Result<(), ApiError> {
        self.try_ask(|answer| Command::Database(name, DatabaseCommand::Delete(force, answer)))
            .await
    }

    /// Connects to a database and checks the server's version. Also checks the inbox table (the
    /// record of processed messages) if any process needs that table.
    ///
    /// # Errors
    /// `unknown-database`, or `database-failed`. The error message may reveal the database's
    /// connection settings.
    pub async fn ping(self, name: DatabaseName) -> Result<DatabasePing, ApiError> {
        let inbox = self.get(name.clone()).await?.needs_inbox;
        let Some(pools) = &self.shared.databases.pools else {
            let text = "this host cannot connect to handler databases, because it was started \
                without database support; use a host started by \"oncue serve\"";
            return Err(ApiError::new(Code::NotSupported, text));
        };
        let began = self.shared.now();
        let found = pools.diagnose(&name, inbox).await;
        let (version, mut warnings) =
            found.map_err(|it| ApiError::new(Code::DatabaseFailed, it.with_details()))?;
        // The pool knows of a loss first, but only the scheduler remembers it across a restart.
        let remembered = &self.shared.databases.with_lost_commits;
        if pools.lost_commits(&name).is_some() || remembered.lock().contains(&name) {
            warnings.insert(0, LOST_COMMITS.to_owned());
        }
        Ok(DatabasePing {
            name,
            version,
            inbox,
            round_trip: self.shared.now().since(began),
            warnings,
        })
    }
}
