//! The databases that handlers use.

use oncue_api_types::{DatabasePing, DatabaseView, DatabasesView};
use oncue_core::definition::DatabasePatch;
use oncue_core::names::DatabaseName;

use super::facet::facet;
use crate::error::Result;
use crate::operation::Operation::*;
use crate::session::Subject::*;

facet!(Databases, databases, "databases");

impl Databases<'_> {
    /// Returns all databases.
    pub async fn list(self) -> Result<DatabasesView> {
        let work = self.handle().databases().list();
        self.perform(ListDatabases, OnHost, work).await
    }

    /// Returns one database.
    pub async fn show(self, name: DatabaseName) -> Result<DatabaseView> {
        let work = self.handle().databases().get(name);
        self.perform(ShowDatabase, OnHost, work).await
    }

    /// Creates a database or patches an existing one. Also returns whether it was created.
    pub async fn define(
        self,
        name: &DatabaseName,
        patch: DatabasePatch,
    ) -> Result<(DatabaseView, bool)> {
        let work = self.handle().databases().define(name.clone(), patch);
        self.perform(DefineDatabase, OnObject(name.as_str()), work)
            .await
    }

    /// Patches an existing database.
    pub async fn alter(self, name: &DatabaseName, patch: DatabasePatch) -> Result<DatabaseView> {
        let work = self.handle().databases().alter(name.clone(), patch);
        self.perform(AlterDatabase, OnObject(name.as_str()), work)
            .await
    }

    /// Deletes a database's definition. With `force`, does so even if the database is in use.
    pub async fn delete(self, name: &DatabaseName, force: bool) -> Result<()> {
        let work = self.handle().databases().delete(name.clone(), force);
        self.perform(DeleteDatabase, OnObject(name.as_str()), work)
            .await
    }

    /// Tests the connection to a database.
    pub async fn ping(self, name: &DatabaseName) -> Result<DatabasePing> {
        let work = self.unless_stopping(self.handle().databases().ping(name.clone()));
        self.perform(PingDatabase, OnObject(name.as_str()), work)
            .await
    }
}
