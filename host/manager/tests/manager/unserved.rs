//! A trigger or a schedule that no process serves is reported before the first message.

use oncue_manager::contract::plugin::PluginState;

use crate::rig::Rig;
use crate::values::{Pairs, update};

const NIGHTLY: (&str, &str) = ("schedule", "0 2 * * *");

/// Whether there is a warning, a failing line in `explain`, and an alarm.
fn reported(rig: &mut Rig) -> [bool; 3] {
    rig.advance(1_000);
    let mut lines = rig.explain("q").conditions.into_iter();
    [
        !rig.queue("q").warnings.is_empty(),
        lines.any(|line| line.name == "process-serves" && !line.holds),
        rig.alarm("schedule-unserved").is_some(),
    ]
}

#[test]
fn a_queue_that_nothing_serves_is_reported_while_it_is_empty() {
    let cases: [(Pairs<'_>, _); 5] = [
        (&[NIGHTLY], [true; 3]),
        (&[("trigger", "every")], [true, true, false]),
        (&[("process", "misspelt")], [true, true, false]),
        (&[], [false, true, false]),
        (&[NIGHTLY, ("trigger", "none")], [false; 3]),
    ];
    for (attributes, wanted) in cases {
        let mut rig = Rig::new();
        rig.define("q", attributes);
        assert_eq!(reported(&mut rig), wanted, "{attributes:?}");
    }
}

#[test]
fn the_alarm_of_a_schedule_follows_its_plugin_and_ends_with_the_schedule() {
    let mut rig = Rig::new();
    rig.update(update(
        "q",
        PluginState::Compiling,
        &[],
        &[("q", &[NIGHTLY])],
    ))
    .unwrap();
    assert_eq!(reported(&mut rig), [false, true, false]);
    for _ in 0..2 {
        rig.plugin("q", &[], &[("q", &[NIGHTLY])]);
        assert_eq!(reported(&mut rig), [false; 3]);
        rig.update(update("q", PluginState::Removed, &[], &[]))
            .unwrap();
        assert_eq!(reported(&mut rig), [true; 3]);
    }
    rig.define("q", &[("schedule", "")]);
    assert_eq!(reported(&mut rig), [true, true, false]);
}
