//! Outages of declared queues whose failed messages are discarded or go to a dead-letter exchange.

use oncue_core::declared::ArgumentValue::{Integer, Text};
use oncue_manager::api::LeaseSettlement;
use oncue_manager::contract::consumer::Outcome;

use super::consumers::{consume, get};
use super::{STEPS, check_outage, fail_all, pass, reject};
use crate::declared::declare;
use crate::rig::Rig;
use crate::subscriptions::reject_all;

const FAILING: (&str, &str) = ("queue-failing", "q");

/// Returns a manager whose queue "q" gets its rejected messages back after `ttl` milliseconds.
fn retry_loop(ttl: i64) -> Rig {
    let mut rig = Rig::new();
    let exchange = ("x-dead-letter-exchange", Text(""));
    let key = |queue: &'static str| ("x-dead-letter-routing-key", Text(queue));
    declare(&mut rig, "q", &[exchange, key("retry")]);
    let ttl = ("x-message-ttl", Integer(ttl));
    declare(&mut rig, "retry", &[exchange, key("q"), ttl]);
    rig
}

fn reject_waiting(rig: &mut Rig) {
    if rig.depth("q") > 0 {
        reject_all(rig);
    }
}

fn reject_leases(rig: &mut Rig) {
    let handle = rig.handle.clone();
    while let Some(leased) = get(rig).pop() {
        let request = LeaseSettlement {
            leases: vec![(leased.token, Outcome::Reject)],
            ..LeaseSettlement::default()
        };
        rig.ask(handle.leases().settle(request, None)).unwrap();
    }
}

#[test]
fn a_retry_loop_does_not_hide_that_a_consumer_rejects_every_message() {
    let steps: [fn(&mut Rig); 2] = [reject_waiting, reject_leases];
    for step in steps {
        // Thirty messages raise the alarm in the first round, so it must last between rounds.
        for (ttl, messages) in [(10_000, 1), (120_000, 1), (120_000, 30)] {
            let mut rig = retry_loop(ttl);
            for _ in 0..messages {
                rig.put("q", "m");
            }
            check_outage(&mut rig, FAILING, step, |rig| {
                pass(rig, STEPS, &mut consume)
            });
        }
    }
}

#[test]
fn a_retry_loop_does_not_hide_that_a_handler_rejects_every_message() {
    let mut rig = retry_loop(10_000);
    rig.plugin("p", &[], &[]);
    rig.define("q", &[("process", "p")]);
    rig.put("q", "m");
    check_outage(&mut rig, FAILING, |rig| fail_all(rig, reject), |_| {});
}

fn discarding() -> Rig {
    let mut rig = Rig::new();
    declare(&mut rig, "q", &[]);
    rig
}

fn discard_one(rig: &mut Rig) {
    rig.put("q", "m");
    reject_all(rig);
}

#[test]
fn discarding_every_message_raises_an_alarm_until_the_failures_have_ended() {
    let mut rig = discarding();
    check_outage(&mut rig, FAILING, discard_one, |rig| {
        pass(rig, 11 * STEPS, &mut |_| {});
    });
}

#[test]
fn occasional_rejections_raise_no_alarm() {
    let mut rig = discarding();
    for _ in 0..4 {
        for _ in 0..2 {
            discard_one(&mut rig);
            pass(&mut rig, 9, &mut |rig| {
                assert!(rig.alarm("queue-failing").is_none());
            });
        }
        rig.put("q", "m");
        consume(&mut rig);
        pass(&mut rig, 2, &mut |_| {});
    }
}

#[test]
fn a_retry_queue_whose_messages_leave_on_time_is_not_stalled() {
    let mut rig = retry_loop(60_000);
    pass(&mut rig, STEPS, &mut |rig| {
        rig.put("retry", "m");
    });
    assert_eq!(rig.queue("retry").stalled_for, None);
}
