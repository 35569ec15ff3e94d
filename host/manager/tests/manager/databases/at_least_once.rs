//! Outages of an at-least-once database, which a task only notices during a handler's call.

use std::sync::Arc;

use oncue_core::outcome::{CallEnd, Outcome};
use oncue_manager::ManualClock;
use oncue_manager::contract::task::{CallReport, Delivered, TaskCost};
use oncue_manager::queues::databases::MAX_UNCOUNTED;
use oncue_manager::tasks::{Handler, TaskSession, drain};

use super::{Bank, DEAD, query};
use crate::values::{Pairs, at_once, report};

const ALARM: &str = "handler-database-down";
const PROCESS: Pairs<'static> = &[
    ("grants.put", "out"),
    ("grants.databases-at-least-once", "ledger"),
    ("deadline", "3s"),
];
const QUEUE: Pairs<'static> = &[("backout-threshold", "1"), ("backoff.max", "1s")];

fn bank() -> Bank {
    let mut bank = Bank::new();
    bank.rig.plugin("teller", PROCESS, &[("in", QUEUE)]);
    bank
}

/// Runs a statement that must hang, and abandons it as the runtime does at the deadline.
async fn time_out(session: &TaskSession, clock: &ManualClock, waits: u64) -> CallEnd {
    tokio::select! {
        biased;
        _ = query(session, "count") => panic!("the statement has ended"),
        () = std::future::ready(()) => {}
    }
    clock.advance(waits);
    CallEnd::Stopped {
        outcome: Outcome::PastDeadline,
        detail: "ran past its deadline".to_owned(),
        backtrace: None,
    }
}

/// A handler whose deadline passes after it has waited this many milliseconds for the database.
struct Waiter(Arc<TaskSession>, Arc<ManualClock>, u64);

impl Handler for Waiter {
    async fn call(&mut self, _: &Arc<Delivered>) -> CallReport {
        report(time_out(&self.0, &self.1, self.2).await)
    }
}

fn run_waiter(bank: &mut Bank, waits: u64) {
    let session = bank.rig.next_task();
    let mut waiter = Waiter(Arc::clone(&session), Arc::clone(&bank.rig.clock), waits);
    at_once(drain::drain(&session, &mut waiter));
    session.finish(TaskCost::default());
    bank.rig.settle();
    bank.rig.advance(1_000);
}

#[test]
fn refused_writes_count_no_attempt_and_raise_an_alarm_but_hold_no_reader() {
    let mut bank = bank();
    bank.rig.trigger_plugin("reader", PROCESS, &[("q", &[])]);
    bank.database.set_read_only(true);
    bank.put(&["a"]);
    bank.pass(3 * MAX_UNCOUNTED);
    assert_eq!(bank.rig.attempts("in"), (0, 0));
    let alarm = bank.rig.alarm(ALARM).unwrap().detail;
    assert!(alarm.contains("meant to be read-only"), "{alarm}");

    bank.rig.put("q", "b");
    let reader = bank.rig.task_of("q");
    bank.rig.got(&reader);
    at_once(query(&reader, "count")).unwrap().unwrap();
    bank.rig.end(&reader, CallEnd::Ok);
    assert_eq!(bank.rig.depth("q"), 0);

    bank.database.set_read_only(false);
    bank.pass(10);
    bank.assert_booked(&["a"]);
    assert!(bank.rig.alarm(ALARM).is_none());
}

#[test]
fn the_alarm_for_a_read_only_database_clears_when_no_handler_writes_any_more() {
    let mut bank = bank();
    bank.database.set_read_only(true);
    bank.put(&["a"]);
    bank.pass(15);
    assert!(bank.rig.alarm(ALARM).is_some());
    // The next task is not run, so it never writes.
    for _ in 0..70 {
        bank.rig.advance(1_000);
    }
    assert!(bank.rig.alarm(ALARM).is_none());
}

#[test]
fn a_full_disk_raises_an_alarm_until_the_failures_stop() {
    let mut bank = bank();
    bank.put(&["overflow"; 3]);
    bank.pass(20);
    let alarm = bank.rig.alarm(ALARM).unwrap().detail;
    assert!(alarm.contains("disk is full"), "{alarm}");

    // The retries are limited, because the handler might be the cause.
    bank.pass(200);
    assert_eq!(bank.rig.depth(DEAD), 3);
    assert!(bank.rig.alarm(ALARM).is_none());
}

#[test]
fn a_deadline_spent_waiting_for_a_transaction_counts_no_attempt() {
    let mut bank = bank();
    bank.database.set_paused(true);
    bank.put(&["a"]);
    for _ in 0..=MAX_UNCOUNTED {
        run_waiter(&mut bank, 3_000);
    }
    assert_eq!(bank.rig.attempts("in"), (0, 0));

    // The scheduler checks the database after such a call.
    bank.database.set_down(true);
    run_waiter(&mut bank, 3_000);
    assert_eq!(bank.rig.explain("in").reason, Some("database-unavailable"));
}

#[test]
fn a_short_wait_for_a_transaction_excuses_only_a_bounded_number_of_deadlines() {
    let mut bank = bank();
    bank.database.set_paused(true);
    bank.put(&["a"]);
    for _ in 0..MAX_UNCOUNTED {
        run_waiter(&mut bank, 1);
        assert_eq!(bank.rig.attempts("in"), (0, 0));
    }
    run_waiter(&mut bank, 1);
    assert_eq!(bank.rig.bodies(DEAD), ["a"]);
}

#[test]
fn a_trigger_style_handler_is_excused_for_that_wait_too() {
    let mut bank = Bank::new();
    bank.rig.trigger_plugin("p", PROCESS, &[("in", QUEUE)]);
    bank.database.set_paused(true);
    bank.put(&["a"]);
    let task = bank.rig.next_task();
    bank.rig.got(&task);
    let end = at_once(time_out(&task, &bank.rig.clock, 3_000));
    bank.rig.end(&task, end);
    assert_eq!(bank.rig.attempts("in"), (0, 0));
}
