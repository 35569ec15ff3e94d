//! PostgreSQL, through the host's connections. Statements run in the transaction of the unit of
//! work, which commits when the handler returns `Ok`.
//!
//! ```ignore
//! sql::execute("INSERT INTO orders VALUES ($1, $2)", &[&order.id, &order.amount])?;
//! let orders: Vec<Order> = sql::query("SELECT id, amount FROM orders", &[])?;
//! let total: i64 = sql::query_one("SELECT sum(amount) FROM orders", &[])?;
//! ```
//!
//! A row deserializes into a struct by column name, into a tuple by position, or into a single
//! value if it has one column. Numerics, dates, times and UUIDs are strings, as parameters too.

mod parameter;
mod row;

use std::fmt::{self, Display};

use serde::de::DeserializeOwned;

pub use self::parameter::Parameter;
use crate::Refusal;
use crate::wit::oncue::sql::postgres;
pub use crate::wit::oncue::sql::postgres::ServerError;

/// The parameters `$1`, `$2` and so on.
pub type Parameters<'a> = &'a [&'a dyn Parameter];

/// Why a call failed.
#[derive(Clone, Debug)]
pub enum Error {
    /// PostgreSQL rejected the statement. A handler that needs to continue after such an error must
    /// run the statement in a [`transaction`].
    Server(Box<ServerError>),
    /// The host refused the call, with the code `not-granted`, `refused`, `too-large` or `other`.
    Refused(Refusal),
    /// A parameter or the result does not fit its Rust type.
    Conversion(String),
}

impl Error {
    /// Returns the SQLSTATE of a server error, such as `23505` for a unique violation.
    pub fn sqlstate(&self) -> Option<&str> {
        match self {
            Self::Server(error) => Some(&error.sqlstate),
            Self::Refused(_) | Self::Conversion(_) => None,
        }
    }
}

impl From<postgres::Error> for Error {
    fn from(error: postgres::Error) -> Self {
        let (code, reason) = match error {
            postgres::Error::Server(error) => return Self::Server(Box::new(error)),
            postgres::Error::NotGranted(reason) => ("not-granted", reason),
            postgres::Error::Refused(reason) => ("refused", reason),
            postgres::Error::TooLarge(reason) => ("too-large", reason),
            postgres::Error::Other(reason) => ("other", reason),
        };
        Self::Refused(Refusal { code, reason })
    }
}

impl Display for Error {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Server(error) => {
                write!(formatter, "{} (SQLSTATE {})", error.message, error.sqlstate)
            }
            Self::Refused(refusal) => refusal.fmt(formatter),
            Self::Conversion(reason) => formatter.write_str(reason),
        }
    }
}

impl std::error::Error for Error {}

/// A database that the process is granted. The default is the one in `grants.database`.
#[derive(Clone, Copy, Debug, Default)]
pub struct Database<'a>(Option<&'a str>);

impl<'a> Database<'a> {
    /// Selects a database by name.
    pub const fn named(name: &'a str) -> Self {
        Self(Some(name))
    }

    fn run(self, statement: &str, parameters: Parameters) -> Result<postgres::Rows, Error> {
        let values: Result<Vec<_>, _> = parameters.iter().map(|it| it.to_value()).collect();
        Ok(postgres::query(self.0, statement, &values?)?)
    }

    /// Runs a statement, and returns the number of rows that it affected.
    pub fn execute(self, statement: &str, parameters: Parameters) -> Result<u64, Error> {
        Ok(self.run(statement, parameters)?.affected)
    }

    /// Runs a statement, and returns its rows.
    pub fn query<T: DeserializeOwned>(
        self,
        statement: &str,
        parameters: Parameters,
    ) -> Result<Vec<T>, Error> {
        let result = self.run(statement, parameters)?;
        let rows = result.rows.into_iter();
        rows.map(|values| row::deserialize(&result.columns, values))
            .collect()
    }

    /// Runs a statement that must return at most one row.
    pub fn query_optional<T: DeserializeOwned>(
        self,
        statement: &str,
        parameters: Parameters,
    ) -> Result<Option<T>, Error> {
        let mut rows = self.query(statement, parameters)?;
        match rows.len() {
            0 | 1 => Ok(rows.pop()),
            count => Err(wrong_row_count(count)),
        }
    }

    /// Runs a statement that must return exactly one row.
    pub fn query_one<T: DeserializeOwned>(
        self,
        statement: &str,
        parameters: Parameters,
    ) -> Result<T, Error> {
        let row = self.query_optional(statement, parameters)?;
        row.ok_or_else(|| wrong_row_count(0))
    }

    /// Runs `work` in a nested transaction. If it fails, its statements are rolled back and the
    /// handler may continue. Puts and state changes are not part of the nested transaction.
    pub fn transaction<T, E: From<Error>>(
        self,
        work: impl FnOnce() -> Result<T, E>,
    ) -> Result<T, E> {
        postgres::begin(self.0).map_err(Error::from)?;
        // The commit fails, and leaves the transaction open, if `work` has ignored an error.
        let result = work().and_then(|value| {
            postgres::commit(self.0).map_err(Error::from)?;
            Ok(value)
        });
        if result.is_err() {
            postgres::rollback(self.0).map_err(Error::from)?;
        }
        result
    }
}

fn wrong_row_count(count: usize) -> Error {
    Error::Conversion(format!(
        "the statement returned {count} rows instead of one"
    ))
}

/// Calls [`Database::execute`] on the default database.
pub fn execute(statement: &str, parameters: Parameters) -> Result<u64, Error> {
    Database::default().execute(statement, parameters)
}

/// Calls [`Database::query`] on the default database.
pub fn query<T: DeserializeOwned>(
    statement: &str,
    parameters: Parameters,
) -> Result<Vec<T>, Error> {
    Database::default().query(statement, parameters)
}

/// Calls [`Database::query_optional`] on the default database.
pub fn query_optional<T: DeserializeOwned>(
    statement: &str,
    parameters: Parameters,
) -> Result<Option<T>, Error> {
    Database::default().query_optional(statement, parameters)
}

/// Calls [`Database::query_one`] on the default database.
pub fn query_one<T: DeserializeOwned>(statement: &str, parameters: Parameters) -> Result<T, Error> {
    Database::default().query_one(statement, parameters)
}

/// Calls [`Database::transaction`] on the default database.
pub fn transaction<T, E: From<Error>>(work: impl FnOnce() -> Result<T, E>) -> Result<T, E> {
    Database::default().transaction(work)
}
