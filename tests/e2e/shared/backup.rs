//! Moving data from a single host into a shared store and back, using backups.

use std::fs;
use std::io::Write as _;
use std::path::Path;
use std::process::{Command, Stdio};

use super::database::Database;
use super::hosts::{join, owner};
use super::plugins::STEADY;
use super::tokens::{revoke, status};
use crate::auth::{run, token};
use crate::backup::expect;
use crate::host::{Dirs, Host};
use crate::mount::contents;
use crate::wait::until;
use crate::work::sample;

/// Has the plugin add one to its state, which must then be `total`.
fn counts_to(host: &Host, total: u64) {
    host.wait_for_plugin("running-total", "ready");
    host.put("running-total", br#"{"kind":"tea","amount":1}"#);
    host.wait_for_depth("totals", total);
    let wanted = format!(r#"{{"kind":"tea","total":{total}}}"#);
    assert_eq!(host.bodies("totals").last(), Some(&wanted));
}

/// Kills a restore that has read `part` of a backup and waits for the rest.
fn kill_a_restore(data: &Path, url: &str, part: &[u8]) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_oncue"));
    command.args(["restore", "-", "--store", url, "--data-dir"]);
    let mut restore = command.arg(data).stdin(Stdio::piped()).spawn().unwrap();
    restore.stdin.as_mut().unwrap().write_all(part).unwrap();
    until("the restore to begin", || data.join("uploading").exists());
    restore.kill().unwrap();
    restore.wait().unwrap();
}

fn put_once(host: &Host, key: &str) -> String {
    host.put_with("q", &[("idempotency-key", key)], key.as_bytes())
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn messages_ids_state_and_keys_go_into_a_shared_store_and_come_back() {
    let database = Database::start();
    let (url, home, other) = (database.url(), Dirs::new(), Dirs::new());
    home.drop_sample(sample("running-total"));
    let single = home.start();
    single.define_plain("q");
    single.define_plain("totals");
    counts_to(&single, 1);
    let first = put_once(&single, "first");
    let before = single.browse("q");
    assert_eq!(single.stop(), 0);
    expect(&home, "backup in --data-dir data", 0, "2 messages");
    let whole = fs::read(home.path().join("in")).unwrap();
    fs::write(home.path().join("cut"), &whole[..whole.len() - 1]).unwrap();
    let restore = |file| format!("restore {file} --data-dir data --store {url}");
    expect(&home, "restore in --store nonsense", 2, "postgres://");
    let no_host_starts = || {
        let refusal = other.try_start(&["--store", &url], &[]).err().unwrap();
        assert!(refusal.contains("restore-unfinished"), "{refusal}");
    };
    kill_a_restore(&home.data(), &url, &whole[..whole.len() - 1]);
    no_host_starts();
    expect(&home, &restore("cut"), 1, "nothing was restored");
    no_host_starts();
    expect(&home, &restore("in"), 0, "2 messages");
    expect(&home, &restore("in"), 4, "never overwrites");
    assert!(!home.data().join("uploading").exists());

    fs::remove_dir_all(home.data().join("store")).unwrap();
    let a = join(&home, &url, "a", &STEADY);
    owner([&a]);
    let b = join(&other, &url, "b", &STEADY);
    assert_eq!(
        (put_once(&b, "first"), b.browse("q")),
        (first.clone(), before)
    );
    counts_to(&b, 2);
    let second = put_once(&b, "second");
    let before = b.browse("q");
    expect(
        &other,
        &format!("backup out --url {}", b.url),
        0,
        "4 messages",
    );
    assert_eq!((b.stop(), a.stop()), (0, 0));

    for line in ["verify", "repair --accept-loss", "restore out"] {
        expect(&other, &format!("{line} --data-dir data"), 4, "only a copy");
    }
    expect(
        &other,
        "restore out --data-dir data",
        4,
        "Save the copy first",
    );
    fs::remove_dir_all(other.data().join("copy")).unwrap();
    expect(&other, "restore out --data-dir data", 0, "4 messages");
    let single = other.start();
    assert_eq!(
        ["first", "second"].map(|key| put_once(&single, key)),
        [first, second]
    );
    assert_eq!(single.browse("q"), before);
    assert_eq!(single.bodies("q"), ["first", "second"]);
    counts_to(&single, 3);
    assert_eq!(single.stop(), 0);
    migrates_again(&other, &url);
}

fn migrates_again(home: &Dirs, retired: &str) {
    let url = &format!("{retired}?schema=again");
    expect(home, "backup again --data-dir data", 0, "5 messages");
    expect(
        home,
        &format!("restore again --data-dir data --store {url}"),
        0,
        "",
    );
    fs::remove_dir_all(home.data().join("store")).unwrap();
    let log = home.try_start(&["--store", retired], &[]).err();
    assert!(log.is_some_and(|it| it.contains("a different store")));
    let host = join(home, url, "b", &STEADY);
    owner([&host]);
    assert_eq!(host.bodies("q"), ["first", "second"]);
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn the_copy_of_a_stopped_host_can_be_backed_up_without_its_database() {
    let database = Database::start();
    let home = Dirs::new();
    // Without its database, the host takes three leases to stop.
    let host = join(&home, &database.url(), "a", &["--store-lease", "5s"]);
    owner([&host]);
    host.define_plain("q");
    let ids = ["first", "second"].map(|key| put_once(&host, key));
    expect(&home, "backup out --data-dir data", 4, "[store-in-use]");
    database.psql("DROP SCHEMA oncue CASCADE");
    host.stop();

    let copy = home.data().join("copy");
    let tables = contents(&copy.join("tables"));
    expect(&home, "backup out --data-dir data", 0, "one host's copy");
    assert!(contents(&copy.join("tables")) == tables && !copy.join("tables.new").exists());
    expect(&home, "restore out --check --quiet", 0, "may lack commits");
    expect(&home, "restore out --check --json", 0, "\"salvaged\":true");
    fs::remove_dir_all(copy).unwrap();
    expect(&home, "restore out --data-dir data", 0, "2 messages");
    let single = home.start();
    assert_eq!(["first", "second"].map(|key| put_once(&single, key)), ids);
    assert_eq!(single.bodies("q"), ["first", "second"]);
    until("the alarm about outdated definitions", || {
        let alarms = single.get("/v1/alarms").json().to_string();
        alarms.contains("store-damaged")
    });
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn a_host_that_missed_changes_cannot_be_the_first_to_join_a_restored_store() {
    let database = Database::start();
    let (current, stale, url) = (Dirs::new(), Dirs::new(), database.url());
    let [kept, gone] = ["kept", "gone"].map(|name| token(&current, &[name, "--role", "admin"]));
    let old_tokens = fs::read(current.data().join("tokens.toml")).expect("read");
    current.write("old.toml", "[queue.old]\n");
    // A file that is too large to be shared does not make its host outdated.
    current.write("large.toml", "#".repeat(2 << 20));
    let a = join(&current, &url, "a", &STEADY);
    owner([&a]);
    assert_eq!(join(&stale, &url, "b", &STEADY).stop(), 0);
    fs::remove_file(current.plugins().join("old.toml")).expect("removed");
    until("the removal", || a.log().contains("removed for all hosts"));
    assert_eq!(revoke(&current, "gone").0, 0);
    let backup = ["backup", "out", "--url", a.url.as_str()];
    let (code, _, error) = run(&current, &backup, &[("ONCUE_TOKEN", kept.as_str())]);
    assert_eq!((code, a.stop()), (0, 0), "{error}");
    let restore = |schema: &str| {
        let url = format!("{url}?schema={schema}");
        let line = format!("restore out --data-dir data --store {url}");
        expect(&current, &line, 0, "restored to");
        url
    };

    let url = restore("first");
    let refused = stale.try_start(&["--store", &url, "--accept-loss"], &[]);
    let log = refused.err().expect("refused");
    assert!(log.contains("missed changes"), "{log}");
    refuses_a_host_without_its_tokens(&current, &url);
    let new = new_host_after_failed_starts(&url);
    let a = join(&current, &url, "a", &["--accept-loss"]);
    owner([&a]);
    let b = join(&stale, &url, "b", &["--accept-loss"]);
    until("the removal", || !stale.plugins().join("old.toml").exists());
    assert_eq!((b.stop(), a.stop()), (0, 0));

    // The operator may choose outdated files, but they bring back no revoked token.
    let url = restore("second");
    // The host may have stopped before it made a copy of either store.
    for folder in ["copy", "previous"].map(|name| stale.data().join(name)) {
        if folder.exists() {
            fs::remove_dir_all(folder).expect("removed");
        }
    }
    fs::remove_file(stale.data().join("tokens-shared.json")).expect("removed");
    fs::write(stale.data().join("tokens.toml"), &old_tokens).expect("written");
    let b = join(&stale, &url, "b", &["--accept-stale-files"]);
    owner([&b]);
    assert_eq!([status(&b, &kept), status(&b, &gone)], [200, 401]);
    refuses_a_host_of_another_store(&database, &url);

    // Neither does a restore into a single host.
    fs::write(new.data().join("tokens.toml"), old_tokens).expect("written");
    fs::copy(current.path().join("out"), new.path().join("out")).expect("copied");
    expect(&new, "restore out --data-dir data", 0, "token \"gone\"");
    let left = fs::read_to_string(new.data().join("tokens.toml")).expect("read");
    assert!(
        left.contains("\"kept\"") && !left.contains("\"gone\""),
        "{left}"
    );
}

#[test]
#[ignore = "needs PostgreSQL: run .ci/tool-tests"]
fn a_new_host_of_a_restored_store_requires_tokens_if_the_original_host_did() {
    let database = Database::start();
    let (url, home, new) = (database.url(), Dirs::new(), Dirs::new());
    let admin = token(&home, &["ops", "--role", "admin"]);
    assert_eq!(home.start().stop(), 0);
    expect(&home, "backup out --data-dir data", 0, "");
    let restore = format!("restore out --data-dir data --quiet --store {url}");
    expect(&home, &restore, 0, "was taken: ops");
    let host = join(&new, &url, "a", &STEADY);
    owner([&host]);
    assert_eq!(host.get("/v1/queues").status, 401);
    let file = "tokens.toml";
    fs::copy(home.data().join(file), new.data().join(file)).expect("copied");
    until("the original token to work", || {
        status(&host, &admin) == 200
    });
    refuses_a_host_of_another_store(&database, &url);
}

fn refuses_a_host_without_its_tokens(current: &Dirs, url: &str) {
    let (tokens, aside) = (
        current.data().join("tokens.toml"),
        current.path().join("aside"),
    );
    fs::rename(&tokens, &aside).expect("moved");
    let refused = current.try_start(&["--store", url, "--accept-loss"], &[]);
    let log = refused.err().expect("refused");
    assert!(log.contains("tokens.toml is missing"), "{log}");
    fs::rename(&aside, &tokens).expect("moved");
}

/// Checks that a failed start does not make a new host look like one of the old store.
fn new_host_after_failed_starts(url: &str) -> Dirs {
    let new = Dirs::new();
    for _ in 0..2 {
        let failed = new.try_start(&["--store", url, "--tls-key", "missing"], &[]);
        let log = failed.err().expect("failed");
        assert!(log.contains("set both"), "{log}");
    }
    new
}

fn refuses_a_host_of_another_store(database: &Database, url: &str) {
    let other = Dirs::new();
    let own = format!("{}?schema=other", database.url());
    let host = join(&other, &own, "c", &STEADY);
    owner([&host]);
    assert_eq!(host.stop(), 0);
    fs::remove_dir_all(other.data().join("copy")).expect("removed");
    let log = other.try_start(&["--store", url], &[]).err();
    assert!(log.is_some_and(|it| it.contains("a different store")));
    fs::write(other.data().join("shared-files.json"), "{").expect("written");
    let log = other.try_start(&["--store", url], &[]).err();
    assert!(log.is_some_and(|it| it.contains("cannot tell")));
}
