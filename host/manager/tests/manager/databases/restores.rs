//! Restored messages that the inbox table cannot protect.

use std::sync::Arc;

use oncue_core::declared::ArgumentValue::{Integer, Text};
use oncue_core::outcome::CallEnd;
use oncue_core::unit_of_work::{Disposition, OwnerId, Settle, StateWrite, Unit};
use oncue_manager::api::DeadLetterFilter;
use oncue_manager::contract::database::simulated::{CommitFault, ROWS_KEPT_FOR};
use oncue_manager::contract::plugin::PluginState;
use oncue_manager::contract::port::PutOptions;
use oncue_manager::queues::databases::intent;
use oncue_store::Store;
use oncue_store::memory::MemoryStore;
use pollster::block_on;

use super::{Bank, DEAD, GRANTS, LEDGER, query};
use crate::values::{name, request, update};

/// Books the payment `a`, and returns a restored bank that has it unhandled and has no handler yet.
fn restored(expiry: Option<u64>) -> Bank {
    restored_with(expiry, |_| true)
}

/// Does the same as [`restored`], from a backup with the inbox records that `is_saved` selects.
fn restored_with(expiry: Option<u64>, is_saved: fn(&String) -> bool) -> Bank {
    let mut bank = restored_without_database(expiry, is_saved);
    bank.define(LEDGER);
    bank
}

fn restored_without_database(expiry: Option<u64>, is_saved: fn(&String) -> bool) -> Bank {
    let mut old = Bank::serving(&[], &[]);
    let options = PutOptions {
        expiry,
        ..PutOptions::default()
    };
    old.rig.put_with("in", "a", options);
    let header = old.rig.browse("in")[0].message.header.clone();
    old.run();
    let new = empty_successor(&old, is_saved);
    new.put_back(header);
    new
}

/// Returns a restored bank without messages, which uses the same database server as `old`.
fn empty_successor(old: &Bank, is_saved: fn(&String) -> bool) -> Bank {
    let memory = Arc::new(MemoryStore::new(2, 1 << 30));
    memory.skip_range();
    let keys = old.store.state_keys("oncue/inbox", None, 10).unwrap();
    let writes = keys.into_iter().filter(is_saved).map(|key| StateWrite {
        namespace: "oncue/inbox".to_owned(),
        value: old.store.state("oncue/inbox", &key).unwrap().map(|it| it.0),
        key,
    });
    let unit = Unit {
        writes: writes.collect(),
        ..Unit::default()
    };
    let (config, clock) = (super::config(&old.database), Arc::clone(&old.rig.clock));
    let mut new = Bank::over(config, old.database.clone(), memory, clock);
    new.store.commit(unit).wait().unwrap();
    new.rig.define("out", &[]);
    new.rig.define("in", &[("trigger", "none")]);
    new
}

#[test]
fn any_restored_messages_of_one_call_bring_back_its_puts_once() {
    for saved in [&[0_usize][..], &[1], &[0, 1], &[1, 0]] {
        let mut old = Bank::with_side(&[], 1);
        old.put(&["a;get"]);
        let headers = ["side", "in"].map(|queue| old.rig.browse(queue)[0].message.header.clone());
        old.run();
        let mut bank = empty_successor(&old, |_| true);
        bank.define(LEDGER);
        bank.serve(&[], &[]);
        bank.rig.define("in", &[("trigger", "first")]);
        for index in saved {
            bank.put_back(headers[*index].clone());
            bank.pass(2);
            bank.assert_booked(&["a"]);
            assert_eq!((bank.rig.depth("in"), bank.rig.depth(DEAD)), (0, 0));
        }
    }
}

#[test]
fn a_backup_with_only_one_intent_of_a_call_brings_back_its_puts() {
    for missing in 0..2 {
        let mut old = Bank::with_side(&[], 1);
        old.put(&["a;get"]);
        old.database.fail_commit(CommitFault::Unanswered);
        let old = old.crash_in_task();
        let intents = old.store.state_keys(intent::NAMESPACE, None, 10).unwrap();
        let deletion = StateWrite {
            namespace: intent::NAMESPACE.to_owned(),
            key: intents[missing].clone(),
            value: None,
        };
        let unit = Unit {
            writes: vec![deletion],
            ..Unit::default()
        };
        old.store.commit(unit).wait().unwrap();
        old.database.set_down(false);
        let memory = Arc::new(old.rig.memory.restarted(false));
        let (config, clock) = (super::config(&old.database), Arc::clone(&old.rig.clock));
        let mut bank = Bank::over(config, old.database.clone(), memory, clock);
        bank.pass(2);
        bank.assert_booked(&["a"]);
    }
}

#[test]
fn a_put_that_is_recovered_too_late_to_check_its_key_becomes_a_dead_letter() {
    for (window, group, delay, depths) in [
        ("10s", None, None, (0, 1)),
        ("30s", None, None, (0, 1)),
        ("10m", None, None, (1, 0)),
        ("0s", None, None, (1, 0)),
        ("10s", Some("g"), None, (1, 0)),
        ("10s", None, Some(3_600_000), (1, 0)),
    ] {
        let mut old = Bank::new();
        old.rig.define("out", &[("idempotency-window", window)]);
        old.rig.trigger_plugin("teller", GRANTS, &[("in", &[])]);
        old.put(&["a"]);
        let header = old.rig.browse("in")[0].message.header.clone();
        let task = old.rig.next_task();
        old.rig.got(&task);
        block_on(query(&task, "insert a")).unwrap().unwrap();
        let options = PutOptions {
            idempotency_key: Some("key".to_owned()),
            group: group.map(str::to_owned),
            delay,
            ..PutOptions::default()
        };
        task.put(request("out", "a", options)).unwrap();
        old.rig.end(&task, CallEnd::Ok);
        old.rig.advance(20_000);

        let mut bank = empty_successor(&old, |_| true);
        bank.define(LEDGER);
        bank.serve(&[], &[]);
        bank.rig.define("in", &[("trigger", "first")]);
        bank.put_back(header);
        bank.pass(2);
        assert_eq!((bank.rig.depth("out"), bank.rig.depth(DEAD)), depths);
        if depths.1 > 0 {
            assert_eq!(bank.dead_letter().0, "in-doubt");
        }
        bank.assert_at_rest();
        bank.pass(2);
        let is_raised = bank.rig.alarm("messages-in-doubt").is_some();
        assert_eq!(is_raised, group.is_some() || delay.is_some());
        bank.rig.advance(3_600_000);
        bank.pass(4);
        assert!(bank.rig.alarm("messages-in-doubt").is_none());
    }
}

#[test]
fn a_restored_message_that_expires_becomes_a_dead_letter_that_brings_back_its_puts() {
    let mut bank = restored(Some(5_000));
    bank.serve(&[], &[]);
    let options = PutOptions {
        expiry: Some(5_000),
        ..PutOptions::default()
    };
    // A message that was put after the restore expires as usual.
    bank.rig.put_with("in", "b", options);
    bank.pass(10);
    assert_eq!(
        (bank.rig.depth("in"), bank.dead_letter().0),
        (0, "in-doubt")
    );

    let (handle, dead) = (bank.rig.handle.clone(), name(DEAD));
    let filter = DeadLetterFilter {
        ids: vec![bank.rig.browse(DEAD)[0].message.header.id],
        include_expired: true,
        ..DeadLetterFilter::default()
    };
    (bank.rig.ask(handle.dead_letters().redrive(&dead, &filter))).unwrap();
    bank.rig.define("in", &[("trigger", "first")]);
    bank.pass(2);
    bank.assert_booked(&["a"]);
}

#[test]
fn a_restored_message_that_expires_while_its_plugin_is_removed_becomes_a_dead_letter() {
    for is_altered in [false, true] {
        let mut bank = restored(Some(5_000));
        bank.serve(&[], &[]);
        if is_altered {
            bank.rig.process("teller", &[("batch", "2")]);
        }
        let removal = update("teller", PluginState::Removed, &[], &[]);
        bank.rig.update(removal).unwrap();
        bank.pass(10);
        assert_eq!(bank.rig.depth("in"), 0);
        assert_eq!(bank.dead_letter().0, "in-doubt");
    }
}

#[test]
fn the_commit_of_a_restored_message_is_remembered_for_as_long_as_its_row_is_kept() {
    let mut bank = restored(None);
    bank.serve(&[], &[]);
    bank.rig.define("in", &[("trigger", "first")]);
    bank.pass(2);
    bank.assert_booked(&["a"]);
    let records = bank.store.state_keys("oncue/commits", None, 10).unwrap();
    assert_eq!(records.len(), 1);
    let stored = bank.store.state("oncue/commits", &records[0]).unwrap();
    let record: serde_json::Value = serde_json::from_slice(&stored.unwrap().0).unwrap();
    assert_eq!(record["keep-for"], ROWS_KEPT_FOR);
}

#[test]
fn restored_messages_wait_for_an_operator_if_the_inbox_table_has_changed() {
    assert_held_without_its_inbox(restored(None));
}

#[test]
fn restored_messages_wait_for_an_operator_if_the_backup_predates_the_first_transaction() {
    assert_held_without_its_inbox(restored_with(None, |record| record == "secret"));
}

#[test]
fn restored_messages_wait_for_an_operator_if_their_rows_may_have_been_pruned() {
    let mut bank = restored(None);
    bank.define(&[("inbox-retention", "5s")]);
    bank.pass(6);
    // A longer retention brings no row back.
    bank.define(&[("inbox-retention", "1d")]);
    bank.define(&[("inbox-retention", "30d")]);
    assert_held_without_its_row(bank);
}

#[test]
fn restored_messages_wait_for_an_operator_if_the_retention_was_lowered_after_the_backup() {
    let bank = restored(None);
    bank.database.expire_inbox();
    assert_held_without_its_row(bank);
}

/// Declares a queue whose dead-letter exchange leads to the queue `booked`.
pub(super) fn declare_forwarding(bank: &mut Bank, queue: &str) {
    let arguments = [
        ("x-dead-letter-exchange", Text("")),
        ("x-dead-letter-routing-key", Text("booked")),
    ];
    crate::declared::declare(&mut bank.rig, queue, &arguments);
}

/// Moves the first message of the queue `in` to another queue, keeping its id.
fn move_first(bank: &Bank, to: &str) {
    let (owner, queue) = (OwnerId(1 << 40), name("in"));
    let id = bank.rig.browse("in")[0].message.header.id;
    let message = bank.store.take_any(owner, &queue, id).unwrap().unwrap();
    let disposition = Disposition::Move {
        to: name(to),
        record: None,
        attempts: message.attempts,
    };
    let unit = Unit {
        owner: Some(owner),
        settles: vec![Settle {
            queue,
            sequence: id.sequence,
            disposition,
        }],
        ..Unit::default()
    };
    bank.store.commit(unit).wait().unwrap();
}

#[test]
fn a_restored_message_that_was_committed_from_another_queue_is_not_handled_again() {
    let mut bank = restored(None);
    bank.rig.plugin("teller", GRANTS, &[("other", &[])]);
    move_first(&bank, "other");
    bank.pass(2);
    bank.assert_booked(&["a"]);
    assert_eq!((bank.rig.depth("other"), bank.rig.depth(DEAD)), (0, 0));
}

#[test]
fn restored_messages_wait_for_an_operator_if_they_may_have_been_passed_on_under_new_ids() {
    let routes: [fn(&mut Bank); 5] = [
        // Any handler may have sent a request, or may have had other grants.
        |bank| bank.serve(&[], &[]),
        |bank| bank.rig.plugin("first", &[], &[("in", &[])]),
        |bank| bank.serve(&[], &[("backout-queue", "relayed")]),
        |bank| bank.serve(&[], &[("backout-queue", "delay")]),
        |bank| {
            bank.rig
                .plugin("first", &[("grants.put", "delay")], &[("in", &[])])
        },
    ];
    for route in routes {
        let mut bank = restored(None);
        declare_forwarding(&mut bank, "delay");
        bank.rig.plugin("next", GRANTS, &[("booked", &[])]);
        bank.rig
            .plugin("relay", &[("grants.put", "booked")], &[("relayed", &[])]);
        bank.database.edit_inbox(|rows| rows.clear());
        route(&mut bank);
        bank.rig.define("in", &[("trigger", "first")]);
        bank.pass(20);
        assert_eq!((bank.database.table().len(), bank.rig.depth("in")), (1, 1));
        assert_held_until_accepted(bank);
    }
}

#[test]
fn a_restored_message_that_expires_without_a_handler_is_kept_only_if_there_is_a_database() {
    let plain = restored_without_database(Some(5_000), |_| false);
    for (mut bank, kept) in [(restored(Some(5_000)), 1), (plain, 0)] {
        bank.pass(10);
        assert_eq!((bank.rig.depth("in"), bank.rig.depth(DEAD)), (0, kept));
    }
}

#[test]
fn a_restored_message_that_overflows_becomes_a_dead_letter_under_its_own_id() {
    let mut bank = restored(None);
    let id = bank.rig.browse("in")[0].message.header.id;
    crate::declared::declare(&mut bank.rig, "short", &[("x-max-length", Integer(1))]);
    move_first(&bank, "short");
    bank.rig.put("short", "b");
    bank.pass(2);
    assert_eq!(bank.dead_letter().0, "in-doubt");
    assert_eq!(bank.rig.browse(DEAD)[0].message.header.id, id);
}

/// Deploys a relay for the queue `in`, and returns the number of tasks that have started.
fn start_relay(bank: &mut Bank) -> usize {
    bank.rig
        .plugin("relay", &[("grants.put", "out")], &[("in", &[])]);
    bank.rig.define("in", &[("trigger", "first")]);
    bank.rig.waiting()
}

fn assert_held_until_accepted(mut bank: Bank) {
    assert_eq!(bank.rig.waiting(), 0);
    assert_eq!(bank.rig.reason("in"), Some("start-failed"));
    bank.define(&[("accept-restore", "00000002")]);
    assert_eq!(bank.rig.waiting(), 1);
}

#[test]
fn a_relay_is_held_even_if_no_current_route_leads_to_a_database() {
    let mut bank = restored(None);
    start_relay(&mut bank);
    assert_held_until_accepted(bank);
}

#[test]
fn a_relay_is_held_if_it_may_get_restored_messages_from_another_queue() {
    let mut bank = restored(None);
    bank.rig.define("other", &[]);
    move_first(&bank, "other");
    bank.rig.put("in", "b");
    bank.rig.process("relay", &[("grants.get", "other")]);
    start_relay(&mut bank);
    assert_held_until_accepted(bank);
}

#[test]
fn a_former_grant_holds_a_relay_even_if_the_database_is_not_yet_defined() {
    let mut old = restored_without_database(None, |_| false);
    old.rig.process("teller", GRANTS);
    let (handle, teller) = (old.rig.handle.clone(), "teller".parse().unwrap());
    old.rig.ask(handle.processes().delete(teller)).unwrap();
    let memory = Arc::new(old.rig.memory.restarted(true));
    let (config, clock) = (super::config(&old.database), Arc::clone(&old.rig.clock));
    let mut bank = Bank::over(config, old.database.clone(), memory, clock);
    assert_eq!(start_relay(&mut bank), 0);
    bank.define(LEDGER);
    assert_held_until_accepted(bank);
}

#[test]
fn a_store_without_a_database_or_a_grant_holds_no_relay() {
    let mut bank = restored_without_database(None, |_| false);
    assert_eq!(start_relay(&mut bank), 1);
}

#[test]
fn a_hold_names_the_other_queues_that_accepting_the_restore_affects() {
    for grants in [GRANTS, &[("grants.put", "idle")]] {
        let mut bank = restored(None);
        let off = [("trigger", "none")];
        bank.rig
            .plugin("next", GRANTS, &[("idle", &off), ("fresh", &off)]);
        bank.rig.put("fresh", "b");
        let mut header = bank.rig.browse("in")[0].message.header.clone();
        move_first(&bank, "idle");
        header.id.sequence = bank.store.next_id().sequence;
        bank.put_back(header);
        bank.database.set_inbox_identity(1);
        bank.rig.plugin("first", grants, &[("in", &[])]);
        bank.rig.define("in", &[("trigger", "first")]);
        bank.pass(20);
        let hint = bank.rig.explain("in").sentence;
        assert!(
            hint.contains("\"idle\"") && !hint.contains("\"fresh\""),
            "{hint}"
        );
    }
}

#[test]
fn a_hold_names_a_queue_that_another_relay_may_browse() {
    let mut bank = restored(None);
    bank.rig.define("browsed", &[]);
    let mut header = bank.rig.browse("in")[0].message.header.clone();
    move_first(&bank, "browsed");
    header.id.sequence = bank.store.next_id().sequence;
    bank.put_back(header);
    let grants = [("grants.browse", "browsed"), ("grants.put", "out")];
    bank.rig.process("reader", &grants);
    assert_eq!(start_relay(&mut bank), 0);
    let hint = bank.rig.explain("in").sentence;
    assert!(hint.contains("\"browsed\""), "{hint}");
}

/// Replaces the inbox table, and asserts that the payment waits until the restore is accepted.
fn assert_held_without_its_inbox(bank: Bank) {
    bank.database.set_inbox_identity(1);
    assert_held_without_its_row(bank);
}

/// Deletes the inbox rows, and asserts that the payment waits until the restore is accepted.
fn assert_held_without_its_row(mut bank: Bank) {
    bank.database.edit_inbox(|rows| rows.clear());
    bank.serve(&[], &[]);
    bank.rig.define("in", &[("trigger", "first")]);
    bank.pass(20);
    assert_eq!(bank.database.table(), ["a"]);
    assert_eq!((bank.rig.depth("in"), bank.rig.depth(DEAD)), (1, 0));
    assert!(bank.rig.alarm("messages-in-doubt").unwrap().needs_a_person);

    bank.define(&[("accept-restore", "00000002")]);
    bank.pass(20);
    assert_eq!((bank.database.table().len(), bank.rig.depth("in")), (2, 0));
    assert!(bank.rig.alarm("messages-in-doubt").is_none());
}

#[test]
fn a_queue_without_a_database_does_not_move_away_from_the_hold_after_a_restore() {
    let mut bank = restored(None);
    bank.rig.define("in", &[("process", "forwarder")]);
    crate::channels::define(&mut bank.rig, "b", &[("url", "https://peer.example")]).unwrap();
    let order = oncue_manager::contract::home::MoveOrder {
        to: "b".parse().unwrap(),
        leave_state: false,
        reuse_state: false,
        allow_reorder: false,
        force: false,
    };
    let handle = bank.rig.handle.clone();
    let moved = bank.rig.ask(handle.homes().move_queue(name("in"), order));
    let refusal = moved.unwrap_err().message;
    assert!(refusal.contains("accept-restore"), "{refusal}");
}
