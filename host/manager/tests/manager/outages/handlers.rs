//! Outages in which handlers do not start, hang, fail or keep deferring.

use oncue_core::outcome::{CallEnd, Failure};
use oncue_manager::ManagerConfig;
use oncue_manager::contract::plugin::PluginState;
use oncue_manager::contract::port::PutOptions;

use super::{STEP, STEPS, check_outage, fail_all, pass, served};
use crate::rig::Rig;
use crate::values::{name, plain, ready, retry, trapped, update};

/// Checks an outage of "q" in which one message waits and nothing else happens.
#[track_caller]
fn check_hold(mut rig: Rig, alarm: &str, fix: impl FnOnce(&mut Rig)) {
    rig.put("q", "m");
    check_outage(&mut rig, (alarm, "q"), |_| {}, fix);
    assert_eq!(rig.queue("q").alarms, [""; 0]);
}

#[test]
fn a_forgotten_pause_raises_an_alarm() {
    let mut rig = served(&[]);
    let handle = rig.handle.clone();
    rig.ask(handle.queues().pause(name("q"), true)).unwrap();
    check_hold(rig, "oldest-waiting", |rig| {
        rig.ask(handle.queues().pause(name("q"), false)).unwrap();
    });
    let mut rig = served(&[]);
    let handle = rig.handle.clone();
    rig.ask(handle.pause_host(true)).unwrap();
    check_hold(rig, "oldest-waiting", |rig| {
        rig.ask(handle.pause_host(false)).unwrap();
    });
}

#[test]
fn a_trigger_or_get_that_is_turned_off_raises_an_alarm() {
    let rig = served(&[("trigger-control", "off")]);
    check_hold(rig, "oldest-waiting", |rig| rig.trigger("q", true));
    let rig = served(&[("get", "disabled")]);
    check_hold(rig, "oldest-waiting", |rig| {
        rig.define("q", &[("get", "enabled")]);
    });
}

#[test]
fn a_handler_that_cannot_start_raises_an_alarm() {
    let mut rig = Rig::new();
    rig.define("q", &[]);
    check_hold(rig, "held-by-error", |rig| {
        rig.plugin("q", &[], &[("q", &[])]);
    });

    let with = |state| update("q", state, &[], &[("q", &[])]);
    let mut rig = served(&[]);
    rig.update(with(PluginState::Missing)).unwrap();
    check_hold(rig, "held-by-error", |rig| {
        rig.update(with(ready("q", "2"))).unwrap();
    });

    let rig = served(&[]);
    rig.refuse_starts(Some("no thread"));
    check_hold(rig, "held-by-error", |rig| rig.refuse_starts(None));
}

#[test]
fn a_handler_without_a_machine_raises_an_alarm() {
    let mut rig = served(&[]);
    rig.process("q", &[("runs-on", "gpu")]);
    check_hold(rig, "no-worker", |rig| {
        rig.process("q", &[("runs-on", "host")]);
    });
}

#[test]
fn a_queue_that_gets_no_task_slot_raises_an_alarm() {
    let mut config = ManagerConfig::default();
    config.capacity.slots = 1;
    let mut rig = Rig::with(config);
    rig.plugin("q", &[], &[("q", &[]), ("hog", &[])]);
    rig.put("hog", "m");
    check_hold(rig, "oldest-waiting", |_| {});
}

#[test]
fn a_task_that_hangs_raises_an_alarm() {
    check_hold(served(&[]), "no-progress", |_| {});
}

#[test]
fn tasks_that_give_their_message_back_uncharged_raise_an_alarm() {
    let mut rig = served(&[]);
    rig.put("q", "m");
    let step = |rig: &mut Rig| fail_all(rig, || CallEnd::HostFailed("no memory".to_owned()));
    // The loop never sees the message in flight, so it counts as not served.
    check_outage(&mut rig, ("oldest-waiting", "q"), step, |_| {});
}

#[test]
fn a_handler_that_fails_on_every_message_raises_an_alarm() {
    let mut rig = served(&[]);
    let step = |rig: &mut Rig| {
        rig.put("q", "m");
        fail_all(rig, trapped);
    };
    check_outage(&mut rig, ("queue-failing", "q"), step, |_| {});
}

#[test]
fn messages_that_all_wait_for_a_retry_raise_an_alarm() {
    let mut rig = served(&[("retry.initial", "1h"), ("retry.max", "1h")]);
    rig.put("q", "m");
    fail_all(&mut rig, retry);
    let handle = rig.handle.clone();
    let fix = |rig: &mut Rig| {
        assert!(rig.queue("q").stalled_for.unwrap() > 600_000);
        rig.ask(handle.messages().retry_now(&name("q"))).unwrap();
    };
    check_outage(&mut rig, ("queue-failing", "q"), |_| {}, fix);
}

#[test]
fn the_alarm_for_a_waiting_retry_reports_only_the_time_since_the_last_success() {
    let mut rig = served(&[("retry.initial", "1h"), ("retry.max", "1h")]);
    rig.put("q", "bad");
    fail_all(&mut rig, retry);
    pass(&mut rig, 24, &mut |_| {});
    rig.put("q", "good");
    assert_eq!(rig.run_all(), ["good"]);
    pass(&mut rig, 10, &mut |_| {});
    let detail = rig.alarm("queue-failing").expect("an alarm").detail;
    let (_, time) = detail.split_once("succeeded in the last ").expect("a time");
    let (seconds, _) = time.split_once("s (").expect("seconds");
    assert!(seconds.parse::<u64>().unwrap() <= 50, "{detail}");
}

#[test]
fn a_failing_queue_gets_no_new_grace_period_after_a_restart() {
    let mut rig = served(&[("retry.initial", "1h"), ("retry.max", "1h")]);
    rig.put("q", "m");
    fail_all(&mut rig, retry);
    pass(&mut rig, 20, &mut |_| {});
    let since = rig.alarm("queue-failing").expect("an alarm").since;
    let mut rig = rig.reopen(ManagerConfig::default(), Vec::new());
    pass(&mut rig, 2, &mut |_| {});
    assert_eq!(rig.alarm("queue-failing").map(|it| it.since), Some(since));
}

#[test]
fn the_alarm_for_failed_messages_that_expired_returns_after_a_crash() {
    let mut rig = served(&[]);
    let options = PutOptions {
        expiry: Some(2_000),
        ..PutOptions::default()
    };
    rig.put_with("q", "m", options);
    fail_all(&mut rig, retry);
    pass(&mut rig, 10, &mut |_| {});
    let since = rig.alarm("queue-failing").expect("an alarm").since;
    assert_eq!(rig.depth("q"), 0);
    let mut rig = rig.reopen(ManagerConfig::default(), Vec::new());
    pass(&mut rig, 10, &mut |_| {});
    assert_eq!(rig.alarm("queue-failing").map(|it| it.since), Some(since));
    rig.advance(3_600_000);
    assert!(rig.alarm("queue-failing").is_none());
}

#[test]
fn messages_that_fail_until_they_expire_raise_an_alarm() {
    let mut rig = served(&[]);
    let options = PutOptions {
        expiry: Some(2_000),
        ..PutOptions::default()
    };
    rig.put_with("q", "m", options);
    fail_all(&mut rig, retry);
    let fix = |rig: &mut Rig| drop(rig.put("q", "good"));
    check_outage(&mut rig, ("queue-failing", "q"), |_| {}, fix);
}

#[test]
fn an_open_circuit_raises_an_alarm() {
    let mut rig = crate::circuits::outage(&[], 5);
    let step = |rig: &mut Rig| fail_all(rig, retry);
    check_outage(&mut rig, ("circuit-open", "bank"), step, |_| {});
}

#[test]
fn a_queue_lists_the_open_circuit_of_its_target() {
    let mut rig = crate::circuits::outage(&[], 5);
    pass(&mut rig, 2, &mut |rig| fail_all(rig, retry));
    rig.define("idle", &[("target.name", "bank")]);
    assert_eq!(rig.queue("idle").alarms, ["circuit-open"]);
}

#[test]
fn failures_among_successes_raise_no_alarm() {
    let mut rig = served(&[("retry.initial", "1h"), ("retry.max", "1h")]);
    pass(&mut rig, STEPS, &mut |rig| {
        let puts = vec![plain("q", "bad"), plain("q", "good")];
        rig.put_all(puts).unwrap();
        while rig.waiting() > 0 {
            rig.run(|body| if body == "bad" { retry() } else { CallEnd::Ok });
        }
    });
    let counts = rig.handle.alarms().counts();
    assert_eq!(counts.iter().map(|count| count.raised).sum::<u64>(), 0);
}

pub(super) fn defer_all(rig: &mut Rig, delay: u64) {
    while rig.waiting() > 0 {
        rig.run(|_| CallEnd::Failed(Failure::Defer(delay)));
    }
}

#[test]
fn a_handler_keeps_deferring_a_message() {
    let mut rig = served(&[]);
    rig.put("q", "m");
    let step = |rig: &mut Rig| defer_all(rig, STEP);
    check_outage(&mut rig, ("repeated-deferrals", "q"), step, |_| {});
}

#[test]
fn long_deferrals_are_no_outage_even_if_a_short_one_follows() {
    let mut rig = served(&[]);
    rig.put("q", "m");
    for delay in [3_600_000, 3_600_000, 3_600_000, STEP, STEP] {
        assert_eq!(rig.waiting(), 1);
        defer_all(&mut rig, delay);
        rig.advance(delay);
        assert!(rig.alarm("repeated-deferrals").is_none());
    }
}

#[test]
fn a_paused_queue_that_expiry_empties_between_puts_raises_an_alarm() {
    let mut rig = served(&[("default-expiry", "2s")]);
    let handle = rig.handle.clone();
    rig.ask(handle.queues().pause(name("q"), true)).unwrap();
    let step = |rig: &mut Rig| {
        rig.put("q", "m");
        rig.advance(STEP);
        assert_eq!(rig.depth("q"), 0);
    };
    check_outage(&mut rig, ("no-progress", "q"), step, |rig| {
        rig.ask(handle.queues().pause(name("q"), false)).unwrap();
    });
}

#[test]
fn a_depth_trigger_that_misses_its_max_wait_raises_an_alarm() {
    let waits = ("trigger-max-wait", "1s");
    let rig = served(&[("trigger", "depth"), waits, ("get", "disabled")]);
    check_hold(rig, "oldest-waiting", |rig| {
        rig.define("q", &[("get", "enabled")]);
    });
}

#[test]
fn a_max_wait_that_is_longer_than_alarm_oldest_raises_no_alarm() {
    let mut rig = served(&[("trigger", "depth"), ("trigger-max-wait", "10m")]);
    rig.put("q", "m");
    pass(&mut rig, 2 * STEPS, &mut |rig| drop(rig.run_all()));
    assert_eq!(rig.depth("q"), 0);
    let counts = rig.handle.alarms().counts();
    assert_eq!(counts.iter().map(|count| count.raised).sum::<u64>(), 0);
}
