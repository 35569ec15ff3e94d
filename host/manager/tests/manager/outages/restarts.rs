//! A host that restarts too often for the other alarms to be raised.

use oncue_manager::ManagerConfig;

use super::{STEPS, pass};
use crate::rig::Rig;

fn stalled() -> Rig {
    let mut rig = Rig::new();
    rig.define("q", &[("process", "missing")]);
    rig.put("q", "m");
    rig
}

/// Restarts the host `times` times, and lets it run for `steps` after each restart.
fn restart(mut rig: Rig, times: usize, steps: usize) -> Rig {
    for _ in 0..times {
        rig = rig.reopen(ManagerConfig::default(), Vec::new());
        pass(&mut rig, steps, &mut |_| {});
    }
    rig
}

#[test]
fn a_restart_loop_raises_an_alarm_until_the_host_stays_up() {
    let mut rig = restart(stalled(), 14, 4);
    assert!(rig.alarm("restart-loop").is_none());
    let mut rig = restart(rig, 3, 4);
    let since = rig.alarm("restart-loop").expect("an alarm").since;
    let mut rig = restart(rig, 1, 0);
    assert_eq!(rig.alarm("restart-loop").map(|it| it.since), Some(since));
    pass(&mut rig, STEPS, &mut |_| {});
    assert!(rig.alarm("restart-loop").is_some());
    pass(&mut rig, 4, &mut |_| {});
    assert!(rig.alarm("restart-loop").is_none());
    assert!(restart(rig, 1, 4).alarm("restart-loop").is_none());
}

#[test]
fn few_brief_or_idle_restarts_raise_no_alarm() {
    assert!(restart(stalled(), 4, 40).alarm("restart-loop").is_none());
    let quick = restart(stalled(), 10, 1);
    assert!(restart(quick, 1, 65).alarm("restart-loop").is_none());
    assert!(restart(Rig::new(), 20, 4).alarm("restart-loop").is_none());
}

#[test]
fn a_long_downtime_ends_a_series_of_restarts() {
    let rig = restart(stalled(), 10, 4);
    rig.clock.advance(3_600_000);
    assert!(restart(rig, 1, 4).alarm("restart-loop").is_none());
}

#[test]
fn a_queue_lists_a_restart_loop_even_before_the_first_sweep() {
    let mut rig = restart(stalled(), 17, 4);
    assert!(rig.queue("q").alarms.contains(&"restart-loop"));
    let mut rig = restart(rig, 1, 0);
    assert!(rig.queue("q").alarms.contains(&"restart-loop"));
}
