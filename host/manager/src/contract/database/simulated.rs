//! A database in memory, for the manager's tests and the simulator. It has PostgreSQL's locks on
//! inbox rows, savepoints and aborted transactions, and it fails only on request.
//!
//! Its one table is a list of strings. It understands these statements:
//!
//! | Statement | Effect |
//! |---|---|
//! | `insert VALUE` | appends the value; the value `orphan` violates a deferred constraint |
//! | `insert overflow` | fails as on a full disk |
//! | `count` | returns the number of committed values |
//! | `deadlock`, `disconnect` | ends the transaction in that way |
//! | anything else | fails, and aborts the transaction |

use std::collections::{BTreeMap, VecDeque};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use oncue_core::definition::DatabaseAttributes;
use oncue_core::names::DatabaseName;
use oncue_core::sql::{Rows, ServerError, SqlAction, SqlError};
use oncue_core::time::{Millis, Timestamp};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::{
    Begin, Begun, CallSavepoint, Completion, DatabaseError, DatabaseFuture, Databases, InboxKey,
    Lookup, Outage, PoolStatus, Transaction,
};
use crate::contract::clock::Clock;
use crate::contract::replay::AbortRules;

/// The time until an inbox table row expires, in milliseconds. The simulated database reports this
/// fixed value for every row.
pub const ROWS_KEPT_FOR: Millis = 3_600_000;

/// A way in which a commit goes wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CommitFault {
    /// The connection breaks before the server gets the request.
    RequestLost,
    /// The connection breaks after the transaction has committed.
    ReplyLost,
    /// The connection breaks and the commit request is delayed. The server receives it only when
    /// the test calls [`SimulatedDatabase::deliver_late`].
    Late,
    /// The transaction commits, but the simulated server never sends its response.
    Unanswered,
}

/// The uncommitted changes of a transaction.
#[derive(Clone, Default)]
struct Changes {
    values: Vec<String>,
    claims: Vec<InboxKey>,
}

#[derive(Default)]
struct Open {
    changes: Changes,
    /// A snapshot of the uncommitted changes at the start of the current handler call, used to roll
    /// the call back.
    call: Option<Changes>,
    nested: Vec<Changes>,
    is_aborted: bool,
    /// The data of a `COMMIT` that a test has delayed. The simulated server has not applied it yet.
    late: Option<Completion>,
}

#[derive(Default)]
struct Server {
    table: Vec<String>,
    inbox: BTreeMap<InboxKey, Bytes>,
    /// A counter from which the deduplication table's id is derived. Tests change it to simulate
    /// dropping and recreating the table.
    generation: u32,
    instance: u32,
    open: BTreeMap<u64, Open>,
    begun: u64,
    is_down: bool,
    is_paused: bool,
    is_read_only: bool,
    is_inbox_denied: bool,
    faults: VecDeque<CommitFault>,
    prunes: u64,
    pruned_through: Option<Timestamp>,
}

fn unavailable() -> DatabaseError {
    DatabaseError::Unavailable(Outage {
        summary: "database \"simulated\": the connection was lost".to_owned(),
        details: Some("the connection to simulated.invalid was lost".to_owned()),
        has_refused_write: false,
        is_storage_failure: false,
    })
}

fn write_refused() -> DatabaseError {
    DatabaseError::write_refused("database \"simulated\": the server is read-only")
}

fn rejected(sqlstate: &str, message: &str) -> DatabaseError {
    DatabaseError::Statement(SqlError::Server(Box::new(ServerError {
        sqlstate: sqlstate.to_owned(),
        message: message.to_owned(),
        ..ServerError::default()
    })))
}

fn is_same_row(left: &InboxKey, right: &InboxKey) -> bool {
    (left.message, left.put_time) == (right.message, right.put_time)
}

impl Server {
    fn check(&self) -> Result<(), DatabaseError> {
        (!self.is_down).then_some(()).ok_or_else(unavailable)
    }

    fn check_for(&self, needs_inbox: bool) -> Result<(), DatabaseError> {
        if needs_inbox && self.is_inbox_denied {
            let why = "database \"simulated\": the inbox table cannot be used".to_owned();
            return Err(DatabaseError::unavailable(why));
        }
        self.check()
    }

    fn is_locked(&self, keys: &[InboxKey], except: u64) -> bool {
        let mut others = self.open.iter().filter(|(id, _)| **id != except);
        let is_wanted = |claim: &InboxKey| keys.iter().any(|key| is_same_row(key, claim));
        others.any(|(_, open)| open.changes.claims.iter().any(is_wanted))
    }

    fn value(&self, key: &InboxKey) -> Option<&Bytes> {
        let mut rows = self.inbox.iter();
        rows.find_map(|(row, value)| is_same_row(row, key).then_some(value))
    }

    fn commit(&mut self, id: u64, completion: Completion) -> Result<(), DatabaseError> {
        let open = self.open.remove(&id).ok_or_else(unavailable)?;
        let is_free =
            |key: &InboxKey| open.changes.claims.contains(key) && self.value(key).is_none();
        if open.is_aborted || !completion.rows.iter().all(|(key, _)| is_free(key)) {
            return Err(rejected("25P02", "the transaction cannot commit"));
        }
        if open.changes.values.iter().any(|value| value == "orphan") {
            return Err(rejected("23503", "a deferred constraint is violated"));
        }
        self.inbox.extend(completion.rows);
        self.table.extend(open.changes.values);
        Ok(())
    }

    fn run(&mut self, id: u64, action: SqlAction) -> Result<Rows, DatabaseError> {
        let open = self.open.get_mut(&id).ok_or_else(unavailable)?;
        let mut affected = 0;
        match action {
            SqlAction::Rollback => {
                let none = || DatabaseError::Statement(SqlError::Refused("no begin".to_owned()));
                open.changes = open.nested.pop().ok_or_else(none)?;
                open.is_aborted = false;
            }
            _ if open.is_aborted => return Err(rejected("25P02", "the transaction is aborted")),
            SqlAction::Begin => open.nested.push(open.changes.clone()),
            SqlAction::Commit => drop(open.nested.pop()),
            SqlAction::Query { statement, .. } => match statement.split_once(' ') {
                Some(("insert", _)) if self.is_read_only => return Err(write_refused()),
                Some(("insert", "overflow")) => {
                    return Err(DatabaseError::storage_failed("the disk is full", None));
                }
                Some(("insert", value)) => open.changes.values.push(value.to_owned()),
                _ if statement == "count" => affected = self.table.len() as u64,
                _ if statement == "deadlock" => {
                    self.open.remove(&id);
                    let why = "database \"simulated\": deadlock detected".to_owned();
                    return Err(DatabaseError::Conflict(why));
                }
                _ if statement == "disconnect" => {
                    self.open.remove(&id);
                    return Err(unavailable());
                }
                _ => {
                    open.is_aborted = true;
                    return Err(rejected("42601", "syntax error"));
                }
            },
        }
        Ok(Rows {
            affected,
            ..Rows::default()
        })
    }
}

/// The rules for [`SimulatedDatabase`] transactions: a failed query aborts the transaction, and
/// only a rollback recovers it.
pub const ABORT_RULES: AbortRules = AbortRules {
    aborts_on_failure: |action| matches!(action, SqlAction::Query { .. }),
    is_rollback: |action| matches!(action, SqlAction::Rollback),
};

/// A client of the simulated server. Clones use the same server, whatever database they name.
#[derive(Clone, Default)]
pub struct SimulatedDatabase {
    server: Arc<Mutex<Server>>,
    unlocked: Arc<Notify>,
    /// The clock used to simulate latency: each request and each reply takes one millisecond.
    /// `None` means no latency.
    clock: Option<Arc<dyn Clock>>,
}

impl SimulatedDatabase {
    /// Returns a client whose requests and replies each take a millisecond on `clock`.
    #[must_use]
    pub fn with_latency(&self, clock: Arc<dyn Clock>) -> Self {
        Self {
            clock: Some(clock),
            ..self.clone()
        }
    }

    /// Returns the committed values, in the order of their commits.
    #[must_use]
    pub fn table(&self) -> Vec<String> {
        self.server.lock().table.clone()
    }

    /// Returns the number of open transactions.
    #[must_use]
    pub fn open_transactions(&self) -> usize {
        self.server.lock().open.len()
    }

    /// Returns the number of calls to [`Databases::prune`] so far.
    #[must_use]
    pub fn prunes(&self) -> u64 {
        self.server.lock().prunes
    }

    /// Deletes all records of processed messages, as if they had expired.
    pub fn expire_inbox(&self) {
        let mut server = self.server.lock();
        let rows = std::mem::take(&mut server.inbox);
        let latest = rows.keys().map(|key| key.put_time).max();
        server.pruned_through = server.pruned_through.max(latest);
    }

    /// Runs `edit` on the inbox table's records of processed messages. This simulates a handler
    /// that accesses the table directly through its own connection.
    pub fn edit_inbox<T>(&self, edit: impl FnOnce(&mut BTreeMap<InboxKey, Bytes>) -> T) -> T {
        edit(&mut self.server.lock().inbox)
    }

    /// Simulates replacing the table of processed messages, by giving the table a new id. Its rows
    /// are kept. Each `generation` gives a different id, and the initial generation is 0.
    pub fn set_inbox_identity(&self, generation: u32) {
        self.server.lock().generation = generation;
    }

    /// Simulates replacing the database with a copy, such as a restored dump, by changing the
    /// instance id that it reports. `instance` is initially 0.
    pub fn set_instance(&self, instance: u32) {
        self.server.lock().instance = instance;
    }

    /// Stops or starts the server. Stopping it rolls back all open transactions.
    pub fn set_down(&self, is_down: bool) {
        self.change(|server| {
            server.is_down = is_down;
            server.open.retain(|_, _| !is_down);
        });
    }

    /// Sets whether new transactions hang forever, as they do behind a paused connection pooler.
    pub fn set_paused(&self, is_paused: bool) {
        self.server.lock().is_paused = is_paused;
    }

    /// Sets whether the simulated server is read-only, like a standby. A read-only server refuses
    /// `insert` statements and fails write checks.
    pub fn set_read_only(&self, is_read_only: bool) {
        self.server.lock().is_read_only = is_read_only;
    }

    /// Simulates losing access to the table of processed messages. Later transactions and health
    /// checks fail if they need that table.
    pub fn deny_inbox(&self) {
        self.server.lock().is_inbox_denied = true;
    }

    /// Makes one upcoming commit go wrong.
    pub fn fail_commit(&self, fault: CommitFault) {
        self.server.lock().faults.push_back(fault);
    }

    /// Delivers the commit requests that [`CommitFault::Late`] has delayed, and returns their
    /// number.
    pub fn deliver_late(&self) -> usize {
        self.change(|server| {
            let open = server.open.iter_mut();
            let late = Vec::from_iter(open.filter_map(|(id, it)| Some((*id, it.late.take()?))));
            let count = late.len();
            for (id, completion) in late {
                // The client is gone, so it cannot learn the result.
                let _ = server.commit(id, completion);
            }
            count
        })
    }

    fn change<T>(&self, change: impl FnOnce(&mut Server) -> T) -> T {
        let result = change(&mut self.server.lock());
        self.unlocked.notify_waiters();
        result
    }

    async fn travel(&self) {
        if let Some(clock) = &self.clock {
            clock.sleep(Duration::from_millis(1)).await;
        }
    }

    /// Runs `perform` on the simulated server for transaction `id`. First waits until no other
    /// transaction has locked any of `keys`.
    async fn request<T>(
        &self,
        (keys, id): (&[InboxKey], u64),
        perform: impl FnOnce(&mut Server) -> Result<T, DatabaseError>,
    ) -> Result<T, DatabaseError> {
        self.travel().await;
        loop {
            let mut unlocked = pin!(self.unlocked.notified());
            unlocked.as_mut().enable();
            if !self.server.lock().is_locked(keys, id) {
                break;
            }
            unlocked.await;
        }
        let result = self.change(|server| server.check().and_then(|()| perform(server)));
        self.travel().await;
        result
    }
}

struct SimulatedTransaction {
    client: SimulatedDatabase,
    id: u64,
}

impl Databases for SimulatedDatabase {
    fn define(&self, _: &DatabaseName, _: Option<Arc<DatabaseAttributes>>) {}

    fn begin(&self, begin: Begin) -> DatabaseFuture<'static, Begun> {
        let client = self.clone();
        Box::pin(async move {
            let is_paused = client.server.lock().is_paused;
            if is_paused {
                std::future::pending::<()>().await;
            }
            let needs_inbox = begin.claims.is_some();
            let (id, generation, instance) = client.change(|server| {
                server.check_for(needs_inbox)?;
                server.begun += 1;
                server.open.insert(server.begun, Open::default());
                Ok::<_, DatabaseError>((server.begun, server.generation, server.instance))
            })?;
            let mut transaction = Box::new(SimulatedTransaction { client, id });
            let completed = transaction.claim(begin.claims.unwrap_or_default()).await?;
            Ok(Begun {
                transaction,
                inbox: format!("inbox-{generation}"),
                instance: instance.to_string(),
                completed,
            })
        })
    }

    fn look_up(&self, _: &DatabaseName, keys: Vec<InboxKey>) -> DatabaseFuture<'static, Lookup> {
        let client = self.clone();
        Box::pin(async move {
            let read = |server: &mut Server| {
                Ok(Lookup {
                    inbox: format!("inbox-{}", server.generation),
                    instance: server.instance.to_string(),
                    values: Vec::from_iter(keys.iter().map(|key| server.value(key).cloned())),
                    kept_for: vec![ROWS_KEPT_FOR; keys.len()],
                })
            };
            client.request((&keys, 0), read).await
        })
    }

    fn check(&self, _: &DatabaseName, inbox: bool) -> DatabaseFuture<'static, String> {
        let result = self.server.lock().check_for(inbox);
        Box::pin(std::future::ready(result.map(|()| "simulated".to_owned())))
    }

    fn check_writable(&self, _: &DatabaseName) -> DatabaseFuture<'static, ()> {
        let server = self.server.lock();
        let result = match server.is_read_only {
            true => Err(write_refused()),
            false => server.check(),
        };
        Box::pin(std::future::ready(result))
    }

    fn prune(&self, _: &DatabaseName) -> DatabaseFuture<'static, bool> {
        self.server.lock().prunes += 1;
        Box::pin(std::future::ready(Ok(false)))
    }

    fn pruned_through(&self, _: &DatabaseName) -> Option<Timestamp> {
        self.server.lock().pruned_through
    }

    fn pool(&self, _: &DatabaseName) -> PoolStatus {
        let open = u32::try_from(self.open_transactions()).unwrap_or(u32::MAX);
        PoolStatus {
            open,
            in_use: open,
            waiting: 0,
        }
    }
}

impl Transaction for SimulatedTransaction {
    fn claim(&mut self, keys: Vec<InboxKey>) -> DatabaseFuture<'_, Vec<InboxKey>> {
        Box::pin(async move {
            let id = self.id;
            let claim = |server: &mut Server| {
                let open = server.open.get_mut(&id).ok_or_else(unavailable)?;
                open.changes.claims.extend(keys.iter().cloned());
                let completed = keys.iter().filter(|key| server.value(key).is_some());
                Ok(Vec::from_iter(completed.cloned()))
            };
            self.client.request((&keys, id), claim).await
        })
    }

    fn run(&mut self, action: SqlAction) -> DatabaseFuture<'_, Rows> {
        let id = self.id;
        let run = move |server: &mut Server| server.run(id, action);
        Box::pin(self.client.request((&[], id), run))
    }

    fn savepoint(&mut self, change: CallSavepoint) {
        self.client.change(|server| {
            let Some(open) = server.open.get_mut(&self.id) else {
                return;
            };
            open.nested.clear();
            match (change, open.call.take()) {
                (CallSavepoint::Set, _) => open.call = Some(open.changes.clone()),
                (CallSavepoint::RollBack, Some(before)) => {
                    (open.changes, open.is_aborted) = (before, false);
                }
                (CallSavepoint::Release, Some(_)) => {}
                (_, None) => open.is_aborted = true,
            }
        });
    }

    fn is_aborted(&self) -> bool {
        let server = self.client.server.lock();
        server.open.get(&self.id).is_some_and(|it| it.is_aborted)
    }

    fn commit(self: Box<Self>, completion: Completion) -> DatabaseFuture<'static, ()> {
        Box::pin(async move {
            let (client, id) = (&self.client, self.id);
            let commit = |server: &mut Server| {
                let fault = server.faults.pop_front();
                match (fault, server.open.get_mut(&id)) {
                    (Some(CommitFault::RequestLost), _) => {}
                    (Some(CommitFault::Late), Some(open)) => open.late = Some(completion),
                    _ => server.commit(id, completion)?,
                }
                Ok(fault)
            };
            let fault = client.request((&[], id), commit).await?;
            if fault == Some(CommitFault::Unanswered) {
                std::future::pending::<()>().await;
            }
            drop(self);
            fault.map_or(Ok(()), |_| Err(unavailable()))
        })
    }
}

impl Drop for SimulatedTransaction {
    fn drop(&mut self) {
        self.client.change(|server| {
            (server.open).retain(|id, open| *id != self.id || open.late.is_some());
        });
    }
}
