//! Warnings and alarms about persistent messages that are lost because of a queue's declaration.

use oncue_core::declared::ArgumentValue::Integer;
use oncue_core::declared::Declaration;
use oncue_manager::contract::consumer::{Ending, Subscribe};
use oncue_manager::contract::declared::{Connection, DeleteIf};
use oncue_manager::contract::port::PutOptions;

use super::{
    TO_DEFAULT, bind_to_fanout, create, dead_letters_to, declare, delete, durable, exclusive,
    is_stored, loss, new_queue,
};
use crate::logged::logged;
use crate::rig::Rig;
use crate::subscriptions::open;
use crate::values::name;

const DROPPING: &str = "is dropping messages";

fn put(rig: &mut Rig, is_persistent: bool) {
    let options = PutOptions {
        persistent: Some(is_persistent),
        ..PutOptions::default()
    };
    rig.put_with("q", "m", options);
}

fn with_queue(declaration: Declaration, owner: &Connection) -> Rig {
    let mut rig = Rig::new();
    create(&mut rig, new_queue("q", declaration, owner)).unwrap();
    rig
}

/// Returns the warnings about a queue that gets a message every second for 90 seconds.
fn warnings(declaration: Declaration, is_persistent: bool) -> Vec<String> {
    logged(DROPPING, || {
        let mut rig = with_queue(declaration, &Connection::default());
        for _ in 0..90 {
            put(&mut rig, is_persistent);
            rig.advance(1_000);
        }
    })
}

#[test]
fn a_durable_queue_logs_its_drops_once_a_minute() {
    for (argument, value, reason) in [
        ("x-max-length", 0, "maxlen"),
        ("x-max-length", 3, "maxlen"),
        ("x-message-ttl", 500, "expired"),
    ] {
        let lines = warnings(durable(&[(argument, Integer(value))]), true);
        assert_eq!(lines.len(), 2, "{lines:?}");
        assert!(lines[0].contains(reason), "{lines:?}");
    }
}

#[test]
fn suppressed_drops_are_counted_after_the_interval_at_deletion_and_at_shutdown() {
    for ending in ["interval", "deletion", "shutdown"] {
        // The rig outlives the captured log, unless the shutdown is under test.
        let mut kept = None;
        let lines = logged("since the last warning", || {
            let declaration = durable(&[("x-message-ttl", Integer(500))]);
            let mut rig = with_queue(declaration, &Connection::default());
            for _ in 0..4 {
                put(&mut rig, true);
            }
            for _ in 0..(if ending == "interval" { 130 } else { 4 }) {
                rig.advance(1_000);
            }
            if ending == "deletion" {
                assert_eq!(delete(&mut rig, "q", DeleteIf::default()), Ok(0));
            }
            kept = (ending != "shutdown").then_some(rig);
        });
        drop(kept);
        assert_eq!(lines.len(), 1, "{ending}: {lines:?}");
        assert!(lines[0].contains("expired"), "{lines:?}");
        assert!(lines[0].contains("count=3"), "{lines:?}");
    }
}

#[test]
fn a_queue_with_an_alarm_is_not_called_a_normal_retry_queue() {
    let mut rig = Rig::new();
    let ttl = ("x-message-ttl", Integer(500));
    declare(&mut rig, "q", &[ttl, TO_DEFAULT, dead_letters_to("gone")]);
    put(&mut rig, true);
    for _ in 0..4 {
        rig.advance(1_000);
    }
    assert!(loss(&mut rig).is_some());
    put(&mut rig, true);
    let sentence = rig.explain("q").sentence;
    assert!(sentence.contains("no consumer is attached"), "{sentence}");
    assert!(!sentence.contains("normal"), "{sentence}");
}

#[test]
fn a_non_durable_queue_that_was_polled_raises_an_alarm_unless_it_is_auto_delete() {
    for auto_delete in [false, true] {
        let arguments = [("x-max-length", Integer(3))];
        let declaration = Declaration::new(false, false, auto_delete, arguments).unwrap();
        let mut rig = with_queue(declaration, &Connection::default());
        let mut receiver = open(&mut rig);
        let got = receiver.get(&name("q"), true).unwrap();
        assert!(got.is_none());
        for _ in 0..60 {
            put(&mut rig, false);
            rig.advance(10_000);
        }
        assert_eq!(rig.alarm("no-progress").is_some(), !auto_delete);
    }
}

#[test]
fn routine_drops_are_not_logged() {
    for (is_durable, auto_delete, is_persistent) in [
        (false, false, true),
        (true, true, true),
        (true, false, false),
    ] {
        let arguments = [
            ("x-message-ttl", Integer(500)),
            ("x-expires", Integer(600_000)),
        ];
        let declaration = Declaration::new(is_durable, false, auto_delete, arguments).unwrap();
        let lines = warnings(declaration, is_persistent);
        assert!(lines.is_empty(), "{lines:?}");
    }
}

#[test]
fn dead_letters_are_logged_only_if_their_target_drops_them() {
    for (limit, expected) in [(0, 1), (1, 0)] {
        let lines = logged(DROPPING, || {
            let mut rig = Rig::new();
            declare(&mut rig, "dead", &[("x-max-length", Integer(limit))]);
            let ttl = ("x-message-ttl", Integer(500));
            declare(&mut rig, "q", &[ttl, TO_DEFAULT, dead_letters_to("dead")]);
            put(&mut rig, true);
            for _ in 0..4 {
                rig.advance(1_000);
            }
        });
        assert_eq!(lines.len(), expected, "{lines:?}");
    }
}

#[test]
fn an_unused_queue_that_expiry_has_emptied_raises_an_alarm_when_it_is_deleted() {
    for is_persistent in [true, false] {
        let arguments = [
            ("x-message-ttl", Integer(500)),
            ("x-expires", Integer(3_000)),
        ];
        let mut rig = with_queue(durable(&arguments), &Connection::default());
        put(&mut rig, is_persistent);
        for _ in 0..10 {
            rig.advance(500);
        }
        assert!(!is_stored(&rig, "q"));
        assert_eq!(loss(&mut rig).is_some(), is_persistent);
    }
}

#[test]
fn a_lost_consumer_that_takes_the_bindings_of_a_durable_queue_with_it_is_logged() {
    for (ending, expires, expected) in [
        (Ending::Lost, false, 1),
        (Ending::Orderly, false, 0),
        (Ending::Lost, true, 0),
    ] {
        let lines = logged("its bindings", || {
            let arguments = expires.then_some(("x-expires", Integer(600_000)));
            let declaration = Declaration::new(true, false, true, arguments).unwrap();
            let mut rig = with_queue(declaration, &Connection::default());
            bind_to_fanout(&mut rig, "q");
            let mut receiver = open(&mut rig);
            receiver.subscribe(Subscribe::new(name("q"), 0)).unwrap();
            receiver.close(ending);
            for _ in 0..4 {
                rig.advance(500);
            }
            assert!(!is_stored(&rig, "q"));
        });
        assert_eq!(lines.len(), expected, "{lines:?}");
    }
}

#[test]
fn a_named_exclusive_queue_logs_the_persistent_messages_that_end_with_its_connection() {
    for is_persistent in [true, false] {
        let lines = logged("and its messages", || {
            let owner = Connection::default();
            let mut rig = with_queue(exclusive(), &owner);
            put(&mut rig, is_persistent);
            rig.handle.declared().close(&owner);
            rig.advance(1_000);
        });
        assert_eq!(lines.len(), usize::from(is_persistent), "{lines:?}");
    }
}
