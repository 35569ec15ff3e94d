//! Acknowledgements, rejections and transactions whose commit the store refuses.

use oncue_core::declared::ArgumentValue;
use oncue_core::exchange::ExchangeName;
use oncue_manager::api::Receiver;
use oncue_manager::contract::consumer::Outcome::{Ack, Reject};
use oncue_manager::contract::consumer::{ConsumerEvent, Ending};
use oncue_manager::contract::port::PutOptions;
use oncue_manager::contract::routing::{Publish, Routed};
use oncue_store::CommitError;

use super::{events, put, received, request, settle_all, subscribed};
use crate::rig::Rig;

/// Routes a message to the queue `out`, as a publish in an AMQP transaction does.
fn staged_result(rig: &Rig) -> Routed {
    let publish = Publish {
        exchange: ExchangeName::default(),
        key: "out".to_owned(),
        body: "result".into(),
        options: PutOptions::default(),
    };
    let mut routed = rig.handle.exchanges().route(publish).unwrap();
    let pinned = rig.handle.exchanges().pin_destinations(&mut routed);
    pinned.unwrap();
    routed
}

#[test]
fn a_refused_commit_is_reported_and_leaves_no_part_of_a_transaction() {
    let (mut rig, faulty) = Rig::faulty();
    rig.define("in", &[("trigger", "none")]);
    rig.define("out", &[("trigger", "none")]);
    put(&mut rig, "a");
    let mut receiver = subscribed(&mut rig, request(0));
    assert_eq!(received(&mut rig, &mut receiver), "a");
    faulty.refuse_commit(CommitError::Fenced);
    settle_all(&mut receiver, Ack);
    let reported = events(&mut rig, &mut receiver);
    assert!(matches!(reported[..], [ConsumerEvent::Failed(_)]));
    rig.advance(2_000);
    assert_eq!(received(&mut rig, &mut receiver), "a*");
    let commit = |rig: &mut Rig, receiver: &mut Receiver| {
        receiver.settle(0, true, Ack).unwrap();
        let routed = staged_result(rig);
        let is_committed = rig.ask(receiver.commit_routed(vec![routed], None)).is_ok();
        (is_committed, rig.depth("in"), rig.depth("out"))
    };
    // The first publish also marks the store's format, in a commit of its own.
    assert_eq!(commit(&mut rig, &mut receiver), (true, 0, 1));
    put(&mut rig, "b");
    assert_eq!(received(&mut rig, &mut receiver), "b");
    faulty.refuse_commit(CommitError::Fenced);
    assert_eq!(commit(&mut rig, &mut receiver), (false, 1, 1));
    assert_eq!(received(&mut rig, &mut receiver), "b*");
    let commits = rig.memory_commits();
    assert_eq!(commit(&mut rig, &mut receiver), (true, 0, 2));
    assert_eq!(rig.memory_commits(), commits + 1);
}

#[test]
fn an_acknowledgement_waits_for_space() {
    let (mut rig, faulty) = Rig::faulty();
    rig.define("in", &[("trigger", "none")]);
    put(&mut rig, "a");
    let mut receiver = subscribed(&mut rig, request(0));
    assert_eq!(received(&mut rig, &mut receiver), "a");
    faulty.refuse_commit(CommitError::Full);
    settle_all(&mut receiver, Ack);
    assert!(events(&mut rig, &mut receiver).is_empty());
    assert!(receiver.is_stalled());
    rig.ask(std::future::poll_fn(|cx| receiver.poll_flushed(cx)));
    assert!(events(&mut rig, &mut receiver).is_empty());
    assert_eq!((receiver.is_stalled(), rig.depth("in")), (false, 0));
    put(&mut rig, "b");
    rig.advance(2_000);
    assert_eq!(received(&mut rig, &mut receiver), "b");
}

#[test]
fn an_acknowledgement_is_retried_after_its_receiver_closes() {
    let (mut rig, faulty) = Rig::faulty();
    rig.define("in", &[("trigger", "none")]);
    put(&mut rig, "a");
    let mut receiver = subscribed(&mut rig, request(0));
    assert_eq!(received(&mut rig, &mut receiver), "a");
    faulty.refuse_commit(CommitError::Full);
    settle_all(&mut receiver, Ack);
    receiver.close(Ending::Orderly);
    rig.ask(std::future::poll_fn(|cx| receiver.poll_flushed(cx)));
    assert_eq!((receiver.is_stalled(), rig.depth("in")), (false, 0));
}

#[test]
fn a_rejection_and_a_transaction_wait_for_space() {
    let (mut rig, faulty) = Rig::faulty();
    let arguments = [
        ("x-dead-letter-exchange", ArgumentValue::Text("")),
        ("x-dead-letter-routing-key", ArgumentValue::Text("out")),
    ];
    crate::declared::declare(&mut rig, "in", &arguments);
    rig.define("out", &[("trigger", "none")]);
    put(&mut rig, "a b");
    let mut receiver = subscribed(&mut rig, request(0));
    assert_eq!(received(&mut rig, &mut receiver), "a b");

    faulty.refuse_commit(CommitError::Full);
    receiver.settle(1, false, Reject).unwrap();
    receiver.flush();
    assert!(events(&mut rig, &mut receiver).is_empty());
    assert!(receiver.is_stalled());
    rig.ask(std::future::poll_fn(|cx| receiver.poll_flushed(cx)));
    assert!(events(&mut rig, &mut receiver).is_empty());
    assert!(!receiver.is_stalled());
    assert_eq!((rig.depth("in"), rig.depth("out")), (1, 1));
    assert_eq!(rig.queue("in").declaration.unwrap().dead_lettered, 1);

    faulty.refuse_commit(CommitError::Full);
    receiver.settle(2, false, Ack).unwrap();
    let routed = staged_result(&rig);
    let commit = receiver.commit_routed(vec![routed], None);
    assert!(events(&mut rig, &mut receiver).is_empty());
    assert!(receiver.is_stalled());
    rig.advance(1_000);
    rig.ask(commit).unwrap();
    assert_eq!((rig.depth("in"), rig.depth("out")), (0, 2));
}

#[test]
fn a_rejection_is_counted_only_when_it_is_committed() {
    let (mut rig, faulty) = Rig::faulty();
    crate::declared::declare(&mut rig, "in", &[]);
    put(&mut rig, "a");
    let mut receiver = subscribed(&mut rig, request(0));
    assert_eq!(received(&mut rig, &mut receiver), "a");
    let reject = |rig: &mut Rig, receiver: &mut Receiver| {
        receiver.settle(0, true, Reject).unwrap();
        let is_committed = rig.ask(receiver.commit_routed(Vec::new(), None)).is_ok();
        (is_committed, rig.queue("in").declaration.unwrap().dropped)
    };
    faulty.refuse_commit(CommitError::Fenced);
    assert_eq!(reject(&mut rig, &mut receiver), (false, 0));
    assert_eq!(received(&mut rig, &mut receiver), "a*");
    assert_eq!(reject(&mut rig, &mut receiver), (true, 1));
}
