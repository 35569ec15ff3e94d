//! Outages in which a schedule puts no messages, or no handler processes them.

use super::{active, check_outage, pass, served};
use crate::rig::Rig;
use crate::values::name;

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
