//! Alarms for dead letters and parked messages.

use oncue_core::outcome::CallEnd;
use oncue_manager::ManagerConfig;
use oncue_manager::api::{DeadLetterFilter, GetRequest};
use oncue_manager::contract::status::QueueFilter;

use super::consumers::consume;
use super::{STEPS, active, check_outage, fail_all, pass, reject, served};
use crate::rig::Rig;
use crate::trigger_types::outside_get;
use crate::values::{name, plain};

const DEAD: &str = "oncue.dead-letter";

fn redrive(rig: &mut Rig, holder: &str, from: &str) {
    let filter = DeadLetterFilter {
        from: Some(name(from)),
        ..DeadLetterFilter::default()
    };
    let handle = rig.handle.clone();
    rig.ask(handle.dead_letters().redrive(&name(holder), &filter))
        .unwrap();
}

#[test]
fn dead_letters_raise_an_alarm_for_their_own_queue_wherever_they_are() {
    for holder in [DEAD, "failed"] {
        let mut rig = Rig::new();
        rig.define("failed", &[("trigger", "none")]);
        rig.plugin("q", &[], &[("q", &[("backout-queue", holder)])]);
        rig.put("q", "m");
        fail_all(&mut rig, reject);
        let mut rig = rig.reopen(ManagerConfig::default(), Vec::new());
        rig.plugin("q", &[], &[("q", &[("backout-queue", holder)])]);
        let fix = |rig: &mut Rig| redrive(rig, holder, "q");
        check_outage(&mut rig, ("queue-dead-letters", "q"), |_| {}, fix);
    }
}

#[test]
fn old_dead_letters_of_another_queue_hide_no_new_ones() {
    let mut rig = served(&[]);
    rig.plugin("old", &[], &[("old", &[])]);
    rig.put_all(vec![plain("old", "m"); 3_000]).unwrap();
    fail_all(&mut rig, reject);
    rig.advance(1_000);
    rig.put("q", "m");
    fail_all(&mut rig, reject);
    rig.advance(1_000);
    assert_eq!(rig.queue("q").alarms, ["queue-dead-letters"]);
    for _ in 0..10 {
        rig.advance(1_000);
        assert_eq!(active(&rig, "queue-dead-letters"), 2);
    }
    redrive(&mut rig, DEAD, "q");
    pass(&mut rig, 5, &mut |rig| drop(rig.run_all()));
    assert_eq!(rig.queue("q").alarms, [""; 0]);
    assert_eq!(rig.queue("old").alarms, ["queue-dead-letters"]);
}

#[test]
fn a_parked_message_raises_an_alarm() {
    // Only the dead-letter queue has nowhere to send a failed message.
    let mut rig = Rig::new();
    rig.plugin("q", &[], &[]);
    rig.define(DEAD, &[("trigger", "first"), ("process", "q")]);
    rig.put(DEAD, "m");
    fail_all(&mut rig, reject);
    check_outage(
        &mut rig,
        ("parked-message", DEAD),
        |_| {},
        |rig| {
            rig.define("failed", &[("trigger", "none")]);
            rig.define(DEAD, &[("backout-queue", "failed")]);
        },
    );
    assert_eq!(rig.bodies("failed"), ["m"]);
}

#[test]
fn hiding_empty_queues_keeps_one_whose_messages_are_all_dead_letters() {
    let mut rig = served(&[]);
    rig.define("idle", &[]);
    rig.put("q", "m");
    fail_all(&mut rig, reject);
    rig.advance(1_000);
    let filter = QueueFilter {
        non_empty: true,
        keeps_troubled: true,
        no_reserved: true,
        ..QueueFilter::default()
    };
    let handle = rig.handle.clone();
    let page = rig.ask(handle.queues().list(filter)).unwrap();
    let names: Vec<_> = page.queues.iter().map(|it| it.name.as_str()).collect();
    assert_eq!(names, ["q"]);
}

/// Returns a manager whose queue "source" has a handler, and the backout queue "q".
fn with_backout_queue() -> Rig {
    let mut rig = Rig::new();
    rig.define("q", &[("trigger", "none")]);
    rig.plugin("source", &[], &[("source", &[("backout-queue", "q")])]);
    rig
}

fn reject_one(rig: &mut Rig) {
    rig.put("source", "m");
    fail_all(rig, reject);
}

#[test]
fn a_drained_backout_queue_does_not_hide_that_every_message_fails() {
    let mut rig = with_backout_queue();
    let step = |rig: &mut Rig| {
        reject_one(rig);
        consume(rig);
    };
    check_outage(&mut rig, ("queue-failing", "source"), step, |_| {});
}

#[test]
fn a_burst_of_failures_with_drained_dead_letters_raises_an_alarm_for_a_while() {
    let mut rig = with_backout_queue();
    rig.put_all(vec![plain("source", "m"); 20]).unwrap();
    fail_all(&mut rig, reject);
    consume(&mut rig);
    pass(&mut rig, 9, &mut |_| {});
    assert!(rig.alarm("queue-failing").is_some());
    pass(&mut rig, STEPS, &mut |_| {});
    assert!(rig.alarm("queue-failing").is_none());
}

#[test]
fn single_dead_letters_in_a_backout_queue_raise_only_their_own_alarm() {
    let mut rig = with_backout_queue();
    reject_one(&mut rig);
    consume(&mut rig);
    reject_one(&mut rig);
    pass(&mut rig, 2 * STEPS, &mut |rig| {
        assert!(rig.alarm("queue-failing").is_none());
        assert!(rig.alarm("no-progress").is_none());
    });
    assert_eq!(rig.queue("source").alarms, ["queue-dead-letters"]);
}

#[test]
fn a_handler_of_the_dead_letter_queue_does_not_hide_that_every_message_fails() {
    let mut rig = served(&[]);
    rig.plugin("sink", &[], &[]);
    rig.define(DEAD, &[("trigger", "first"), ("process", "sink")]);
    let step = |rig: &mut Rig| {
        rig.put("q", "m");
        rig.run(|_| reject());
        fail_all(rig, || CallEnd::Ok);
        assert_eq!((rig.depth("q"), rig.depth(DEAD)), (0, 0));
    };
    check_outage(&mut rig, ("queue-failing", "q"), step, |_| {});
}

#[test]
fn the_alarm_for_drained_dead_letters_returns_after_a_restart() {
    for holder in [DEAD, "failed"] {
        let mut rig = Rig::new();
        rig.define("failed", &[("trigger", "none")]);
        rig.plugin("source", &[], &[("source", &[("backout-queue", holder)])]);
        let handle = rig.handle.clone();
        pass(&mut rig, STEPS, &mut |rig| {
            reject_one(rig);
            let request = GetRequest {
                wait: 0,
                ..outside_get(holder)
            };
            let token = rig.ask(handle.leases().get(request)).unwrap()[0].token;
            rig.ask(handle.leases().ack(token)).unwrap();
        });
        let since = rig.alarm("queue-failing").expect("an alarm").since;
        let mut rig = rig.reopen(ManagerConfig::default(), Vec::new());
        pass(&mut rig, 2, &mut |_| {});
        assert_eq!(rig.alarm("queue-failing").map(|it| it.since), Some(since));
        pass(&mut rig, STEPS, &mut |_| {});
        assert!(rig.alarm("queue-failing").is_none());
    }
}

#[test]
fn an_earlier_get_of_a_dead_letter_does_not_make_later_rejections_an_outage() {
    let mut rig = Rig::new();
    rig.plugin("source", &[], &[("source", &[])]);
    reject_one(&mut rig);
    let request = GetRequest {
        wait: 0,
        ..outside_get(DEAD)
    };
    let handle = rig.handle.clone();
    let token = rig.ask(handle.leases().get(request)).unwrap()[0].token;
    rig.ask(handle.leases().ack(token)).unwrap();
    pass(&mut rig, STEPS, &mut |_| {});
    pass(&mut rig, STEPS, &mut |rig| {
        assert!(rig.alarm("queue-failing").is_none());
        reject_one(rig);
    });
    assert_eq!(rig.queue("source").alarms, ["queue-dead-letters"]);
}

/// Fails one message, drains its dead letter and waits for several minutes. Returns whether
/// `queue-failing` is then raised.
fn fail_and_wait(rig: &mut Rig) -> bool {
    reject_one(rig);
    consume(rig);
    pass(rig, STEPS, &mut |_| {});
    rig.alarm("queue-failing").is_some()
}

#[test]
fn infrequent_failures_with_drained_dead_letters_raise_an_alarm_until_a_success() {
    let mut rig = with_backout_queue();
    for _ in 0..2 {
        let raised = [(); 4].map(|()| fail_and_wait(&mut rig));
        assert_eq!(raised, [false, false, true, true]);
        rig.put("source", "m");
        rig.run_all();
        pass(&mut rig, 2, &mut |_| {});
        assert!(rig.alarm("queue-failing").is_none());
    }
}

#[test]
fn infrequent_failures_between_successes_raise_no_alarm() {
    let mut rig = with_backout_queue();
    for _ in 0..4 {
        assert!(!fail_and_wait(&mut rig));
        rig.put("source", "m");
        rig.run_all();
        pass(&mut rig, 2, &mut |_| {});
    }
}

#[test]
fn a_dead_letter_that_fails_again_keeps_the_alarm_of_its_first_queue() {
    let mut rig = Rig::new();
    rig.plugin("q", &[], &[("q", &[])]);
    rig.plugin("source", &[], &[("source", &[("backout-queue", "q")])]);
    rig.put("source", "m");
    for _ in 0..2 {
        rig.run(|_| reject());
        pass(&mut rig, 1, &mut |_| {});
    }
    assert_eq!(rig.depth(DEAD), 1);
    pass(&mut rig, STEPS, &mut |_| {});
    assert_eq!(rig.queue("source").alarms, ["queue-dead-letters"]);
    redrive(&mut rig, DEAD, "q");
    pass(&mut rig, 2, &mut |rig| drop(rig.run_all()));
    assert_eq!(active(&rig, "queue-dead-letters"), 0);
}
