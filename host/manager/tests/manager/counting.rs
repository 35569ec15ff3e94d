//! Which messages count: priority, expiry, delay, units that are open, and what a person decided.

use oncue_core::outcome::{CallEnd, Failure};
use oncue_manager::contract::port::{Got, PutOptions};

use crate::rig::Rig;
use crate::values::{Pairs, name, plain, request, trapped};

fn echo(attributes: Pairs<'_>) -> Rig {
    let mut rig = Rig::new();
    rig.plugin("echo", &[], &[("echo", attributes)]);
    rig
}

fn priority(priority: u8) -> PutOptions {
    PutOptions {
        priority: Some(priority),
        ..PutOptions::default()
    }
}

#[test]
fn one_message_of_the_trigger_priority_starts_a_task_that_takes_all() {
    let mut rig = echo(&[("trigger-priority", "5")]);
    for n in 0..10 {
        rig.put_with("echo", &n.to_string(), priority(3));
    }
    assert_eq!(rig.waiting(), 0);
    rig.put_with("echo", "urgent", priority(5));
    assert_eq!(rig.waiting(), 1);
    let handled = rig.run_all();
    assert_eq!((handled.len(), handled[0].as_str()), (11, "urgent"));
}

#[test]
fn a_put_below_the_trigger_priority_starts_when_the_threshold_falls() {
    let mut rig = echo(&[("trigger-priority", "5")]);
    rig.put_with("echo", "one", priority(4));
    assert_eq!(rig.reason("echo"), Some("below-trigger-priority"));
    assert_eq!(rig.waiting(), 0);
    rig.define("echo", &[("trigger-priority", "0")]);
    assert_eq!(rig.run_all(), ["one"]);
}

#[test]
fn expired_messages_do_not_count_for_depth() {
    let mut rig = echo(&[("trigger", "depth"), ("trigger-depth", "5")]);
    let expiry = PutOptions {
        expiry: Some(1_000),
        ..PutOptions::default()
    };
    for n in 0..4 {
        rig.put_with("echo", &n.to_string(), expiry.clone());
    }
    // Nobody takes a turn between the expiry and the put.
    rig.clock.advance(1_000);
    rig.put("echo", "fresh");
    assert_eq!(rig.waiting(), 0);
    assert_eq!(rig.depth("echo"), 1);
    for n in 0..4 {
        rig.put("echo", &n.to_string());
    }
    assert_eq!(rig.waiting(), 1);
}

#[test]
fn a_delayed_message_does_not_count_until_it_is_due() {
    let mut rig = echo(&[]);
    let delay = PutOptions {
        delay: Some(5_000),
        ..PutOptions::default()
    };
    rig.put_with("echo", "later", delay);
    assert_eq!(rig.reason("echo"), Some("delayed"));
    rig.advance(4_999);
    assert_eq!(rig.waiting(), 0);
    rig.advance(1);
    assert_eq!(rig.run_all(), ["later"]);
}

#[test]
fn a_handlers_delay_and_expiry_count_from_the_commit_but_a_forward_keeps_its_expiry() {
    let mut rig = Rig::new();
    rig.define("out", &[]);
    rig.plugin("echo", &[], &[("later", &[])]);
    rig.trigger_plugin("p", &[("grants.put", "*")], &[("in", &[])]);
    let timed = |delay, expiry| PutOptions {
        delay,
        expiry,
        ..PutOptions::default()
    };
    rig.put_with("in", "x", timed(None, Some(60_000)));
    let task = rig.task_of("in");
    let Got::Message(input) = rig.get(&task) else {
        panic!("a message is there");
    };
    let short = request("out", "short", timed(None, Some(1_000)));
    task.put(short).expect("a put");
    task.forward(&input, &name("out")).expect("a forward");
    let delayed = request("later", "delayed", timed(Some(1_000), None));
    task.put(delayed).expect("a put");
    rig.advance(2_000);
    rig.end(&task, CallEnd::Ok);

    assert_eq!(rig.bodies("out"), ["short", "x"]);
    let forwarded = rig.browse("out").remove(1).message.header;
    assert_eq!(forwarded.expires, input.message.header.expires);
    rig.advance(999);
    assert_eq!((rig.depth("out"), rig.waiting()), (2, 0));
    rig.advance(1);
    assert_eq!(rig.bodies("out"), ["x"]);
    assert_eq!(rig.run_all(), ["delayed"]);
}

#[test]
fn type_none_never_starts_and_explain_says_so() {
    let mut rig = echo(&[("trigger", "none"), ("trigger-control", "on")]);
    rig.put("echo", "one");
    rig.advance(10_000);
    assert_eq!(rig.waiting(), 0);
    let explained = rig.explain("echo");
    assert_eq!(explained.reason, Some("trigger-type-none"));
    assert!(
        explained.sentence.contains("type is none"),
        "{}",
        explained.sentence
    );
}

/// A put in an open unit of work, and the unit's end.
fn put_in_a_unit(end: CallEnd) -> Rig {
    let mut rig = echo(&[]);
    rig.trigger_plugin("feed", &[("grants.put", "echo")], &[("feed", &[])]);
    rig.put("feed", "go");
    let task = rig.next_task();
    rig.got(&task);
    task.put(plain("echo", "inside")).unwrap();
    rig.advance(5_000);
    assert_eq!(
        (rig.waiting(), rig.depth("echo")),
        (0, 0),
        "the unit is open"
    );
    rig.end(&task, end);
    rig
}

#[test]
fn a_put_in_an_open_unit_starts_nothing_before_the_commit() {
    let mut rig = put_in_a_unit(CallEnd::Ok);
    assert_eq!((rig.waiting(), rig.depth("echo")), (1, 1));
    assert_eq!(rig.run_all(), ["inside"]);
}

#[test]
fn a_put_that_is_rolled_back_starts_nothing() {
    let mut rig = put_in_a_unit(trapped());
    assert_eq!((rig.waiting(), rig.depth("echo")), (0, 0));
}

#[test]
fn a_deferred_message_waits_uncharged_and_its_queue_goes_on() {
    let mut rig = echo(&[]);
    rig.put("echo", "later");
    rig.put("echo", "now");
    let handled = rig.run(|body| match body {
        "later" => CallEnd::Failed(Failure::Defer(9_000)),
        _ => CallEnd::Ok,
    });
    assert_eq!(handled, ["later", "now"]);
    assert_eq!(rig.reason("echo"), Some("delayed"));
    assert_eq!(rig.attempts("echo"), (0, 0));
    rig.advance(8_999);
    assert_eq!(rig.waiting(), 0);
    rig.advance(1);
    assert_eq!(rig.run_all(), ["later"]);
}

#[test]
fn a_slow_handlers_timed_put_does_not_postpone_max_wait() {
    check_max_wait_behind_slow_put("never");
}

#[test]
fn a_slow_handlers_put_does_not_postpone_max_wait_on_a_queue_with_expiry() {
    let mut rig = check_max_wait_behind_slow_put("1h");
    // The next message waits for the full time again.
    rig.advance(60_000);
    rig.trigger("echo", true);
    rig.put("echo", "next");
    rig.advance(5_000);
    assert_eq!(rig.waiting(), 0);
    rig.advance(1);
    assert_eq!(rig.run_all(), ["next"]);
}

fn check_max_wait_behind_slow_put(default_expiry: &str) -> Rig {
    let mut rig = echo(&[
        ("default-expiry", default_expiry),
        ("trigger", "depth"),
        ("trigger-depth", "100"),
        ("trigger-max-wait", "5s"),
    ]);
    rig.trigger_plugin("p", &[("grants.put", "*")], &[("in", &[])]);
    rig.put("in", "x");
    let task = rig.task_of("in");
    assert!(matches!(rig.get(&task), Got::Message(_)));
    let expiring = PutOptions {
        expiry: Some(60_000),
        ..PutOptions::default()
    };
    task.put(request("echo", "timed", expiring)).expect("a put");
    rig.put("echo", "behind");
    rig.advance(2_000);
    rig.end(&task, CallEnd::Ok);
    rig.advance(3_000);
    assert_eq!(rig.waiting(), 0);
    rig.advance(1);
    assert_eq!(rig.run_all(), ["timed", "behind"]);
    rig
}
