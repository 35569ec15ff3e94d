//! All owners go by the database's clock.

use oncue_manager::api::GetRequest;
use oncue_manager::contract::port::PutOptions;
use oncue_manager::scheduler::schedules::MISSED_PROPERTY;

use super::{HOUR, START, World};
use crate::trigger_types::outside_get;

#[test]
fn lengths_of_time_hold_over_hosts_whose_clocks_are_an_hour_off() {
    for ahead in [HOUR, -HOUR] {
        let world = World::new();
        let mut a = world.own("a", -ahead);
        a.rig
            .define("q", &[("trigger", "none"), ("idempotency-window", "1m")]);
        let (minute, usual) = (Some(60_000), PutOptions::default);
        let keyed = PutOptions {
            idempotency_key: Some("k".to_owned()),
            ..usual()
        };
        let first = a.rig.put_with("q", "leased", keyed.clone());
        let handle = a.rig.handle.clone();
        a.rig
            .ask(handle.leases().get(GetRequest {
                lease: 60_000,
                ..outside_get("q")
            }))
            .unwrap();
        a.rig.put_with(
            "q",
            "delayed",
            PutOptions {
                delay: minute,
                ..usual()
            },
        );
        a.rig.put_with(
            "q",
            "mortal",
            PutOptions {
                expiry: minute,
                ..usual()
            },
        );
        a.kill();

        let mut b = world.own("b", ahead);
        world.pass(54, &mut b, || ());
        assert_eq!(b.rig.handle.now(), START.after(59_000));
        let counts = b.rig.queue("q").counts;
        assert_eq!((counts.leased, counts.delayed, counts.depth()), (1, 1, 3));
        assert_eq!(b.rig.put_with("q", "leased", keyed.clone()), first);
        world.pass(1, &mut b, || ());
        let counts = b.rig.queue("q").counts;
        assert_eq!((counts.leased, counts.delayed, counts.depth()), (0, 0, 2));
        assert_ne!(b.rig.put_with("q", "leased", keyed), first);
        assert!(b.rig.alarm("clock-stepped").is_none());
    }
}

#[test]
fn a_schedule_neither_repeats_nor_skips_over_such_hosts() {
    let world = World::new();
    let mut owner = world.own("a", 0);
    owner
        .rig
        .define("q", &[("trigger", "none"), ("schedule", "* * * * *")]);
    for (next, ahead) in [("b", HOUR), ("c", -HOUR), ("d", 0)] {
        world.pass(57, &mut owner, || ());
        owner.kill();
        owner = world.own(next, ahead);
    }
    let minutes = owner.rig.browse("q").into_iter().map(|it| {
        let header = it.message.header;
        assert!(
            header
                .properties
                .iter()
                .all(|(name, _)| name != MISSED_PROPERTY)
        );
        header.put_time.since(START) / 60_000
    });
    assert_eq!(minutes.collect::<Vec<_>>(), [1, 2, 3]);
}

#[test]
fn a_slow_answer_of_the_database_does_not_set_the_clock_back() {
    let world = World::new();
    let mut a = world.own("a", 0);
    world.database.0.lock().delay = 10_000;
    world.pass(1, &mut a, || ());
    assert_eq!(a.rig.handle.now(), world.now());
    assert!(a.rig.alarm("clock-stepped").is_none());
}

#[test]
fn time_goes_on_from_the_last_beat_when_the_database_comes_back_an_hour_behind() {
    let world = World::new();
    let mut a = world.own("a", 0);
    world.pass(30, &mut a, || ());
    a.kill();
    world.database.0.lock().roster.state.now.0 -= HOUR.unsigned_abs();
    let mut b = world.own("b", 0);
    assert_eq!(b.rig.manager.now(), START.after(30_000));
    assert!(b.rig.alarm("clock-stepped").is_some());
}
