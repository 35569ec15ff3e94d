//! Detects that a database has lost at-least-once commits, which leave no inbox row.
//!
//! The host remembers each commit's transaction id and position in the write-ahead log (WAL). A
//! server that lost the commit does not know the id as committed, or, if it has reused the id,
//! ended its recovery before that position. A logical restore into the same database changes
//! neither, but recreates the tables. The host therefore also remembers the oldest table's id.

use std::collections::VecDeque;

use oncue_core::names::DatabaseName;
use oncue_core::sql::{Rows, Scalar, ServerError, Value};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::connection::{Connection, HOST_TIMEOUT, text};
use crate::fault::Fault;
use crate::recent_commits::{ALARM_TIME, EARLIER_LOSS, RECOVERY_POINT, REMEMBERED};
use crate::values::{encode, parameter};

/// The query that returns a database's id and replication history.
///
/// - Column 0 is the id, in the form `system/database@timeline`. Physical copies share the part
///   before the `@`.
/// - Column 1 is non-NULL if the server has been a streaming standby since it started.
/// - The other columns only test that the functions that this module needs are available. Some
///   hosted services lack them.
const IDENTITY: &str = "SELECT system_identifier || '/' || oid || '@'
        || left(pg_walfile_name(pg_current_wal_insert_lsn()), 8), pg_last_wal_receive_lsn()::text,
    pg_last_wal_replay_lsn()::text, pg_current_xact_id_if_assigned()::text
    FROM pg_control_system(), pg_database WHERE datname = current_database()";

/// The query that returns a *mark*: a string that identifies the open transaction. The host uses it
/// later to check that the commit survived a failover or restore. The query returns no row if the
/// transaction wrote nothing.
///
/// Marks are persisted, so their space-separated fields must not change:
///
/// 1. The database's id.
/// 2. The transaction id.
/// 3. The WAL position before the commit.
/// 4. The server's start time.
/// 5. A table id from [`TABLES`], used to detect a restore from a dump. The host inserts this field
///    after the query.
/// 6. The current time.
///
/// Function names are schema-qualified, because the handler may have changed the search path.
const MARK: &str = "SELECT pg_catalog.concat_ws(' ', $1::pg_catalog.text, id,
    pg_catalog.pg_current_wal_insert_lsn(),
    extract(epoch FROM pg_catalog.pg_postmaster_start_time()),
    pg_catalog.to_json(pg_catalog.clock_timestamp()))
    FROM pg_catalog.pg_current_xact_id_if_assigned() id WHERE id IS NOT NULL";

/// The query for the position up to which the WAL is on disk.
pub(crate) const FLUSHED: &str = "SELECT pg_catalog.pg_current_wal_flush_lsn()::text";

/// The query that finds which transactions the server has lost, for example in a failover. It takes
/// an array of [`MARK`] results, and returns those whose commit is missing.
///
/// The `pg_xact_status` test must come last, because that function fails for a transaction id that
/// the server has not assigned yet. It returns NULL for a very old id.
const MISSING: &str = "SELECT mark FROM unnest($1::text[]) mark,
    LATERAL (SELECT split_part(mark, ' ', 2)::xid8 AS id, split_part(mark, ' ', 3)::pg_lsn AS lsn,
        split_part(mark, ' ', 4) AS started) fields
    WHERE NOT pg_is_in_recovery() AND CASE
        WHEN id >= pg_snapshot_xmax(pg_current_snapshot()) THEN true
        WHEN lsn >= pg_current_wal_insert_lsn() THEN true
        WHEN started <> extract(epoch FROM pg_catalog.pg_postmaster_start_time())::text
            AND lsn >= pg_last_wal_replay_lsn() THEN true
        ELSE pg_xact_status(id) = 'aborted' END";

/// The query that detects a restore from a dump, by checking whether a table's OID has changed.
///
/// A table is identified as `<name hash>:<OID>`. `$1` lists earlier commits in the format of
/// [`MARK`], each of which includes one such id. The result has two columns:
///
/// - The id of the oldest writable table, to save with future commits.
/// - The ids in `$1` whose table now has a different OID.
///
/// Dropped tables are ignored, because migrations drop tables too.
const TABLES: &str = "WITH tables AS (
        SELECT oid, hashtextextended(relnamespace::regnamespace || '.' || relname, 0)::text AS name
        FROM pg_class WHERE oid >= 16384 AND relkind IN ('r', 'p') AND relpersistence = 'p'
            AND NOT relispartition AND relname <> 'oncue_inbox')
    SELECT (SELECT name || ':' || oid FROM tables
        WHERE has_table_privilege(oid, 'INSERT, UPDATE, DELETE') ORDER BY oid LIMIT 1),
    (SELECT string_agg(DISTINCT known, ' ')
        FROM unnest($1::text[]) mark, split_part(mark, ' ', 5) known, tables
        WHERE name = split_part(known, ':', 1) AND oid::text <> split_part(known, ':', 2))";

#[derive(Default)]
struct State {
    /// The id of the database's oldest writable table, as `<name hash>:<OID>` (see [`TABLES`]).
    ///
    /// A restore from a dump recreates the table with a new OID, which lets the host detect the
    /// restore.
    oldest_table: Option<String>,
    /// The transaction id and WAL position of each recent commit, oldest first. See [`MARK`] for
    /// the format.
    marks: VecDeque<String>,
    /// The id of the newest commit, if the queue manager has not saved it yet. After a restart, the
    /// host uses the saved id to check that PostgreSQL still has the commit.
    unsaved: Option<String>,
    /// The alarm text and detection time of the latest confirmed loss of committed transactions.
    loss: Option<(String, Instant)>,
    /// The alarm text and detection time of the latest suspected, but unconfirmed, loss of
    /// committed transactions.
    possible_loss: Option<(String, Instant)>,
    /// Whether the queue manager must save the id of the newest commit again, because the list of
    /// recent commits has been edited.
    is_stored_mark_stale: bool,
    /// Whether the last check for lost commits failed with a PostgreSQL error.
    is_check_refused: bool,
    has_warned: bool,
}

impl State {
    fn alarm(&self) -> Option<String> {
        let losses = self.loss.iter().chain(&self.possible_loss);
        losses
            .filter(|(_, found)| found.elapsed() < ALARM_TIME)
            .map(|(description, _)| description.clone())
            .reduce(|a, b| format!("{a}; {b}"))
    }

    /// Logs an error and raises an alarm that the database may have lost committed transactions.
    ///
    /// `time` is the time of the newest affected commit. `cause` says why the host cannot tell
    /// whether the commits survived.
    fn report_possible_loss(&mut self, database: &DatabaseName, time: &str, cause: &str) {
        let description = format!(
            "database \"{database}\" may have lost at-least-once transactions (those that handlers \
             committed under the grant databases-at-least-once). Commits up to {time} cannot be \
             verified, because {cause}. The host will not redeliver the messages, so check that \
             the last changes before that time are in the database, and reconcile any that are \
             missing. This alarm clears by itself after an hour"
        );
        tracing::error!(%database, "{description}");
        self.possible_loss = Some((description, Instant::now()));
    }
}

fn time_of(mark: &str) -> &str {
    mark.rsplit(' ').next().unwrap_or_default()
}

/// Returns whether PostgreSQL committed a transaction without flushing the WAL.
///
/// `mark` is the result of the [`MARK`] query, which has the WAL position before the commit.
/// `results` must end with the result of the [`FLUSHED`] query, which has the flushed position
/// after the commit.
pub(crate) fn is_unflushed(mark: &Rows, results: &[Rows]) -> bool {
    // This happens if a transaction was assigned an id but wrote nothing, for example by calling
    // `txid_current()`. A crash can undo such a commit, but that must not be reported as data loss.
    let position = |rows: Option<&Rows>, index: usize| {
        let fields = text(rows, 0).ok()??;
        let (high, low) = fields.split(' ').nth(index)?.split_once('/')?;
        let number = |digits| u32::from_str_radix(digits, 16).ok();
        number(high).zip(number(low))
    };
    let positions = position(results.last(), 0).zip(position(Some(mark), 2));
    positions.is_some_and(|(flushed, before_commit)| flushed <= before_commit)
}

/// Detects committed transactions that a database has lost in a failover or restore, by tracking
/// their transaction ids and WAL positions.
///
/// This is used for handlers with at-least-once delivery. Their transactions write no deduplication
/// row that could be checked instead.
#[derive(Default)]
pub(crate) struct PlainCommits(Mutex<State>);

impl PlainCommits {
    /// Queues the [`MARK`] query, which reads the open transaction's id and WAL position so that
    /// its commit can be verified later. Returns the query's index in the pipeline, or `None` if
    /// the server does not support the query.
    pub(crate) fn queue_mark(
        &self,
        database: &DatabaseName,
        connection: &mut Connection,
    ) -> Result<Option<usize>, Fault> {
        let Some(identity) = connection.facts.identity.clone() else {
            let is_primary = connection.facts.started.is_some();
            if is_primary && !std::mem::replace(&mut self.0.lock().has_warned, true) {
                tracing::warn!(%database, "the host cannot detect whether a failover or a restore \
                    loses handlers' commits, because the database refused a function call. Grant \
                    the database user EXECUTE on pg_control_system, pg_current_wal_insert_lsn, \
                    pg_walfile_name, pg_last_wal_receive_lsn and pg_last_wal_replay_lsn. \
                    Alternatively, move this database from grants.databases-at-least-once to \
                    grants.database in the process definition, so that commits are tracked in the \
                    table oncue_inbox");
            }
            return Ok(None);
        };
        let step = connection.queued();
        connection.query(MARK, &[parameter(identity)], 0)?;
        Ok(Some(step))
    }

    /// Remembers a transaction that has just committed, so that the host can later check that the
    /// database still has it.
    ///
    /// `mark` holds the transaction's id and WAL position, as returned by the [`MARK`] query.
    pub(crate) fn record_new(&self, mut mark: String) {
        if let (Some(table), Some(at)) = (&self.0.lock().oldest_table, mark.rfind(' ')) {
            mark.insert_str(at, &format!(" {table}"));
        }
        self.record(mark);
    }

    /// Adds a commit to the list that the host checks for data loss after a failover or restore.
    ///
    /// `mark` holds the commit's transaction id and WAL position (see [`MARK`]). Does nothing if
    /// `mark` is empty.
    pub(crate) fn record(&self, mark: String) {
        if mark.is_empty() {
            return;
        }
        let mut state = self.0.lock();
        if state.marks.len() >= REMEMBERED {
            state.marks.pop_front();
        }
        state.marks.push_back(mark.clone());
        state.unsaved = Some(mark);
        state.is_stored_mark_stale = false;
    }

    /// Returns the id of the newest commit for the caller to persist, or `None` if there is nothing
    /// new to persist. An empty string tells the caller to clear the persisted id.
    ///
    /// After a restart, the host uses the id to check that the database still has the commit.
    pub(crate) fn take_unsaved(&self) -> Option<String> {
        // A check for lost commits can change the record too. Withhold such a change while an alarm
        // is active, so that a restarted host checks the old record and raises the alarm again.
        let mut state = self.0.lock();
        if state.is_stored_mark_stale && state.alarm().is_none() {
            state.is_stored_mark_stale = false;
            state.unsaved = Some(state.marks.back().cloned().unwrap_or_default());
        }
        state.unsaved.take()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.lock().marks.is_empty()
    }

    /// Returns the alarm text if a confirmed or suspected loss of committed transactions was
    /// detected within the last hour.
    pub(crate) fn loss(&self) -> Option<String> {
        self.0.lock().alarm()
    }

    /// Raises an alarm if the database has lost any transactions that this host recently committed.
    /// Skips a PostgreSQL standby, because it may lag.
    ///
    /// Call this on each new connection. It stores the database's id in `connection` for use by
    /// later commits.
    pub(crate) async fn verify(
        &self,
        database: &DatabaseName,
        connection: &mut Connection,
    ) -> Result<(), Fault> {
        if connection.facts.started.is_none() {
            return Ok(());
        }
        connection.query(IDENTITY, &[], 0)?;
        let results = match connection.run(HOST_TIMEOUT).await {
            Err(Fault::Server(error)) => {
                self.refused(database, &error);
                return Ok(());
            }
            results => results?,
        };
        let identity = text(results.last(), 0)?.ok_or(Fault::Unexpected)?;
        let was_standby = text(results.last(), 1)?.is_some();
        let marks = self.expected(database, &identity);
        connection.facts.identity = Some(identity.clone());
        let marks = Value::Array(marks);
        connection.query(MISSING, &[encode(&marks)], 0)?;
        connection.query(TABLES, &[encode(&marks)], 0)?;
        let results = match connection.run(HOST_TIMEOUT).await {
            Err(Fault::Server(error)) => {
                self.refused(database, &error);
                return Ok(());
            }
            results => results?,
        };
        self.report(database, &results.first().ok_or(Fault::Unexpected)?.rows);
        self.0.lock().oldest_table = text(results.last(), 0)?;
        if let Some(tables) = text(results.last(), 1)? {
            self.report_recreated(database, &tables);
        }
        self.0.lock().is_check_refused = false;
        if let Some(time) = self.move_to_timeline(&identity, was_standby) {
            let cause = "the database server was restored, has failed over twice, or was \
                restarted after a failover";
            self.0.lock().report_possible_loss(database, &time, cause);
        }
        Ok(())
    }

    /// Raises an alarm that a restore from a dump may have undone recent commits, and stops
    /// tracking those commits.
    ///
    /// `tables` lists the tables whose OID has changed, which is the evidence of the restore (see
    /// [`TABLES`]).
    fn report_recreated(&self, database: &DatabaseName, tables: &str) {
        let is_older = |mark: &str| {
            tables
                .split(' ')
                .any(|it| mark.split(' ').nth(4) == Some(it))
        };
        let mut state = self.0.lock();
        if let Some(newest) = state.marks.iter().rfind(|mark| is_older(mark)).cloned() {
            let cause = "the database seems to have been restored with pg_restore (its oldest \
                table was dropped and created again)";
            state.report_possible_loss(database, time_of(&newest), cause);
            state.marks.retain(|mark| !is_older(mark));
            state.is_stored_mark_stale = true;
        }
    }

    /// Raises an alarm because the check for lost commits failed with `error`.
    ///
    /// Does nothing if there are no commits to check, or if the previous check failed too.
    fn refused(&self, database: &DatabaseName, error: &ServerError) {
        let mut state = self.0.lock();
        if let Some(newest) = state.marks.back().cloned()
            && !std::mem::replace(&mut state.is_check_refused, true)
        {
            tracing::warn!(%database, %error, "the database refused the query that checks for \
                 lost commits");
            let cause = format!("the check failed with SQLSTATE {}", error.sqlstate);
            state.report_possible_loss(database, time_of(&newest), &cause);
        }
    }

    /// Relabels the tracked commits with the database's current id, `identity`, which changes after
    /// a failover or restore.
    ///
    /// Returns the time of the newest commit whose survival can no longer be verified, if there is
    /// one.
    fn move_to_timeline(&self, identity: &str, was_standby: bool) -> Option<String> {
        // Relabeling keeps the next check from reporting the same timeline change again.
        //
        // Checking a commit requires the WAL position at which its timeline ended. The server knows
        // that position only if it was promoted directly from that timeline and has not restarted
        // since. After a crash or a second failover it reports a later position, which can hide a
        // lost commit.
        let timeline = |identity: &str| u64::from_str_radix(identity.split_once('@')?.1, 16).ok();
        let mut newest = None;
        let state = &mut *self.0.lock();
        for mark in &mut state.marks {
            if let Some((old, rest)) = mark.split_once(' ')
                && old != identity
            {
                let is_successor = timeline(old).map(|it| it + 1) == timeline(identity);
                if !(was_standby && is_successor) {
                    newest = Some(time_of(rest).to_owned());
                }
                *mark = format!("{identity} {rest}");
                state.is_stored_mark_stale = true;
            }
        }
        newest
    }

    /// Returns the recent commits that the connected database should contain. `identity` is that
    /// database's id.
    ///
    /// If the database was recreated or its URL changed, commits made before the change cannot be
    /// checked. They are reported as possibly lost, and are no longer tracked.
    fn expected(&self, database: &DatabaseName, identity: &str) -> Vec<Scalar> {
        let is_own = |mark: &str| mark.split([' ', '@']).next() == identity.split('@').next();
        let mut state = self.0.lock();
        if let Some(newest) = state.marks.iter().rfind(|mark| !is_own(mark)).cloned() {
            let cause = "the connection URL now points to another database, or the database was \
                 recreated";
            state.report_possible_loss(database, time_of(&newest), cause);
            state.marks.retain(|mark| is_own(mark));
            state.is_stored_mark_stale = true;
        }
        state.marks.iter().cloned().map(Scalar::Text).collect()
    }

    /// Raises an alarm that the database has lost committed transactions. `missing` holds the rows
    /// returned by the [`MISSING`] query.
    ///
    /// The lost commits are then forgotten, so that each is reported only once.
    fn report(&self, database: &DatabaseName, missing: &[Vec<Value>]) {
        let is_missing = |mark: &String| {
            let mut fields = missing.iter().flatten();
            fields.any(|it| matches!(it, Value::Single(Scalar::Text(text)) if text == mark))
        };
        let mut state = self.0.lock();
        let Some(first) = state.marks.iter().find(|mark| is_missing(mark)) else {
            return;
        };
        let mut description = format!(
            "database \"{database}\" has lost at least {count} of the transactions that handlers \
             committed under the grant databases-at-least-once, probably in a failover or a \
             restore. One was committed at {time}. The affected messages have left their queues \
             and are not handled again. Reconcile every message that was handled since \
             {RECOVERY_POINT}",
            count = state.marks.iter().filter(|mark| is_missing(mark)).count(),
            time = time_of(first)
        );
        if (state.loss.as_ref()).is_some_and(|(_, found)| found.elapsed() < ALARM_TIME) {
            description += EARLIER_LOSS;
        }
        tracing::error!(%database, "{description}");
        state.marks.retain(|mark| !is_missing(mark));
        state.is_stored_mark_stale = true;
        state.loss = Some((description, Instant::now()));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_timeline_keeps_the_marks_and_is_noticed_once() {
        let database: DatabaseName = "reports".parse().expect("a name");
        let commits = PlainCommits::default();
        commits.record("7/5@01 740 0/10 1.5 early".to_owned());
        commits.record("7/5@01 741 0/20 1.5 late".to_owned());
        assert_eq!(commits.move_to_timeline("7/5@01", false), None);
        assert_eq!(commits.expected(&database, "7/5@02").len(), 2);
        let check = |identity, was_standby| commits.move_to_timeline(identity, was_standby);
        assert_eq!(check("7/5@02", false).as_deref(), Some("late"));
        assert_eq!(check("7/5@02", false), None);
        assert_eq!(check("7/5@03", true), None);
        assert_eq!(check("7/5@05", true).as_deref(), Some("late"));
        assert!(commits.expected(&database, "7/55@02").is_empty());
    }

    #[test]
    fn a_second_loss_mentions_the_first() {
        let database: DatabaseName = "reports".parse().expect("a name");
        let commits = PlainCommits::default();
        let lose = |mark: &str| {
            commits.record(mark.to_owned());
            let row = vec![Value::Single(Scalar::Text(mark.to_owned()))];
            commits.report(&database, &[row]);
            commits.loss().expect("an alarm")
        };
        assert!(!lose("7/5@01 740 0/10 1.5 early").contains(EARLIER_LOSS));
        assert!(lose("7/5@02 741 0/20 1.5 late").contains(EARLIER_LOSS));
    }

    #[test]
    fn the_result_of_a_check_is_stored_once_no_alarm_is_raised() {
        let database: DatabaseName = "reports".parse().expect("a name");
        let commits = PlainCommits::default();
        commits.record("7/5@01 740 0/10 1.5 noon".to_owned());
        assert_eq!(commits.move_to_timeline("7/5@02", true), None);
        let moved = commits.take_unsaved();
        assert_eq!(moved.as_deref(), Some("7/5@02 740 0/10 1.5 noon"));
        assert_eq!(commits.loss(), None);

        assert!(commits.expected(&database, "8/5@01").is_empty());
        let alarm = commits.loss().expect("an alarm");
        assert!(alarm.contains("may have lost") && alarm.contains("up to noon"));
        assert_eq!(commits.take_unsaved(), None);
        commits.0.lock().possible_loss = None;
        commits.record(commits.take_unsaved().expect("an empty mark"));
        assert!(commits.is_empty());
    }
}
