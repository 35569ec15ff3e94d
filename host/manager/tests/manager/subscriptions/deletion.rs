//! Deletion and expiry of queues that have consumers.

use oncue_core::code::Code;
use oncue_core::declared::ArgumentValue;
use oncue_manager::contract::consumer::ConsumerEvent;
use oncue_manager::contract::consumer::Outcome::Ack;
use oncue_manager::contract::declared::{Connection, DeleteIf, Deleted};
use oncue_manager::contract::port::GetOptions;

use super::{
    DEAD, declared, defined, events, open, put, received, request, settle_all, subscribed,
};
use crate::rig::Rig;
use crate::values::{name, plain};

#[test]
fn deleting_a_queue_cancels_its_consumers_and_their_acks_do_nothing() {
    let mut rig = declared(&[]);
    put(&mut rig, "a");
    let mut receiver = subscribed(&mut rig, request(0));
    assert_eq!(received(&mut rig, &mut receiver), "a");
    let (handle, queue, connection) = (rig.handle.clone(), name("in"), Connection::default());
    let delete = handle
        .declared()
        .delete(&queue, DeleteIf::default(), &connection);
    rig.ask(delete).unwrap();
    let reported = events(&mut rig, &mut receiver);
    assert!(matches!(reported[..], [ConsumerEvent::Cancelled { .. }]));
    settle_all(&mut receiver, Ack);
    assert!(events(&mut rig, &mut receiver).is_empty());
    assert_eq!(rig.handle.consumers().totals().bytes, 0);
}

#[test]
fn a_deletion_cancels_consumers_only_if_it_succeeds() {
    let mut rig = defined(&[]);
    put(&mut rig, "a b");
    rig.trigger_plugin("p", &[("grants.get", "in")], &[("work", &[])]);
    rig.put("work", "x");
    let task = rig.task_of("work");
    rig.got(&task);
    let get = GetOptions {
        queue: Some(name("in")),
        ..GetOptions::default()
    };
    rig.drive(task.get(get)).expect("the get is granted");
    let mut receiver = subscribed(&mut rig, request(0));
    assert_eq!(received(&mut rig, &mut receiver), "b");
    let (handle, queue, connection) = (rig.handle.clone(), name("in"), Connection::default());
    let declared = handle.declared();
    let refused = rig.ask(declared.delete(&queue, DeleteIf::default(), &connection));
    assert_eq!(refused.map_err(|it| it.code), Err(Code::QueueInUse));
    assert_eq!(received(&mut rig, &mut receiver), "b*");
    rig.end(&task, oncue_core::outcome::CallEnd::Ok);
    let deleted = rig.ask(declared.delete(&queue, DeleteIf::default(), &connection));
    deleted.expect("only the consumer holds a message");
    let reported = events(&mut rig, &mut receiver);
    assert!(matches!(reported[..], [ConsumerEvent::Cancelled { .. }]));
}

#[test]
fn a_deletion_with_if_empty_loses_no_concurrent_put() {
    for is_put_first in [true, false] {
        let (mut rig, faulty) = Rig::faulty();
        crate::declared::declare(&mut rig, "in", &[]);
        put(&mut rig, "a");
        let mut receiver = subscribed(&mut rig, request(1));
        assert_eq!(received(&mut rig, &mut receiver), "a");
        let (handle, queue, connection) = (rig.handle.clone(), name("in"), Connection::default());
        let if_empty = DeleteIf {
            empty: true,
            ..DeleteIf::default()
        };
        let mut late = Box::pin(handle.put(vec![plain("in", "b")], None));
        let mut delete = Box::pin(handle.declared().delete(&queue, if_empty, &connection));
        faulty.stall();
        if is_put_first {
            assert!(rig.poll(&mut late).is_none());
            assert!(rig.poll(&mut delete).is_none());
        } else {
            assert!(rig.poll(&mut delete).is_none());
            assert!(rig.poll(&mut late).is_none());
            // The deletion finds the queue empty, and only then does the put arrive.
            assert!(faulty.resume_one());
            assert!(rig.poll(&mut delete).is_none());
        }
        faulty.resume();
        assert!(rig.ask(late).is_ok());
        let deleted = rig.ask(delete).map_err(|error| error.code);
        if is_put_first {
            assert_eq!((deleted, rig.depth("in")), (Err(Code::QueueNotEmpty), 2));
        } else {
            let (ready, destroyed) = (0, 1);
            assert_eq!(deleted, Ok(Deleted { ready, destroyed }));
            assert_eq!(rig.bodies(DEAD), ["b"]);
        }
    }
}

#[test]
fn a_quorum_queue_expires_a_whole_period_after_its_last_delivery_is_settled() {
    let mut rig = declared(&[
        ("x-queue-type", ArgumentValue::Text("quorum")),
        ("x-expires", ArgumentValue::Integer(1_000)),
    ]);
    put(&mut rig, "a b");
    let mut receiver = open(&mut rig);
    assert!(receiver.get(&name("in"), false).unwrap().is_some());
    rig.advance(1_000);
    rig.advance(900);
    settle_all(&mut receiver, Ack);
    rig.advance(999);
    assert_eq!(rig.bodies("in"), ["b"]);
    rig.advance(1);
    let flows = rig.handle.queues().flows();
    assert!(flows.iter().all(|it| it.queue.as_str() != "in"));
}
