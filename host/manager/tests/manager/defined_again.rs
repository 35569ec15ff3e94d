//! A queue or a process that is deleted and defined again while its plugin stays.

use oncue_manager::contract::definition_set::DefinitionSet;

use crate::rig::Rig;
use crate::values::{name, process_name, process_patch, queue_patch};

/// The plugin `billing` is loaded; its queue and its process are deleted.
fn deleted() -> Rig {
    let mut rig = Rig::new();
    rig.plugin(
        "billing",
        &[("batch", "7")],
        &[("bills", &[("max-depth", "40")])],
    );
    let handle = rig.handle.clone();
    rig.ask(handle.queues().delete(name("bills"), false))
        .unwrap();
    rig.ask(handle.processes().delete(process_name("billing")))
        .unwrap();
    rig
}

fn check_both_layers_hold(rig: &mut Rig) {
    let queue = rig.queue("bills").attributes;
    assert_eq!((queue.max_depth, queue.hop_limit), (40, 3));
    let handle = rig.handle.clone();
    let process = rig
        .ask(handle.processes().get(process_name("billing")))
        .unwrap();
    assert_eq!(process.attributes.batch, 7);
    rig.put("bills", "one");
    assert_eq!(rig.run_all(), ["one"]);
}

#[test]
fn what_is_defined_again_gets_what_its_manifest_says() {
    let mut rig = deleted();
    rig.process("billing", &[]);
    rig.define("bills", &[("hop-limit", "3")]);
    check_both_layers_hold(&mut rig);
}

#[test]
fn what_is_applied_again_gets_what_its_manifest_says() {
    let mut rig = deleted();
    let set = DefinitionSet {
        processes: vec![(process_name("billing"), process_patch(&[]))],
        queues: vec![(name("bills"), queue_patch(&[("hop-limit", "3")]))],
        ..DefinitionSet::default()
    };
    let handle = rig.handle.clone();
    let changes = rig.ask(handle.look_at_definitions(set.clone())).unwrap();
    rig.ask(handle.apply_definitions(set, changes)).unwrap();
    check_both_layers_hold(&mut rig);
}
