//! Alarms that are asked for right after a restart, before the first sweep.

use oncue_manager::ManagerConfig;

use super::{STEPS, pass};
use crate::rig::Rig;

fn restarted_with_an_alarm() -> Rig {
    let mut rig = Rig::new();
    rig.define("q", &[("process", "missing")]);
    rig.put("q", "m");
    pass(&mut rig, STEPS, &mut |_| {});
    assert!(rig.alarm("held-by-error").is_some());
    let mut rig = rig.reopen(ManagerConfig::default(), Vec::new());
    rig.advance(1);
    rig
}

#[test]
fn a_saved_alarm_that_still_applies_is_listed_at_once() {
    assert!(restarted_with_an_alarm().alarm("held-by-error").is_some());
    let view = restarted_with_an_alarm().queue("q");
    assert!(view.alarms.contains(&"held-by-error"));
}
