//! Outages of declared queues whose waiting messages expire or are pushed out.

use oncue_core::declared::ArgumentValue::{self, Integer, Text};
use oncue_manager::ManagerConfig;
use oncue_manager::contract::consumer::{Ending, Outcome, Subscribe};
use oncue_manager::contract::port::PutOptions;

use super::consumers::{consume, get};
use super::{STEPS, pass};
use crate::declared::declare;
use crate::logged::logged;
use crate::rig::Rig;
use crate::subscriptions::{deliveries, open};
use crate::values::name;

type Arguments<'a> = &'a [(&'a str, ArgumentValue<'a>)];

const DISCARDING: [Arguments<'static>; 4] = [
    &[("x-max-length", Integer(3))],
    &[("x-message-ttl", Integer(2_000))],
    &[("x-message-ttl", Integer(60_000))],
    &[
        ("x-message-ttl", Integer(2_000)),
        ("x-dead-letter-exchange", Text("")),
        ("x-dead-letter-routing-key", Text("work")),
    ],
];

const WEEK: Arguments<'static> = &[("x-message-ttl", Integer(604_800_000))];

fn declared(arguments: Arguments<'_>) -> Rig {
    let mut rig = Rig::new();
    rig.define("work", &[("trigger", "none")]);
    declare(&mut rig, "q", arguments);
    rig
}

fn keep_putting(rig: &mut Rig) {
    pass(rig, 2 * STEPS, &mut |rig: &mut Rig| {
        rig.put("q", "m");
        rig.advance(1_000);
    });
}

#[test]
fn discarded_messages_do_not_hide_that_the_consumer_is_gone() {
    for arguments in DISCARDING {
        let mut rig = declared(arguments);
        rig.put("q", "first");
        consume(&mut rig);
        keep_putting(&mut rig);
        assert!(rig.alarm("no-progress").is_some(), "{arguments:?}");
    }
}

#[test]
fn a_length_limit_that_keeps_the_queue_empty_does_not_hide_that_the_consumer_is_gone() {
    let mut rig = declared(&[("x-max-length-bytes", Integer(5))]);
    rig.put("q", "first");
    consume(&mut rig);
    pass(&mut rig, 2 * STEPS, &mut |rig: &mut Rig| {
        rig.put("q", "longer than the limit");
        rig.advance(1_000);
    });
    assert_eq!(rig.depth("q"), 0);
    assert!(rig.alarm("no-progress").is_some());
}

#[test]
fn a_delay_queue_or_buffer_that_never_had_a_consumer_raises_no_alarm() {
    for arguments in DISCARDING.into_iter().chain([WEEK]) {
        let mut rig = declared(arguments);
        keep_putting(&mut rig);
        for alarm in ["no-progress", "oldest-waiting"] {
            assert!(rig.alarm(alarm).is_none(), "{alarm}: {arguments:?}");
        }
    }
}

#[test]
fn an_inspected_retry_queue_raises_no_alarm() {
    for is_removed in [false, true] {
        let mut rig = declared(DISCARDING[3]);
        rig.put("q", "first");
        let (handle, token) = (rig.handle.clone(), get(&mut rig)[0].token);
        if is_removed {
            rig.ask(handle.leases().ack(token)).unwrap();
            pass(&mut rig, STEPS, &mut |_| {});
        } else {
            rig.ask(handle.leases().nack(token, None, None)).unwrap();
        }
        keep_putting(&mut rig);
        for alarm in ["no-progress", "oldest-waiting"] {
            assert!(rig.alarm(alarm).is_none(), "{alarm}: {is_removed}");
        }
    }
}

/// Returns a manager that has restarted after a consumer used its queue "q".
fn restarted_without_consumer(arguments: Arguments<'_>) -> Rig {
    let mut rig = declared(arguments);
    rig.put("q", "first");
    consume(&mut rig);
    pass(&mut rig, STEPS, &mut |_| {});
    rig.reopen(ManagerConfig::default(), Vec::new())
}

#[test]
fn a_restart_does_not_forget_the_consumer_of_a_queue_with_x_expires() {
    let mut rig = restarted_without_consumer(&[
        ("x-message-ttl", Integer(2_000)),
        ("x-expires", Integer(86_400_000)),
    ]);
    keep_putting(&mut rig);
    assert!(rig.alarm("no-progress").is_some());
}

#[test]
fn a_presumed_retry_queue_is_logged_once_if_it_has_had_a_consumer() {
    let warning = "no longer has a consumer";
    let lines = logged(warning, || {
        keep_putting(&mut restarted_without_consumer(DISCARDING[3]));
    });
    assert_eq!(lines.len(), 1, "{lines:?}");
    let lines = logged(warning, || keep_putting(&mut declared(DISCARDING[3])));
    assert!(lines.is_empty(), "{lines:?}");
}

#[test]
fn messages_with_their_own_expiry_do_not_hide_that_the_consumer_is_gone() {
    let mut rig = declared(&DISCARDING[3][1..]);
    let mut receiver = open(&mut rig);
    receiver.subscribe(Subscribe::new(name("q"), 0)).unwrap();
    pass(&mut rig, 2, &mut |_| {});
    receiver.close(Ending::Lost);
    pass(&mut rig, 2 * STEPS, &mut |rig: &mut Rig| {
        let options = PutOptions {
            expiry: Some(500),
            ..PutOptions::default()
        };
        rig.put_with("q", "m", options);
        rig.advance(1_000);
    });
    assert!(rig.alarm("no-progress").is_some());
}

#[test]
fn an_explicit_age_limit_applies_to_a_buffer() {
    let mut rig = declared(WEEK);
    rig.define("q", &[("alarm-oldest", "1m")]);
    keep_putting(&mut rig);
    assert!(rig.alarm("oldest-waiting").is_some());
}

#[test]
fn restarts_do_not_forget_the_working_consumer_of_a_retry_queue() {
    let mut rig = declared(DISCARDING[3]);
    let mut receiver = open(&mut rig);
    receiver.subscribe(Subscribe::new(name("q"), 0)).unwrap();
    pass(&mut rig, STEPS, &mut |_| {});
    receiver.close(Ending::Lost);
    for _ in 0..2 {
        rig = rig.reopen(ManagerConfig::default(), Vec::new());
        pass(&mut rig, STEPS, &mut |_| {});
    }
    keep_putting(&mut rig);
    assert!(rig.alarm("no-progress").is_some());
}

#[test]
fn a_restart_raises_no_alarm_for_a_delay_queue_even_if_it_was_inspected_earlier() {
    let mut unread = declared(DISCARDING[3]);
    keep_putting(&mut unread);
    let unread = unread.reopen(ManagerConfig::default(), Vec::new());
    for mut rig in [unread, restarted_without_consumer(DISCARDING[3])] {
        keep_putting(&mut rig);
        assert_eq!(rig.queue("q").alarms, [""; 0]);
    }
}

#[test]
fn a_queue_with_an_alarm_is_not_called_a_normal_delay_queue() {
    let mut rig = declared(&DISCARDING[3][1..]);
    rig.put("q", "first");
    consume(&mut rig);
    keep_putting(&mut rig);
    assert_ne!(rig.queue("q").alarms, [""; 0]);
    let sentence = rig.explain("q").sentence;
    assert!(sentence.contains("no consumer is attached"), "{sentence}");
    assert!(!sentence.contains("normal"), "{sentence}");
}

#[test]
fn a_retry_queue_raises_an_alarm_when_its_polling_consumer_is_gone() {
    for (empty_polls, is_amqp) in [(0, true), (STEPS, true), (STEPS, false)] {
        let mut rig = declared(DISCARDING[3]);
        let mut receiver = open(&mut rig);
        rig.put("q", "first");
        assert!(receiver.get(&name("q"), false).unwrap().is_some());
        receiver.settle(0, true, Outcome::Ack).unwrap();
        assert!(rig.ask(receiver.commit_routed(Vec::new(), None)).is_ok());
        deliveries(&mut rig, &mut receiver);
        pass(&mut rig, 2, &mut |_| {});
        pass(&mut rig, empty_polls, &mut |rig: &mut Rig| match is_amqp {
            true => assert!(receiver.get(&name("q"), true).unwrap().is_none()),
            false => assert!(get(rig).is_empty()),
        });
        assert!(rig.alarm("no-progress").is_none());
        keep_putting(&mut rig);
        assert!(rig.alarm("no-progress").is_some(), "{empty_polls}");
    }
}

#[test]
fn a_crash_soon_after_the_first_consumer_does_not_forget_it() {
    for arguments in [&[], DISCARDING[3]] {
        let mut rig = declared(arguments);
        pass(&mut rig, 1, &mut |_| {});
        let mut receiver = open(&mut rig);
        receiver.subscribe(Subscribe::new(name("q"), 0)).unwrap();
        pass(&mut rig, 2, &mut |_| {});
        receiver.close(Ending::Lost);
        let mut rig = rig.reopen(ManagerConfig::default(), Vec::new());
        keep_putting(&mut rig);
        assert_ne!(rig.queue("q").alarms, [""; 0], "{arguments:?}");
    }
}

#[test]
fn a_length_limit_below_the_trigger_depth_raises_an_alarm_until_the_handler_succeeds() {
    for limit in ["x-max-length", "x-max-length-bytes"] {
        let mut rig = declared(&[(limit, Integer(3)), DISCARDING[3][1], DISCARDING[3][2]]);
        rig.plugin("p", &[], &[]);
        let (depth, ten) = (("trigger", "depth"), ("trigger-depth", "10"));
        rig.define("q", &[("process", "p"), depth, ten]);
        keep_putting(&mut rig);
        assert!(rig.queue("q").alarms.contains(&"no-progress"), "{limit}");
        let sentence = rig.explain("q").sentence;
        assert!(sentence.contains("pushed out"), "{sentence}");

        rig.define("q", &[("trigger-depth", "3")]);
        pass(&mut rig, 2 * STEPS, &mut |rig: &mut Rig| {
            for _ in 0..10 {
                rig.put("q", "m");
            }
            rig.advance(1_000);
            drop(rig.run_all());
        });
        assert!(!rig.queue("q").alarms.contains(&"no-progress"), "{limit}");
    }
}
