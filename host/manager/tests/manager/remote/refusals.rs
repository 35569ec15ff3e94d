//! Requests that no correct worker makes.

use oncue_core::code::Code;
use oncue_core::outcome::CallEnd;
use oncue_manager::ApiError;
use oncue_manager::contract::link::{decode, encode};
use oncue_manager::contract::worker::WorkerRights;
use oncue_manager::contract::worker_protocol::frames::{Down, Operation, Order, Step, Up, Value};
use oncue_manager::contract::worker_protocol::stream::Stream;
use oncue_manager::contract::worker_protocol::{
    Join, MAX_EXCHANGE_BYTES, PROTOCOL, Poll, Request, Response, Segment,
};

use super::world::{FIRST_TASK, TIMEOUT, World, echo, offer};
use crate::values::{at_once, plain, report};

fn send(world: &mut World, identity: &str, request: &Request) -> Result<Response, ApiError> {
    let bytes = encode(request).expect("a request");
    let response = at_once(world.rig.handle.workers().exchange(
        None,
        WorkerRights::all(identity),
        bytes,
    ))?;
    world.settle();
    Ok(decode(&response).expect("a response"))
}

fn join(name: &str, protocol: u32) -> Request {
    Request::Join(Join {
        protocol,
        incarnation: 1,
        term: 0,
        offer: offer(name),
    })
}

fn seat(world: &mut World, name: &str) -> u64 {
    match send(world, name, &join(name, PROTOCOL)) {
        Ok(Response::Joined { seat, .. }) => seat,
        other => panic!("{other:?}"),
    }
}

fn poll(seat: u64, number: u64, segment: Segment) -> Request {
    Request::Poll(Poll {
        seat,
        number,
        may_wait: false,
        max_bytes: None,
        segment,
    })
}

/// A call of the first task that ends well, after that guess.
fn result(call: u64, guess: Option<(Operation, Value)>) -> Segment {
    let mut stream = Stream::default();
    let guess = guess.map(|(operation, told)| Step::Guess(Box::new(operation), told));
    for step in guess
        .into_iter()
        .chain([Step::Report(report(CallEnd::Ok), 1)])
    {
        stream.write(&Up::Step {
            task: FIRST_TASK,
            call,
            step,
        });
    }
    stream.segment()
}

/// Worker `a` has been sent a message; with its seat.
fn called() -> (World, u64) {
    let mut world = World::new(echo);
    world.serve(&[], &[]);
    world.put_numbers(1);
    let seat = seat(&mut world, "a");
    (world, seat)
}

#[test]
fn a_result_counts_only_from_the_seat_and_identity_that_have_the_task() {
    let (mut world, own) = called();
    let other = seat(&mut world, "b");
    send(&mut world, "b", &poll(other, 1, result(1, None))).unwrap();
    let refusal = send(&mut world, "b", &poll(own, 1, result(1, None))).unwrap_err();
    assert_eq!(
        (refusal.code, world.rig.depth("in")),
        (Code::NotPermitted, 1)
    );
    send(&mut world, "a", &poll(own, 1, result(1, None))).unwrap();
    assert_eq!(world.rig.depth("in"), 0);
}

#[test]
fn the_owner_checks_the_grant_of_a_put_that_the_worker_has_allowed() {
    let (mut world, seat) = called();
    world.rig.define("other", &[]);
    let mut stream = Stream::default();
    if let Ok(Response::Segment(segment)) = send(&mut world, "a", &poll(seat, 1, stream.segment()))
    {
        stream.accept(&segment).unwrap();
    }
    let id = loop {
        if let (Down::Task(_, Order::Window(window)), _) = stream.read(1 << 20).unwrap().unwrap() {
            break window.ids.unwrap().pop().unwrap();
        }
    };
    let guess = (Operation::Put(plain("other", "")), Value::Id(id));
    send(&mut world, "a", &poll(seat, 2, result(1, Some(guess)))).unwrap();
    assert_eq!((world.rig.depth("in"), world.rig.depth("other")), (1, 0));
}

#[test]
fn a_worker_that_breaks_the_protocol_loses_its_seat_and_no_message() {
    let raw = |bytes: &'static [u8]| Segment {
        bytes: bytes.into(),
        ..Segment::default()
    };
    let foreign = Value::Id("1".repeat(24).parse().unwrap());
    for (segment, words) in [
        (
            result(1, Some((Operation::Put(plain("out", "")), foreign))),
            "not given",
        ),
        (
            result(1, Some((Operation::Commit, Value::Done))),
            "instead of waiting",
        ),
        (result(2, None), "out of order"),
        (raw(b"\xff\xff\xff\xff"), "exceeds the size limit"),
        (raw(b"\0\0\0\x01x"), "cannot be decoded"),
        (
            Segment {
                offset: 9,
                ..raw(b"")
            },
            "out of sequence",
        ),
        (
            Segment {
                received: u64::MAX,
                ..raw(b"")
            },
            "out of sequence",
        ),
    ] {
        let (mut world, seat) = called();
        send(&mut world, "a", &poll(seat, 1, segment)).unwrap();
        let next = send(&mut world, "a", &poll(seat, 2, Segment::default()));
        assert!(
            matches!(&next, Ok(Response::NoSeat(why)) if why.contains(words)),
            "{next:?}"
        );
        world.pass(TIMEOUT);
        assert_eq!((world.rig.attempts("in").0, world.rig.depth("out")), (0, 0));
        world.rig.assert_ledger_empty();
    }
}

#[test]
fn a_request_of_another_protocol_or_too_large_is_refused() {
    let (mut world, seat) = called();
    let large = Segment {
        bytes: vec![0; MAX_EXCHANGE_BYTES].into(),
        ..Segment::default()
    };
    for request in [join("b", PROTOCOL + 1), poll(seat, 1, large)] {
        assert_eq!(
            send(&mut world, "a", &request).unwrap_err().code,
            Code::InvalidWorker
        );
    }
}

#[test]
fn a_worker_cannot_keep_its_rights_by_repeating_its_join() {
    let mut world = World::new(echo);
    world.serve(&[], &[]);
    seat(&mut world, "a");
    let narrowed = WorkerRights {
        queues: Vec::new(),
        ..WorkerRights::all("a")
    };
    let again = encode(&join("a", PROTOCOL)).unwrap();
    at_once(world.rig.handle.workers().exchange(None, narrowed, again)).unwrap();
    world.settle();
    world.put_numbers(1);
    world.settle();
    let owner = world.rig.handle.clone();
    let view = world.rig.ask(owner.workers().list()).unwrap();
    assert_eq!(view.workers[1].running, 0);
}
