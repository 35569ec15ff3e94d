//! The warning about entries of a manifest that an operator's table hides.

use crate::logged::logged;
use crate::rig::Rig;

const WARNING: &str = "ignores the manifest's values";

#[test]
fn a_reload_names_the_entries_that_an_override_hides() {
    let lines = logged(WARNING, || {
        let mut rig = Rig::new();
        rig.plugin("q", &[("config", "account=old,mode=dry")], &[("q", &[])]);
        rig.process("q", &[("config", "account=old,extra=1,mode=dry")]);
        rig.plugin("q", &[("config", "account=old")], &[("q", &[])]);
        rig.plugin("q", &[("config", "account=new,mode=dry")], &[("q", &[])]);
    });
    assert_eq!(lines.len(), 1, "{lines:?}");
    assert!(lines[0].contains("for account in config,"), "{lines:?}");
}

#[test]
fn a_queue_names_the_parts_of_a_schedule_that_an_override_hides() {
    let mut rig = Rig::new();
    rig.plugin("q", &[], &[("q", &[("schedule", "@daily Asia/Tokyo")])]);
    rig.define("q", &[("schedule", "@daily")]);
    let warnings = rig.queue("q").warnings;
    let is_named = |it: &String| it.contains("for zone in schedule,");
    assert!(warnings.iter().any(is_named), "{warnings:?}");
}
