//! The state of handlers' databases that tasks, the scheduler and the API share, and the two stored
//! formats of the commit protocol: the [`intent`] in the store and the [`effects`] in the inbox.
//!
//! `host/docs/design/databases.md` explains the protocol.

pub(crate) mod advice;
mod discards;
pub(crate) mod effects;
mod guard;
pub(crate) mod identity;
pub mod intent;
pub(crate) mod last_commits;
mod operator;
pub(crate) mod unsettled;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use oncue_core::message::MessageId;
use oncue_core::names::{DatabaseName, QueueName};
use oncue_core::time::Millis;
use parking_lot::Mutex;

use self::effects::InboxSecret;
use self::guard::RestoreGuard;
use self::identity::InboxIdentities;
use self::intent::Doubt;
use super::ManagerState;
use super::event::Event;
use crate::contract::database::Databases;

/// The limit on a database's messages in doubt (messages whose transaction has an unknown outcome).
/// At the limit, the database's tasks stop taking messages.
const MAX_IN_DOUBT: u64 = 1_000;

/// The maximum number of transient database errors per message that are exempt from counting as
/// failed attempts.
///
/// These errors are deadlocks, serialization failures and lost connections. Beyond this limit they
/// do count, because the handler itself may be the cause.
pub const MAX_UNCOUNTED: u32 = 10;

/// The maximum number of messages for which a count of transient database errors is kept.
const MAX_REMEMBERED: usize = 10_000;

/// The shortest time between two warnings about one database's interruptions, in milliseconds.
const WARNING_PERIOD: Millis = 60_000;

/// The counters of one database since the host started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DatabaseCounts {
    /// The number of transactions that committed.
    pub commits: u64,
    /// The number of transactions that ended without a confirmed commit.
    pub rollbacks: u64,
    /// The number of messages that were settled without calling the handler, because the database
    /// had already recorded them as processed.
    pub recovered: u64,
    /// The current number of messages in doubt, for which it is unknown whether the transaction
    /// committed.
    pub in_doubt: u64,
}

/// The connection pools, counters and recovery state for the databases that handlers use.
pub struct SharedDatabases {
    /// The connection pools, or `None` if this manager has none.
    pub pools: Option<Arc<dyn Databases>>,
    pub(crate) secret: InboxSecret,
    /// The queues that may have received a duplicate message during recovery. The scheduler drains
    /// this set to raise an alarm.
    ///
    /// Recovery replays a handler's puts, and cannot deduplicate those whose idempotency keys have
    /// expired.
    pub(crate) late_puts: Mutex<BTreeSet<QueueName>>,
    /// The databases for which the alarm `messages-in-doubt` reports lost commits.
    pub(crate) with_lost_commits: Mutex<BTreeSet<DatabaseName>>,
    /// Whether the alarm `messages-in-doubt` last reported a problem that only an operator can fix.
    pub(crate) needs_operator: AtomicBool,
    guard: RestoreGuard,
    identities: InboxIdentities,
    counts: Mutex<BTreeMap<DatabaseName, DatabaseCounts>>,
    uncounted: Mutex<BTreeMap<MessageId, u32>>,
    /// When the next warning about an interruption may be logged, for each database.
    next_warning: Mutex<BTreeMap<DatabaseName, Millis>>,
}

impl SharedDatabases {
    pub(crate) fn new(pools: Option<Arc<dyn Databases>>) -> Self {
        Self {
            pools,
            secret: InboxSecret::default(),
            late_puts: Mutex::default(),
            with_lost_commits: Mutex::default(),
            needs_operator: AtomicBool::new(false),
            guard: RestoreGuard::default(),
            identities: InboxIdentities::default(),
            counts: Mutex::default(),
            uncounted: Mutex::default(),
            next_warning: Mutex::default(),
        }
    }

    /// Returns the counters of a database.
    #[must_use]
    pub fn counts(&self, name: &DatabaseName) -> DatabaseCounts {
        self.counts.lock().get(name).copied().unwrap_or_default()
    }

    /// Changes the counters of a database.
    pub(crate) fn count(&self, name: &DatabaseName, change: impl FnOnce(&mut DatabaseCounts)) {
        change(self.counts.lock().entry(name.clone()).or_default());
    }

    /// Returns whether a database has reached its limit on messages in doubt (messages whose
    /// transaction has an unknown outcome).
    pub(crate) fn is_backlogged(&self, name: &DatabaseName) -> bool {
        self.counts(name).in_doubt >= MAX_IN_DOUBT
    }

    /// Returns whether a warning about an interrupted unit of work is due for a database. If so,
    /// postpones the next warning. `now` is a reading of the monotonic clock.
    pub(crate) fn take_warning(&self, name: &DatabaseName, now: Millis) -> bool {
        let mut next_warning = self.next_warning.lock();
        let is_due = next_warning.get(name).is_none_or(|next| now >= *next);
        if is_due {
            next_warning.insert(name.clone(), now.saturating_add(WARNING_PERIOD));
        }
        is_due
    }

    /// Records a transient database error, such as a deadlock, for a message. Returns true if the
    /// message may be retried without counting a failed attempt, or false if it has exceeded
    /// [`MAX_UNCOUNTED`] such errors.
    pub(crate) fn excuse(&self, message: MessageId) -> bool {
        let mut uncounted = self.uncounted.lock();
        let failures = uncounted.remove(&message).unwrap_or(0) + 1;
        if uncounted.len() >= MAX_REMEMBERED {
            uncounted.pop_first();
        }
        let is_excused = failures <= MAX_UNCOUNTED;
        if is_excused {
            uncounted.insert(message, failures);
        }
        is_excused
    }
}

impl ManagerState {
    /// Hands over to the scheduler the messages whose database transactions have an unknown
    /// outcome. The scheduler queries the database and then settles each message.
    ///
    /// The caller must not release these messages afterwards, or delete their
    /// [`Intent`](intent::Intent) records.
    pub(crate) fn hold_in_doubt(&self, doubts: Vec<Doubt>) {
        for doubt in &doubts {
            let name = &doubt.intent.database;
            self.databases.count(name, |counts| counts.in_doubt += 1);
        }
        self.inbox.push(Event::InDoubt(doubts));
    }
}
