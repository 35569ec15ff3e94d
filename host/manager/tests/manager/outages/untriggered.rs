//! Outages in which scheduled or failed messages cannot fire their queue's trigger.

use oncue_manager::ManagerConfig;
use oncue_manager::api::{DeadLetterFilter, ExportedLetter};
use oncue_manager::contract::port::PutOptions;
use oncue_manager::contract::status::VisibleQueues;

use super::{STEPS, check_outage, fail_all, pass, served};
use crate::rig::Rig;
use crate::values::{Pairs, name, retry};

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

#[test]
fn the_times_of_a_schedule_decide_whether_it_reaches_the_trigger_depth() {
    let cases = [
        ("0 */6 * * *", "3h", true),
        ("0 */6 * * *", "13h", false),
        ("0,30 2 * * *", "3h", true),
        ("0 2 * * MON", "3d", true),
        ("0 9-11 * * *", "3h", false),
        ("* * * * *", "3h", false),
    ];
    for (cron, expiry, is_raised) in cases {
        let (depth, expiry) = (("trigger-depth", "3"), ("default-expiry", expiry));
        let mut rig = served(&[("schedule", cron), DEPTH, depth, expiry]);
        pass(&mut rig, 2, &mut |_| {});
        let alarm = rig.alarm("schedule-unserved");
        assert_eq!(alarm.is_some(), is_raised, "{cron} {expiry:?}");
    }
}

#[test]
fn a_retry_behind_many_waiting_messages_raises_an_alarm() {
    let mut rig = served(&[]);
    rig.put("q", "m");
    fail_all(&mut rig, retry);
    rig.define("q", &[("trigger-priority", "9"), ("default-priority", "8")]);
    for _ in 0..150 {
        rig.put("q", "new");
    }
    pass(&mut rig, STEPS, &mut |_| {});
    assert!(rig.alarm("queue-failing").is_some());
}

#[test]
fn a_restart_before_the_alarm_does_not_hide_a_retry_below_the_trigger_depth() {
    for has_failed in [true, false] {
        let attributes = [DEPTH, ("trigger-depth", "1")];
        let mut rig = served(&attributes);
        if has_failed {
            rig.put("q", "m");
            fail_all(&mut rig, retry);
        }
        rig.define("q", &[("trigger-depth", "3")]);
        rig.put("q", "new");
        pass(&mut rig, 4, &mut |_| {});
        assert!(rig.alarm("queue-failing").is_none());
        let mut rig = rig.reopen(ManagerConfig::default(), Vec::new());
        rig.plugin("q", &[], &[("q", &attributes)]);
        pass(&mut rig, STEPS, &mut |_| {});
        assert_eq!(rig.alarm("queue-failing").is_some(), has_failed);
    }
}

#[test]
fn a_dead_letter_that_waits_for_the_trigger_depth_is_not_a_retry() {
    let mut rig = Rig::new();
    rig.plugin("failed", &[], &[("failed", &[DEPTH])]);
    rig.plugin("q", &[], &[("q", &[("backout-queue", "failed")])]);
    rig.put("q", "m");
    fail_all(&mut rig, super::reject);
    let mut rig = rig.reopen(ManagerConfig::default(), Vec::new());
    rig.plugin("failed", &[], &[("failed", &[DEPTH])]);
    pass(&mut rig, STEPS, &mut |_| {});
    assert!(!rig.queue("failed").alarms.contains(&"queue-failing"));
}

/// Fails the only message on `queue` once, and leaves it below the trigger depth.
fn strand(rig: &mut Rig, queue: &str) {
    rig.settle();
    fail_all(rig, retry);
    rig.define(queue, &[DEPTH, ("trigger-depth", "3")]);
    let message = rig.browse(queue).remove(0).message;
    let record = message.dead_letter.expect("a record");
    assert_eq!((message.attempts.backout_count, record.attempts), (1, 1));
    pass(rig, STEPS, &mut |_| {});
}

#[test]
fn an_imported_dead_letter_that_fails_as_often_as_before_raises_an_alarm() {
    let mut rig = served(&[]);
    rig.put("q", "m");
    fail_all(&mut rig, super::reject);
    let message = rig.browse("oncue.dead-letter").remove(0).message;
    let letter = ExportedLetter {
        id: "1".repeat(24).parse().expect("an id"),
        body: "imported".into(),
        options: PutOptions::default(),
        put_time: None,
        expires: None,
        hop_count: 0,
        record: (*message.dead_letter.expect("a record")).clone(),
    };
    let (handle, queue, all) = (rig.handle.clone(), name("q"), VisibleQueues::default());
    let letters = handle.dead_letters();
    let import = letters.import(&queue, vec![letter], "", None, &all);
    assert_eq!(rig.ask(import).expect("an import").imported, 1);
    rig.settle();
    fail_all(&mut rig, retry);
    rig.define("q", &[DEPTH, ("trigger-depth", "3")]);
    pass(&mut rig, STEPS, &mut |_| {});
    assert!(rig.queue("q").alarms.contains(&"queue-failing"));
}

#[test]
fn a_dead_letter_that_fails_again_after_a_redrive_to_a_backout_queue_raises_an_alarm() {
    let mut rig = Rig::new();
    rig.plugin("failed", &[], &[("failed", &[])]);
    rig.plugin("q", &[], &[("q", &[("backout-queue", "failed")])]);
    rig.put("q", "m");
    fail_all(&mut rig, super::reject);
    assert_eq!(rig.depth("oncue.dead-letter"), 1);
    let (handle, holder) = (rig.handle.clone(), name("oncue.dead-letter"));
    let filter = DeadLetterFilter::default();
    rig.ask(handle.dead_letters().redrive(&holder, &filter))
        .unwrap();
    strand(&mut rig, "failed");
    assert!(rig.queue("failed").alarms.contains(&"queue-failing"));
}
