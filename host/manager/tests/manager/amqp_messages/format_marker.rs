//! The marker that keeps older versions from opening a store that uses AMQP.

use oncue_store::{CommitError, Store};

use super::published;
use crate::rig::Rig;

#[test]
fn only_a_store_that_uses_amqp_gets_the_row_that_older_versions_refuse() {
    let is_marked_after = |act: &dyn Fn(&mut Rig)| {
        let mut rig = Rig::new();
        rig.define("q", &[]);
        act(&mut rig);
        let records = rig.memory.restarted(true).recovered().records;
        records.iter().any(|(_, name, _)| name == "oncue/amqp")
    };
    assert!(!is_marked_after(&|rig| drop(rig.put("q", "m"))));
    assert!(is_marked_after(&|rig| drop(rig.put_with(
        "q",
        "m",
        published(None)
    ))));
    assert!(is_marked_after(&|rig| rig.define("a~40b", &[])));
}

#[test]
fn the_row_that_older_versions_refuse_is_stored_even_if_its_own_commit_fails() {
    let acts: [fn(&mut Rig); 2] = [
        |rig| drop(rig.put_with("q", "m", published(None))),
        |rig| rig.define("a~40b", &[]),
    ];
    for act in acts {
        let (mut rig, store) = Rig::faulty();
        rig.define("q", &[("trigger", "none")]);
        store.refuse_commit(CommitError::Full);
        act(&mut rig);
        let records = rig.memory.restarted(true).recovered().records;
        assert!(records.iter().any(|(_, name, _)| name == "oncue/amqp"));
    }
}
