//! Discarded messages keep their order while the queue that they are dead-lettered to moves.

use std::task::{Context, Waker};

use oncue_core::declared::ArgumentValue::{Integer, Text};
use oncue_core::home::MovePhase;
use oncue_manager::api::GetRequest;
use oncue_manager::contract::declared::{Connection, DeleteIf};

use super::{A, B, Net, to};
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
fn overflowing() -> (Net, Vec<String>) {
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
        net.at[A].put("short", body);
    }
    net.at[A].advance(100);
    (net, bodies)
}

#[test]
fn messages_that_overflow_during_the_switch_are_not_delivered() {
    let (mut net, bodies) = overflowing();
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
    net.until(|net| net.at[B].depth("q") == 598);
    assert_eq!(net.at[B].bodies("q"), bodies[..598]);
}

#[test]
fn a_deletion_waits_until_the_overflow_has_reached_its_moving_destination() {
    let (mut net, bodies) = overflowing();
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
    net.until(|net| net.at[B].depth("q") == 598);
    assert_eq!(net.at[B].bodies("q"), bodies[..598]);
}
