//! An alarm for every outage: it is raised once, stays raised, reaches the alarm queue and the view
//! that `oncue check` reads, and clears. Alarm settings have their defaults. The outages of
//! channels and moves are in `homes::outages`.

mod consumers;
mod dead_letters;
mod declared;
mod expiry;
mod handlers;
mod host;
mod redriven;
mod rejections;
mod restarts;
mod saved_alarms;
mod schedules;
mod untriggered;

use oncue_core::outcome::{CallEnd, Failure};

use crate::alarm_queues::{RECEIVES, told};
use crate::rig::Rig;
use crate::values::Pairs;

/// The time between two steps of an outage.
const STEP: u64 = 5_000;

/// Steps that are longer together than the default `alarm-oldest`.
const STEPS: usize = 70;

/// Returns a manager whose queue "q" has a handler.
fn served(attributes: Pairs<'_>) -> Rig {
    let mut rig = Rig::new();
    rig.plugin("q", &[], &[("q", attributes)]);
    rig
}

/// The manager whose alarms are checked, with whatever must run beside it.
pub(crate) trait Scene {
    fn rig(&mut self) -> &mut Rig;
    fn pass_time(&mut self, millis: u64);
}

impl Scene for Rig {
    fn rig(&mut self) -> &mut Rig {
        self
    }

    fn pass_time(&mut self, millis: u64) {
        self.advance(millis);
    }
}

fn pass<S: Scene>(scene: &mut S, steps: usize, step: &mut impl FnMut(&mut S)) {
    for _ in 0..steps {
        step(scene);
        scene.pass_time(STEP);
    }
}

fn active(rig: &Rig, alarm: &str) -> u64 {
    let mut counts = rig.handle.alarms().counts().into_iter();
    let count = counts.find(|count| count.alarm.as_str() == alarm);
    count.unwrap().active
}

/// Checks the life of an alarm about `subject`, which is empty for the host. `step` keeps the
/// outage going, and `fix` ends it.
#[track_caller]
pub(crate) fn check_outage<S: Scene>(
    scene: &mut S,
    (alarm, subject): (&str, &str),
    mut step: impl FnMut(&mut S),
    fix: impl FnOnce(&mut S),
) {
    let notices = |rig: &Rig| {
        let ending = format!(" {alarm} {subject}");
        let lines = told(rig).into_iter();
        let state = |line: String| Some(line.strip_suffix(ending.trim_end())?.to_owned());
        lines.filter_map(state).collect::<Vec<_>>()
    };
    scene.rig().define("mail", RECEIVES);
    for _ in 0..2 {
        pass(scene, STEPS, &mut step);
        let rig = scene.rig();
        assert_eq!(notices(rig), ["raised"], "{:?}", told(rig));
        assert_eq!(active(rig, alarm), 1);
        if let Some(queue) = rig.alarm(alarm).unwrap().queue {
            assert!(rig.queue(queue.as_str()).alarms.contains(&alarm));
        }
    }
    fix(scene);
    pass(scene, STEPS, &mut |scene| drop(scene.rig().run_all()));
    let rig = scene.rig();
    assert_eq!(notices(rig), ["raised", "cleared"], "{:?}", told(rig));
    assert_eq!(active(rig, alarm), 0);
}

fn fail_all(rig: &mut Rig, end: fn() -> CallEnd) {
    while rig.waiting() > 0 {
        rig.run(|_| end());
    }
}

pub(crate) fn reject() -> CallEnd {
    CallEnd::Failed(Failure::Reject("no".to_owned()))
}
