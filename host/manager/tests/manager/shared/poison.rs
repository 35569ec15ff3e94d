//! A message that ends its host is found out, whichever host comes next.

use oncue_manager::contract::task::TaskId;
use oncue_manager::queues::in_flight::InFlight;
use oncue_manager::scheduler::inheritance;
use oncue_store::Store as _;

use super::{Host, Owner, World};

fn poisoned() -> (World, Owner) {
    let world = World::new();
    let mut a = world.own("a", 0);
    a.rig.define("echo", &[("backout-threshold", "2")]);
    a.rig.put("echo", "poison");
    (world, a)
}

/// The owner takes the message, and dies after so many beats.
fn die(world: &World, mut owner: Owner, beats: u64) -> TaskId {
    owner.rig.trigger_plugin("echo", &[], &[("echo", &[])]);
    let task = std::mem::ManuallyDrop::new(owner.rig.next_task());
    owner.rig.got(&task);
    world.pass(beats, &mut owner, || ());
    owner.kill();
    task.spec().id
}

fn restart(world: &World, name: &str) -> Host {
    let host = world.join(name, 0);
    inheritance::publish(&host.member, InFlight::peek(&world.file(name)));
    host.member.refresh().unwrap();
    host
}

#[test]
fn the_beat_tells_each_new_host_what_was_in_hand_and_task_ids_stay_unique() {
    let (world, mut owner) = poisoned();
    let mut tasks = Vec::new();
    for (next, attempts) in [("b", (0, 0)), ("c", (0, 1)), ("d", (1, 2))] {
        assert_eq!(owner.rig.attempts("echo"), attempts);
        tasks.push(die(&world, owner, 1));
        owner = world.own(next, 0);
    }
    assert_eq!(owner.rig.bodies("oncue.dead-letter"), ["poison"]);
    assert!(tasks.is_sorted_by(|a, b| a < b), "{tasks:?}");
}

#[test]
fn a_death_between_two_beats_is_told_by_the_restarted_host_for_ten_minutes() {
    let (world, a) = poisoned();
    die(&world, a, 0);
    let a = restart(&world, "a");
    assert_eq!(world.own("b", 0).rig.attempts("echo"), (0, 1));
    world.freeze(600_000);
    let notes = a.member.report().notes;
    assert_eq!(Vec::from_iter(notes.keys()), ["amqp"]);
}

#[test]
fn a_crash_that_beat_roster_and_file_all_tell_counts_once() {
    let (world, a) = poisoned();
    die(&world, a, 1);
    let a = restart(&world, "a");
    world.own("b", 0).kill();
    assert_eq!(world.promote(a, || ()).rig.attempts("echo"), (0, 1));
}

#[test]
fn the_file_is_stale_once_another_owner_has_ended_in_order() {
    let (world, a) = poisoned();
    die(&world, a, 0);
    world.own("b", 0).store.close();
    assert_eq!(world.own("a", 0).rig.attempts("echo"), (0, 0));
}

#[test]
fn an_owner_that_loses_the_lease_alive_makes_no_suspects() {
    let (world, a) = poisoned();
    let member = a.member.clone();
    die(&world, a, 1);
    let b = world.promote(world.join("b", 0), || drop(member.refresh()));
    assert_eq!(b.rig.attempts("echo"), (0, 0));
}
