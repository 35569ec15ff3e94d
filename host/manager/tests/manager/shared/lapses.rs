//! An owner whose lease is not confirmed, or gone.

use oncue_core::code::Code;
use oncue_core::outcome::CallEnd;
use oncue_manager::api::GetRequest;
use oncue_manager::contract::port::Got;

use super::World;
use crate::trigger_types::outside_get;
use crate::values::{name, plain, queue_patch, trapped};

#[test]
fn a_host_that_wakes_past_its_lease_calls_no_handler_until_it_is_confirmed() {
    let world = World::new();
    let mut a = world.own("a", 0);
    a.rig.plugin("echo", &[("batch", "3")], &[("echo", &[])]);
    a.rig
        .put_all(["1", "2", "3"].map(|body| plain("echo", body)).into())
        .unwrap();
    world.freeze(3_000);
    assert!(a.rig.run(|_| CallEnd::Ok).is_empty());
    world.freeze(1_000);
    let explained = a.rig.explain("echo");
    assert!(
        explained
            .sentence
            .contains("the database has not confirmed"),
        "{explained:?}"
    );
    assert_eq!(explained.conditions.last().unwrap().value, "a, unconfirmed");
    assert!(a.rig.waiting() == 0 && a.rig.handle.is_ready().is_err());
    assert!(a.rig.alarm("database-unreachable").is_some());
    assert!(a.rig.alarm("store-stopped").is_none());

    world.pass(1, &mut a, || ());
    assert!(a.rig.alarm("database-unreachable").is_none());
    // Within a batch too.
    let called = a.rig.run(|_| {
        world.freeze(3_000);
        CallEnd::Ok
    });
    assert_eq!(called, ["1"]);
    assert_eq!(a.rig.run_all(), ["2", "3"]);
}

#[test]
fn a_put_is_not_refused_while_the_lease_is_unconfirmed() {
    let world = World::new();
    let mut a = world.own("a", 0);
    a.rig.define("q", &[]);
    world.freeze(3_000);
    a.store.0.step_disk_guard();
    assert_eq!(a.rig.reason("q"), Some("store-stopped"));
    a.rig.put("q", "m");
    assert_eq!(a.rig.bodies("q"), ["m"]);
}

#[test]
fn a_call_that_fails_in_a_lapse_is_not_charged_and_the_next_one_is() {
    let world = World::new();
    let mut a = world.own("a", 0);
    a.rig.plugin("echo", &[], &[("echo", &[])]);
    a.rig.put("echo", "m");
    a.rig.run(|_| {
        world.freeze(3_000);
        trapped()
    });
    assert_eq!(a.rig.attempts("echo"), (0, 0));
    world.pass(2, &mut a, || ());
    a.rig.run(|_| trapped());
    assert_eq!(a.rig.attempts("echo"), (1, 0));
}

#[test]
fn a_unit_that_has_outlasted_a_lapse_fails_uncharged_and_ends_its_task() {
    let world = World::new();
    let mut a = world.own("a", 0);
    a.rig.trigger_plugin("echo", &[], &[("echo", &[])]);
    a.rig.put("echo", "m");
    let task = a.rig.next_task();
    a.rig.got(&task);
    world.freeze(3_000);
    a.rig.settle();
    world.pass(1, &mut a, || ());
    a.rig.drive(task.backout());
    assert_eq!(a.rig.attempts("echo"), (0, 0));
    assert!(matches!(a.rig.get(&task), Got::Stop));
}

#[test]
fn a_deposed_owner_refuses_with_store_moved_whatever_its_copy_says() {
    let world = World::new();
    let mut a = world.own("a", 0);
    a.rig.define("q", &[("put", "disabled")]);
    let old = a.rig.handle.clone();
    let mut waiting = Box::pin(old.leases().get(GetRequest {
        wait: 60_000,
        ..outside_get("q")
    }));
    assert!(a.rig.poll(&mut waiting).is_none());
    let mut b = world.own("b", 0);
    b.rig.define("new", &[]);
    b.rig.put("new", "m");
    let new = b.rig.handle.clone();
    let token = b.rig.ask(new.leases().get(outside_get("new"))).unwrap()[0].token;

    let unaware = [
        a.rig.ask(old.leases().ack(token)).err(),
        a.rig.put_all(vec![plain("new", "m")]).err(),
    ];
    a.store.0.step_committer();
    let aware = [
        a.rig.poll(&mut waiting).unwrap().err(),
        a.rig.put_all(vec![plain("q", "m")]).err(),
        a.rig.try_define("other", &[]).err(),
        a.rig
            .ask(old.queues().alter(name("new"), queue_patch(&[])))
            .err(),
        a.rig.ask(old.messages().clear(&name("q"))).err(),
        old.messages().browse(&name("q"), None, 1, false).err(),
    ];
    let codes: Vec<_> = unaware
        .into_iter()
        .chain(aware)
        .map(|it| it.map(|it| it.code))
        .collect();
    assert_eq!(codes, [Some(Code::StoreMoved); 8]);
}

#[test]
fn work_that_the_move_cuts_in_half_does_not_ask_to_be_repeated() {
    let world = World::new();
    let mut a = world.own("a", 0);
    a.rig.define("q", &[]);
    for _ in 0..3 {
        a.rig
            .put_all((0..1_000).map(|_| plain("q", "m")).collect())
            .unwrap();
    }
    let (handle, queue) = (a.rig.handle.clone(), name("q"));
    let mut clear = Box::pin(handle.messages().clear(&queue));
    while a.rig.depth("q") == 3_000 {
        assert!(a.rig.poll(&mut clear).is_none());
    }
    let _b = world.own("b", 0);
    let error = a.rig.ask(clear).unwrap_err();
    assert_eq!(error.code, Code::Draining, "{error}");
}
