//! A handler's database transaction that is open while the store moves to another host.

use std::sync::Arc;

use oncue_core::definition::DatabasePatch;
use oncue_manager::contract::database::simulated::CommitFault;
use oncue_manager::contract::port::PortError;
use oncue_manager::tasks::TaskSession;

use super::{Owner, World};
use crate::databases::{GRANTS, ledger, query};
use crate::values::{at_once, owned, plain};

/// Returns an owner, and its task that has booked the payment `a` but has not committed.
fn booking(world: &World) -> (Owner, Arc<TaskSession>) {
    let mut owner = world.own("first", 0);
    let (rig, url) = (&mut owner.rig, ("url", "postgres://simulated.invalid/db"));
    let patch = DatabasePatch::parse_flags(&owned(&[url, ("processes", "*")])).unwrap();
    let handle = rig.handle.clone();
    rig.ask(handle.databases().define(ledger(), patch)).unwrap();
    rig.define("out", &[]);
    rig.trigger_plugin("teller", GRANTS, &[("in", &[])]);
    rig.put("in", "a");
    let task = rig.next_task();
    rig.got(&task);
    at_once(query(&task, "insert a")).unwrap().unwrap();
    task.put(plain("out", "a")).unwrap();
    (owner, task)
}

fn in_doubt(owner: &Owner) -> u64 {
    owner.rig.handle.databases().counts(&ledger()).in_doubt
}

#[test]
fn a_deposed_owner_rolls_back_and_its_successor_waits_for_that() {
    let world = World::new();
    let (_first, task) = booking(&world);
    let mut second = world.own("second", 0);
    assert_eq!(in_doubt(&second), 1);
    let refused = at_once(task.commit());
    assert!(
        matches!(refused, Err(PortError::Cancelled(_))),
        "{refused:?}"
    );
    second.rig.settle();
    assert_eq!((in_doubt(&second), world.ledger.table().len()), (0, 0));
    assert_eq!((second.rig.depth("in"), second.rig.depth("out")), (1, 0));
}

#[test]
fn the_successor_applies_a_commit_that_arrives_after_the_failover() {
    let world = World::new();
    let (first, task) = booking(&world);
    world.ledger.fail_commit(CommitFault::Late);
    assert!(at_once(task.commit()).is_err());
    std::mem::forget(task);
    first.kill();
    let mut second = world.own("second", 0);
    assert_eq!((in_doubt(&second), world.ledger.deliver_late()), (1, 1));
    second.rig.settle();
    assert_eq!(world.ledger.table(), ["a"]);
    assert_eq!(second.rig.bodies("out"), ["a"]);
    assert_eq!((in_doubt(&second), second.rig.depth("in")), (0, 0));
}
