//! The argument `x-expires`, which deletes a queue that has not been used.

use oncue_core::declared::ArgumentValue::Integer;
use oncue_manager::contract::declared::Connection;
use oncue_manager::contract::port::PutOptions;

use super::{TO_DEFAULT, dead_letters_to, declare, get_from, is_stored};
use crate::rig::Rig;
use crate::trigger_types::outside_get;
use crate::values::{name, request};

#[test]
fn a_queue_expires_when_it_has_not_been_used() {
    let mut rig = Rig::new();
    declare(&mut rig, "q", &[("x-expires", Integer(1_000))]);
    rig.advance(900);
    let declared = rig.handle.declared();
    declared
        .inspect(&name("q"), &Connection::default())
        .unwrap();
    rig.advance(999);
    rig.put("q", "a put is no use");
    rig.advance(1);
    assert!(!is_stored(&rig, "q"));
}

#[test]
fn a_get_by_a_handler_or_over_http_renews_a_queue() {
    let mut rig = Rig::new();
    rig.trigger_plugin("p", &[("grants.get", "q")], &[("in", &[])]);
    rig.put("in", "x");
    let task = rig.task_of("in");
    declare(&mut rig, "q", &[("x-expires", Integer(1_000))]);
    rig.advance(900);
    rig.drive(task.get(get_from("q"))).unwrap();
    rig.advance(900);
    assert!(is_stored(&rig, "q"));
    let (handle, mut get) = (rig.handle.clone(), outside_get("q"));
    get.wait = 0;
    assert!(rig.ask(handle.leases().get(get)).unwrap().is_empty());
    rig.advance(999);
    assert!(is_stored(&rig, "q"));
    rig.advance(1);
    assert!(!is_stored(&rig, "q"));
}

#[test]
fn a_queue_expires_only_after_its_expired_messages_have_been_dead_lettered() {
    let mut rig = Rig::new();
    declare(&mut rig, "dead", &[]);
    let ttl = ("x-message-ttl", Integer(1_000));
    let expires = ("x-expires", Integer(2_000));
    let arguments = [ttl, expires, TO_DEFAULT, dead_letters_to("dead")];
    declare(&mut rig, "q", &arguments);
    // These are more messages than one turn can expire.
    let puts = (0..1_200).map(|_| request("q", "x", PutOptions::default()));
    rig.put_all(puts.collect()).unwrap();
    rig.advance(3_000);
    for _ in 0..10 {
        rig.advance(10);
    }
    assert_eq!(rig.depth("dead"), 1_200);
    assert!(!is_stored(&rig, "q"));
}

#[test]
fn a_queue_expires_a_whole_period_after_its_gets_are_enabled_again() {
    let mut rig = Rig::new();
    declare(&mut rig, "q", &[("x-expires", Integer(1_000))]);
    rig.define("q", &[("get", "disabled")]);
    rig.advance(1_000);
    rig.advance(900);
    rig.define("q", &[("get", "enabled")]);
    rig.advance(999);
    assert!(is_stored(&rig, "q"));
    rig.advance(1);
    assert!(!is_stored(&rig, "q"));
}

#[test]
fn a_queue_expires_a_whole_period_after_a_pause_ends() {
    for is_host in [false, true] {
        let mut rig = Rig::new();
        declare(&mut rig, "q", &[("x-expires", Integer(1_000))]);
        for is_paused in [true, false] {
            let handle = rig.handle.clone();
            match is_host {
                true => rig.ask(handle.pause_host(is_paused)),
                false => rig.ask(handle.queues().pause(name("q"), is_paused)),
            }
            .expect("accepted");
            if is_paused {
                rig.advance(1_000);
            }
            rig.advance(999);
            assert!(is_stored(&rig, "q"));
        }
        rig.advance(1);
        assert!(!is_stored(&rig, "q"));
    }
}

#[test]
fn a_queue_does_not_expire_while_the_host_is_suspended_or_stopping() {
    let mut rig = Rig::new();
    declare(&mut rig, "q", &[("x-expires", Integer(1_000))]);
    declare(&mut rig, "longer", &[("x-expires", Integer(2_000))]);
    // The scheduler does not run during this minute, as after SIGSTOP.
    rig.advance(60_000);
    rig.advance(999);
    assert!(is_stored(&rig, "q"));
    rig.advance(1);
    assert!(!is_stored(&rig, "q"));
    rig.handle.stop_was_asked();
    rig.advance(2_000);
    assert!(is_stored(&rig, "longer"));
}

#[test]
fn a_client_can_renew_a_queue_after_commits_have_stalled() {
    let (mut rig, faulty) = Rig::faulty();
    for queue in ["used", "unused"] {
        declare(&mut rig, queue, &[("x-expires", Integer(1_000))]);
    }
    faulty.stall();
    rig.advance(1_000);
    rig.advance(400);
    faulty.resume();
    rig.settle();
    for _ in 0..10 {
        rig.advance(500);
        let (declared, client) = (rig.handle.declared(), Connection::default());
        declared.inspect(&name("used"), &client).unwrap();
    }
    assert!(is_stored(&rig, "used"));
    assert!(!is_stored(&rig, "unused"));
}

#[test]
fn a_blocked_connection_renews_only_the_queues_that_it_has_used() {
    let mut rig = Rig::new();
    for queue in ["q", "abandoned"] {
        declare(&mut rig, queue, &[("x-expires", Integer(1_000))]);
    }
    let (handle, client) = (rig.handle.clone(), Connection::default());
    handle.declared().check_access(&name("q"), &client).unwrap();
    for _ in 0..4 {
        handle.declared().renew_queues(&client, 1_000);
        rig.advance(500);
    }
    assert!(is_stored(&rig, "q"));
    assert!(!is_stored(&rig, "abandoned"));
    rig.advance(2_000);
    assert!(!is_stored(&rig, "q"));
}
