//! The database reuses the space of the pruned log, or the host raises an alarm.

use std::time::Duration;

use oncue_postgres::{Postgres, Vacuum};

use super::database::Database;
use super::hosts;
use crate::wait::until;

/// Stores and deletes 80 MiB in parts of no base.
const CHURN: &str = "
    ALTER TABLE oncue.base_parts ALTER batch SET STORAGE EXTERNAL;
    INSERT INTO oncue.base_parts
        SELECT 2, n, convert_to(repeat('x', 1 << 20), 'UTF8') FROM generate_series(1, 80) n;
    DELETE FROM oncue.base_parts WHERE id = 2";

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn the_owner_vacuums_and_raises_an_alarm_while_a_snapshot_prevents_that() {
    // Only the owner's own vacuum can end the alarm.
    let database = Database::start_with(&["autovacuum_naptime = 1d"]);
    let (_homes, [a]) = hosts::start(&database.url(), &["--store-lease", "4s"]);
    let options = database.psql(
        "SELECT toast.reloptions FROM pg_class log JOIN pg_class toast
         ON toast.oid = log.reltoastrelid WHERE log.oid = 'oncue.log'::regclass",
    );
    assert!(
        options.contains("autovacuum_vacuum_cost_delay=0"),
        "{options}"
    );

    let postgres = Postgres::new(&database.url(), Duration::from_secs(600)).unwrap();
    let mut snapshot = postgres.session();
    for sql in ["BEGIN ISOLATION LEVEL REPEATABLE READ", "SELECT FROM lease"] {
        snapshot.query(sql, &[]).unwrap();
    }
    database.psql(CHURN);
    let is_raised = || {
        let alarms = a.get("/v1/alarms").json();
        alarms.to_string().contains("database-bloat")
    };
    let is_warned = || {
        let mut checks = postgres.checks().unwrap().into_iter();
        checks.any(|check| check.name == "database vacuum" && check.cure.is_some())
    };
    until("the alarm and the warning", || is_raised() && is_warned());
    drop(snapshot);
    until("their end", || !is_raised() && !is_warned());
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn without_track_counts_space_is_still_reused_and_the_check_warns() {
    let database = Database::start_with(&["track_counts = off"]);
    let postgres = Postgres::new(&database.url(), Duration::from_secs(600)).unwrap();
    postgres.prepare().unwrap();
    for _ in 0..2 {
        database.psql(CHURN);
        assert_eq!(Vacuum::new(&postgres).run().unwrap(), None);
    }
    let size = database.psql("SELECT pg_total_relation_size('oncue.base_parts') >> 20");
    assert!(size.parse::<u32>().unwrap() < 120, "{size} MiB");
    let mut checks = postgres.checks().unwrap().into_iter();
    assert!(checks.any(|check| check.name == "database vacuum" && check.cure.is_some()));
}
