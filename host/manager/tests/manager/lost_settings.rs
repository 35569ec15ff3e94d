//! The warning about attributes that a plugin's manifest no longer sets.

use oncue_manager::ManagerConfig;

use crate::logged::logged;
use crate::rig::Rig;
use crate::values::Pairs;

const WARNING: &str = "manifest no longer sets";
const SAFEGUARDS: Pairs<'static> = &[("target.breaker", "on"), ("target.rate", "5/s")];

#[test]
fn safeguards_that_are_lost_with_a_manifest_are_named_once() {
    for restarts in [false, true] {
        let lines = logged(WARNING, || {
            let mut rig = Rig::new();
            rig.plugin("q", &[("deadline", "2s")], &[("q", SAFEGUARDS)]);
            if restarts {
                rig = rig.reopen(ManagerConfig::default(), Vec::new());
            }
            for _ in 0..2 {
                rig.plugin("q", &[], &[("q", &[])]);
            }
        });
        assert_eq!(lines.len(), 2, "{lines:?}");
        assert!(lines[0].contains("for deadline,"), "{lines:?}");
        let both = "for target.rate, target.breaker,";
        assert!(lines[1].contains(both), "{lines:?}");
    }
}

#[test]
fn an_attribute_that_is_still_set_or_had_its_default_gets_no_warning() {
    let lines = logged(WARNING, || {
        let mut rig = Rig::new();
        rig.plugin("q", &[("deadline", "30s")], &[("q", SAFEGUARDS)]);
        rig.define("q", &[("target.breaker", "on")]);
        rig.plugin("q", &[], &[("q", &[("target.rate", "9/s")])]);
    });
    assert_eq!(lines, [""; 0]);
}
