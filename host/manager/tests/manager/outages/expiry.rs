//! Outages in which messages expire, so that the queue is empty most of the time.

use oncue_core::declared::ArgumentValue::Text;
use oncue_manager::ManagerConfig;
use oncue_manager::contract::port::PutOptions;

use super::consumers::{consume, get};
use super::handlers::defer_all;
use super::{STEP, STEPS, check_outage, pass, served};
use crate::logged::logged;
use crate::rig::Rig;

const EXPIRES: (&str, &str) = ("default-expiry", "2s");
const NO_TRIGGER: (&str, &str) = ("trigger", "none");

fn put_and_expire(rig: &mut Rig) {
    rig.put("q", "m");
    rig.advance(1_000);
    rig.advance(STEP);
    assert_eq!(rig.depth("q"), 0);
}

fn put_and_consume(rig: &mut Rig) {
    rig.put("q", "m");
    consume(rig);
}

fn alarms_raised(rig: &Rig) -> u64 {
    let counts = rig.handle.alarms().counts();
    counts.iter().map(|count| count.raised).sum()
}

fn deserted() -> Rig {
    let mut rig = Rig::new();
    rig.define("q", &[NO_TRIGGER, EXPIRES]);
    put_and_consume(&mut rig);
    rig.advance(STEP);
    rig
}

#[test]
fn consumers_that_are_gone_raise_an_alarm() {
    let alarm = ("no-progress", "q");
    check_outage(&mut deserted(), alarm, put_and_expire, put_and_consume);
}

#[test]
fn one_missed_message_keeps_the_alarm_raised_until_the_consumers_are_back() {
    let mut rig = deserted();
    put_and_expire(&mut rig);
    pass(&mut rig, 2 * STEPS, &mut |_| {});
    let since = rig.alarm("no-progress").expect("an alarm").since;
    assert!(rig.explain("q").sentence.contains("expired unprocessed"));
    let mut rig = rig.reopen(ManagerConfig::default(), Vec::new());
    for millis in [STEP, 7_200_000] {
        rig.advance(millis);
        assert_eq!(rig.alarm("no-progress").map(|it| it.since), Some(since));
    }
    put_and_consume(&mut rig);
    rig.advance(STEP);
    assert!(rig.alarm("no-progress").is_none());
}

#[test]
fn a_crash_soon_after_an_expiry_does_not_hide_the_outage() {
    for has_recovered in [false, true] {
        let mut rig = deserted();
        put_and_expire(&mut rig);
        rig.advance(STEP);
        if has_recovered {
            put_and_consume(&mut rig);
            rig.advance(STEP);
        }
        let mut rig = rig.reopen(ManagerConfig::default(), Vec::new());
        pass(&mut rig, 2 * STEPS, &mut |_| {});
        assert_eq!(rig.alarm("no-progress").is_none(), has_recovered);
    }
}

#[test]
fn messages_that_expire_during_their_lease_raise_an_alarm() {
    let mut rig = Rig::new();
    rig.define("q", &[NO_TRIGGER, EXPIRES]);
    let step = |rig: &mut Rig| {
        rig.put("q", "m");
        assert_eq!(get(rig).len(), 1);
    };
    check_outage(&mut rig, ("queue-failing", "q"), step, |rig| {
        while rig.depth("q") > 0 {
            rig.advance(STEP);
        }
        let cure = rig.alarm("queue-failing").expect("an alarm").cure;
        assert!(!cure.contains("oncue queue retry"), "{cure}");
        put_and_consume(rig);
    });
}

#[test]
fn a_missing_process_stays_reported_while_the_queue_is_empty() {
    let mut rig = Rig::new();
    rig.define("q", &[("process", "p"), EXPIRES]);
    check_outage(&mut rig, ("held-by-error", "q"), put_and_expire, |rig| {
        rig.plugin("p", &[], &[]);
    });
    assert_eq!(rig.queue("q").alarms, [""; 0]);
}

#[test]
fn messages_that_are_meant_to_expire_raise_no_alarm() {
    let mut rig = Rig::new();
    rig.define("q", &[NO_TRIGGER, EXPIRES]);
    pass(&mut rig, STEPS, &mut put_and_expire);
    assert_eq!(alarms_raised(&rig), 0);
}

#[test]
fn messages_that_keep_expiring_below_the_trigger_priority_raise_an_alarm() {
    let mut rig = served(&[EXPIRES, ("trigger-priority", "5")]);
    check_outage(&mut rig, ("no-progress", "q"), put_and_expire, |rig| {
        rig.define("q", &[("trigger-priority", "0")]);
        rig.put("q", "m");
        drop(rig.run_all());
    });
}

#[test]
fn messages_that_keep_expiring_below_the_trigger_depth_raise_an_alarm() {
    for wait in ["1m", "never"] {
        let mut rig = served(&[EXPIRES, ("trigger", "depth"), ("trigger-max-wait", wait)]);
        let fix = |rig: &mut Rig| rig.advance(3_600_000);
        check_outage(&mut rig, ("no-progress", "q"), put_and_expire, fix);
    }
}

#[test]
fn messages_that_keep_expiring_below_the_trigger_depth_miss_the_service_interval() {
    let mut rig = served(&[EXPIRES, ("trigger", "depth"), ("service-interval", "30s")]);
    let fix = |rig: &mut Rig| rig.advance(3_600_000);
    check_outage(&mut rig, ("service-interval", "q"), put_and_expire, fix);
}

#[test]
fn expiries_are_logged_if_an_operator_has_turned_off_the_alarm_or_the_trigger() {
    for (name, value) in [("alarm-oldest", "never"), NO_TRIGGER] {
        let lines = logged("deleted messages that expired", || {
            let mut rig = served(&[EXPIRES, ("trigger-priority", "5"), (name, value)]);
            pass(&mut rig, STEPS, &mut put_and_expire);
            assert_eq!(alarms_raised(&rig), 0);
        });
        assert!(!lines.is_empty(), "{name}");
    }
}

#[test]
fn a_handler_that_misses_a_message_is_reported_for_an_hour() {
    let mut rig = served(&[]);
    rig.process("q", &[("runs-on", "gpu")]);
    let options = PutOptions {
        expiry: Some(2_000),
        ..PutOptions::default()
    };
    rig.put_with("q", "m", options);
    let fix = |rig: &mut Rig| rig.advance(3_600_000);
    check_outage(&mut rig, ("no-progress", "q"), |_| {}, fix);
}

#[test]
fn messages_that_are_deferred_until_they_expire_raise_an_alarm() {
    let mut rig = served(&[EXPIRES]);
    let step = |rig: &mut Rig| {
        rig.put("q", "m");
        defer_all(rig, 60_000);
    };
    check_outage(&mut rig, ("no-progress", "q"), step, |rig| {
        rig.advance(STEP);
        rig.advance(3_600_000);
    });
}

#[test]
fn a_retry_queue_that_was_read_once_raises_no_alarm() {
    let mut rig = Rig::new();
    rig.define("work", &[NO_TRIGGER]);
    let key = ("x-dead-letter-routing-key", Text("work"));
    crate::declared::declare(&mut rig, "q", &[("x-dead-letter-exchange", Text("")), key]);
    put_and_consume(&mut rig);
    pass(&mut rig, 2 * STEPS, &mut |rig| {
        let options = PutOptions {
            expiry: Some(2_000),
            ..PutOptions::default()
        };
        rig.put_with("q", "m", options);
        rig.advance(3_000);
    });
    assert!(rig.depth("work") > 0);
    assert!(rig.alarm("no-progress").is_none());
}

#[test]
fn messages_that_expire_after_their_max_wait_raise_an_alarm() {
    let (depth, waits) = (("trigger", "depth"), ("trigger-max-wait", "500ms"));
    let mut rig = served(&[EXPIRES, depth, waits, ("get", "disabled")]);
    check_outage(&mut rig, ("no-progress", "q"), put_and_expire, |rig| {
        rig.define("q", &[("get", "enabled")]);
    });
}

#[test]
fn one_message_that_expires_before_its_max_wait_raises_no_alarm() {
    let mut rig = served(&[EXPIRES, ("trigger", "depth"), ("trigger-max-wait", "1m")]);
    put_and_expire(&mut rig);
    pass(&mut rig, 2 * STEPS, &mut |_| {});
    assert_eq!(alarms_raised(&rig), 0);
}

#[test]
fn expiry_does_not_hide_a_missed_service_interval() {
    let mut rig = Rig::new();
    rig.define("q", &[NO_TRIGGER, EXPIRES, ("service-interval", "30s")]);
    let alarm = ("service-interval", "q");
    check_outage(&mut rig, alarm, put_and_expire, |rig| {
        assert!(rig.alarm("no-progress").is_none());
        put_and_consume(rig);
    });
}

#[test]
fn a_full_batch_that_expires_on_a_stopped_queue_raises_an_alarm() {
    let (depth, two) = (("trigger", "depth"), ("trigger-depth", "2"));
    let mut rig = served(&[EXPIRES, depth, two, ("get", "disabled")]);
    let step = |rig: &mut Rig| {
        rig.put("q", "m");
        put_and_expire(rig);
    };
    check_outage(&mut rig, ("no-progress", "q"), step, |rig| {
        rig.define("q", &[("get", "enabled")]);
    });
}

#[test]
fn expiry_does_not_hide_that_a_triggered_queue_has_no_process() {
    let mut rig = Rig::new();
    rig.define("q", &[("trigger", "first"), EXPIRES]);
    check_outage(&mut rig, ("held-by-error", "q"), put_and_expire, |rig| {
        rig.define("q", &[NO_TRIGGER]);
    });
}

#[test]
fn a_message_that_expires_during_its_first_lease_is_logged() {
    let lines = logged("deleted messages that expired", || {
        let mut rig = Rig::new();
        rig.define("q", &[NO_TRIGGER, EXPIRES]);
        rig.put("q", "m");
        assert_eq!(get(&mut rig).len(), 1);
        rig.advance(3_600_000);
        assert_eq!(rig.depth("q"), 0);
    });
    assert_eq!(lines.len(), 1);
}

#[test]
fn without_alarm_oldest_a_running_task_must_stall_before_expiries_are_logged() {
    for (steps, is_logged) in [(1, false), (STEPS, true)] {
        let lines = logged("deleted messages that expired", || {
            let mut rig = served(&[EXPIRES, ("alarm-oldest", "never")]);
            pass(&mut rig, steps, &mut put_and_expire);
        });
        assert_eq!(!lines.is_empty(), is_logged, "{steps}");
    }
}

#[test]
fn two_expiries_that_are_days_apart_raise_no_alarm() {
    let mut rig = served(&[EXPIRES, ("trigger-priority", "5")]);
    put_and_expire(&mut rig);
    rig.advance(4 * 86_400_000);
    put_and_expire(&mut rig);
    pass(&mut rig, STEPS, &mut |_| {});
    assert_eq!(alarms_raised(&rig), 0);
}
