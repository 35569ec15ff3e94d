//! The guard and the alarm after a repair that may have lost definitions.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use oncue_core::declared::ArgumentValue::Integer;
use oncue_manager::ManagerConfig;
use oncue_manager::contract::port::PutOptions;
use oncue_store::Store as _;
use oncue_store::embedded::{EmbeddedOptions, EmbeddedStore};

use super::declare;
use super::redrive_order::check_kept_member_is_skipped;
use crate::rig::Rig;

fn open(home: &Path, accept_loss: bool) -> Arc<EmbeddedStore> {
    let options = EmbeddedOptions {
        ballast_bytes: 0,
        reserve_bytes: 0,
        accept_loss,
        ..EmbeddedOptions::default()
    };
    Arc::new(EmbeddedStore::open(home, options).expect("a store"))
}

fn start(home: &Path) -> (Rig, Arc<EmbeddedStore>) {
    let store = open(home, false);
    let Rig { memory, clock, .. } = Rig::new();
    let mut rig = Rig::over(ManagerConfig::default(), store.clone(), memory, clock);
    pass_time(&mut rig);
    (rig, store)
}

fn pass_time(rig: &mut Rig) {
    for _ in 0..6 {
        rig.advance(1_000);
    }
}

/// Creates a store with the queues `ttl` and `plain`, optionally damages its `meta` tables, and
/// repairs it. Both definitions survive, because they are still in the log.
fn create_repaired(home: &Path, is_damaged: bool) {
    let (mut rig, store) = start(home);
    store.flush_all().expect("flushed");
    declare(&mut rig, "ttl", &[("x-message-ttl", Integer(2_000))]);
    rig.define("plain", &[("trigger", "none")]);
    store.close();
    if is_damaged {
        let tables = fs::read_dir(home.join("tables/meta/tables")).expect("listed");
        let tables = tables.map(|entry| entry.expect("listed").path());
        for table in tables {
            let mut bytes = fs::read(&table).expect("read");
            *bytes.last_mut().expect("a byte") ^= 4;
            fs::write(&table, bytes).expect("written");
        }
    }
    open(home, true).close();
}

fn has_alarm(rig: &mut Rig) -> bool {
    let handle = rig.handle.clone();
    let view = rig.ask(async move { handle.alarms().list().await });
    let alarms = view.expect("the alarms").alarms;
    alarms.iter().any(|it| it.alarm == "store-damaged")
}

/// Lets one message expire on each queue, and returns how many of them were kept as dead letters.
fn expire_messages(rig: &mut Rig) -> usize {
    let before = rig.bodies("oncue.dead-letter").len();
    rig.put("ttl", "a");
    let options = PutOptions {
        expiry: Some(2_000),
        ..PutOptions::default()
    };
    rig.put_with("plain", "b", options);
    pass_time(rig);
    // The store commits in order, so the expiries are durable once this put is.
    rig.put("plain", "last");
    rig.bodies("oncue.dead-letter").len() - before
}

#[test]
fn damaged_definitions_keep_messages_and_an_alarm_until_an_operator_resumes() {
    let home = tempfile::tempdir().expect("a directory");
    create_repaired(home.path(), true);
    start(home.path()).1.close();
    {
        let (mut rig, store) = start(home.path());
        assert!(has_alarm(&mut rig));
        assert_eq!(expire_messages(&mut rig), 2);
        let handle = rig.handle.clone();
        rig.ask(handle.pause_host(false)).expect("resumed");
        pass_time(&mut rig);
        assert!(!has_alarm(&mut rig));
        store.close();
    }
    let (mut rig, _store) = start(home.path());
    assert!(!has_alarm(&mut rig));
    assert_eq!(expire_messages(&mut rig), 0);
}

#[test]
fn a_message_that_was_put_under_the_guard_is_kept_if_it_expires_after_the_guard() {
    let home = tempfile::tempdir().expect("a directory");
    create_repaired(home.path(), true);
    let put_to_both = |rig: &mut Rig, body: &str| {
        rig.put("ttl", body);
        rig.put("expiring", body);
    };
    let clock = {
        let (mut rig, store) = start(home.path());
        rig.define("expiring", &[("trigger", "none"), ("default-expiry", "2s")]);
        put_to_both(&mut rig, "doubtful");
        let handle = rig.handle.clone();
        rig.ask(handle.pause_host(false)).expect("resumed");
        store.close();
        rig.clock.clone()
    };
    let restart = || {
        let (store, memory) = (open(home.path(), false), Rig::new().memory);
        let config = ManagerConfig::default();
        let rig = Rig::over(config, store.clone(), memory, clock.clone());
        (rig, store)
    };
    restart().1.close();
    let (mut rig, _store) = restart();
    put_to_both(&mut rig, "ordinary");
    pass_time(&mut rig);
    // The store commits in order, so the expiries are durable once this put is.
    rig.put("plain", "last");
    assert_eq!(rig.bodies("oncue.dead-letter"), ["doubtful", "doubtful"]);
    assert!(rig.bodies("ttl").is_empty() && rig.bodies("expiring").is_empty());
}

#[test]
fn a_remote_put_under_the_guard_is_marked_if_it_gets_a_default_expiry() {
    for is_damaged in [true, false] {
        let home = tempfile::tempdir().expect("a directory");
        create_repaired(home.path(), is_damaged);
        let (mut rig, _store) = start(home.path());
        rig.define(
            "out",
            &[("usage", "transmission"), ("default-expiry", "1h")],
        );
        let url = ("url", "https://peer.example");
        let channel = [url, ("transmission-queue", "out")];
        crate::channels::define(&mut rig, "berlin", &channel).expect("a channel");
        rig.put("orders@berlin", "a");
        let sent = rig.browse("out");
        let mut properties = sent[0].message.header.properties.iter();
        let is_marked = properties.any(|(name, _)| name == "oncue-report-expiry");
        assert_eq!(is_marked, is_damaged);
    }
}

#[test]
fn a_group_member_that_the_guard_kept_is_not_redriven_behind_a_later_one() {
    let home = tempfile::tempdir().expect("a directory");
    create_repaired(home.path(), true);
    let (mut rig, store) = start(home.path());
    check_kept_member_is_skipped(&mut rig, "ttl");
    store.close();
}

#[test]
fn the_repair_of_a_sound_store_suspends_no_rule() {
    let home = tempfile::tempdir().expect("a directory");
    create_repaired(home.path(), false);
    let (mut rig, _store) = start(home.path());
    assert!(!has_alarm(&mut rig));
    assert_eq!(expire_messages(&mut rig), 0);
}
