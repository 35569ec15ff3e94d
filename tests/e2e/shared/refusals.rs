//! A database that sends warnings, rejects writes, or cannot store the data sent to it.

use std::time::Duration;

use oncue_core::unit_of_work::{StateWrite, Unit};
use oncue_store::{CommitError, StopReason, Store as _};

use super::database::Database;
use super::hosts;
use super::stepped::{Machine, commit, units};
use crate::wait::until;

/// No statement runs out of time.
const LEASE: Duration = Duration::from_secs(40);

/// Runs a PL/pgSQL statement before each insert into the log.
fn before_each_append(database: &Database, statement: &str) {
    database.psql(&format!(
        "CREATE FUNCTION oncue.act() RETURNS trigger LANGUAGE plpgsql AS $$
            BEGIN {statement}; RETURN NEW; END $$;
        CREATE TRIGGER act BEFORE INSERT ON oncue.log FOR EACH ROW EXECUTE FUNCTION oncue.act()"
    ));
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn an_ordinary_warning_does_not_put_a_commit_in_doubt() {
    let database = Database::start();
    let machine = Machine::new(&database.url(), LEASE);
    before_each_append(&database, "RAISE WARNING 'database must be vacuumed'");
    let store = machine.own();
    let epoch = || database.psql("SELECT epoch FROM oncue.lease");
    let before = epoch();
    commit(&store, 1).unwrap();
    assert_eq!((units(&store), epoch()), (vec![1], before));
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn a_commit_that_a_read_only_database_rejects_is_not_unknown() {
    let database = Database::start();
    let machine = Machine::new(&database.url(), LEASE);
    let store = machine.own();
    machine.beat(&store);
    database.set("default_transaction_read_only", "on");
    std::thread::scope(|scope| {
        let committer = scope.spawn(|| commit(&store, 1));
        until("the rejection", || {
            database.log().contains("in a read-only transaction")
        });
        until("the owner to give up", || {
            machine.skip(LEASE);
            committer.is_finished()
        });
        assert_eq!(committer.join().unwrap(), Err(CommitError::Moved));
    });
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn a_full_database_keeps_the_store_stopped_until_it_has_room() {
    let database = Database::start();
    let machine = Machine::new(&database.url(), LEASE);
    let store = machine.own();
    before_each_append(&database, "RAISE disk_full");
    assert_eq!(commit(&store, 1), Err(CommitError::Full));
    let stopped = || {
        machine.beat(&store);
        store.step_base();
        store.step_disk_guard();
        store.status().stopped
    };
    assert_eq!([stopped(), stopped()], [Some(StopReason::Full); 2]);
    database.psql("DROP TRIGGER act ON oncue.log");
    assert_eq!(stopped(), None);
    commit(&store, 2).unwrap();
    assert_eq!(units(&store), [2]);
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn a_database_that_rejects_commits_raises_an_alarm_and_fails_the_doctor() {
    let database = Database::start();
    let (_homes, [a]) = hosts::start(&database.url(), &["--store-lease", "4s"]);
    a.define_plain("orders");
    before_each_append(&database, "RAISE insufficient_privilege");
    let refused = a.post("/v1/queues/orders/messages", b"one");
    assert_eq!(refused.json()["code"], "store-stopped");
    let page = |path| a.get(path).json().to_string();
    until("the alarm", || {
        page("/v1/alarms").contains("database-refusing")
    });
    assert!(page("/v1/doctor").contains("database writes"));
    database.psql("DROP TRIGGER act ON oncue.log");
    until("its end", || {
        !page("/v1/alarms").contains("database-refusing")
    });
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn a_unit_that_the_database_could_not_take_is_refused_before_it_is_sent() {
    let database = Database::start();
    let machine = Machine::new(&database.url(), LEASE);
    let store = machine.own();
    // The writes share one buffer, so the test needs little memory.
    let write = StateWrite {
        namespace: "large".to_owned(),
        key: "key".to_owned(),
        value: Some(vec![0; 1 << 20].into()),
    };
    let mut refused = store.commit(Unit {
        writes: vec![write; 1024],
        ..Unit::default()
    });
    let error = refused.try_answer().and_then(Result::err);
    assert!(
        matches!(error, Some(CommitError::TooLarge { .. })),
        "{error:?}"
    );
    commit(&store, 1).unwrap();
}
