//! Messages whose transaction may have committed while their unit of work has not.

use std::sync::Arc;

use oncue_core::message::Header;
use oncue_core::outcome::CallEnd;
use oncue_core::unit_of_work::Unit;
use oncue_manager::api::{DeadLetterFilter, Edit};
use oncue_manager::contract::database::simulated::CommitFault;
use oncue_manager::contract::port::PutOptions;
use oncue_manager::contract::task::TaskCost;
use oncue_manager::queues::databases::MAX_UNCOUNTED;
use oncue_manager::tasks::drain;
use oncue_store::Store;
use pollster::block_on;

use super::{Bank, DEAD, GRANTS, LEDGER, Teller, ledger, query};
use crate::values::{name, plain, request, stored_put};

/// Returns a restarted bank whose database is down, and has committed the payment `a`.
fn crashed_after_the_commit(mut bank: Bank, options: PutOptions) -> Bank {
    bank.rig.put_with("in", "a", options);
    bank.database.fail_commit(CommitFault::Unanswered);
    let mut bank = bank.crash_in_task();
    assert_eq!(bank.database.table(), ["a"]);
    assert_eq!((bank.in_doubt(), bank.rig.depth("out")), (1, 0));
    bank
}

pub(super) fn crashed() -> Bank {
    crashed_after_the_commit(Bank::serving(&[], &[]), PutOptions::default())
}

#[test]
fn a_commit_that_loses_its_connection_takes_effect_once_either_way() {
    for fault in [CommitFault::RequestLost, CommitFault::ReplyLost] {
        let mut bank = Bank::serving(&[], &[("backout-threshold", "1")]);
        bank.put(&["a", "b"]);
        bank.database.fail_commit(fault);
        bank.pass(5);
        bank.assert_booked(&["a", "b"]);
        assert_eq!(bank.rig.depth("in"), 0);
    }
}

#[test]
fn a_commit_that_is_still_on_its_way_is_waited_for() {
    let mut bank = Bank::serving(&[], &[]);
    bank.put(&["a", "b"]);
    bank.database.fail_commit(CommitFault::Late);
    bank.pass(5);
    assert_eq!((bank.in_doubt(), bank.rig.depth("in")), (1, 2));
    assert_eq!(bank.rig.reason("in"), Some("database-unavailable"));
    assert_eq!(bank.database.deliver_late(), 1);
    bank.pass(1);
    bank.assert_booked(&["a", "b"]);
}

#[test]
fn a_lookup_that_does_not_finish_raises_the_alarm() {
    let mut bank = Bank::serving(&[], &[]);
    bank.put(&["a"]);
    bank.database.fail_commit(CommitFault::Late);
    bank.pass(5);
    assert!(bank.rig.alarm("messages-in-doubt").is_none());
    bank.pass(8);
    assert!(!bank.rig.alarm("messages-in-doubt").unwrap().needs_a_person);
    assert_eq!(bank.database.deliver_late(), 1);
    bank.pass(4);
    bank.assert_booked(&["a"]);
    assert!(bank.rig.alarm("messages-in-doubt").is_none());
}

#[test]
fn commits_that_keep_losing_their_connection_count_in_the_end() {
    let mut bank = Bank::serving(&[], &[("backout-threshold", "1"), ("backoff.max", "1s")]);
    bank.put(&["a"]);
    for _ in 0..=MAX_UNCOUNTED {
        bank.database.fail_commit(CommitFault::RequestLost);
    }
    bank.pass(20);
    bank.assert_booked(&[]);
    assert_eq!(bank.rig.bodies(DEAD), ["a"]);
}

#[test]
fn after_a_crash_nothing_touches_a_message_in_doubt_until_the_database_answers() {
    let expiring = PutOptions {
        expiry: Some(2_000),
        ..PutOptions::default()
    };
    let mut bank = crashed_after_the_commit(Bank::serving(&[], &[]), expiring);
    // The process no longer has a database, so its tasks would handle the message again.
    bank.rig.plugin("teller", &[], &[("in", &[])]);
    let handle = bank.rig.handle.clone();
    let cleared = bank.rig.ask(handle.messages().clear(&name("in")));
    assert_eq!((cleared.unwrap_or(0), bank.rig.waiting()), (0, 0));
    bank.pass(12);
    assert_eq!((bank.rig.depth("in"), bank.rig.depth(DEAD)), (1, 0));
    assert!(bank.rig.alarm("messages-in-doubt").is_some());
    assert!(bank.rig.alarm("handler-database-down").is_some());

    bank.database.set_down(false);
    bank.pass(4);
    bank.assert_booked(&["a"]);
    assert_eq!(bank.rig.depth("in"), 0);
    assert!(bank.rig.alarm("messages-in-doubt").is_none());
    assert!(bank.rig.alarm("handler-database-down").is_none());
}

#[test]
fn the_puts_of_a_non_persistent_message_survive_its_loss() {
    let volatile = PutOptions {
        persistent: Some(false),
        ..PutOptions::default()
    };
    let mut bank = crashed_after_the_commit(Bank::serving(&[], &[]), volatile);
    assert_eq!(bank.rig.depth("in"), 0);
    bank.database.set_down(false);
    bank.pass(1);
    bank.assert_booked(&["a"]);
}

/// Kills the host while the handler's intent is durable and its transaction is open.
fn crashed_before_the_commit(mut bank: Bank) -> Bank {
    let task = bank.rig.next_task();
    bank.rig.got(&task);
    block_on(query(&task, "insert lost")).unwrap().unwrap();
    bank.database.set_down(true);
    bank.database.set_down(false);
    let mut config = super::config(&bank.database);
    config.left_in_flight = Some(bank.rig.manager.in_flight());
    let memory = Arc::new(bank.rig.memory.restarted(true));
    std::mem::forget((task, bank.rig.manager));
    Bank::over(config, bank.database, memory, bank.rig.clock)
}

#[test]
fn a_crash_makes_a_suspect_only_of_a_message_that_did_not_commit() {
    let mut bank = Bank::new().tracking_in_flight();
    let queue = [("backout-threshold", "1")];
    bank.rig.trigger_plugin("teller", GRANTS, &[("in", &queue)]);
    bank.put(&["a"]);
    let mut bank = crashed_before_the_commit(bank);
    assert_eq!(bank.rig.attempts("in"), (0, 1));
    // A second crash would make it a dead letter, but this time its transaction has committed.
    bank.serve(&[], &queue);
    bank.database.fail_commit(CommitFault::Unanswered);
    let mut bank = bank.crash_in_task();
    bank.database.set_down(false);
    bank.pass(1);
    bank.assert_booked(&["a"]);
    assert_eq!((bank.rig.depth("in"), bank.rig.depth(DEAD)), (0, 0));
}

impl Bank {
    /// Brings a handled message back to `in`, as a restore or a repair would.
    pub(super) fn put_back(&self, header: Header) {
        let put = stored_put("in", header, "never handled again");
        let unit = Unit {
            puts: vec![put],
            ..Unit::default()
        };
        self.store.commit(unit).wait().unwrap();
    }

    /// Restarts the host so that it records its messages in flight.
    fn tracking_in_flight(self) -> Self {
        let mut config = super::config(&self.database);
        config.left_in_flight = Some(Vec::new());
        let memory = Arc::new(self.rig.memory.restarted(false));
        Self::over(config, self.database, memory, self.rig.clock)
    }
}

#[test]
fn a_task_that_is_cancelled_during_its_commit_leaves_the_message_in_doubt() {
    let mut bank = Bank::serving(&[], &[]);
    bank.put(&["a"]);
    bank.database.fail_commit(CommitFault::Unanswered);
    let session = bank.rig.next_task();
    let mut teller = Teller(Arc::clone(&session));
    let running = bank
        .rig
        .poll(&mut Box::pin(drain::drain(&session, &mut teller)));
    assert!(running.is_none());
    session.finish(TaskCost::default());
    bank.rig.settle();
    assert_eq!(bank.rig.waiting(), 0);
    bank.assert_booked(&["a"]);
}

#[test]
fn the_store_cannot_refuse_a_committed_unit() {
    let mut bank = Bank::new();
    bank.rig.define("out", &[("max-depth", "1")]);
    bank.rig.trigger_plugin("teller", GRANTS, &[("in", &[])]);
    bank.put(&["a"]);
    let task = bank.rig.next_task();
    bank.rig.got(&task);
    block_on(query(&task, "insert a")).unwrap().unwrap();
    task.put(plain("out", "a")).unwrap();
    bank.rig.put("out", "fills the queue");
    bank.store.set_full(true);
    bank.rig.drive(task.commit()).unwrap();
    bank.rig.end(&task, CallEnd::Ok);
    bank.pass(12);
    assert_eq!((bank.in_doubt(), bank.rig.depth("in")), (1, 1));
    assert!(bank.rig.alarm("messages-in-doubt").is_some());
    bank.store.set_full(false);
    bank.pass(2);
    assert_eq!(bank.rig.bodies("out"), ["a", "fills the queue"]);
    assert_eq!((bank.database.table().len(), bank.rig.depth("in")), (1, 0));
    bank.assert_at_rest();
}

#[test]
fn a_unit_whose_result_the_store_lost_is_not_applied_again() {
    let mut bank = Bank::new();
    bank.rig.trigger_plugin("teller", GRANTS, &[("in", &[])]);
    bank.put(&["a"]);
    let task = bank.rig.next_task();
    bank.rig.got(&task);
    block_on(query(&task, "insert a")).unwrap().unwrap();
    task.put(plain("out", "a")).unwrap();
    bank.store.lose_answer();
    bank.rig.end(&task, CallEnd::Ok);
    bank.assert_booked(&["a"]);
}

#[test]
fn a_committed_put_that_its_queue_cannot_take_becomes_a_dead_letter() {
    let keyed = || PutOptions {
        idempotency_key: Some("key".to_owned()),
        ..PutOptions::default()
    };
    for obstacle in ["deleted", "key"] {
        let mut bank = Bank::new();
        bank.rig.trigger_plugin("teller", GRANTS, &[("in", &[])]);
        bank.put(&["a"]);
        let (task, handle) = (bank.rig.next_task(), bank.rig.handle.clone());
        bank.rig.got(&task);
        block_on(query(&task, "insert a")).unwrap().unwrap();
        task.put(request("out", "a", keyed())).unwrap();
        if obstacle == "key" {
            bank.rig.put_with("out", "another message", keyed());
        } else {
            let deleted = bank.rig.ask(handle.queues().delete(name("out"), false));
            deleted.unwrap();
        }
        bank.rig.end(&task, CallEnd::Ok);
        assert_eq!(bank.rig.bodies(DEAD), ["a"]);
        assert_eq!(bank.dead_letter().0, "undeliverable");
        assert_eq!((bank.database.table().len(), bank.rig.depth("in")), (1, 0));
        bank.assert_at_rest();
    }
}

#[test]
fn an_altered_row_makes_a_dead_letter_instead_of_puts() {
    let mut bank = crashed();
    bank.database.edit_inbox(|rows| {
        for row in rows.values_mut() {
            let mut altered = row.to_vec();
            altered[20] ^= 1;
            *row = altered.into();
        }
    });
    bank.database.set_down(false);
    bank.pass(1);
    assert_eq!(
        (bank.dead_letter().0, bank.rig.depth("out")),
        ("in-doubt", 0)
    );
    assert!(bank.dead_letter().1.contains("A redrive would fail"));
    bank.assert_at_rest();
}

#[test]
fn a_missing_row_proves_nothing_in_another_inbox_or_after_its_retention() {
    let mut bank = crashed();
    bank.serve(&[], &[]);
    bank.database.edit_inbox(|rows| rows.clear());
    bank.database.set_inbox_identity(1);
    bank.database.set_down(false);
    bank.pass(70);
    assert_eq!((bank.in_doubt(), bank.database.prunes()), (1, 0));
    let alarm = bank.rig.alarm("messages-in-doubt").unwrap().detail;
    assert!(alarm.contains("truncated") && alarm.contains("If you changed"));
    assert!(alarm.contains("output messages"), "{alarm}");
    assert!(bank.rig.alarm("messages-in-doubt").unwrap().needs_a_person);

    bank.database.set_inbox_identity(0);
    bank.rig.advance(7 * 86_400_000);
    assert_eq!(bank.dead_letter().0, "in-doubt");
    assert!(bank.dead_letter().1.contains("put by hand"));
    assert_eq!(bank.database.table(), ["a"]);
    assert_eq!(bank.database.prunes(), 1);
}

#[test]
fn a_missing_row_proves_nothing_in_a_copy_of_the_database() {
    let mut bank = crashed();
    bank.serve(&[], &[]);
    let original = bank.database.edit_inbox(std::mem::take);
    bank.database.set_instance(1);
    bank.database.set_down(false);
    bank.pass(15);
    assert_eq!((bank.in_doubt(), bank.rig.depth("in")), (1, 1));
    assert!(bank.rig.alarm("messages-in-doubt").is_some());

    bank.database.edit_inbox(|rows| *rows = original);
    bank.database.set_instance(0);
    bank.pass(4);
    bank.assert_booked(&["a"]);
}

#[test]
fn deleting_the_database_by_force_makes_dead_letters_that_a_redrive_settles_once() {
    let mut bank = crashed();
    let handle = bank.rig.handle.clone();
    let refused = bank.rig.ask(handle.databases().delete(ledger(), false));
    assert!(refused.is_err());
    (bank.rig.ask(handle.databases().delete(ledger(), true))).unwrap();
    bank.pass(3);
    assert_eq!(bank.dead_letter().0, "in-doubt");
    assert!(bank.dead_letter().1.contains("only recreates"));

    let letter = bank.rig.browse(DEAD).remove(0).message;
    // This record keeps the queue from moving while it has the redriven message.
    let (end, _) = bank.store.state("oncue/unsettled", "in").unwrap().unwrap();
    assert!(letter.header.id.sequence.0.to_be_bytes()[..] < end[..]);
    let copy = (handle.messages()).copy_of(&name(DEAD), &letter, Edit::default());
    assert!(copy.is_err_and(|error| error.message.contains("Redrive")));

    bank.database.set_down(false);
    bank.define(LEDGER);
    bank.serve(&[], &[]);
    let (dead, all) = (name(DEAD), DeadLetterFilter::default());
    (bank.rig.ask(handle.dead_letters().redrive(&dead, &all))).unwrap();
    bank.pass(2);
    bank.assert_booked(&["a"]);
}
