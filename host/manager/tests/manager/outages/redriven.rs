//! Dead letters that expire after a redrive.

use oncue_core::outcome::CallEnd;
use oncue_manager::ManagerConfig;
use oncue_manager::api::DeadLetterFilter;
use oncue_manager::contract::port::Got;

use super::{STEP, fail_all, pass, reject, served};
use crate::rig::Rig;
use crate::values::name;

/// Returns a manager with a redriven message on the paused queue "q", whose messages expire.
fn redriven() -> Rig {
    let mut rig = just_redriven();
    rig.advance(STEP);
    assert_eq!(rig.depth("q"), 1);
    assert!(rig.alarm("messages-dropped").is_none());
    rig
}

/// Like [`redriven`], but before the next checkpoint.
fn just_redriven() -> Rig {
    let mut rig = served(&[("default-expiry", "20s")]);
    rig.put("q", "m");
    fail_all(&mut rig, reject);
    let (handle, holder) = (rig.handle.clone(), name("oncue.dead-letter"));
    rig.ask(handle.queues().pause(name("q"), true)).unwrap();
    let filter = DeadLetterFilter::default();
    rig.ask(handle.dead_letters().redrive(&holder, &filter))
        .unwrap();
    rig
}

#[test]
fn a_redriven_message_that_expires_raises_an_alarm_even_after_a_restart() {
    let restarted = redriven().reopen(ManagerConfig::default(), Vec::new());
    let crashed = just_redriven().reopen(ManagerConfig::default(), Vec::new());
    let stopped = just_redriven();
    stopped.clock.advance(7_200_000);
    let stopped = stopped.reopen(ManagerConfig::default(), Vec::new());
    for mut rig in [redriven(), restarted, crashed, stopped] {
        pass(&mut rig, 6, &mut |_| {});
        assert_eq!(rig.depth("q"), 0);
        let alarm = rig.alarm("messages-dropped").expect("an alarm");
        assert_eq!(alarm.queue, Some(name("q")));
    }
}

#[test]
fn a_later_message_that_expires_is_not_reported_as_redriven() {
    let mut rig = redriven();
    let handle = rig.handle.clone();
    rig.ask(handle.messages().clear(&name("q"))).unwrap();
    rig.put("q", "later");
    pass(&mut rig, 6, &mut |_| {});
    assert_eq!(rig.depth("q"), 0);
    assert!(rig.alarm("messages-dropped").is_none());
}

#[test]
fn the_forwarded_copy_of_a_dead_letter_raises_an_alarm_when_it_expires() {
    let mut rig = served(&[("default-expiry", "20s"), ("backout-queue", "failed")]);
    rig.define("parked", &[("trigger", "none")]);
    rig.define("failed", &[]);
    rig.put("q", "m");
    fail_all(&mut rig, reject);
    rig.trigger_plugin("p", &[("grants.put", "parked")], &[("failed", &[])]);
    assert_forwarded_copy_is_reported(rig, "failed");
}

#[test]
fn the_forwarded_copy_of_a_redriven_message_raises_an_alarm_when_it_expires() {
    let mut rig = just_redriven();
    rig.define("parked", &[("trigger", "none")]);
    let handle = rig.handle.clone();
    let queues = [("q", &[("default-expiry", "20s")][..])];
    rig.trigger_plugin("q", &[("grants.put", "parked")], &queues);
    rig.ask(handle.queues().pause(name("q"), false)).unwrap();
    assert_forwarded_copy_is_reported(rig, "q");
}

/// Lets a handler forward the message on `queue` to "parked", where the copy expires.
fn assert_forwarded_copy_is_reported(mut rig: Rig, queue: &str) {
    let task = rig.task_of(queue);
    let Got::Message(input) = rig.get(&task) else {
        panic!("a message is there");
    };
    task.forward(&input, &name("parked")).unwrap();
    rig.end(&task, CallEnd::Ok);
    let mut rig = rig.reopen(ManagerConfig::default(), Vec::new());
    pass(&mut rig, 6, &mut |_| {});
    let alarm = rig.alarm("messages-dropped").expect("an alarm");
    assert_eq!(alarm.queue, Some(name("parked")));
}
