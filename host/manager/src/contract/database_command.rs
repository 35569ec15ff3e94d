//! The commands that change database definitions, and the views of databases.

pub use oncue_api_types::{DatabasePing, DatabaseView, DatabasesView};
use oncue_core::definition::DatabasePatch;

use super::command::Answer;
use super::error::ApiError;

/// The maximum number of database definitions.
pub const MAX_DATABASES: usize = 100;

/// A change to a database's definition.
#[derive(Debug)]
pub enum DatabaseCommand {
    /// Creates the database, or applies the patch if it exists. The reply is true if it is new.
    Define(
        Box<DatabasePatch>,
        Answer<Result<(DatabaseView, bool), ApiError>>,
    ),
    /// Applies the patch to an existing database.
    Alter(
        Box<DatabasePatch>,
        Answer<Result<(DatabaseView, bool), ApiError>>,
    ),
    /// Deletes the database. If the flag is true, the database is deleted even if it is in use.
    Delete(bool, Answer<Result<(), ApiError>>),
}
