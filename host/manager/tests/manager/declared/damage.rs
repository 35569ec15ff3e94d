//! Declared queues in a damaged or repaired store.

use std::path::Path;
use std::sync::Arc;

use oncue_core::code::Code;
use oncue_core::declared::ArgumentValue::Integer;
use oncue_core::message::MessageId;
use oncue_core::unit_of_work::{RecordChange, RecordKind, Unit};
use oncue_manager::ManagerConfig;
use oncue_manager::api::GetRequest;
use oncue_manager::contract::declared::{Connection, DeleteIf};
use oncue_manager::scheduler::recovery::placeholder_record;
use oncue_store::Store as _;
use oncue_store::embedded::{EmbeddedOptions, EmbeddedStore};
use oncue_store::tables::{LsmTables, Rows as _, Space, Tables as _};

use super::{create, declare, delete, exclusive, new_queue};
use crate::rig::Rig;
use crate::values::name;

fn start(home: &Path) -> (Rig, Arc<EmbeddedStore>) {
    let options = EmbeddedOptions {
        ballast_bytes: 0,
        reserve_bytes: 0,
        ..EmbeddedOptions::default()
    };
    let store = Arc::new(EmbeddedStore::open(home, options).expect("a store"));
    let Rig { memory, clock, .. } = Rig::new();
    let rig = Rig::over(ManagerConfig::default(), store.clone(), memory, clock);
    (rig, store)
}

/// Creates a full queue `q` with the messages "a" and "b", and deletes the body of the first.
/// Returns the id of that message.
fn create_damaged(home: &Path) -> MessageId {
    let (mut rig, store) = start(home);
    declare(&mut rig, "q", &[("x-max-length", Integer(2))]);
    let id = rig.put("q", "a");
    rig.put("q", "b");
    store.flush_all().expect("flushed");
    store.close();
    let tables = LsmTables::open(&home.join("tables"), 0).expect("tables");
    let first = tables.scan(Space::Body, &[], &[0xff]).next();
    let (key, _) = first.expect("a row").expect("readable");
    tables.ingest(Space::Body, &[(key, None)]).expect("deleted");
    id.parse().expect("a message id")
}

#[test]
fn a_damaged_message_is_reported_and_no_other_is_dropped_in_its_place() {
    let home = tempfile::tempdir().expect("a directory");
    create_damaged(home.path());
    let (mut rig, _store) = start(home.path());
    rig.put("q", "c");
    rig.advance(2_000);
    rig.advance(2_000);
    let view = rig.queue("q");
    assert_eq!((view.depth, view.counts.in_unit), (3, 0));
    assert!(view.alarms.contains(&"store-damaged"), "{:?}", view.alarms);
    let deleted = delete(&mut rig, "q", DeleteIf::default());
    assert_eq!(deleted, Err(Code::StoreCorrupt));
    assert_eq!(rig.bodies("q"), ["b", "c"]);

    rig.plugin("reader", &[("grants.browse", "q")], &[("in", &[])]);
    rig.put("in", "go");
    let task = rig.next_task();
    let page = rig.ask(task.browse(&name("q"), None, 10));
    let error = page.expect_err("a message is missing").to_string();
    assert!(error.ends_with("[store-corrupt]"), "{error}");

    let (handle, request) = (
        rig.handle.clone(),
        GetRequest {
            queue: name("q"),
            wait: 0,
            max: 10,
            lease: 30_000,
            id: None,
            correlation_id: None,
        },
    );
    for expected in [Ok(2), Err(Code::StoreCorrupt)] {
        let got = rig.ask(handle.leases().get(request.clone()));
        assert_eq!(got.map(|it| it.len()).map_err(|it| it.code), expected);
    }
}

#[test]
fn a_search_for_a_damaged_message_does_not_report_it_as_absent() {
    let home = tempfile::tempdir().expect("a directory");
    let id = create_damaged(home.path());
    let (mut rig, _store) = start(home.path());
    assert_eq!(rig.bodies("q"), ["b"]);
    let handle = rig.handle.clone();
    let shown = handle.messages().peek(&name("q"), id);
    assert_eq!(shown.err().map(|it| it.code), Some(Code::StoreCorrupt));
    for (id, correlation_id) in [(Some(id), None), (None, Some("order-1".to_owned()))] {
        let request = GetRequest {
            queue: name("q"),
            wait: 0,
            max: 1,
            lease: 30_000,
            id,
            correlation_id,
        };
        let got = rig.ask(handle.leases().get(request));
        assert_eq!(got.err().map(|it| it.code), Some(Code::StoreCorrupt));
    }
}

/// Closes the store, and leaves it as a repair does that has lost the deletion of a queue.
fn stop_as_repaired(rig: &mut Rig, store: &EmbeddedStore, home: &Path) {
    rig.define("recovered-9", &[("trigger", "none")]);
    store.flush_all().expect("flushed");
    store.close();
    // A repair leaves the earlier of two queues with one name without a definition.
    let tables = LsmTables::open(&home.join("tables"), 0).expect("tables");
    let rows = tables.scan(Space::Meta, &[], &[0xff]);
    let keys = rows.map(|row| row.expect("readable").0);
    let keys = keys.filter(|key| key.ends_with(b"recovered-9"));
    let removals: Vec<_> = keys.map(|key| (key, None)).collect();
    tables.ingest(Space::Meta, &removals).expect("deleted");
}

#[test]
fn possibly_outdated_limits_and_lifetimes_destroy_no_message() {
    let home = tempfile::tempdir().expect("a directory");
    {
        let (mut rig, store) = start(home.path());
        declare(&mut rig, "short", &[("x-max-length", Integer(1))]);
        declare(&mut rig, "unused", &[("x-expires", Integer(2_000))]);
        declare(&mut rig, "ttl", &[("x-message-ttl", Integer(2_000))]);
        rig.define("defined", &[("default-expiry", "2s")]);
        stop_as_repaired(&mut rig, &store, home.path());
    }
    let (mut rig, _store) = start(home.path());
    for queue in ["short", "short", "unused", "ttl", "defined"] {
        rig.put(queue, queue);
    }
    for _ in 0..6 {
        rig.advance(1_000);
    }
    // The store commits in order, so the expiries are durable once this put is.
    rig.put("short", "short");
    assert_eq!(rig.bodies("short").len(), 3);
    assert_eq!(rig.bodies("unused"), ["unused"]);
    let mut kept = rig.bodies("oncue.dead-letter");
    kept.sort();
    assert_eq!(kept, ["defined", "ttl"]);
}

#[test]
fn a_restored_placeholder_counts_as_an_undefined_queue() {
    let home = tempfile::tempdir().expect("a directory");
    {
        let (mut rig, store) = start(home.path());
        declare(&mut rig, "short", &[("x-max-length", Integer(1))]);
        rig.define("recovered-9-2", &[("trigger", "none")]);
        let commit = store.commit(Unit {
            records: vec![placeholder_record(&name("recovered-9-2"))],
            ..Unit::default()
        });
        commit.wait().expect("committed");
        store.close();
    }
    let (mut rig, _store) = start(home.path());
    for _ in 0..3 {
        rig.put("short", "short");
    }
    rig.advance(1_000);
    rig.put("short", "short");
    assert_eq!(rig.bodies("short").len(), 4);
}

#[test]
fn a_declaration_that_a_repair_may_have_revived_deletes_no_message() {
    let home = tempfile::tempdir().expect("a directory");
    let connection = Connection::default();
    {
        let (mut rig, store) = start(home.path());
        create(&mut rig, new_queue("q", exclusive(), &connection)).expect("declared");
        rig.put("q", "a");
        stop_as_repaired(&mut rig, &store, home.path());
    }
    let (mut rig, _store) = start(home.path());
    delete(&mut rig, "q", DeleteIf::default()).expect("the deletion ends");
    assert_eq!(rig.bodies("oncue.dead-letter"), ["a"]);
}

#[test]
fn a_defined_queue_inherits_no_declaration_whose_deletion_was_lost() {
    let mut rig = Rig::new();
    declare(&mut rig, "other", &[]);
    let value = serde_json::json!({"declaration": {"durable": true}, "token": "app"});
    let revived = RecordChange {
        kind: RecordKind::Host,
        name: "declared/q".to_owned(),
        value: Some(value.to_string().into()),
    };
    let commit = rig.memory.commit(Unit {
        records: vec![revived],
        ..Unit::default()
    });
    rig.ask(commit).expect("committed");
    rig.define("q", &[]);
    let mut rig = rig.reopen(ManagerConfig::default(), Vec::new());
    rig.settle();
    assert!(rig.queue("q").declaration.is_none());
}

#[test]
fn a_backup_marks_the_queue_of_a_damaged_message() {
    let home = tempfile::tempdir().expect("a directory");
    create_damaged(home.path());
    let (mut rig, store) = start(home.path());
    let snapshot = store.snapshot().expect("readable").expect("a snapshot");
    let read = snapshot.read(Default::default(), &mut |_, _| true);
    assert!(read.is_err());
    assert_eq!(store.damaged_messages(&name("q")), 1);
    assert!(rig.queue("q").alarms.contains(&"store-damaged"));
}

#[test]
fn explain_reports_damage_only_for_the_affected_queue() {
    let home = tempfile::tempdir().expect("a directory");
    create_damaged(home.path());
    let (mut rig, _store) = start(home.path());
    assert_eq!(rig.bodies("q"), ["b"]);
    for (queue, is_damaged) in [("q", true), ("oncue.dead-letter", false)] {
        let sentence = rig.explain(queue).sentence;
        assert_eq!(sentence.contains("damaged"), is_damaged, "{sentence}");
    }
}
