//! Limits that the queues of one target share, and how they take turns.

use oncue_core::definition::QueuePatch;
use oncue_core::outcome::CallEnd;
use oncue_core::target::TURN;
use oncue_manager::ManagerConfig;
use oncue_manager::contract::port::Got;
use oncue_manager::contract::target::TargetView;

use crate::rig::Rig;
use crate::values::{Pairs, name, plain};

const BANK: (&str, &str) = ("target.name", "bank");

/// Queues `q` and `other` call the bank; `q` has these attributes.
pub(crate) fn sharing(attributes: Pairs<'_>) -> Rig {
    let mut rig = Rig::new();
    rig.plugin("q", &[], &[("q", &[BANK]), ("other", &[BANK])]);
    rig.define("q", attributes);
    rig
}

/// Puts `q0`, `q1` and so on.
pub(crate) fn fill(rig: &mut Rig, queue: &str, count: usize) {
    let puts = (0..count).map(|number| plain(queue, &format!("{queue}{number}")));
    rig.put_all(puts.collect()).unwrap();
}

pub(crate) fn targets(rig: &mut Rig) -> Vec<TargetView> {
    let handle = rig.handle.clone();
    rig.ask(handle.targets().list()).unwrap().targets
}

#[test]
fn queues_share_a_limit_on_tasks_and_take_turns() {
    let mut rig = sharing(&[("target.max-tasks", "1"), ("max-tasks", "4")]);
    fill(&mut rig, "q", 4);
    fill(&mut rig, "other", 2);
    let (clock, mut order) = (rig.clock.clone(), Vec::new());
    while rig.waiting() > 0 {
        assert_eq!(rig.waiting(), 1);
        order.extend(rig.run(|_| {
            clock.advance(TURN);
            CallEnd::Ok
        }));
    }
    assert_eq!(order, ["q0", "other0", "q1", "other1", "q2", "q3"]);
    rig.assert_ledger_empty();
}

#[test]
fn queues_share_a_rate_evenly_and_idle_time_buys_no_burst() {
    let mut rig = sharing(&[("target.rate", "10/s")]);
    rig.process("q", &[("batch", "10")]);
    rig.advance(60_000);
    fill(&mut rig, "q", 9);
    fill(&mut rig, "other", 2);
    for next in ["q0", "other0", "q1", "other1", "q2", "q3"] {
        assert_eq!(rig.run_all(), [next]);
        rig.advance(99);
        assert_eq!((rig.waiting(), rig.reason("q")), (0, Some("rate-limited")));
        rig.advance(1);
    }
}

#[test]
fn a_rate_finer_than_the_timers_is_reached() {
    let mut rig = sharing(&[("target.rate", "3000/s")]);
    fill(&mut rig, "q", 400);
    let mut handled = rig.run_all().len();
    for _ in 0..20 {
        rig.advance(5);
        handled += rig.run_all().len();
    }
    assert_eq!(handled, 300);
}

#[test]
fn a_queue_that_cannot_start_does_not_block_the_line() {
    for obstacle in [
        ("get", "disabled"),
        ("process", "gone"),
        ("target.name", ""),
    ] {
        let mut rig = sharing(&[("target.rate", "10/s")]);
        fill(&mut rig, "q", 2);
        fill(&mut rig, "other", 1);
        rig.run_all();
        rig.define("other", &[obstacle]);
        rig.advance(100);
        assert!(rig.run_all().contains(&"q1".to_owned()), "{obstacle:?}");
    }
}

#[test]
fn a_depth_trigger_stays_owed_until_the_rate_has_let_all_through() {
    let mut rig = sharing(&[
        ("target.rate", "1/s"),
        ("trigger", "depth"),
        ("trigger-depth", "3"),
    ]);
    fill(&mut rig, "q", 3);
    for next in ["q0", "q1", "q2"] {
        assert_eq!(rig.run_all(), [next]);
        rig.advance(1_000);
    }
    assert_eq!(rig.queue("q").control, "on");
}

#[test]
fn a_trigger_style_handler_is_stopped_by_the_rate_but_a_depth_unit_stays_whole() {
    let mut rig = Rig::new();
    rig.trigger_plugin("q", &[], &[("q", &[("target.rate", "1/s")])]);
    fill(&mut rig, "q", 5);
    let task = rig.next_task();
    rig.got(&task);
    assert!(matches!(rig.get(&task), Got::Stop));
    rig.end(&task, CallEnd::Ok);
    rig.define("q", &[("trigger", "depth"), ("trigger-depth", "2")]);
    rig.advance(1_000);
    let task = rig.next_task();
    assert_eq!([rig.got(&task), rig.got(&task)], ["q1", "q2"]);
    rig.end(&task, CallEnd::Ok);
    rig.advance(1_999);
    assert_eq!(rig.waiting(), 0);
    rig.advance(1);
    assert_eq!(rig.waiting(), 1);
}

#[test]
fn the_strictest_limits_hold_over_a_restart_and_leave_with_their_queue() {
    let mut rig = sharing(&[("target.rate", "2/s"), ("target.max-tasks", "3")]);
    rig.define(
        "other",
        &[("target.rate", "100/m"), ("target.max-tasks", "7")],
    );
    let mut rig = rig.reopen(ManagerConfig::default(), Vec::new());
    let handle = rig.handle.clone();
    for (rate, leaves) in [("100/m", "other"), ("2/s", "q")] {
        let bank = targets(&mut rig).remove(0);
        assert_eq!(
            (bank.rate.as_deref(), bank.max_tasks),
            (Some(rate), Some(3))
        );
        rig.ask(handle.queues().delete(name(leaves), false))
            .unwrap();
    }
    assert!(targets(&mut rig).is_empty());
}

#[test]
fn a_raised_rate_holds_at_once() {
    let mut rig = sharing(&[("target.rate", "1/d")]);
    fill(&mut rig, "other", 2);
    rig.run_all();
    rig.define("q", &[("target.rate", "10/s")]);
    rig.advance(100);
    assert_eq!(rig.run_all(), ["other1"]);
}

#[test]
fn what_is_no_rate_is_refused_with_an_example() {
    for text in [
        "",
        "100",
        "0/s",
        "1/0s",
        "1.5/s",
        "5/",
        "5/week",
        "1/8d",
        "1000001/s",
    ] {
        let faults = QueuePatch::parse_flags(&[("target.rate".to_owned(), text.to_owned())]);
        assert!(faults.unwrap_err()[0].message.contains("100/s"), "{text}");
    }
}
