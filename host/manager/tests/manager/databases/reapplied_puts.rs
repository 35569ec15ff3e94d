//! Puts and messages that a restore would deliver a second time.

use std::sync::Arc;

use oncue_core::declared::ArgumentValue::Text;
use oncue_core::definition::DatabasePatch;
use oncue_core::outcome::CallEnd;
use oncue_core::unit_of_work::{RecordChange, RecordKind, StateWrite, Unit};
use oncue_manager::api::DeadLetterFilter;
use oncue_store::Store;
use oncue_store::memory::MemoryStore;

use super::{Bank, DEAD, GRANTS, LEDGER, ledger};
use crate::values::{name, owned, plain, stored_put};

#[test]
fn a_restored_message_gets_its_puts_from_the_inbox_without_a_call() {
    let mut bank = Bank::serving(&[("batch", "2")], &[]);
    bank.put(&["a", "b", "c", "d"]);
    let saved = bank.rig.browse("in");
    bank.run();
    let handle = bank.rig.handle.clone();
    (bank.rig.ask(handle.messages().clear(&name("out")))).unwrap();
    // The backup has only the second message of the first batch.
    let headers = saved.iter().skip(1).map(|it| it.message.header.clone());
    let puts = headers.map(|it| stored_put("in", it, "never handled again"));
    let restore = Unit {
        puts: puts.collect(),
        ..Unit::default()
    };
    bank.store.commit(restore).wait().unwrap();
    bank.pass(2);
    assert_eq!(bank.database.table(), ["a", "b", "c", "d"]);
    assert_eq!(bank.rig.bodies("out"), ["b", "c", "d"]);
    bank.assert_at_rest();
    assert_eq!(bank.rig.depth("in"), 0);
}

/// Books the payment `a`, and returns a bank with another store that has the message unhandled.
/// That store has issued the sequence number of the payment's put itself.
fn restored_with_colliding_ids() -> Bank {
    restored(|new| new.rig.plugin("next", GRANTS, &[("out", &[])]))
}

/// Does the same as [`restored_with_colliding_ids`], with the handlers that `define` adds.
fn restored(define: impl FnOnce(&mut Bank)) -> Bank {
    let mut bank = Bank::serving(&[], &[]);
    bank.put(&["a"]);
    let header = bank.rig.browse("in")[0].message.header.clone();
    bank.run();
    let secret = bank.store.state("oncue/inbox", "secret").unwrap().unwrap();
    let memory = Arc::new(MemoryStore::new(2, 1 << 30));
    let end = bank.store.next_id().sequence;
    while memory.next_id().sequence < end {}
    let secret = StateWrite {
        namespace: "oncue/inbox".to_owned(),
        key: "secret".to_owned(),
        value: Some(secret.0),
    };
    let (config, clock) = (super::config(&bank.database), Arc::clone(&bank.rig.clock));
    let mut new = Bank::over(config, bank.database.clone(), memory, clock);
    let writes = Unit {
        writes: vec![secret],
        ..Unit::default()
    };
    new.store.commit(writes).wait().unwrap();
    new.define(LEDGER);
    define(&mut new);
    new.serve(&[], &[]);
    new.put_back(header);
    new
}

#[test]
fn a_put_that_loses_its_id_in_a_restore_does_not_reach_another_database_handler() {
    let mut bank = restored_with_colliding_ids();
    bank.pass(2);
    assert_eq!(bank.database.table(), ["a"]);
    assert_eq!((bank.rig.depth("in"), bank.rig.depth("out")), (0, 0));
    assert_eq!(bank.dead_letter().0, "in-doubt");

    let (handle, dead) = (bank.rig.handle.clone(), name(DEAD));
    let id = bank.rig.browse(DEAD)[0].message.header.id;
    for (ids, expected) in [(vec![], (0, 1)), (vec![id], (1, 0))] {
        let filter = DeadLetterFilter {
            ids,
            ..DeadLetterFilter::default()
        };
        let result = bank.rig.ask(handle.dead_letters().redrive(&dead, &filter));
        let result = result.unwrap();
        assert_eq!((result.done, result.stayed), expected);
    }
}

#[test]
fn a_put_that_loses_its_id_in_a_restore_does_not_wait_for_a_later_handler() {
    let mut bank = restored(|new| {
        new.rig.define("out", &[]);
    });
    bank.pass(2);
    assert_eq!(
        (bank.dead_letter().0, bank.rig.depth("out")),
        ("in-doubt", 0)
    );
}

#[test]
fn a_put_that_is_applied_again_does_not_pass_a_relay_a_channel_or_a_delay_queue() {
    let relayed = restored(|new| {
        let relay = [("grants.put", "far")];
        new.rig.plugin("relay", &relay, &[("out", &[])]);
        new.rig.plugin("next", GRANTS, &[("far", &[])]);
    });
    let sent = restored(|new| {
        new.rig.define("out", &[("usage", "transmission")]);
    });
    let delayed = restored(|new| super::restores::declare_forwarding(new, "out"));
    for mut bank in [relayed, sent, delayed] {
        bank.pass(2);
        assert_eq!((bank.rig.depth("in"), bank.rig.depth("out")), (0, 0));
        let (reason, detail) = bank.dead_letter();
        assert!(reason == "in-doubt" && detail.contains("probably a duplicate"));
    }
}

#[test]
fn a_relay_handles_restored_messages_only_after_an_operator_accepts_that() {
    let mut original = Bank::new();
    original.rig.put("out", "a");
    let header = original.rig.browse("out")[0].message.header.clone();
    let memory = Arc::new(MemoryStore::new(2, 1 << 30));
    while memory.next_id().sequence <= header.id.sequence {}
    let (database, clock) = (original.database.clone(), Arc::clone(&original.rig.clock));
    let mut bank = Bank::over(super::config(&database), database, memory, clock);
    bank.rig.define("in", &[("trigger", "none")]);
    bank.put_back(header);
    bank.define(LEDGER);
    bank.rig.plugin("teller", GRANTS, &[("booked", &[])]);
    let (first, second) = ([("grants.put", "middle")], [("grants.put", "booked")]);
    bank.rig.plugin("second", &second, &[("middle", &[])]);
    bank.rig.plugin("first", &first, &[("in", &[])]);
    bank.rig.define("in", &[("trigger", "first")]);
    assert_eq!(bank.rig.waiting(), 0);
    let sentence = bank.rig.explain("in").sentence;
    assert!(sentence.contains("accept-restore=00000002"), "{sentence}");
    assert!(sentence.contains("Keep a message if"), "{sentence}");
    let patch = DatabasePatch::parse_flags(&owned(&[("accept-restore", "00000001")])).unwrap();
    let handle = bank.rig.handle.clone();
    let defined = bank.rig.ask(handle.databases().define(ledger(), patch));
    assert_eq!(
        defined.unwrap_err().code,
        oncue_core::code::Code::InvalidDefinition
    );
    assert_eq!(bank.rig.waiting(), 0);
    bank.define(&[("accept-restore", "00000002")]);
    assert_eq!(bank.rig.waiting(), 1);
}

#[test]
fn a_dead_letter_exchange_does_not_pass_a_restored_message_to_a_database() {
    for (accepted, depths) in [(false, (0, 1)), (true, (1, 0))] {
        let mut original = Bank::new();
        original.rig.put("out", "a");
        let mut header = original.rig.browse("out")[0].message.header.clone();
        header.expires = Some(header.put_time.after(5_000));
        let memory = Arc::new(MemoryStore::new(2, 1 << 30));
        while memory.next_id().sequence <= header.id.sequence {}
        let (database, clock) = (original.database.clone(), Arc::clone(&original.rig.clock));
        let mut bank = Bank::over(super::config(&database), database, memory, clock);
        bank.define(LEDGER);
        if accepted {
            bank.define(&[("accept-restore", "00000002")]);
        }
        bank.rig.plugin("teller", GRANTS, &[("booked", &[])]);
        let arguments = [
            ("x-dead-letter-exchange", Text("")),
            ("x-dead-letter-routing-key", Text("booked")),
        ];
        crate::declared::declare(&mut bank.rig, "in", &arguments);
        bank.put_back(header);
        bank.rig.advance(10_000);
        assert_eq!((bank.rig.depth("booked"), bank.rig.depth(DEAD)), depths);
    }
}

#[test]
fn a_scheduled_run_that_a_restore_repeats_does_not_reach_a_database() {
    let serving = || Bank::serving(&[], &[]);
    for (mut old, is_restored, depths) in [
        (serving(), false, (1, 0)),
        (serving(), true, (0, 1)),
        (Bank::new(), true, (0, 1)),
    ] {
        old.rig.define("in", &[("schedule", "* * * * *")]);
        if is_restored {
            let origin = RecordChange {
                kind: RecordKind::Host,
                name: "schedule-origin/in".to_owned(),
                value: Some("7".into()),
            };
            let unit = Unit {
                records: vec![origin],
                ..Unit::default()
            };
            old.store.commit(unit).wait().unwrap();
        }
        let memory = Arc::new(old.rig.memory.restarted(true));
        let (database, clock) = (old.database.clone(), Arc::clone(&old.rig.clock));
        clock.advance(60_000);
        let mut bank = Bank::over(super::config(&database), database, memory, clock);
        bank.rig.advance(1_000);
        assert_eq!((bank.rig.depth("in"), bank.rig.depth(DEAD)), depths);
        bank.rig.advance(60_000);
        assert_eq!(bank.rig.depth("in"), depths.0 + 1);
    }
}

#[test]
fn a_manual_run_and_a_restart_do_not_make_a_restored_schedule_trusted() {
    let restart = |old: Bank| {
        let memory = Arc::new(old.rig.memory.restarted(true));
        let (database, clock) = (old.database.clone(), Arc::clone(&old.rig.clock));
        Bank::over(super::config(&database), database, memory, clock)
    };
    let mut bank = Bank::new();
    bank.rig.define("in", &[("schedule", "0 0 1 * *")]);
    let origin = RecordChange {
        kind: RecordKind::Host,
        name: "schedule-origin/in".to_owned(),
        value: Some("7".into()),
    };
    let unit = Unit {
        records: vec![origin],
        ..Unit::default()
    };
    bank.store.commit(unit).wait().unwrap();
    let mut bank = restart(bank);
    let handle = bank.rig.handle.clone();
    let run = handle.queues().run_schedule("in".parse().unwrap());
    bank.rig.ask(run).unwrap();
    bank.rig.clock.advance(31 * 86_400_000);
    let mut bank = restart(bank);
    bank.rig.advance(1_000);
    assert_eq!(bank.rig.depth("in"), 1, "the manual run");
    let (_, detail) = bank.dead_letter();
    assert!(detail.contains("may be a duplicate"), "{detail}");
}

#[test]
fn a_unit_without_sql_gets_its_puts_back_from_the_inbox() {
    let mut bank = Bank::new();
    bank.rig.trigger_plugin("teller", GRANTS, &[("in", &[])]);
    bank.put(&["a"]);
    let header = bank.rig.browse("in")[0].message.header.clone();
    let task = bank.rig.next_task();
    bank.rig.got(&task);
    task.put(plain("out", "a")).unwrap();
    bank.rig.end(&task, CallEnd::Ok);
    bank.serve(&[], &[]);
    bank.put_back(header);
    bank.pass(2);
    assert!(bank.database.table().is_empty());
    assert_eq!(bank.rig.bodies("out"), ["a"]);
    assert_eq!(bank.rig.depth("in"), 0);
}

#[test]
fn a_put_that_is_still_on_its_queue_is_not_applied_again() {
    let mut bank = Bank::serving(&[], &[]);
    bank.put(&["a"]);
    let header = bank.rig.browse("in")[0].message.header.clone();
    bank.run();
    bank.put_back(header);
    bank.pass(2);
    bank.assert_booked(&["a"]);
    assert_eq!(bank.rig.depth("in"), 0);
}
