//! The database fails over to a standby that is missing recent commits.

use std::sync::atomic::AtomicBool;
use std::time::Duration;

use oncue_core::message::MessageId;
use oncue_store::Store as _;
use oncue_store::embedded::{Follower, OpenError};

use super::database::{Database, url_of};
use super::hosts::{is_owner, join, owner};
use super::plugins;
use super::stepped::{Machine, catch_up, commit, units};
use crate::auth::run;
use crate::host::{Dirs, Host};
use crate::plugins::{MANIFEST, serves, version};
use crate::wait::until;

/// No statement runs out of time.
const LEASE: Duration = Duration::from_secs(40);

fn machines<const N: usize>(primary: &Database, standby: &Database) -> [Machine; N] {
    std::array::from_fn(|_| Machine::new(&url_of(&[primary.port, standby.port]), LEASE))
}

/// The standby gets all that is committed now, and nothing after it.
fn leave_behind(primary: &Database, standby: &Database) {
    let end = primary.psql("SELECT pg_current_wal_flush_lsn()");
    primary.wait_for_standby(&format!("flush_lsn >= '{end}'"));
    standby.crash();
}

fn fail_over(primary: &Database, standby: &Database) {
    primary.crash();
    standby.restart();
    standby.promote();
}

fn expect_loss(mut follower: Follower) {
    until("the loss to be reported", || {
        let error = follower.step().err();
        assert!(
            matches!(error, None | Some(OpenError::Diverged { .. })),
            "{error:?}"
        );
        error.is_some()
    });
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn a_commit_whose_wait_for_the_standby_was_cancelled_is_not_believed() {
    let primary = Database::start();
    let standby = primary.synchronous_standby();
    let [first, second] = machines(&primary, &standby);
    let (store, mut follower) = (first.own(), second.follow());
    commit(&store, 1).unwrap();
    first.beat(&store);
    catch_up(&mut follower, &store);
    first.beat(&store);
    standby.crash();
    let waiting = || primary.psql("SELECT pid FROM pg_stat_activity WHERE wait_event = 'SyncRep'");
    let end = |database: &Database| database.psql("SELECT max(number) FROM oncue.log");
    std::thread::scope(|scope| {
        let committer = scope.spawn(|| commit(&store, 2));
        until("the append to wait", || !waiting().is_empty());
        let (session, before, copy) = (waiting(), end(&primary), follower.digest());
        // The owner is told of success, with a warning, and everybody sees the entry.
        primary.psql(&format!("SELECT pg_cancel_backend({session})"));
        until("the entry to be seen", || end(&primary) != before);
        until("the settling write to wait", || {
            assert!(!committer.is_finished(), "answered without the standby");
            !["", &session].contains(&waiting().as_str())
        });
        follower.step().unwrap();
        assert_eq!(follower.digest(), copy);
        fail_over(&primary, &standby);
        assert_eq!(committer.join().unwrap(), Ok(()));
    });
    assert_eq!(units(&second.take_over(follower)), [1, 2]);
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn a_loss_is_noticed_by_each_copy_even_after_the_log_has_grown_past_it() {
    let primary = Database::start();
    let standby = primary.standby();
    let [mut first, mut second] = machines(&primary, &standby);
    let (store, mut follower) = (first.own(), second.follow());
    commit(&store, 1).unwrap();
    leave_behind(&primary, &standby);
    commit(&store, 2).unwrap();
    first.beat(&store);
    catch_up(&mut follower, &store);
    fail_over(&primary, &standby);
    assert!(commit(&store, 3).is_err());
    store.close();
    drop(store);
    first.restart();
    expect_loss(first.follow());

    first.accept_loss = true;
    first.restart();
    let store = first.own();
    (4..=6).for_each(|number| commit(&store, number).unwrap());
    first.beat(&store);
    assert_eq!(units(&store), [1, 4, 5, 6]);
    expect_loss(follower);
    second.restart();
    expect_loss(second.follow());
    second.accept_loss = true;
    second.restart();
    catch_up(&mut second.follow(), &store);
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn a_host_ends_when_an_asynchronous_standby_is_promoted_and_goes_on_with_accept_loss() {
    let primary = Database::start();
    let standby = primary.standby();
    let (home, url) = (Dirs::new(), url_of(&[primary.port, standby.port]));
    let mut host = join(&home, &url, "a", &[]);
    owner([&host]);
    host.define_plain("orders");
    host.put("orders", b"kept");
    leave_behind(&primary, &standby);
    let lost = host.put("orders", b"lost");
    fail_over(&primary, &standby);
    until("the host's end", || !host.is_running());
    let (code, log) = host.wait();
    assert!(code != 0 && log.contains("--accept-loss"), "{code}: {log}");

    let log = match home.try_start(&["--store", &url], &[]) {
        Ok(mut host) => {
            until("the host's second end", || !host.is_running());
            host.wait().1
        }
        Err(log) => log,
    };
    assert!(log.contains("--accept-loss"), "{log}");

    let host = join(&home, &url, "a", &["--accept-loss"]);
    owner([&host]);
    assert_ne!(host.put("orders", b"new"), lost);
    assert_eq!(host.bodies("orders"), ["kept", "new"]);
    assert!(home.data().join("previous/copy/diverged").exists());
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn accept_loss_renews_the_origin_unless_another_host_is_the_owner() {
    let primary = Database::start();
    let (standby, home) = (primary.standby(), Dirs::new());
    let origin = |host: &Host| {
        let id: MessageId = host.put("orders", b"order").parse().unwrap();
        id.origin
    };
    let host = join(&home, &primary.url(), "a", &[]);
    owner([&host]);
    host.define_plain("orders");
    leave_behind(&primary, &standby);
    let before = origin(&host);
    assert_eq!(host.stop(), 0);
    fail_over(&primary, &standby);

    let url = standby.url();
    let first = join(&home, &url, "a", &["--accept-loss"]);
    owner([&first]);
    let renewed = origin(&first);
    assert_ne!(renewed, before);

    // The flag of a host that has followed another owner declares nothing.
    let other = Dirs::new();
    let second = join(&other, &url, "b", &["--accept-loss"]);
    until("the warning", || {
        second.log().contains("declares no new loss")
    });
    assert_eq!(first.stop(), 0);
    owner([&second]);
    assert_eq!(origin(&second), renewed);
    assert_eq!(second.stop(), 0);

    // A new host cannot detect a loss, so it relies on the flag.
    let new = Dirs::new();
    let third = join(&new, &url, "c", &["--accept-loss"]);
    owner([&third]);
    assert_ne!(origin(&third), renewed);
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn accept_loss_applies_although_another_host_claims_the_store_first() {
    let (database, homes) = (Database::start(), [(); 3].map(|()| Dirs::new()));
    let url = database.url();
    let dead = join(&homes[0], &url, "a", &["--store-lease", "8s"]);
    owner([&dead]);
    dead.define_plain("orders");
    let before: MessageId = dead.put("orders", b"order").parse().unwrap();
    dead.kill();

    let flagged = join(&homes[1], &url, "b", &["--accept-loss", "--paused"]);
    until("the wait for the lease", || {
        flagged.log().contains("--paused has not taken effect")
    });
    flagged.freeze();
    let other = join(&homes[2], &url, "c", &[]);
    owner([&other]);
    flagged.signal("CONT");
    owner([&flagged]);
    let after: MessageId = flagged.put("orders", b"order").parse().unwrap();
    assert_ne!(after.origin, before.origin);
    assert_eq!(flagged.depth("orders"), 2);
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn accept_loss_keeps_only_a_copy_with_lost_commits_even_if_the_loss_was_not_yet_detected() {
    let primary = Database::start();
    let standby = primary.standby();
    let home = Dirs::new();
    let host = join(&home, &primary.url(), "a", &[]);
    owner([&host]);
    host.define_plain("orders");
    host.put("orders", b"kept");
    assert_eq!(host.stop(), 0);
    let host = join(&home, &primary.url(), "a", &["--accept-loss"]);
    owner([&host]);
    assert!(!home.data().join("previous").exists());
    leave_behind(&primary, &standby);
    host.put("orders", b"lost");
    assert_eq!(host.stop(), 0);
    fail_over(&primary, &standby);

    let host = join(&home, &standby.url(), "a", &["--accept-loss"]);
    owner([&host]);
    assert_eq!(host.bodies("orders"), ["kept"]);
    let backup = ["backup", "out", "--data-dir", "data/previous"];
    let (code, out, err) = run(&home, &backup, &[]);
    let text = format!("{out}{err}");
    assert!(code == 0 && text.contains("2 messages"), "{text}");
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn a_host_warns_of_a_plugin_rollback_that_the_database_has_lost() {
    let primary = Database::start();
    let standby = primary.standby();
    let home = Dirs::new();
    let host = join(&home, &primary.url(), "a", &[]);
    owner([&host]);
    host.define_plain("echo.out");
    home.write("p.toml", MANIFEST);
    for number in [1, 2] {
        home.write("p.wasm", version(number));
        serves(&host, "p", &version(number));
    }
    // A clean stop uploads the version history.
    assert_eq!(host.stop(), 0);
    leave_behind(&primary, &standby);
    let host = join(&home, &primary.url(), "a", &[]);
    owner([&host]);
    serves(&host, "p", &version(2));
    plugins::run(&host, "plugin rollback p");
    assert_eq!(host.stop(), 0);
    fail_over(&primary, &standby);

    let host = join(&home, &standby.url(), "a", &["--accept-loss"]);
    until("the warning", || {
        host.log().contains("oncue plugin rollback p")
    });
}

fn hosts_page(host: &Host) -> String {
    host.get("/v1/hosts").json().to_string()
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn a_known_loss_stops_hosts_that_never_saw_the_commits_until_it_is_accepted() {
    let primary = Database::start();
    let standby = primary.standby();
    let homes: [Dirs; 3] = std::array::from_fn(|_| Dirs::new());
    let a = join(&homes[0], &primary.url(), "a", &[]);
    owner([&a]);
    a.define_plain("orders");
    a.put("orders", b"kept");
    leave_behind(&primary, &standby);
    a.put("orders", b"lost");
    assert_eq!(a.stop(), 0);
    fail_over(&primary, &standby);

    // Nothing tells the first host of the loss, so it serves until the one that knows is back.
    let url = standby.url();
    let b = join(&homes[1], &url, "b", &[]);
    owner([&b]);
    let expect_refusal = || {
        let log = match homes[0].try_start(&["--store", &url], &[]) {
            Ok(host) => host.wait().1,
            Err(log) => log,
        };
        assert!(log.contains("[store-corrupt]"), "{log}");
    };
    expect_refusal();
    let (_, report) = homes[2].offline(&["doctor", "--here", "--store", &url]);
    assert!(report.contains("\"database commits\" (fail"), "{report}");
    let marks = || standby.psql("SELECT count(*) FROM oncue.documents WHERE name = 'loss'");
    assert_eq!(marks(), "1");
    until("the host to wait", || {
        hosts_page(&b).contains("--accept-loss")
    });
    assert!(!is_owner(&b));

    let c = join(&homes[2], &url, "c", &["--accept-loss"]);
    owner([&b, &c]);
    assert_eq!(b.bodies("orders"), ["kept"]);
    // A copy from before the accepted loss does not stop the store a second time.
    expect_refusal();
    assert_eq!(marks(), "0");

    assert_eq!(c.stop(), 0);
    let backup = |home| run(home, &["backup", "out", "--data-dir", "data"], &[]).2;
    let (stale, current) = (backup(&homes[0]), backup(&homes[2]));
    assert!(
        stale.contains("stopped replicating") && stale.contains("records no use of --accept-loss")
    );
    assert!(!current.contains("stopped replicating"), "{current}");
    assert!(
        current.contains("a data loss was accepted with --accept-loss at"),
        "{current}"
    );
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn a_second_loss_is_recorded_after_the_first_was_accepted() {
    let database = Database::start();
    let mut machine = Machine::new(&database.url(), LEASE);
    for number in 1..=2 {
        machine.accept_loss = true;
        machine.restart();
        let store = machine.own();
        let marks = || database.psql("SELECT count(*) FROM oncue.documents WHERE name = 'loss'");
        assert_eq!(marks(), "0");
        commit(&store, number).unwrap();
        let end = database.psql("SELECT max(number) FROM oncue.log");
        store.close();
        drop(store);
        database.psql(&format!(
            "DELETE FROM oncue.log WHERE number >= {end}; UPDATE oncue.lease SET acknowledged = 0"
        ));
        machine.accept_loss = false;
        machine.restart();
        expect_loss(machine.follow());
        assert_eq!(marks(), "1");
    }
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn a_stale_copy_just_behind_an_unacknowledged_entry_does_not_record_an_accepted_loss_again() {
    let database = Database::start();
    let [mut first, mut stale]: [Machine; 2] =
        std::array::from_fn(|_| Machine::new(&database.url(), LEASE));
    let marks = || database.psql("SELECT count(*) FROM oncue.documents WHERE name = 'loss'");
    let end = || -> u64 {
        let number = database.psql("SELECT max(number) FROM oncue.log");
        number.parse().unwrap()
    };
    let (store, mut follower) = (first.own(), stale.follow());
    let kept = end();
    (1..=4).for_each(|number| commit(&store, number).unwrap());
    first.beat(&store);
    catch_up(&mut follower, &store);
    let high_water = end();
    // Stopping flushes the copy, so that the next start has no entries to read again and compare.
    follower.run(&AtomicBool::new(true)).unwrap();
    store.close();
    drop(store);
    database.psql(&format!(
        "DELETE FROM oncue.log WHERE number > {kept}; UPDATE oncue.lease SET acknowledged = 0"
    ));
    stale.restart();
    expect_loss(stale.follow());
    assert_eq!(marks(), "1");

    first.accept_loss = true;
    first.restart();
    let store = first.own();
    (end()..=high_water).for_each(|number| commit(&store, number).unwrap());
    assert_eq!(end(), high_water + 1);
    // A heartbeat may have acknowledged the last entry.
    database.psql(&format!(
        "UPDATE oncue.lease SET acknowledged = {high_water}"
    ));

    stale.restart();
    let step = stale.follow().step();
    assert!(matches!(step, Err(OpenError::Diverged { .. })), "{step:?}");
    assert_eq!(marks(), "0");
    assert_eq!(commit(&store, 100), Ok(()));
}

/// Promotes the standby, has `host` go on there, and starts the old primary again.
fn fail_over_and_return(primary: &Database, standby: &Database, host: &Host) {
    owner([host]);
    host.define_plain("orders");
    host.put("orders", b"before");
    primary.crash();
    standby.promote();
    until("a put on the new primary", || {
        let answer = host.request("POST", "/v1/queues/orders/messages", &[], b"after");
        answer.is_ok_and(|answer| answer.status < 300)
    });
    primary.restart();
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn a_new_host_joins_the_newer_primary_when_the_old_one_is_back() {
    let primary = Database::start();
    let standby = primary.synchronous_standby();
    let (homes, url) = (
        [Dirs::new(), Dirs::new()],
        url_of(&[primary.port, standby.port]),
    );
    let a = join(&homes[0], &url, "a", &[]);
    fail_over_and_return(&primary, &standby, &a);
    primary.set("synchronous_standby_names", "");
    let b = join(&homes[1], &url, "b", &[]);
    let listed = "SELECT count(*) FROM oncue.hosts WHERE name = 'b'";
    assert_eq!([primary.psql(listed), standby.psql(listed)], ["0", "1"]);
    until("the alarm", || {
        let alarms = a.get("/v1/alarms").json().to_string();
        alarms.contains("database-split")
    });
    a.kill();
    owner([&b]);
    assert_eq!(b.bodies("orders")[..2], ["before", "after"]);
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn a_host_that_knows_only_the_old_primary_does_not_claim_while_the_owner_serves() {
    let primary = Database::start();
    let standby = primary.synchronous_standby();
    let (homes, url) = (
        [Dirs::new(), Dirs::new()],
        url_of(&[primary.port, standby.port]),
    );
    let a = join(&homes[0], &url, "a", &["--store-lease", "6s"]);
    fail_over_and_return(&primary, &standby, &a);
    primary.set("synchronous_standby_names", "");
    let b = join(&homes[1], &primary.url(), "b", &[]);
    until("the claim or its refusal", || {
        is_owner(&b) || hosts_page(&b).contains("still serves")
    });
    assert_eq!([&a, &b].map(is_owner), [true, false]);
}
