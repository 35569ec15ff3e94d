//! Stores the latest database commits, so that a loss is detected after a restart of the host too.
//!
//! The unit of work that settles a message keeps a copy of the message's intent in one of a fixed
//! number of slots, so this needs no commit of its own and no cleanup. The connection pools compare
//! the records with the database.

use oncue_core::names::DatabaseName;
use oncue_core::time::Timestamp;
use oncue_core::unit_of_work::StateWrite;

use super::intent::Intent;
use crate::contract::database::PastCommit;
use crate::queues::ManagerState;

/// The key-value namespace of the records. No plugin can have this name.
const NAMESPACE: &str = "oncue/commits";

/// The number of records per database. A single record would not do, because concurrent tasks may
/// commit in the database and in the store in different orders.
const SLOTS: u64 = 256;

fn record_name(database: &DatabaseName, slot: u64) -> String {
    format!("{database}/{slot}")
}

/// Returns the write which records that the transaction of `intent` has committed.
pub(crate) fn record(intent: &Intent) -> StateWrite {
    let slot = intent.key.message.sequence.0 % SLOTS;
    StateWrite {
        namespace: NAMESPACE.to_owned(),
        ..intent.write(record_name(&intent.database, slot))
    }
}

/// Returns the recorded commits of a database, oldest first.
pub(crate) fn read(shared: &ManagerState, database: &DatabaseName) -> Vec<PastCommit> {
    let mut intents = Vec::<Intent>::new();
    for slot in 0..SLOTS {
        match shared.store.state(NAMESPACE, &record_name(database, slot)) {
            Ok(stored) => {
                let parsed = stored.map(|(bytes, _)| serde_json::from_slice::<Intent>(&bytes));
                intents.extend(parsed.and_then(Result::ok));
            }
            Err(error) => {
                tracing::warn!(%database, %error, "could not read the database's last commits \
                    from the store, so a loss of those commits may not be detected");
                break;
            }
        }
    }
    intents.sort_by_key(|intent| intent.since);
    let now = shared.now();
    let commits = intents.into_iter().map(|intent| past_commit(intent, now));
    commits.collect()
}

/// Notifies the connection pools of a commit that was in doubt, because they have not seen it
/// succeed.
pub(crate) fn notify_pools(shared: &ManagerState, intent: &Intent) {
    if let Some(pools) = &shared.databases.pools {
        let commit = past_commit(intent.clone(), shared.now());
        pools.expect_commits(&intent.database, vec![commit]);
    }
}

fn past_commit(intent: Intent, now: Timestamp) -> PastCommit {
    PastCommit {
        age: now.since(intent.since),
        inbox: intent.inbox,
        key: intent.key,
        keep_for: intent.keep_for,
    }
}
