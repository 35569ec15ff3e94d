//! Discarded messages keep their order while the queue that they are dead-lettered to moves.

use std::task::{Context, Waker};

use oncue_core::declared::ArgumentValue::{Integer, Text};
use oncue_core::declared::Declaration;
use oncue_core::home::MovePhase;
use oncue_manager::api::GetRequest;
use oncue_manager::contract::consumer::Outcome;
use oncue_manager::contract::declared::{Connection, DeleteIf};
use oncue_manager::contract::port::PutOptions;

use super::{A, B, Net, refused, to};
use crate::channels::DEAD;
use crate::declared::{create, new_queue};
use crate::subscriptions::open;
use crate::values::name;

#[test]
fn messages_that_expire_during_the_switch_are_dead_lettered_in_order() {
    let mut net = Net::new();
    let arguments = [
        ("x-message-ttl", Integer(300)),
        ("x-dead-letter-exchange", Text("")),
        ("x-dead-letter-routing-key", Text("q")),
    ];
    crate::declared::declare(&mut net.at[A], "delay", &arguments);
    net.order(A, to(B)).unwrap();
    net.until(|net| net.phase(A) == Some(MovePhase::Switching));
    let bodies = Vec::from_iter((0..60).map(|number| number.to_string()));
    for (index, body) in bodies.iter().enumerate() {
        net.at[A].put("delay", body);
        match index < 15 {
            true => net.at[A].advance(100),
            false => net.step(),
        }
    }
    net.until(|net| net.at[B].depth("q") == 60);
    assert_eq!(net.at[B].bodies("q"), bodies);
}

/// Returns managers whose queue `short` has pushed out messages while `q` is in its switch.
fn overflowing(group: Option<&str>) -> (Net, Vec<String>) {
    let mut net = Net::new();
    let arguments = [
        ("x-max-length", Integer(2)),
        ("x-dead-letter-exchange", Text("")),
        ("x-dead-letter-routing-key", Text("q")),
    ];
    crate::declared::declare(&mut net.at[A], "short", &arguments);
    net.order(A, to(B)).unwrap();
    net.until(|net| net.phase(A) == Some(MovePhase::Switching));
    let bodies = Vec::from_iter((0..600).map(|number| number.to_string()));
    for body in &bodies {
        let options = PutOptions {
            group: group.map(str::to_owned),
            ..PutOptions::default()
        };
        net.at[A].put_with("short", body, options);
    }
    (net, bodies)
}

#[test]
fn messages_that_overflow_during_the_switch_are_not_delivered() {
    let (mut net, bodies) = overflowing(None);
    net.at[A].advance(100);
    let handle = net.at[A].handle.clone();
    for expected in [2, 0] {
        let request = GetRequest {
            queue: name("short"),
            wait: 0,
            max: 10,
            lease: 600_000,
            id: None,
            correlation_id: None,
        };
        let leased = net.at[A].ask(handle.leases().get(request)).unwrap();
        assert_eq!(leased.len(), expected);
        net.at[A].advance(1_500);
    }
    net.until(|net| net.at[A].depth("to.b") + net.at[B].depth("q") >= 598);
    net.finish();
    assert_eq!(net.at[B].bodies("q"), bodies[..598]);
}

#[test]
fn a_deletion_waits_until_the_overflow_has_reached_its_moving_destination() {
    let (mut net, bodies) = overflowing(Some("g"));
    let handle = net.at[A].handle.clone();
    let (short, by) = (name("short"), Connection::default());
    let deletion = handle.declared().delete(&short, DeleteIf::default(), &by);
    let mut deletion = Box::pin(deletion);
    for _ in 0..40 {
        let mut context = Context::from_waker(Waker::noop());
        if deletion.as_mut().poll(&mut context).is_ready() {
            break;
        }
        net.at[A].advance(1_000);
    }
    net.until(|net| net.at[A].depth("to.b") + net.at[B].depth("q") >= 598);
    net.finish();
    assert_eq!(net.at[B].bodies("q"), bodies[..598]);
}

#[test]
fn a_purge_fails_while_the_overflow_waits_for_a_moving_destination() {
    purge_fails(None);
    purge_fails(Some("g"));
}

fn purge_fails(group: Option<&str>) {
    let (mut net, _) = overflowing(group);
    let handle = net.at[A].handle.clone();
    let (short, by) = (name("short"), Connection::default());
    let mut purge = Box::pin(handle.declared().purge(&short, &by));
    let result = loop {
        match net.at[A].poll(&mut purge) {
            Some(result) => break result,
            None => net.at[A].advance(10),
        }
    };
    refused(result, "[queue-moving]");
    assert_eq!(net.at[A].depth("short"), 600);
}

/// Settles the first of two deliveries with `outcome` while `q` is in its switch, and deletes their
/// queue. Returns the bodies that were saved.
fn saved_by_deletion(outcome: Outcome, waits_for_commit: bool) -> Vec<String> {
    let mut net = Net::new();
    let arguments = [
        ("x-queue-type", Text("quorum")),
        ("x-delivery-limit", Integer(0)),
        ("x-dead-letter-exchange", Text("")),
        ("x-dead-letter-routing-key", Text("q")),
    ];
    crate::declared::declare(&mut net.at[A], "in", &arguments);
    net.order(A, to(B)).unwrap();
    net.until(|net| net.phase(A) == Some(MovePhase::Switching));
    let rig = &mut net.at[A];
    for body in ["1", "2", "3"] {
        rig.put("in", body);
    }
    let (mut receiver, queue) = (open(rig), name("in"));
    for _ in 0..2 {
        receiver.get(&queue, false).unwrap().unwrap();
    }
    receiver.settle(1, false, outcome).unwrap();
    receiver.flush();
    // The outcome is committed by a spawned task, which `advance` does not run.
    rig.ask(tokio::task::yield_now());
    if waits_for_commit {
        let mut context = Context::from_waker(Waker::noop());
        assert!(receiver.poll_flushed(&mut context).is_pending());
    }
    let (handle, by) = (rig.handle.clone(), Connection::default());
    let mut deletion = Box::pin(handle.declared().delete(&queue, DeleteIf::default(), &by));
    assert!(rig.poll(&mut deletion).is_none());
    for _ in 0..10 {
        rig.advance(100);
        rig.ask(tokio::task::yield_now());
    }
    rig.bodies(DEAD)
}

#[test]
fn a_deletion_saves_a_message_whose_dead_letter_destination_is_moving() {
    assert_eq!(saved_by_deletion(Outcome::Reject, false), ["1"]);
    assert_eq!(saved_by_deletion(Outcome::Return, false), ["1"]);
}

#[test]
fn a_deletion_saves_the_deliveries_of_a_channel_that_waits_for_a_rejection() {
    assert_eq!(saved_by_deletion(Outcome::Reject, true), ["1", "2"]);
}

#[test]
fn a_restart_during_the_switch_saves_the_messages_of_a_non_durable_queue() {
    let mut net = Net::new();
    let arguments = [("x-dead-letter-exchange", Text(""))];
    let declaration = Declaration::new(false, false, false, arguments).unwrap();
    let queue = new_queue("in", declaration, &Connection::default());
    create(&mut net.at[A], queue).unwrap();
    net.at[A].put("in", "m");
    net.order(A, to(B)).unwrap();
    net.until(|net| net.phase(A) == Some(MovePhase::Switching));
    net.crash(A);
    net.run(2);
    assert_eq!(net.at[A].bodies(DEAD), ["m"]);
}
