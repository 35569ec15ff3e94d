//! Columns of the tables `base` and `lease` are damaged in the database.

use std::time::Duration;

use oncue_postgres::Postgres;
use oncue_store::cluster::Database as _;

use super::database::Database;
use super::stepped::{Machine, catch_up, commit, units};

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn a_host_with_a_copy_takes_over_and_replaces_a_damaged_snapshot_header() {
    for damage in [
        "number = number + 1000000, checksum = checksum # 4",
        "number = number + 1000000",
        "number = 9223372036854775807, checksum = 0",
        "number = -1",
        "(number, checksum) = (SELECT number, checksum FROM oncue.log ORDER BY 1 DESC LIMIT 1)",
        "parts = 0, parts_checksum = 0",
    ] {
        let database = Database::start();
        let machine = || Machine::new(&database.url(), Duration::from_secs(600));
        let (owning, following, joining) = (machine(), machine(), machine());
        let owner = owning.own();
        for number in 0..5 {
            commit(&owner, number).unwrap();
        }
        owning.beat(&owner);
        // The gap makes the owner write a snapshot.
        database.psql("DELETE FROM oncue.log WHERE number = 3");
        (0..100).for_each(|_| owner.step_base());
        let mut follower = following.follow();
        catch_up(&mut follower, &owner);
        commit(&owner, 5).unwrap();
        owning.beat(&owner);
        database.psql(&format!("UPDATE oncue.base SET {damage}"));

        let mut newcomer = joining.follow();
        for _ in 0..20 {
            newcomer.step().unwrap();
        }
        assert!(newcomer.digest().is_err(), "{damage}");

        let successor = following.take_over(follower);
        assert_eq!(units(&successor), [0, 1, 2, 3, 4, 5], "{damage}");
        following.beat(&successor);
        (0..100).for_each(|_| successor.step_base());
        catch_up(&mut newcomer, &successor);
    }
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn the_heartbeat_counter_wraps_around() {
    let database = Database::start();
    let machine = Machine::new(&database.url(), Duration::from_secs(600));
    let damage = "UPDATE oncue.lease SET beat = 9223372036854775807";
    database.psql(damage);
    let owner = machine.own();
    database.psql(damage);
    machine.beat(&owner);
    assert_eq!(database.psql("SELECT beat < 100 FROM oncue.lease"), "t");
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn a_restored_snapshot_is_accepted_only_at_its_own_position() {
    let database = Database::start();
    let postgres = Postgres::new(&database.url(), Duration::from_secs(600)).unwrap();
    postgres.prepare().unwrap();
    database.psql(
        "INSERT INTO oncue.base_parts VALUES (1, 0, 'rows');
         UPDATE oncue.base SET id = 1, checksum = 7, parts = 1, parts_checksum = 7",
    );
    let mut connection = postgres.connect();
    let mut check = || {
        for number in [1_048_577, 3, 2, 0, 1] {
            database.psql(&format!("UPDATE oncue.base SET number = {number}"));
            assert_eq!(connection.has_gap(number, number).unwrap(), number != 1);
        }
    };
    check();
    database.psql(
        "INSERT INTO oncue.log VALUES (2, 8, 7, 1, 0, 'rows');
         UPDATE oncue.lease SET epoch = 1, acknowledged = 2",
    );
    check();
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn a_snapshot_is_accepted_only_at_its_own_position_after_the_log_is_deleted() {
    let database = Database::start();
    let machine = || Machine::new(&database.url(), Duration::from_secs(600));
    let (owning, joining) = (machine(), machine());
    let owner = owning.own();
    for number in 0..5 {
        commit(&owner, number).unwrap();
    }
    owning.beat(&owner);
    // The gap makes the owner write a snapshot.
    database.psql("DELETE FROM oncue.log WHERE number = 3");
    (0..100).for_each(|_| owner.step_base());
    commit(&owner, 5).unwrap();
    owning.beat(&owner);
    let postgres = Postgres::new(&database.url(), Duration::from_secs(600)).unwrap();
    let mut connection = postgres.connect();
    let mut is_confirmed = || !connection.has_gap(0, 0).unwrap();

    database.psql("DELETE FROM oncue.log");
    assert!(is_confirmed());
    database.psql("UPDATE oncue.base SET number = (SELECT acknowledged FROM oncue.lease)");
    assert!(!is_confirmed());
    let mut newcomer = joining.follow();
    for _ in 0..20 {
        // The host may also report the missing log entries as an error.
        let _ = newcomer.step();
    }
    assert!(newcomer.digest().is_err());

    // An older version publishes a snapshot without recording its position.
    database.psql("UPDATE oncue.base SET id = -id; UPDATE oncue.base_parts SET id = -id");
    assert!(is_confirmed());
    database.psql("DELETE FROM oncue.documents WHERE name = 'base-position'");
    assert!(is_confirmed());
}
