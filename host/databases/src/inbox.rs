//! The inbox table, in which a committed transaction leaves the proof that it handled a message.
//!
//! The row with an empty queue name holds the table's random identity. Dropping or truncating the
//! table therefore changes the identity, which tells the manager that rows may be missing.

use std::collections::BTreeSet;

use bytes::Bytes;
use oncue_core::sql::{Rows, Scalar, Value};
use oncue_core::time::Millis;
use oncue_manager::contract::database::InboxKey;

use crate::connection::{Connection, HOST_TIMEOUT, field, text};
use crate::fault::Fault;
use crate::values::{encode, parameter};

const CREATE_TABLE: &str = "CREATE TABLE oncue_inbox (queue text, message text, \
    put_time bigint, value bytea, keep_until timestamptz NOT NULL, \
    PRIMARY KEY (queue, message, put_time))";

const CREATE_INDEX: &str = "CREATE INDEX ON oncue_inbox (keep_until)";

/// The SQLSTATEs for a table that another connection has created in the meantime.
const ALREADY_CREATED: [&str; 3] = ["23505", "42710", "42P07"];

/// Finds the table on the user's search path. The host then uses the qualified name, because a
/// handler can change the path.
const FIND: &str = "SELECT quote_ident(current_user), found.* FROM (VALUES (1)) one LEFT JOIN (
    SELECT relnamespace::regnamespace::text || '.oncue_inbox',
        has_table_privilege(oid, 'SELECT') AND has_table_privilege(oid, 'INSERT')
        AND has_table_privilege(oid, 'UPDATE') AND has_table_privilege(oid, 'DELETE')
    FROM pg_class WHERE oid = to_regclass('oncue_inbox')) found ON true";

/// The time by which a claim's retention exceeds the configured one. The commit then normally
/// leaves the indexed column unchanged, which saves PostgreSQL two index updates.
const RETENTION_SLACK: Millis = 60_000;

/// The size from which a lookup returns no further values.
const LOOKUP_BYTES: usize = 16 << 20;

/// The number of rows that one statement prunes.
pub(crate) const PRUNE_ROWS: u64 = 5000;

const COLUMN_TYPES: [&str; 4] = ["text", "text", "bigint", "bytea"];

const SAME_KEY: &str =
    "inbox.queue = key.queue AND inbox.message = key.message AND inbox.put_time = key.put_time";

/// Returns the user's name, and the table's qualified name with whether the user may use it.
pub(crate) async fn find(
    connection: &mut Connection,
) -> Result<(String, Option<(String, bool)>), Fault> {
    connection.query(FIND, &[], 0)?;
    let results = connection.run(HOST_TIMEOUT).await?;
    let found = results.last();
    let is_permitted = *field(found, 2)? == Scalar::Boolean(true);
    let table = text(found, 1)?.map(|table| (table, is_permitted));
    Ok((text(found, 0)?.unwrap_or_default(), table))
}

/// Creates the table and its identity if they are missing, and returns the qualified name. The
/// connection must not be in a transaction.
pub(crate) async fn prepare(connection: &mut Connection) -> Result<String, Fault> {
    let (user, mut table) = find(connection).await?;
    let grant = format!("GRANT SELECT, INSERT, UPDATE, DELETE ON oncue_inbox TO {user};");
    if table.is_none() {
        // A group of statements without `BEGIN` is one transaction.
        connection.command(CREATE_TABLE)?;
        connection.command(CREATE_INDEX)?;
        match connection.run(HOST_TIMEOUT).await {
            Err(Fault::Server(error)) if matches!(&*error.sqlstate, "42501" | "3F000") => {
                let fix = format!("{CREATE_TABLE}; {CREATE_INDEX}; {grant}");
                let cause = error.message;
                return Err(Fault::Inbox { cause, fix });
            }
            Err(Fault::Server(error)) if ALREADY_CREATED.contains(&error.sqlstate.as_str()) => {}
            created => drop(created?),
        }
        table = find(connection).await?.1;
    }
    let Some((table, true)) = table else {
        let cause = format!("user {user} lacks privileges on it");
        return Err(Fault::Inbox { cause, fix: grant });
    };
    connection.command(&format!(
        "INSERT INTO {table} SELECT '', '', 0, uuid_send(gen_random_uuid()), 'infinity'
         WHERE {} IS NULL ON CONFLICT DO NOTHING",
        identity(&table)
    ))?;
    connection.run(HOST_TIMEOUT).await?;
    connection.facts.inbox = Some(table.clone());
    Ok(table)
}

/// Returns an SQL expression for the table's identity, which is NULL if it has none.
pub(crate) fn identity(table: &str) -> String {
    format!(
        "(SELECT encode(value, 'hex') FROM {table} WHERE queue = '' AND message = ''
          AND put_time = 0)"
    )
}

/// The rows that a statement works on, as a table expression and its parameters.
struct Source {
    sql: String,
    columns: Vec<Value>,
}

impl Source {
    /// Builds the source. A single row avoids `unnest`, so that the server plans no join.
    fn new(columns: Vec<Vec<Scalar>>, needs_arrays: bool) -> Self {
        let is_single = !needs_arrays && columns[0].len() == 1;
        let suffix = if is_single { "" } else { "[]" };
        let casts = COLUMN_TYPES.iter().zip(1..=columns.len());
        let casts: Vec<_> = casts
            .map(|(it, at)| format!("${at}::{it}{suffix}"))
            .collect();
        let value = |mut column: Vec<Scalar>| match is_single {
            true => Value::Single(column.remove(0)),
            false => Value::Array(column),
        };
        Self {
            sql: match is_single {
                true => format!("(VALUES ({}))", casts.join(", ")),
                false => format!("unnest({})", casts.join(", ")),
            },
            columns: columns.into_iter().map(value).collect(),
        }
    }

    fn queue(&self, connection: &mut Connection, statement: &str) -> Result<(), Fault> {
        let parameters: Vec<_> = self.columns.iter().map(encode).collect();
        connection.query(statement, &parameters, 0)
    }
}

fn key_fields(key: &InboxKey) -> [Scalar; 3] {
    [
        Scalar::Text(key.queue.to_string()),
        Scalar::Text(key.message.to_string()),
        Scalar::Integer(key.put_time.0.cast_signed()),
    ]
}

fn key_columns<'a>(keys: impl IntoIterator<Item = &'a InboxKey>) -> Vec<Vec<Scalar>> {
    let mut columns = vec![Vec::new(); 3];
    for key in keys {
        for (column, field) in columns.iter_mut().zip(key_fields(key)) {
            column.push(field);
        }
    }
    columns
}

/// Queues the statement that locks the rows of `keys`, and creates those that are missing. Unlike
/// a `SELECT`, it waits for a transaction that has inserted one of them.
pub(crate) fn claim(
    connection: &mut Connection,
    table: &str,
    keys: &[InboxKey],
    retention: Millis,
) -> Result<(), Fault> {
    // A statement cannot update a row twice, and a common order prevents deadlocks.
    let source = Source::new(key_columns(BTreeSet::from_iter(keys)), false);
    let (rows, retention) = (&source.sql, retention + RETENTION_SLACK);
    let statement = format!(
        "INSERT INTO {table} AS inbox SELECT *, NULL, now() + {retention} * interval '1 ms'
         FROM {rows} key ON CONFLICT (queue, message, put_time) DO UPDATE SET value = inbox.value
         RETURNING value IS NOT NULL, queue, message, put_time"
    );
    source.queue(connection, &statement)
}

/// Returns those of `keys` that have a value, given the result of [`claim`].
pub(crate) fn completed(keys: &[InboxKey], result: Option<&Rows>) -> Result<Vec<InboxKey>, Fault> {
    let mut completed = Vec::new();
    for row in &result.ok_or(Fault::Unexpected)?.rows {
        if let [Value::Single(Scalar::Boolean(true)), fields @ ..] = &row[..] {
            let is_its_key = |key: &&InboxKey| key_fields(key).map(Value::Single) == *fields;
            let key = keys.iter().find(is_its_key);
            completed.push(key.ok_or(Fault::Unexpected)?.clone());
        }
    }
    Ok(completed)
}

/// The SQLSTATE with which [`complete`] fails if a row is missing or already has a value.
pub(crate) const INCOMPLETE: &str = "22P02";

/// Queues the statement that stores the values in claimed rows. It must raise an error itself if a
/// row does not match, because the `COMMIT` is sent before its result is read.
pub(crate) fn complete(
    connection: &mut Connection,
    table: &str,
    rows: &[(InboxKey, Bytes)],
    keep_for: Millis,
) -> Result<(), Fault> {
    let mut columns = key_columns(rows.iter().map(|(key, _)| key));
    let values = rows.iter().map(|(_, value)| Scalar::Bytes(value.clone()));
    columns.push(values.collect());
    let (source, count) = (Source::new(columns, false), rows.len());
    let statement = format!(
        "WITH done AS (UPDATE {table} inbox SET value = key.value,
             keep_until = greatest(keep_until, clock_timestamp() + {keep_for} * interval '1 ms')
             FROM {} key (queue, message, put_time, value)
             WHERE {SAME_KEY} AND inbox.value IS NULL RETURNING 1)
         SELECT CASE count(*) WHEN {count} THEN '0' ELSE 'an inbox row was changed' END::integer
         FROM done",
        source.sql
    );
    source.queue(connection, &statement)
}

/// Queues the statement that reads the values of claimed rows in the order of `keys`, up to a limit
/// on their total size.
pub(crate) fn read(
    connection: &mut Connection,
    table: &str,
    keys: &[InboxKey],
) -> Result<(), Fault> {
    let source = Source::new(key_columns(keys), true);
    let statement = format!(
        "SELECT value FROM (SELECT number, value, sum(octet_length(value)) OVER
             (ORDER BY number ROWS BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING) AS earlier
             FROM {} WITH ORDINALITY key (queue, message, put_time, number)
             LEFT JOIN {table} inbox ON {SAME_KEY}) sized
         WHERE coalesce(earlier, 0) < {LOOKUP_BYTES} ORDER BY number",
        source.sql
    );
    source.queue(connection, &statement)
}

/// Queues the statement that deletes some of the rows whose retention has ended.
pub(crate) fn prune(connection: &mut Connection, table: &str) -> Result<(), Fault> {
    let statement = format!(
        "DELETE FROM {table} WHERE keep_until < now() AND ctid = ANY (ARRAY(
             SELECT ctid FROM {table} WHERE keep_until < now() LIMIT $1 FOR UPDATE SKIP LOCKED))"
    );
    connection.query(&statement, &[parameter(PRUNE_ROWS)], 0)
}
