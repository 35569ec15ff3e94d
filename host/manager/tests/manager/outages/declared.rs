//! Outages of declared queues whose waiting messages expire or are pushed out.

use oncue_core::declared::ArgumentValue::{self, Integer, Text};

use super::consumers::{consume, get};
use super::{STEPS, pass};
use crate::declared::declare;
use crate::rig::Rig;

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

#[test]
fn an_explicit_age_limit_applies_to_a_buffer() {
    let mut rig = declared(WEEK);
    rig.define("q", &[("alarm-oldest", "1m")]);
    keep_putting(&mut rig);
    assert!(rig.alarm("oldest-waiting").is_some());
}
