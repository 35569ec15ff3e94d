//! A publisher keeps the order of its messages, and gives each its own result.

use std::future::poll_fn;

use oncue_core::code::Code;
use oncue_core::exchange::{Creator, ExchangeName};
use oncue_manager::api::Publisher;
use oncue_manager::contract::routing::{Published, RoutingChange};
use oncue_store::CommitError;

use super::{binding, message, publish, subscribe};
use crate::declared::declare;
use crate::rig::Rig;
use crate::values::name;

/// Submits messages to `amq.topic` as one unit of work. Each body is its routing key.
fn submit(rig: &Rig, publisher: &mut Publisher, keys: &[&str]) {
    for key in keys {
        let routed = rig.handle.exchanges().route(message("amq.topic", key, key));
        publisher.push(routed.unwrap());
    }
    publisher.flush();
}

/// Returns the results that are known now, each as a number of copies or an error code.
pub(super) fn poll(rig: &mut Rig, publisher: &mut Publisher) -> Vec<String> {
    let mut results = Vec::new();
    rig.poll(&mut Box::pin(poll_fn(|cx| {
        publisher.poll_results(cx, &mut results)
    })));
    let word = |result: Published| match result {
        Published::Routed { queues, .. } => queues.to_string(),
        Published::Unroutable(_) => "unroutable".to_owned(),
        Published::Rejected(_) => "rejected".to_owned(),
        Published::Refused(error) => error.code.to_string(),
    };
    results.into_iter().map(word).collect()
}

#[test]
fn many_messages_share_one_commit() {
    let rig = &mut Rig::new();
    subscribe(rig, "q", "a.*");
    let (publisher, before) = (
        &mut rig.handle.exchanges().publisher(None),
        rig.memory_commits(),
    );
    submit(rig, publisher, &["a.1", "b", "a.2"]);
    assert_eq!(poll(rig, publisher), ["1", "unroutable", "1"]);
    assert_eq!((rig.memory_commits(), publisher.pending()), (before + 1, 0));
    assert_eq!(rig.bodies("q"), ["a.1", "a.2"]);
}

#[test]
fn a_full_queue_fails_only_its_own_messages() {
    let (mut rig, store) = Rig::faulty();
    subscribe(&mut rig, "all", "#");
    subscribe(&mut rig, "small", "small.*");
    rig.define("small", &[("max-depth", "1")]);
    let publisher = &mut rig.handle.exchanges().publisher(None);
    store.stall();
    submit(&rig, publisher, &["1", "small.1", "small.2", "2"]);
    submit(&rig, publisher, &["3"]);
    assert_eq!(store.stalled(), 2);
    store.resume();
    assert_eq!(
        poll(&mut rig, publisher),
        ["1", "2", "queue-full", "1", "1"]
    );
    assert_eq!(rig.bodies("all"), ["1", "small.1", "2", "3"]);
}

#[test]
fn a_busy_or_full_store_delays_messages_and_keeps_their_order() {
    let busy = CommitError::Busy {
        units: 1,
        units_max: 1,
        bytes: 0,
        bytes_max: 0,
    };
    for refusal in [busy, CommitError::Full] {
        let (mut rig, store) = Rig::faulty();
        subscribe(&mut rig, "q", "#");
        let publisher = &mut rig.handle.exchanges().publisher(None);
        store.refuse_commit(refusal);
        submit(&rig, publisher, &["1", "2"]);
        submit(&rig, publisher, &["3"]);
        assert!(poll(&mut rig, publisher).is_empty());
        submit(&rig, publisher, &["4"]);
        assert_eq!(rig.depth("q"), 0);
        let mut results = Vec::new();
        while publisher.pending() > 0 {
            rig.ask(poll_fn(|cx| publisher.poll_results(cx, &mut results)));
        }
        let is_routed = |result: &Published| matches!(result, Published::Routed { queues: 1, .. });
        assert!(results.iter().all(is_routed));
        assert_eq!(rig.bodies("q"), ["1", "2", "3", "4"]);
    }
}

#[test]
fn a_queue_that_is_deleted_meanwhile_is_left_out() {
    let (mut rig, store) = Rig::faulty();
    subscribe(&mut rig, "stays", "a");
    subscribe(&mut rig, "goes", "#");
    let publisher = &mut rig.handle.exchanges().publisher(None);
    store.refuse_commit(CommitError::UnknownQueue(name("goes")));
    submit(&rig, publisher, &["a", "b"]);
    assert_eq!(poll(&mut rig, publisher), ["1", "unroutable"]);
    assert_eq!(rig.bodies("stays"), ["a"]);
}

#[test]
fn a_commit_with_an_unknown_result_is_not_repeated() {
    let (mut rig, store) = Rig::faulty();
    subscribe(&mut rig, "q", "#");
    let publisher = &mut rig.handle.exchanges().publisher(None);
    store.lose_answer();
    submit(&rig, publisher, &["1", "2"]);
    assert_eq!(poll(&mut rig, publisher), ["commit-unknown"; 2]);
    submit(&rig, publisher, &["3"]);
    assert_eq!(poll(&mut rig, publisher), ["1"]);
    assert_eq!(rig.bodies("q"), ["1", "2", "3"]);
}

#[test]
fn only_a_subscribers_queue_loses_its_copies_at_its_share_of_the_store() {
    let (mut rig, store) = Rig::faulty();
    let check = |token: &str, _: &ExchangeName| token == "reader";
    rig.handle.exchanges().set_subscriber_check(Box::new(check));
    for token in ["reader", "owner"] {
        declare(&mut rig, token, &[]);
        let bind = RoutingChange::Bind(binding("amq.topic", token, "#"));
        let (handle, creator) = (rig.handle.clone(), Creator::Token(token.to_owned()));
        let bound = rig.ask(async move { handle.exchanges().change(bind, creator).await });
        bound.expect("a binding");
    }
    let refuse = |queue: &str| {
        let (queue, resource) = (name(queue), "disk space");
        store.refuse_commit(CommitError::ShareFull { queue, resource });
    };
    refuse("owner");
    let error = publish(&mut rig, message("amq.topic", "k", "0")).expect_err("back pressure");
    assert_eq!(error.code, Code::StoreFull);

    refuse("reader");
    let copies = publish(&mut rig, message("amq.topic", "k", "1"));
    assert_eq!(copies.expect("a publish"), 1);
    let publisher = &mut rig.handle.exchanges().publisher(None);
    refuse("reader");
    submit(&rig, publisher, &["2", "3"]);
    assert_eq!(poll(&mut rig, publisher), ["1", "1"]);
    assert_eq!(rig.bodies("owner"), ["1", "2", "3"]);
    let declaration = rig.queue("reader").declaration.expect("a declaration");
    assert_eq!((rig.depth("reader"), declaration.dropped), (0, 3));
}
