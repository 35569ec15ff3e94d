//! PostgreSQL as the [`Database`] of a shared store. Every call blocks, within a bound.
//!
//! | file | what it does |
//! |---|---|
//! | `address`, `tls` | the URL, and whom to trust |
//! | `session`, `faults` | one line to the primary; errors with their cure |
//! | `primaries` | which of the listed servers is the newest |
//! | `schema`, `checks` | the tables; the server's settings |
//! | `statements`, `roster` | the SQL of [`Connection`] |
//! | `vacuum` | reclaims the space of deleted rows |
//! | `files` | the SQL for plugins and tokens |
//!
//! An error of the kind `InvalidInput` or `Unsupported` needs an operator. None shows the password.

#![forbid(unsafe_code)]

mod address;
mod checks;
mod errors;
mod files;
mod primaries;
mod roster;
mod schema;
mod session;
mod statements;
mod tls;
mod vacuum;

use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use oncue_store::cluster::{Connection, Database};
pub use tokio_postgres::Row;
pub use tokio_postgres::types::ToSql;

use self::address::Address;
pub use self::checks::Check;
pub use self::files::{Document, Files};
use self::primaries::Ranking;
pub use self::primaries::Survey;
pub use self::session::Session;
pub use self::vacuum::Vacuum;

/// Where a shared store is. It is shown as its URL without the password.
#[derive(Clone)]
pub struct Postgres {
    address: Arc<Address>,
    ranking: Arc<Ranking>,
    lease: Duration,
}

impl Postgres {
    /// Reads the URL, and connects to nothing. All timeouts are parts of `lease`.
    pub fn new(url: &str, lease: Duration) -> io::Result<Self> {
        let address = Arc::new(Address::parse(url)?);
        let ranking = Arc::new(Ranking::new(&address));
        Ok(Self {
            address,
            ranking,
            lease,
        })
    }

    /// Asks every listed server, for a few seconds at most. New connections prefer the newest.
    #[must_use]
    pub fn survey(&self) -> Survey {
        self.ranking.survey(&self.address)
    }

    /// Surveys the servers, and also makes open connections leave those that are superseded.
    #[must_use]
    pub fn move_to_newest(&self) -> Survey {
        let survey = self.survey();
        self.ranking.leave_superseded();
        survey
    }

    /// Makes or migrates the schema. Answers a secret that all hosts of the store know.
    pub fn prepare(&self) -> io::Result<[u8; 32]> {
        drop(self.survey());
        schema::prepare(&mut self.long_timeout_session(), &self.address.schema)
    }

    /// What an operator should know of the server. It changes nothing.
    pub fn checks(&self) -> io::Result<Vec<Check>> {
        let conflict = self.survey().conflict.map(|fact| Check {
            name: "database primary",
            fact,
            cure: Some("stop the old primary, or make it a standby".to_owned()),
        });
        let mut checks = checks::all(&mut self.long_timeout_session(), &self.address)?;
        checks.extend(conflict);
        Ok(checks)
    }

    #[must_use]
    pub fn session(&self) -> Session {
        // Below the lease, so that a lock of a lost line is gone when a follower claims.
        Session::new(
            self.address.clone(),
            self.ranking.clone(),
            self.lease * 3 / 5,
        )
    }

    /// For work that locks no lease.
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
