//! Checks the server settings on which the store's guarantees depend. The checks need no special
//! privileges.

use std::io;

use oncue_store::cluster::Connection as _;
use tokio_postgres::Row;

use crate::address::Address;
use crate::errors::unsupported;
use crate::schema;
use crate::session::Session;
use crate::tls::Mode;
use crate::vacuum::Usage;

/// The age at which PostgreSQL's oldest MVCC snapshot causes a warning, because it keeps vacuum
/// from freeing space. The age is the number of transactions since the snapshot was taken.
const SNAPSHOT_AGE_MAX: i32 = 1_000_000;

/// The query that reads the PostgreSQL settings and statistics for the health checks.
///
/// Logical replication subscribers cannot be promoted, so they normally do not count as `standbys`.
/// They do count if `synchronous_standby_names` contains `*`, because PostgreSQL then lets them
/// confirm commits.
const FACTS: &str = "
    SELECT current_setting('server_version') AS version,
        current_setting('fsync')::bool AS fsync,
        current_setting('full_page_writes')::bool AS full_page_writes,
        current_setting('autovacuum')::bool AS autovacuum,
        current_setting('synchronous_standby_names') AS synchronous,
        (SELECT count(*) FROM pg_stat_replication
            WHERE current_setting('synchronous_standby_names') LIKE '%*%' OR NOT EXISTS (
                SELECT FROM pg_replication_slots
                WHERE active_pid = pid AND slot_type = 'logical')) AS standbys,
        ARRAY(SELECT coalesce(application_name, '') FROM pg_stat_replication
            WHERE sync_state IS DISTINCT FROM 'async' AND NOT EXISTS (
                SELECT FROM pg_replication_slots
                WHERE active_pid = pid AND slot_type = 'logical')) AS candidates,
        EXISTS (SELECT FROM pg_class JOIN pg_namespace ON pg_namespace.oid = relnamespace
            WHERE nspname = $1 AND relkind = 'r' AND relpersistence = 'u') AS has_unlogged,
        coalesce(inet_server_addr() <<= '127/8' OR inet_server_addr() = '::1', true) AS is_local,
        coalesce((SELECT ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid()), false) AS ssl,
        greatest(0, (SELECT max(age(xmin)) FROM pg_replication_slots),
            (SELECT max(age(transaction)) FROM pg_prepared_xacts
                WHERE database = current_database()),
            (SELECT max(age(backend_xmin)) FROM pg_stat_activity
                WHERE datname = current_database() OR datname IS NULL)) AS snapshot_age,
        current_setting('log_parameter_max_length') <> '0' AND (
            current_setting('log_statement') IN ('mod', 'all')
            OR current_setting('log_min_duration_statement') <> '-1'
            OR current_setting('log_min_duration_sample') <> '-1'
            OR current_setting('log_transaction_sample_rate') <> '0') AS logs_values,
        (SELECT string_agg(name, ', ' ORDER BY name) FROM pg_settings
            WHERE name = 'auto_explain.log_min_duration' AND setting <> '-1'
                OR name = 'log_parameter_max_length_on_error' AND setting <> '0'
                OR name IN ('debug_print_plan', 'pgaudit.log_parameter') AND setting = 'on'
        ) AS revealing,
        coalesce((SELECT has_schema_privilege(oid, 'CREATE') FROM pg_namespace WHERE nspname = $1),
            has_database_privilege(current_database(), 'CREATE')) AS may_create,
        (SELECT pg_size_pretty(coalesce(sum(pg_total_relation_size(pg_class.oid)), 0))
            FROM pg_class JOIN pg_namespace ON pg_namespace.oid = relnamespace
            WHERE nspname = $1 AND relkind = 'r') AS size";

/// The result of one check of the database server. If `cure` is set, the check found a problem, and
/// `cure` says how to fix it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Check {
    pub name: &'static str,
    pub fact: String,
    pub cure: Option<String>,
}

/// The name of the check for lost commits.
const COMMITS: &str = "database commits";

impl Check {
    /// Returns whether the check found a problem that keeps every host from serving.
    #[must_use]
    pub fn stops_hosts(&self) -> bool {
        self.name == COMMITS && self.cure.is_some()
    }
}

type Found = (String, Option<&'static str>);

pub(crate) fn all(session: &mut Session, address: &Address) -> io::Result<Vec<Check>> {
    let row = session.one(FACTS, &[&address.schema])?;
    let (version, size): (&str, &str) = (row.get("version"), row.get("size"));
    let schema_version = schema::version(session, &address.schema)?;
    let store = match schema_version {
        0 if !row.get::<_, bool>("may_create") => {
            let name = &address.schema;
            return Err(unsupported(format!(
                "the user may not create tables in schema \"{name}\"; create a schema for the user \
                 with CREATE SCHEMA \"{name}\" AUTHORIZATION <role>"
            )));
        }
        0 => "no store yet".to_owned(),
        schema => format!("schema version {schema}, {size}"),
    };
    let loss = match schema_version {
        0 => None,
        _ => session.look()?.loss,
    };
    let found = [
        (
            "database",
            (
                format!("PostgreSQL {version} at {}: {store}", address.shown),
                None,
            ),
        ),
        (COMMITS, commits(loss)),
        ("database sync", sync(&row)),
        ("database standby", standby(&row)),
        ("database vacuum", vacuum(&row, &Usage::read(session)?)),
        ("database log", log(&row)),
        ("database tls", tls(&row, address.tls.mode)),
    ];
    let checks = found.map(|(name, (fact, cure))| Check {
        name,
        fact,
        cure: cure.map(str::to_owned),
    });
    Ok(checks.into())
}

fn commits(loss: Option<String>) -> Found {
    match loss {
        Some(what) => (
            format!(
                "the database has lost commits that it had already acknowledged, so no host serves \
                 requests: {what}"
            ),
            Some(
                "switch back to the database server that has the lost commits, but only if no host \
                 has used --accept-loss or served requests from the current database since the \
                 loss. Otherwise, switching back would abandon the newer commits, so some messages \
                 would be lost and others delivered again. If no server has the commits, a host's \
                 copy may still have them. To rescue a copy, stop its host and run \
                 \"oncue backup FILE --data-dir DIR\". To continue without the lost commits \
                 instead, keep the old server's data and start a host once with --accept-loss",
            ),
        ),
        None => ("no host has reported lost commits".to_owned(), None),
    }
}

fn sync(row: &Row) -> Found {
    match ["fsync", "full_page_writes"]
        .into_iter()
        .find(|name| !row.get::<_, bool>(name))
    {
        Some(name) => (
            format!("{name} is off: a power cut can lose acknowledged messages"),
            Some(
                "as a superuser, run these statements one at a time: ALTER SYSTEM SET fsync = on; \
                 ALTER SYSTEM SET full_page_writes = on; SELECT pg_reload_conf(). If the server's \
                 command line turns either off, restart it without that option. Then run \
                 CHECKPOINT, and run sync on the server's machine, because earlier writes may not \
                 be on disk",
            ),
        ),
        None if row.get::<_, bool>("has_unlogged") => (
            "a table in the store's schema is unlogged: a database crash or failover empties it"
                .to_owned(),
            Some("run ALTER TABLE ... SET LOGGED on each unlogged table"),
        ),
        None => (
            "commits are synced to disk before they are acknowledged".to_owned(),
            None,
        ),
    }
}

/// Returns whether a value of `synchronous_standby_names` lists the standby with this application
/// name. The server reports the same in `sync_state`, but only a privileged user can read that
/// column.
fn is_listed(setting: &str, standby: &str) -> bool {
    let list = match setting.split_once('(') {
        Some((method, list)) if !method.contains('"') => list,
        _ => setting,
    };
    let matches = |name: &str| name == "*" || name.eq_ignore_ascii_case(standby);
    let is_separator = |it: char| it == ',' || it == ')' || it.is_whitespace();
    let has_match = |part: &str| {
        part.split(is_separator)
            .any(|it| !it.is_empty() && matches(it))
    };
    // Every second part is a quoted name.
    let parts = list.split('"');
    parts.clone().step_by(2).any(has_match) || parts.skip(1).step_by(2).any(matches)
}

/// Returns how many standbys must confirm a commit, for a value of `synchronous_standby_names`.
fn required_standbys(setting: &str) -> usize {
    let method = setting.split_once('(').map(|(method, _)| method);
    let method = method.filter(|it| !it.contains('"'));
    let count = method.and_then(|it| it.split_whitespace().next_back()?.parse().ok());
    count.unwrap_or(1)
}

fn standby(row: &Row) -> Found {
    let candidates: Vec<String> = row.get("candidates");
    let connected = usize::try_from(row.get::<_, i64>("standbys")).unwrap_or(0);
    assess_standbys(row.get("synchronous"), &candidates, connected)
}

/// Returns advice for the operator if `setting`, the value of `synchronous_standby_names`, blocks
/// commits or could lose them in a failover.
///
/// `connected` is the number of connected standbys. `candidates` names the ones that may be
/// synchronous.
#[must_use]
pub fn standby_fix(setting: &str, candidates: &[String], connected: usize) -> Option<&'static str> {
    assess_standbys(setting, candidates, connected).1
}

/// Describes how well `setting`, the value of `synchronous_standby_names`, protects commits, and
/// suggests a fix for any problem.
///
/// `connected` is the number of connected standbys. `candidates` names the ones that may be
/// synchronous.
fn assess_standbys(setting: &str, candidates: &[String], connected: usize) -> Found {
    let listed = candidates.iter().filter(|it| is_listed(setting, it));
    let required = required_standbys(setting);
    let known = connected.max(setting.split(',').count());
    match (setting, listed.count()) {
        ("", _) if connected == 0 => (
            "no standby, which is allowed, but if this server's disk fails, the store is \
             lost"
                .to_owned(),
            None,
        ),
        ("", _) => (
            "all standbys are asynchronous: a failover can lose acknowledged messages".to_owned(),
            Some(
                "make commits wait for every standby that may be promoted, for example with \
                 synchronous_standby_names = 'FIRST 2 (a, b)' for the standbys a and b",
            ),
        ),
        (names, 0) => (
            format!(
                "commits wait for synchronous standbys \"{names}\", but none of them is connected"
            ),
            Some(
                "start the standby and check its application_name. If you clear \
                 synchronous_standby_names instead, do not promote a standby until it is \
                 synchronous again, because it may lack acknowledged commits",
            ),
        ),
        (names, count) if count < required => (
            format!(
                "commits wait for {required} synchronous standbys (synchronous_standby_names is \
                 \"{names}\"), but the number of connected standbys is only {count}, so no commit \
                 can finish"
            ),
            Some(
                "start the missing standbys and check their application_name. Alternatively, \
                 require fewer standbys in synchronous_standby_names. If you do, do not promote a \
                 missing standby in a failover, because it may lack acknowledged commits",
            ),
        ),
        (names, _) if known > required => (
            format!(
                "commits wait for only {required} of {known} standbys (synchronous_standby_names \
                 is \"{names}\"), so promoting a lagging standby loses acknowledged messages"
            ),
            Some(
                "make commits wait for every standby that may be promoted. Otherwise, in a \
                 failover, stop the old primary and let all listed standbys finish replaying their \
                 WAL. Then promote the one with the highest greatest(pg_last_wal_receive_lsn(), \
                 pg_last_wal_replay_lsn()). If any listed standby cannot be compared, a promotion \
                 can lose acknowledged commits",
            ),
        ),
        (names, count) => (
            format!(
                "commits wait for synchronous standbys \"{names}\"; {count} connected. This check \
                 cannot see cascading standbys, which are always asynchronous, so promoting one \
                 can lose commits"
            ),
            None,
        ),
    }
}

fn vacuum(row: &Row, usage: &Usage) -> Found {
    const END_SNAPSHOT: &str = "find the oldest transaction or replication slot in \
        pg_stat_activity (backend_xmin), pg_prepared_xacts or pg_replication_slots (xmin). End \
        that transaction or let that slot catch up, so that vacuum can proceed. Drop a slot only \
        if no standby or subscriber needs it, and leave the outcome of a prepared transaction to \
        its application";
    if !usage.is_tracked {
        return (
            "track_counts is off, so autovacuum does not run and hosts cannot detect bloat"
                .to_owned(),
            Some(
                "as a superuser, run ALTER SYSTEM SET track_counts = on, and then SELECT \
                 pg_reload_conf(). If it stays off, remove any override from the server's command \
                 line, the role or the database. Then restart the server (for the command line) or \
                 reconnect the hosts (for the role or database)",
            ),
        );
    }
    if let Some(bloat) = usage.bloat().filter(|_| row.get("autovacuum")) {
        return (bloat, Some(END_SNAPSHOT));
    }
    match (row.get("autovacuum"), row.get::<_, i32>("snapshot_age")) {
        (false, _) => (
            "autovacuum is off: the space of rows that oncue deletes is never reused, so the \
             database keeps growing"
                .to_owned(),
            Some(
                "as a superuser, run ALTER SYSTEM SET autovacuum = on, and then SELECT \
                 pg_reload_conf(). If it stays off, remove any override on the server's \
                 command line (which needs a restart)",
            ),
        ),
        (true, age @ SNAPSHOT_AGE_MAX..) => (
            format!(
                "a transaction or replication slot holds a snapshot that is {age} transactions \
                 old, so vacuum cannot free space and the database grows"
            ),
            Some(END_SNAPSHOT),
        ),
        (true, _) => ("autovacuum is on".to_owned(), None),
    }
}

fn log(row: &Row) -> Found {
    match (
        row.get("logs_values"),
        row.get::<_, Option<&str>>("revealing"),
    ) {
        (true, _) => (
            "statements are logged with their values, so the database server's log contains \
             whole messages"
                .to_owned(),
            Some(
                "run ALTER ROLE <role> SET log_parameter_max_length = 0, and then restart the \
                 hosts, because open sessions keep the old value",
            ),
        ),
        // A custom plan contains its parameters as constants, whatever the limit on parameters.
        (false, Some(names)) => (
            format!(
                "these PostgreSQL settings can expose the contents of queued messages in the \
                database server's log: {names}"
            ),
            Some(
                "run ALTER ROLE <role> SET <setting> = 0 for each setting, but use -1 for \
                 auto_explain.log_min_duration. Then restart the hosts, because open sessions keep \
                 the old value",
            ),
        ),
        (false, None) => (
            "found no setting that logs the parameter values of SQL statements; extensions other \
             than auto_explain and pgaudit are not checked"
                .to_owned(),
            None,
        ),
    }
}

fn tls(row: &Row, mode: Mode) -> Found {
    let cure = (!row.get::<_, bool>("is_local"))
        .then_some("set sslmode=verify-full and sslrootcert=FILE in the --store URL's query");
    match row.get("ssl") {
        true if mode == Mode::VerifyFull => ("encrypted, to a verified server".to_owned(), None),
        true if mode == Mode::VerifyCa => (
            "encrypted, and the server's certificate comes from a trusted authority. The host \
             name in the certificate might not be checked; to always check the name, use \
             sslmode=verify-full"
                .to_owned(),
            None,
        ),
        true => (
            "encrypted, but the server's identity is not verified".to_owned(),
            cure,
        ),
        false => ("messages travel unencrypted".to_owned(), cure),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_setting_gives_the_number_of_required_standbys() {
        for (setting, wanted) in [
            ("east, west", 1),
            ("FIRST 2 (a,b)", 2),
            ("any 2(*)", 2),
            ("3 (a, b, c)", 3),
            ("\"rack 2 (east)\"", 1),
        ] {
            assert_eq!(required_standbys(setting), wanted, "{setting}");
        }
    }

    #[test]
    fn a_standby_that_commits_do_not_wait_for_gets_a_warning() {
        let names = ["a".to_owned(), "b".to_owned()];
        for (setting, connected, is_warned) in [
            ("a", 1, false),
            ("FIRST 2 (a, b)", 2, false),
            ("a, b", 1, true),
            ("a", 2, true),
            ("*", 2, true),
        ] {
            let (fact, fix) = assess_standbys(setting, &names[..connected], connected);
            assert_eq!(fix.is_some(), is_warned, "{fact}");
        }
    }

    #[test]
    fn the_standby_check_allows_for_restarted_and_cascading_standbys() {
        let names = ["a".to_owned()];
        let (fact, _) = assess_standbys("a", &names, 1);
        assert!(fact.contains("cannot see cascading standbys"), "{fact}");
        let fix = standby_fix("a, b", &names, 1).expect("a fix");
        assert!(fix.contains("pg_last_wal_replay_lsn()"), "{fix}");
    }

    #[test]
    fn only_a_listed_standby_counts_as_synchronous() {
        for (setting, standby, wanted) in [
            ("*", "walreceiver", true),
            ("east, west", "WEST", true),
            ("east, west", "pg_basebackup", false),
            ("east, west", "", false),
            ("ANY 1 (east,\"far west\")", "far west", true),
            ("ANY 1 (east,\"far west\")", "west", false),
            ("FIRST 1 (east)", "east", true),
            ("FIRST 1 (east)", "first", false),
        ] {
            assert_eq!(is_listed(setting, standby), wanted, "{setting}: {standby}");
        }
    }
}
