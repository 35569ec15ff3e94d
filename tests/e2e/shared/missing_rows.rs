//! Rows that hold durable commits are deleted from the database.

use std::time::Duration;

use oncue_postgres::Postgres;
use oncue_store::cluster::Database as _;

use super::database::Database;
use super::hosts::{self, join};
use super::stepped::{Machine, catch_up, commit};
use crate::host::{Dirs, Host};
use crate::wait::until;

/// Puts one message on `kept` and one on `lost`, stops the host, and deletes the log entries that
/// follow the first put. Returns the directories of the stopped host.
fn lose_the_second_put(database: &Database) -> Dirs {
    let ([home], [host]) = hosts::start(&database.url(), &[]);
    host.define_plain("kept");
    host.define_plain("lost");
    host.put("kept", b"first");
    let end = database.psql("SELECT max(number) FROM oncue.log");
    host.put("lost", b"second");
    assert_eq!(host.stop(), 0);
    database.psql(&format!(
        "DELETE FROM oncue.log WHERE number > {end} AND {end} >= (SELECT number FROM oncue.base)"
    ));
    home
}

fn assert_loss_can_be_accepted(database: &Database, home: &Dirs) {
    let host = join(home, &database.url(), "a", &["--accept-loss"]);
    hosts::owner([&host]);
    for (queue, depth) in [("kept", 1), ("lost", 0)] {
        let view = host.get(&format!("/v1/queues/{queue}")).json();
        assert_eq!(view["depth"], depth, "{queue}");
    }
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn an_accepted_loss_is_an_alarm_on_every_owner_until_an_operator_resumes() {
    let database = Database::start();
    let (home, other) = (lose_the_second_put(&database), Dirs::new());
    let alarms = |host: &Host| host.get("/v1/alarms").json().to_string();
    let a = join(&home, &database.url(), "a", &["--accept-loss"]);
    hosts::owner([&a]);
    until("the cause of the failover", || {
        alarms(&a).contains("an operator accepted the loss")
    });
    assert_eq!(a.stop(), 0);
    let b = join(&other, &database.url(), "b", &[]);
    hosts::owner([&b]);
    until("the alarm", || alarms(&b).contains("store-damaged"));
    super::plugins::run(&b, "resume");
    until("the alarm's end", || !alarms(&b).contains("store-damaged"));
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn a_host_that_saw_the_deleted_entries_can_accept_their_loss() {
    let database = Database::start();
    let home = lose_the_second_put(&database);
    assert_loss_can_be_accepted(&database, &home);
    assert!(home.data().join("previous/copy").exists());
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn a_new_host_waits_for_the_deleted_entries_until_it_accepts_their_loss() {
    let database = Database::start();
    lose_the_second_put(&database);
    let home = Dirs::new();
    let waiting = join(&home, &database.url(), "b", &[]);
    until("a report of the loss", || {
        let trouble = database.psql("SELECT trouble FROM oncue.hosts WHERE name = 'b'");
        trouble.contains("the newest log entries are missing")
    });
    assert!(!hosts::is_owner(&waiting));
    assert_eq!(waiting.stop(), 0);
    assert_loss_can_be_accepted(&database, &home);
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn a_log_that_ends_before_the_base_snapshot_continues_from_the_snapshot() {
    let database = Database::start();
    let postgres = Postgres::new(&database.url(), Duration::from_secs(600)).unwrap();
    postgres.prepare().unwrap();
    database.psql(
        "INSERT INTO oncue.log VALUES (1, 1, 0, 0, 0, 'rows');
         UPDATE oncue.base SET id = 1, number = 5, start = 900",
    );
    let state = postgres.connect().look().unwrap();
    assert_eq!((state.end.number, state.end_offset), (5, 900));
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn an_idle_owner_replaces_missing_rows_before_any_host_needs_them() {
    let database = Database::start();
    let machine = || Machine::new(&database.url(), Duration::from_secs(600));
    let owning = machine();
    let owner = owning.own();
    for number in 0..5 {
        commit(&owner, number).unwrap();
    }
    owning.beat(&owner);
    let base_after_a_pass = || {
        for _ in 0..100 {
            owner.step_base();
        }
        database.psql("SELECT id FROM oncue.base")
    };
    let mut base = base_after_a_pass();
    assert_eq!(base, "0", "a complete log needs no snapshot");
    for rows in ["log WHERE number = 3", "base_parts WHERE part = 0"] {
        database.psql(&format!("DELETE FROM oncue.{rows}"));
        let replaced = std::mem::replace(&mut base, base_after_a_pass());
        assert_ne!(base, replaced, "{rows}");
        assert_eq!(base_after_a_pass(), base, "{rows}");
        let joining = machine();
        catch_up(&mut joining.follow(), &owner);
    }
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn a_damaged_snapshot_header_is_replaced_and_not_reported_as_lost_commits() {
    let database = Database::start();
    let machine = || Machine::new(&database.url(), Duration::from_secs(600));
    let owning = machine();
    let owner = owning.own();
    let run_a_pass = || (0..100).for_each(|_| owner.step_base());
    for number in 0..5 {
        commit(&owner, number).unwrap();
    }
    owning.beat(&owner);
    database.psql("DELETE FROM oncue.log WHERE number = 3");
    run_a_pass();
    let damages = ["checksum # 4", "number + 1", "number + 1000"];
    for (number, damage) in (5..).zip(damages) {
        commit(&owner, number).unwrap();
        owning.beat(&owner);
        let (column, _) = damage.split_once(' ').unwrap();
        database.psql(&format!("UPDATE oncue.base SET {column} = {damage}"));
        let joining = machine();
        let mut follower = joining.follow();
        for _ in 0..20 {
            follower.step().unwrap();
        }
        assert!(follower.digest().is_err(), "{damage}");
        run_a_pass();
        catch_up(&mut follower, &owner);
    }
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn a_gap_in_the_log_can_be_accepted_after_the_later_entries_are_discarded() {
    let database = Database::start();
    let ([_home], [host]) = hosts::start(&database.url(), &[]);
    host.define_plain("kept");
    host.define_plain("lost");
    host.put("kept", b"first");
    let end = database.psql("SELECT max(number) FROM oncue.log");
    host.put("lost", b"second");
    host.put("lost", b"third");
    assert_eq!(host.stop(), 0);
    database.psql(&format!("DELETE FROM oncue.log WHERE number = {end} + 1"));

    let home = Dirs::new();
    let waiting = join(&home, &database.url(), "b", &["--accept-loss"]);
    until("a report of the gap", || {
        let trouble = database.psql("SELECT trouble FROM oncue.hosts WHERE name = 'b'");
        trouble.contains("For a last resort")
    });
    assert_eq!(waiting.stop(), 0);
    database.psql(&format!(
        "UPDATE oncue.lease
         SET acknowledged = greatest(acknowledged, (SELECT max(number) FROM oncue.log));
         DELETE FROM oncue.log WHERE number > {end}"
    ));
    assert_loss_can_be_accepted(&database, &home);
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn only_the_host_that_creates_an_empty_store_reports_it() {
    let database = Database::start();
    for is_first in [true, false] {
        let ([_home], [host]) = hosts::start(&database.url(), &[]);
        until("the start of the term", || {
            host.log().contains("serving as the owner")
        });
        assert_eq!(host.log().contains("no store found"), is_first);
        assert_eq!(host.stop(), 0);
    }
}
