//! Outages in which a schedule puts no messages, or no handler processes them.

use oncue_core::declared::ArgumentValue::{Integer, Text};
use oncue_core::definition::QueuePatch;
use oncue_manager::ManagerConfig;

use super::{STEPS, active, check_outage, pass, served};
use crate::rig::Rig;
use crate::values::{name, queue_patch};

const EVERY_MINUTE: (&str, &str) = ("schedule", "* * * * *");

#[test]
fn a_schedule_whose_puts_are_refused_raises_an_alarm() {
    for (attribute, broken, fixed) in [("put", "disabled", "enabled"), ("max-depth", "1", "100")] {
        let mut rig = Rig::new();
        rig.define(
            "q",
            &[EVERY_MINUTE, ("trigger", "none"), (attribute, broken)],
        );
        let fix = |rig: &mut Rig| rig.define("q", &[(attribute, fixed)]);
        check_outage(&mut rig, ("schedule-refused", "q"), |_| {}, fix);
        assert!(rig.depth("q") > 5);
    }
}

#[test]
fn a_schedule_that_a_pause_stops_raises_an_alarm() {
    for is_host in [false, true] {
        // The first missed run and the default limit together would outlast the steps.
        let mut rig = served(&[EVERY_MINUTE, ("alarm-oldest", "1m")]);
        let pause = |rig: &mut Rig, paused: bool| {
            let handle = rig.handle.clone();
            if is_host {
                rig.ask(handle.pause_host(paused)).expect("accepted");
            } else {
                let queues = handle.queues();
                rig.ask(queues.pause(name("q"), paused)).expect("accepted");
            }
        };
        pause(&mut rig, true);
        let fix = |rig: &mut Rig| pause(rig, false);
        check_outage(&mut rig, ("schedule-stopped", "q"), |_| {}, fix);
    }
}

#[test]
fn deleting_the_scheduled_queue_of_a_manifest_raises_an_alarm() {
    let mut rig = served(&[EVERY_MINUTE]);
    let handle = rig.handle.clone();
    rig.ask(handle.queues().delete(name("q"), true))
        .expect("deleted");
    pass(&mut rig, 2, &mut |_| {});
    let alarm = rig.alarm("schedule-stopped").expect("an alarm");
    assert!(alarm.detail.contains("was deleted"), "{}", alarm.detail);
    rig.define("q", &[]);
    pass(&mut rig, 2, &mut |_| {});
    assert_eq!(active(&rig, "schedule-stopped"), 0);
    assert!(rig.queue("q").next_scheduled.is_some());
}

#[test]
fn a_schedule_that_nothing_serves_raises_an_alarm() {
    let mut rig = Rig::new();
    rig.define("q", &[EVERY_MINUTE]);
    let fix = |rig: &mut Rig| rig.plugin("q", &[], &[("q", &[])]);
    check_outage(&mut rig, ("schedule-unserved", "q"), |_| {}, fix);
}

#[test]
fn a_stuck_run_that_makes_the_schedule_skip_raises_an_alarm() {
    let stuck = || {
        let mut rig = Rig::new();
        // The first skipped run and the default limit together would outlast the steps.
        rig.define("q", &[("trigger", "none"), ("alarm-oldest", "1m")]);
        let table = serde_json::json!({"schedule": {"cron": "* * * * *", "overlap": "skip"}});
        let (handle, patch) = (
            rig.handle.clone(),
            serde_json::from_value::<QueuePatch>(table).unwrap(),
        );
        rig.ask(handle.queues().alter(name("q"), patch)).unwrap();
        rig
    };
    let fix = |rig: &mut Rig| {
        rig.plugin("q", &[], &[("q", &[])]);
        let (handle, patch) = (rig.handle.clone(), queue_patch(&[("trigger", "first")]));
        rig.ask(handle.queues().alter(name("q"), patch)).unwrap();
    };
    check_outage(&mut stuck(), ("schedule-stopped", "q"), |_| {}, fix);

    let mut rig = stuck();
    pass(&mut rig, STEPS, &mut |_| {});
    let since = rig.alarm("schedule-stopped").expect("an alarm").since;
    let detail = rig.alarm("schedule-stopped").expect("an alarm").detail;
    let mut rig = rig.reopen(ManagerConfig::default(), Vec::new());
    pass(&mut rig, 1, &mut |_| {});
    assert_eq!(rig.alarm("schedule-stopped").expect("kept").since, since);
    // The alarm still names the first skipped run after further runs are skipped.
    pass(&mut rig, STEPS, &mut |_| {});
    assert_eq!(rig.alarm("schedule-stopped").expect("kept").detail, detail);
}

#[test]
fn a_change_of_times_keeps_an_overdue_run_and_adds_none() {
    let edits: [&[&str]; 3] = [
        &["0 0-23 * * *"],
        &["30 * * * *"],
        &["0 0 1 6 *", "0 * * * *"],
    ];
    let cases = [(0, false), (1, false), (1, true)];
    for (edits, (hours, restarts)) in edits
        .into_iter()
        .flat_map(|it| cases.map(|case| (it, case)))
    {
        let mut rig = Rig::new();
        rig.define("q", &[("schedule", "0 * * * *"), ("trigger", "none")]);
        let handle = rig.handle.clone();
        rig.ask(handle.queues().pause(name("q"), true)).unwrap();
        (0..hours * 60).for_each(|_| rig.advance(60_000));
        for cron in edits {
            rig.define("q", &[("schedule", cron)]);
        }
        if restarts {
            rig = rig.reopen(ManagerConfig::default(), Vec::new());
        }
        let handle = rig.handle.clone();
        rig.ask(handle.queues().pause(name("q"), false)).unwrap();
        (0..3).for_each(|_| rig.advance(1_000));
        assert_eq!(rig.depth("q"), hours, "{edits:?} {hours} {restarts}");
        for run in rig.browse("q") {
            let mut values = run.message.header.properties.iter().map(|it| &it.1);
            assert!(values.any(|it| it.contains("T01:00:00")), "{edits:?}");
        }
    }
}

#[test]
fn an_overdue_run_is_shown_until_it_is_put() {
    let mut rig = Rig::new();
    rig.define("q", &[("schedule", "0 * * * *"), ("trigger", "none")]);
    let handle = rig.handle.clone();
    for (is_paused, is_shown) in [(true, true), (false, false)] {
        rig.ask(handle.queues().pause(name("q"), is_paused))
            .unwrap();
        (0..61).for_each(|_| rig.advance(60_000));
        let warnings = rig.ask(handle.queues().get(name("q"))).unwrap().warnings;
        let is_overdue = |it: &String| it.ends_with("01:00:00 UTC is overdue");
        assert_eq!(warnings.iter().any(is_overdue), is_shown, "{warnings:?}");
    }
}

#[test]
fn a_change_of_times_keeps_a_run_that_is_refused_meanwhile() {
    let (mut rig, store) = Rig::faulty();
    rig.define(
        "q",
        &[
            ("schedule", "0 * * * *"),
            ("trigger", "none"),
            ("max-depth", "1"),
        ],
    );
    rig.put("q", "fills the queue");
    store.stall();
    let due = rig.queue("q").next_scheduled.expect("a run");
    rig.advance(due.since(rig.handle.now()));
    let (handle, yearly) = (
        rig.handle.clone(),
        queue_patch(&[("schedule", "0 0 1 6 *")]),
    );
    let mut alter = Box::pin(handle.queues().alter(name("q"), yearly));
    assert!(rig.poll(&mut alter).is_none());
    rig.settle();
    store.resume();
    rig.ask(alter).unwrap();
    let mut rig = rig.reopen(ManagerConfig::default(), Vec::new());
    rig.define("q", &[("max-depth", "2")]);
    (0..3).for_each(|_| rig.advance(1_000));
    assert_eq!(rig.depth("q"), 2);
}

/// Gives "q" an hourly schedule that skips late runs, and waits until its first run is skipped.
fn skip_a_refused_run(rig: &mut Rig) {
    let schedule = serde_json::json!({"cron": "0 * * * *", "missed": "skip", "body": "tick"});
    let patch =
        serde_json::from_value::<QueuePatch>(serde_json::json!({ "schedule": schedule })).unwrap();
    let handle = rig.handle.clone();
    rig.ask(handle.queues().alter(name("q"), patch)).unwrap();
    let due = rig.queue("q").next_scheduled.expect("a run");
    rig.advance(due.since(rig.handle.now()));
    assert!(rig.alarm("schedule-refused").is_some());
    pass(rig, STEPS, &mut |_| {});
}

#[test]
fn the_alarm_of_a_skipped_run_outlasts_a_restart_until_a_run_succeeds() {
    let mut rig = Rig::new();
    rig.define("q", &[("trigger", "none"), ("put", "disabled")]);
    skip_a_refused_run(&mut rig);
    let since = rig.alarm("schedule-refused").expect("an alarm").since;
    let mut rig = rig.reopen(ManagerConfig::default(), Vec::new());
    pass(&mut rig, STEPS, &mut |_| {});
    assert_eq!(rig.alarm("schedule-refused").expect("kept").since, since);
    rig.define("q", &[("put", "enabled")]);
    let due = rig.queue("q").next_scheduled.expect("a run");
    rig.advance(due.since(rig.handle.now()));
    assert_eq!(rig.depth("q"), 1);
    assert!(rig.alarm("schedule-refused").is_none());
}

#[test]
fn skipping_a_run_that_a_byte_limit_refused_keeps_the_alarm() {
    let mut rig = Rig::new();
    let limit = [
        ("x-max-length-bytes", Integer(5)),
        ("x-overflow", Text("reject-publish")),
    ];
    crate::declared::declare(&mut rig, "q", &limit);
    rig.put("q", "12345");
    skip_a_refused_run(&mut rig);
    assert!(rig.alarm("schedule-refused").is_some());
}
