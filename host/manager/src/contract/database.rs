//! The interface between the manager and the databases that handlers use.
//!
//! An implementation owns connections, statements and the inbox table. It decides nothing about
//! messages: the commit protocol is in `tasks::sql`, and `host/docs/design/databases.md` explains
//! it. Each method is meant to cost one round trip.

pub mod simulated;

use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use oncue_core::definition::{DatabaseAttributes, Fault};
use oncue_core::message::MessageId;
use oncue_core::names::{DatabaseName, ProcessName, QueueName};
use oncue_core::sql::{Rows, SqlAction, SqlError};
use oncue_core::time::{Millis, Timestamp};
use serde::{Deserialize, Serialize};

/// The pending result of a call to a database.
pub type DatabaseFuture<'a, T> =
    Pin<Box<dyn Future<Output = Result<T, DatabaseError>> + Send + 'a>>;

/// The reason why a call to a database failed. The error messages of `Conflict` and `Unavailable`
/// include the database's name. No error message may contain a credential.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DatabaseError {
    /// The handler's own SQL caused the error. If a commit returns this error, the transaction was
    /// definitely rolled back, for example by a deferred constraint.
    #[error("{0}")]
    Statement(SqlError),
    /// The transaction met a deadlock or a serialization failure, and will certainly not commit.
    #[error("{0}")]
    Conflict(String),
    /// There is no usable connection, or the connection was lost. From a commit, this means that
    /// the outcome is unknown.
    #[error("{0}")]
    Unavailable(Outage),
}

impl DatabaseError {
    /// Creates an [`Self::Unavailable`] error. `summary` is shown to all clients, so it must not
    /// contain connection details.
    #[must_use]
    pub fn unavailable(summary: impl Into<String>) -> Self {
        Self::Unavailable(Outage {
            summary: summary.into(),
            details: None,
            has_refused_write: false,
            is_storage_failure: false,
        })
    }

    /// Returns an [`Self::Unavailable`] for a write that a read-only server has refused.
    #[must_use]
    pub fn write_refused(summary: impl Into<String>) -> Self {
        Self::Unavailable(Outage {
            summary: summary.into(),
            details: None,
            has_refused_write: true,
            is_storage_failure: false,
        })
    }

    /// Returns an [`Self::Unavailable`] for a failure of the server's disk or files.
    #[must_use]
    pub fn storage_failed(summary: impl Into<String>, details: Option<String>) -> Self {
        Self::Unavailable(Outage {
            summary: summary.into(),
            details,
            has_refused_write: false,
            is_storage_failure: true,
        })
    }

    /// Returns the full error message, which may contain connection details. Show it only to
    /// callers that have the `observe` permission.
    #[must_use]
    pub fn with_details(&self) -> String {
        let details = match self {
            Self::Unavailable(outage) => outage.details.clone(),
            _ => None,
        };
        details.unwrap_or_else(|| self.to_string())
    }
}

/// The reason why a database is unavailable.
///
/// `Display` omits connection details, so its output is safe to show to any client, for example in
/// a task's record.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{summary}")]
pub struct Outage {
    /// A short error message that any caller may see. It may name the database, but reveals none of
    /// its other settings.
    pub summary: String,
    /// The full error message, including sensitive details such as the server's address, the user
    /// name or the path of a secret's file. `None` if the error has nothing to hide.
    pub details: Option<String>,
    /// Whether the outage was detected because a read-only server refused a write. This is not set
    /// if the handler made the transaction read-only itself.
    pub has_refused_write: bool,
    /// Whether the server reported a failure of its disk or files, such as a full disk.
    pub is_storage_failure: bool,
}

/// Identifies a message in the inbox table, the database table that records which messages have
/// been processed. The table's primary key is the message's id and put time.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct InboxKey {
    /// The message's queue. The lookup of processed messages ignores this field, so a message is
    /// still recognized after it moves to another queue.
    pub queue: QueueName,
    pub message: MessageId,
    /// The time at which the message was put. It distinguishes messages with the same id, which can
    /// occur if a host is started from a copy of another host's data directory.
    pub put_time: Timestamp,
}

/// The parameters of a new transaction.
#[derive(Clone, Debug)]
pub struct Begin {
    pub database: DatabaseName,
    pub process: ProcessName,
    /// The messages that this transaction will process. They are [locked](Transaction::claim) in
    /// the database's deduplication (inbox) table, so that each is processed only once.
    ///
    /// `None` disables deduplication, which gives at-least-once processing. An empty list enables
    /// it, but locks nothing yet.
    pub claims: Option<Vec<InboxKey>>,
    /// How long the transaction may be idle before the server ends it, in milliseconds. This frees
    /// the locks of a host that has vanished.
    pub idle_limit: Millis,
    /// Whether several handler calls may run in this transaction. If so, session settings that one
    /// call changes must not affect the other calls.
    pub is_batch: bool,
}

/// A transaction that has just begun.
pub struct Begun {
    pub transaction: Box<dyn Transaction>,
    /// The random id assigned to the inbox table when it was created. That table records processed
    /// messages. The id is empty if the transaction does not use the table.
    pub inbox: String,
    /// An id that distinguishes this database from any copy of it, such as a restored dump. Empty
    /// if the transaction does not use the deduplication (inbox) table.
    pub instance: String,
    /// The keys of the messages that an earlier transaction has already processed. This is a subset
    /// of the keys passed in [`Begin::claims`].
    pub completed: Vec<InboxKey>,
}

/// The data that a commit writes to the database's inbox table, to record that its messages have
/// been processed.
#[derive(Clone, Debug, Default)]
pub struct Completion {
    /// The rows to write: each processed message's key, and the encrypted outcome of its handler
    /// call, such as the messages that it put. The database does not interpret the bytes.
    ///
    /// The transaction must already have locked these keys with [`Transaction::claim`].
    pub rows: Vec<(InboxKey, Bytes)>,
    /// How long the database must remember that these messages were processed, in milliseconds from
    /// the commit.
    pub keep_for: Millis,
}

/// An earlier commit that the database should still contain. A failover or a restore can lose
/// commits.
///
/// The commit is identified by a row that it wrote to the inbox table, which records processed
/// messages.
#[derive(Clone, Debug)]
pub struct PastCommit {
    /// The id of the deduplication (inbox) table at the time of the commit. A different id later
    /// means that the table was replaced. See [`Begun::inbox`].
    pub inbox: String,
    pub key: InboxKey,
    /// The retention time of the deduplication row that this commit wrote, in milliseconds from the
    /// commit.
    pub keep_for: Millis,
    /// An upper bound on the time since this transaction committed, in milliseconds.
    pub age: Millis,
}

/// The result of [`Databases::look_up`].
#[derive(Clone, Debug)]
pub struct Lookup {
    /// The id of the deduplication (inbox) table that was searched. The id changes if the table is
    /// recreated.
    pub inbox: String,
    /// An id that distinguishes the searched database from any copy of it, such as a restored dump.
    /// See [`Begun::instance`].
    pub instance: String,
    /// The bytes that [`Transaction::commit`] stored for each message that was looked up, in
    /// request order. `None` means that the message is not recorded as processed.
    ///
    /// The list may be truncated to limit its size, but keeps at least one entry.
    pub values: Vec<Option<Bytes>>,
    /// The remaining retention time of each message's deduplication row, in milliseconds. The
    /// entries are in the order of the lookup's keys.
    pub kept_for: Vec<Millis>,
}

/// An operation on the savepoint around one handler call. The savepoint lets the host roll back
/// that call without aborting the whole transaction.
///
/// These savepoints do not nest. Implementations must hide them from the handler's own SQL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CallSavepoint {
    /// Creates a savepoint before a handler call, so that the call can be rolled back on its own.
    ///
    /// Several calls can share a transaction. Implementations must keep the handler from rolling
    /// back to a savepoint of an earlier call.
    Set,
    /// Releases the savepoint after a successful handler call. All of the call's changes are kept,
    /// even those in a nested transaction that the handler did not commit.
    Release,
    /// The call failed. Its changes are discarded, and so is its savepoint.
    RollBack,
}

/// The connection counts of one database's pool.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PoolStatus {
    pub open: u32,
    pub in_use: u32,
    /// The number of callers that wait for a connection.
    pub waiting: u32,
}

/// The connection pools of all defined databases.
///
/// For each database, an implementation must support:
///
/// - Up to `pool-size` concurrent transactions.
/// - One maintenance call at a time, such as `look_up`, `prune` or `check`. This call must not wait
///   for a connection that a task is using.
///
/// All returned futures must work without an async runtime and finish within a bounded time,
/// because the scheduler polls them.
pub trait Databases: Send + Sync + 'static {
    /// Validates a connection URL, and returns the error if the URL can never work. This must not
    /// block. An implementation that ignores URLs always returns `None`.
    fn url_fault(&self, _url: &str) -> Option<Fault> {
        None
    }

    /// Returns the name of a database that uses the given secret's file as its TLS client key, if
    /// there is one.
    fn with_client_key(&self, _secret: &str) -> Option<DatabaseName> {
        None
    }

    /// Sets a database's definition, or removes it for `None`. Open transactions are not affected.
    /// This must not block.
    fn define(&self, name: &DatabaseName, attributes: Option<Arc<DatabaseAttributes>>);

    /// Begins a transaction. Also locks the deduplication rows of the messages in `begin.claims`,
    /// so that no other transaction can process them. See [`Transaction::claim`].
    fn begin(&self, begin: Begin) -> DatabaseFuture<'static, Begun>;

    /// Looks up `keys` in the inbox table, which records processed messages. First waits for any
    /// open transaction that has locked one of those rows, so that a commit in progress is not
    /// missed.
    fn look_up(&self, name: &DatabaseName, keys: Vec<InboxKey>) -> DatabaseFuture<'static, Lookup>;

    /// Checks that the database accepts transactions, and returns the server's version. With
    /// `inbox`, also checks that the inbox table exists or can be created.
    fn check(&self, name: &DatabaseName, inbox: bool) -> DatabaseFuture<'static, String>;

    /// Like [`Self::check`], but opens a new connection, so that an invalid password or certificate
    /// is detected too.
    ///
    /// With `inbox`, also checks that the deduplication table exists or can be created.
    fn ping(&self, name: &DatabaseName, inbox: bool) -> DatabaseFuture<'static, String> {
        self.check(name, inbox)
    }

    /// Tests the database on a new connection. Returns the server's version, and warnings about
    /// settings under which the database can lose commits.
    ///
    /// If `inbox` is set, also checks that the table of processed messages exists or can be
    /// created.
    fn diagnose(
        &self,
        name: &DatabaseName,
        inbox: bool,
    ) -> DatabaseFuture<'static, (String, Vec<String>)> {
        let ping = self.ping(name, inbox);
        Box::pin(async move { ping.await.map(|version| (version, Vec::new())) })
    }

    /// Checks on a new connection that the server is not read-only.
    fn check_writable(&self, name: &DatabaseName) -> DatabaseFuture<'static, ()> {
        let ping = self.ping(name, false);
        Box::pin(async move { ping.await.map(drop) })
    }

    /// Deletes a limited number of expired rows from the table of processed messages. Returns
    /// whether more may remain.
    fn prune(&self, name: &DatabaseName) -> DatabaseFuture<'static, bool>;

    /// Returns the cutoff time of the deduplication table's cleanup, if one is known. Messages that
    /// were put up to this time may no longer have a row there.
    ///
    /// This must not block.
    fn pruned_through(&self, _name: &DatabaseName) -> Option<Timestamp> {
        None
    }

    /// Returns the current numbers of a database's connections.
    fn pool(&self, name: &DatabaseName) -> PoolStatus;

    /// Asks the pool to verify that the database has not lost `commits`, for example in a failover.
    /// [`Self::lost_commits`] reports any loss. This must not block.
    ///
    /// Pass the commits that the pool did not see succeed, oldest first. Those are commits whose
    /// outcome was unknown, or that predate the last [`Self::define`] for this database.
    fn expect_commits(&self, _name: &DatabaseName, _commits: Vec<PastCommit>) {}

    /// Returns an opaque id for the newest commit that was made without message deduplication.
    /// Returns `None` if that id has already been returned. This must not block.
    ///
    /// The manager stores the id, so that it can detect the loss of the commit after a restart.
    fn take_plain_commit(&self, _name: &DatabaseName) -> Option<String> {
        None
    }

    /// Asks the pool to verify that the database has not lost a commit that was made without
    /// message deduplication. [`Self::lost_commits`] reports any loss.
    ///
    /// `_mark` is the commit's id, from [`Self::take_plain_commit`].
    fn expect_plain_commit(&self, _name: &DatabaseName, _mark: String) {}

    /// Returns whether the pool is tracking any recent commits. If so, it verifies on each new
    /// connection that they have survived any failover or restore.
    fn expects_commits(&self, _name: &DatabaseName) -> bool {
        false
    }

    /// Returns the text of an alarm if the database has recently lost committed transactions, or
    /// may have lost them.
    fn lost_commits(&self, _name: &DatabaseName) -> Option<String> {
        None
    }
}

/// An open transaction. Dropping it, on any thread, rolls it back. If one of its futures is
/// dropped, later calls may fail with [`DatabaseError::Unavailable`].
pub trait Transaction: Send {
    /// Locks the given messages until the transaction ends, and returns those that were already
    /// processed.
    ///
    /// Waits if another transaction has locked one of the messages. Locking the same message twice
    /// is harmless.
    ///
    /// The lock is held on the message's row in the deduplication (inbox) table, which is inserted
    /// if it is missing. Locking alone never marks a message as processed, even if the transaction
    /// commits.
    fn claim(&mut self, keys: Vec<InboxKey>) -> DatabaseFuture<'_, Vec<InboxKey>>;

    /// Runs a handler's SQL operation in this transaction, and returns the resulting rows.
    fn run(&mut self, action: SqlAction) -> DatabaseFuture<'_, Rows>;

    /// Sets, releases or rolls back to the savepoint around the current handler call. The
    /// implementation may delay the statement until its next round trip to the database.
    fn savepoint(&mut self, change: CallSavepoint);

    /// Returns whether a failed statement has aborted the transaction, and no rollback to a
    /// savepoint has followed.
    fn is_aborted(&self) -> bool;

    /// Returns whether it is unsafe to run another handler call in this transaction, because the
    /// calls would share session state.
    ///
    /// Returns `true` if:
    ///
    /// - The handler has changed a setting or created a temporary object.
    /// - The database has a deferrable SQL trigger, which could run with the next call's settings.
    /// - Resetting the session between calls has failed before.
    /// - The transaction holds many advisory locks.
    fn has_changed_session(&self) -> bool {
        false
    }

    /// Marks the messages in `completion` as processed in the deduplication table, then commits
    /// durably. The caller must first lock the messages with [`Self::claim`].
    ///
    /// Fails without committing if an earlier SQL error has aborted the transaction, or if one of
    /// the messages was already processed.
    fn commit(self: Box<Self>, completion: Completion) -> DatabaseFuture<'static, ()>;
}
