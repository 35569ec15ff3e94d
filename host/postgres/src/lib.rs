//! The PostgreSQL implementation of a shared store's [`Database`]. Every call blocks, with a
//! timeout.
//!
//! | Module | Purpose |
//! |---|---|
//! | `address`, `tls` | the connection string and the TLS settings |
//! | `session`, `errors` | one connection to the primary; error messages with hints |
//! | `endpoint` | logs in to a handlers' database, for the crate `databases` |
//! | `primaries` | finds the newest of the listed servers |
//! | `schema`, `checks` | creates the tables; checks the server's settings |
//! | `statements`, `roster` | the SQL that implements [`Connection`] |
//! | `vacuum` | reclaims the space of deleted rows |
//! | `files` | the SQL for shared plugins and tokens |
//!
//! An error of kind `InvalidInput` or `Unsupported` needs an operator's action. No error contains
//! the password.

#![forbid(unsafe_code)]

mod address;
mod checks;
mod endpoint;
mod errors;
mod files;
mod primaries;
mod roster;
mod schema;
mod session;
mod statements;
mod tls;
mod vacuum;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use oncue_store::cluster::{Connection, Database};
pub use tokio_postgres::Row;
pub use tokio_postgres::types::ToSql;

use self::address::Address;
pub use self::checks::{Check, standby_fix};
pub use self::endpoint::{Canceller, ConnectError, Endpoint, Login};
pub use self::files::{Document, Files};
use self::primaries::Ranking;
pub use self::primaries::Survey;
pub use self::session::Session;
pub use self::tls::Duplex;
pub use self::vacuum::Vacuum;

/// The PostgreSQL database of a shared store. It is displayed as its URL without the password.
#[derive(Clone)]
pub struct Postgres {
    address: Arc<Address>,
    ranking: Arc<Ranking>,
    lease: Duration,
}

impl Postgres {
    /// Parses the URL without connecting. All timeouts are derived from the `lease` duration.
    pub fn new(url: &str, lease: Duration) -> io::Result<Self> {
        let address = Arc::new(Address::parse(url)?);
        let ranking = Arc::new(Ranking::new(&address));
        Ok(Self {
            address,
            ranking,
            lease,
        })
    }

    /// Returns the files that hold the password and the private key for the database.
    #[must_use]
    pub fn credential_files(&self) -> Vec<PathBuf> {
        let password = self.address.password_file.iter().cloned();
        password.chain(self.address.tls.key_file()).collect()
    }

    /// Queries every listed server, for at most a few seconds, to find the newest primary. New
    /// connections then prefer that server.
    #[must_use]
    pub fn survey(&self) -> Survey {
        self.ranking.survey(&self.address)
    }

    /// Queries every PostgreSQL server to find the current primary, and returns the findings.
    /// Sessions that are connected to a former primary are made to reconnect.
    #[must_use]
    pub fn move_to_newest(&self) -> Survey {
        let survey = self.survey();
        self.ranking.leave_superseded();
        survey
    }

    /// Creates or migrates the schema, and returns the secret that all hosts of the store share.
    pub fn prepare(&self) -> io::Result<[u8; 32]> {
        drop(self.survey());
        schema::prepare(&mut self.long_timeout_session(), &self.address.schema)
    }

    /// Checks the server's configuration and health, without changing anything.
    pub fn checks(&self) -> io::Result<Vec<Check>> {
        let conflict = self.survey().conflict.map(|fact| Check {
            name: "database primary",
            fact,
            cure: Some(
                "stop the old primary. Keep a copy of its data before you make it a standby, \
                 because it may have acknowledged messages that the new primary lacks"
                    .to_owned(),
            ),
        });
        let mut checks = checks::all(&mut self.long_timeout_session(), &self.address)?;
        checks.extend(conflict);
        checks.extend(self.ignored_search_path());
        checks.extend(self.address.overridden.map(|key| Check {
            name: "database URL",
            fact: format!("the store's URL sets {key} more than once, and the last value applies"),
            cure: Some(format!("keep only the intended {key} in --store")),
        }));
        Ok(checks)
    }

    /// Returns a warning if the URL tries to select the store's schema with `search_path`, which is
    /// ignored. Only the `schema` parameter selects the schema.
    #[must_use]
    pub fn ignored_search_path(&self) -> Option<Check> {
        self.address.relies_on_search_path.then(|| Check {
            name: "database schema",
            fact:
                "the store's URL sets search_path, but search_path has no effect on which schema \
                the store uses"
                    .to_owned(),
            cure: Some(
                "add schema=NAME to --store to choose the schema. To keep an existing store and \
                 its messages, use schema=oncue, because any other name selects a different store"
                    .to_owned(),
            ),
        })
    }

    #[must_use]
    pub fn session(&self) -> Session {
        // The timeout is shorter than the lease, so that the locks of a lost connection are
        // released before a follower claims it.
        Session::new(
            self.address.clone(),
            self.ranking.clone(),
            self.lease * 3 / 5,
        )
    }

    /// Returns a session with a timeout of at least 10 seconds, for slow statements.
    ///
    /// Do not lock the `lease` table's row in this session. A failover must update that row, so a
    /// slow statement would delay it.
    fn long_timeout_session(&self) -> Session {
        Session::new(
            self.address.clone(),
            self.ranking.clone(),
            self.lease.max(Duration::from_secs(10)),
        )
    }
}

impl Database for Postgres {
    fn connect(&self) -> Box<dyn Connection> {
        Box::new(self.session())
    }
}

impl fmt::Display for Postgres {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.address.shown)
    }
}

impl fmt::Debug for Postgres {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, formatter)
    }
}
