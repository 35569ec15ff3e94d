//! The state of handlers' databases that tasks, the scheduler and the API share.

use std::collections::BTreeMap;
use std::sync::Arc;

use oncue_core::names::DatabaseName;
use parking_lot::Mutex;

use crate::contract::database::Databases;

/// The counters of one database since the host started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DatabaseCounts {
    /// The number of transactions that committed.
    pub commits: u64,
    /// The number of transactions that ended without a confirmed commit.
    pub rollbacks: u64,
    /// The number of messages that were settled from their inbox rows, without a handler call.
    pub recovered: u64,
    /// The current number of messages in doubt.
    pub in_doubt: u64,
}

/// The connections to handlers' databases, and the state of their use.
pub struct SharedDatabases {
    /// The connection pools, or `None` if this manager has none.
    pub pools: Option<Arc<dyn Databases>>,
    counts: Mutex<BTreeMap<DatabaseName, DatabaseCounts>>,
}

impl SharedDatabases {
    pub(crate) fn new(pools: Option<Arc<dyn Databases>>) -> Self {
        let counts = Mutex::default();
        Self { pools, counts }
    }

    /// Returns the counters of a database.
    #[must_use]
    pub fn counts(&self, name: &DatabaseName) -> DatabaseCounts {
        self.counts.lock().get(name).copied().unwrap_or_default()
    }
}
