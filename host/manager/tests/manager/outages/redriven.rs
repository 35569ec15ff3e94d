//! Dead letters that expire after a redrive.

use oncue_manager::ManagerConfig;
use oncue_manager::api::DeadLetterFilter;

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
    for mut rig in [redriven(), restarted, crashed] {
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
