//! A reachable database and a free connection as conditions for starting a task.

use oncue_core::outcome::CallEnd;

use super::{Bank, GRANTS};
use crate::rig::Rig;

/// Returns a manager whose queue `q` waits for a connection, or for a database that is down.
pub(crate) fn held(is_down: bool) -> Rig {
    let mut bank = Bank::new();
    bank.define(&[("pool-size", "1")]);
    bank.rig.plugin("p", GRANTS, &[("first", &[]), ("q", &[])]);
    bank.rig.put("first", "a");
    if is_down {
        bank.database.set_down(true);
        bank.run();
    }
    bank.rig.put("q", "b");
    bank.rig
}

#[test]
fn queues_take_turns_on_a_connection() {
    let mut bank = Bank::new();
    bank.define(&[("pool-size", "1")]);
    let queues = [("busy", &[("max-tasks", "4")][..]), ("other", &[][..])];
    bank.rig.trigger_plugin("p", GRANTS, &queues);
    for body in ["a", "b", "c"] {
        bank.rig.put("busy", body);
    }
    bank.rig.put("other", "d");
    let mut served = Vec::new();
    while bank.rig.waiting() > 0 {
        assert_eq!(bank.rig.waiting(), 1, "more tasks than connections");
        let task = bank.rig.next_task();
        served.push(bank.rig.got(&task));
        bank.rig.clock.advance(100);
        let is_other_waiting = bank.rig.reason("other") == Some("database-busy");
        assert!(task.should_end() || !is_other_waiting);
        bank.rig.end(&task, CallEnd::Ok);
    }
    assert_eq!(served, ["a", "d", "b", "c"]);
}

#[test]
fn an_outage_holds_the_queue_without_counting_and_raises_an_alarm() {
    let mut bank = Bank::serving(&[], &[("backout-threshold", "1")]);
    bank.database.set_down(true);
    bank.put(&["a"]);
    bank.pass(12);
    assert_eq!(bank.rig.records().len(), 1, "tasks during the outage");
    assert_eq!(bank.rig.attempts("in"), (0, 0));
    assert_eq!(bank.rig.explain("in").reason, Some("database-unavailable"));
    assert!(
        !bank
            .rig
            .explain("in")
            .sentence
            .contains("simulated.invalid")
    );
    assert!(bank.rig.alarm("handler-database-down").is_some());
    bank.database.set_down(false);
    bank.pass(3);
    bank.assert_booked(&["a"]);
    assert!(bank.rig.alarm("handler-database-down").is_none());
}

#[test]
fn an_unusable_inbox_holds_the_queue_only_while_a_process_needs_it() {
    let mut bank = Bank::serving(&[], &[]);
    bank.database.deny_inbox();
    bank.put(&["a"]);
    bank.pass(12);
    assert!(bank.rig.alarm("handler-database-down").is_some());
    let grants = [
        ("grants.database", ""),
        ("grants.databases-at-least-once", "ledger"),
    ];
    bank.rig.process("teller", &grants);
    for _ in 0..6 {
        bank.rig.advance(1_000);
    }
    assert!(bank.rig.alarm("handler-database-down").is_none());
    assert_eq!(bank.rig.waiting(), 1, "started tasks");
}

#[test]
fn a_database_that_is_undefined_or_does_not_admit_the_process_starts_no_task() {
    let mut bank = Bank::new();
    bank.define(&[("processes", "somebody-else")]);
    bank.serve(&[], &[]);
    let undefined = [("grants.database", "missing")];
    bank.rig.plugin("lost", &undefined, &[("q", &[])]);
    bank.put(&["a"]);
    bank.rig.put("q", "b");
    assert_eq!(bank.rig.waiting(), 0);
    let sentence = bank.rig.explain("in").sentence;
    assert!(sentence.contains("does not allow access by process"));
    assert!(bank.rig.explain("q").sentence.contains("is not defined"));
    bank.define(&[("processes", "teller")]);
    bank.run();
    bank.assert_booked(&["a"]);
}
