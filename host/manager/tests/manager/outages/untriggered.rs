//! Outages in which scheduled or failed messages cannot fire their queue's trigger.

use super::{STEPS, check_outage, fail_all, pass, served};
use crate::rig::Rig;
use crate::values::{Pairs, retry};

const DEPTH: (&str, &str) = ("trigger", "depth");
const NIGHTLY: (&str, &str) = ("schedule", "0 2 * * *");

#[test]
fn a_schedule_below_the_trigger_priority_raises_an_alarm() {
    let mut rig = served(&[NIGHTLY, ("trigger-priority", "5")]);
    assert!(rig.queue("q").warnings[0].contains("default-priority=5"));
    let fix = |rig: &mut Rig| rig.define("q", &[("default-priority", "5")]);
    check_outage(&mut rig, ("schedule-unserved", "q"), |_| {}, fix);
    assert!(rig.queue("q").warnings.is_empty());
}

#[test]
fn a_schedule_whose_messages_expire_below_the_trigger_depth_raises_an_alarm() {
    let cases: [(Pairs<'_>, bool); 5] = [
        (&[], true),
        (&[("trigger-max-wait", "2h")], true),
        (&[("trigger-max-wait", "1m")], false),
        (&[("trigger-depth", "1")], false),
        (&[("default-expiry", "3d")], false),
    ];
    for (changes, is_raised) in cases {
        let (depth, expiry) = (("trigger-depth", "3"), ("default-expiry", "1h"));
        let mut rig = served(&[NIGHTLY, DEPTH, depth, expiry]);
        rig.define("q", changes);
        pass(&mut rig, 2, &mut |_| {});
        let alarm = rig.alarm("schedule-unserved");
        assert_eq!(alarm.is_some(), is_raised, "{changes:?}");
    }
}

#[test]
fn a_retry_below_the_trigger_depth_raises_an_alarm() {
    let mut rig = served(&[DEPTH, ("trigger-depth", "1")]);
    rig.put("q", "m");
    fail_all(&mut rig, retry);
    rig.define("q", &[("trigger-depth", "3")]);
    let fix = |rig: &mut Rig| rig.define("q", &[("trigger-depth", "1")]);
    check_outage(&mut rig, ("queue-failing", "q"), |_| {}, fix);
}

#[test]
fn a_retry_below_the_trigger_priority_raises_an_alarm() {
    let mut rig = served(&[]);
    rig.put("q", "m");
    fail_all(&mut rig, retry);
    rig.define("q", &[("trigger-priority", "5")]);
    let fix = |rig: &mut Rig| rig.define("q", &[("trigger-priority", "0")]);
    check_outage(&mut rig, ("queue-failing", "q"), |_| {}, fix);
}

#[test]
fn a_new_message_that_waits_for_the_trigger_after_a_failure_raises_no_alarm() {
    let mut rig = served(&[]);
    rig.put("q", "bad");
    fail_all(&mut rig, super::reject);
    rig.define("q", &[("trigger-priority", "5")]);
    rig.put("q", "new");
    pass(&mut rig, STEPS, &mut |_| {});
    assert!(rig.alarm("queue-failing").is_none());
}
