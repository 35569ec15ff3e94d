//! Alternate exchanges keep the messages of deleted queues, and report those that they cannot keep.

use oncue_core::exchange::{Binding, Destination, ExchangeDefinition, ExchangeKind};
use oncue_manager::contract::declared::{Connection, DeleteIf};
use oncue_manager::contract::routing::RoutingChange;
use oncue_store::CommitError;

use super::publisher::poll;
use super::{bind, change, declare, exchange, message, publish};
use crate::rig::Rig;
use crate::values::name;

fn declare_with_alternate(rig: &mut Rig, text: &str, alternate: &str) {
    let definition = ExchangeDefinition {
        alternate: Some(exchange(alternate)),
        ..ExchangeDefinition::new(ExchangeKind::Direct)
    };
    declare(rig, text, definition);
}

/// Binds queue `q` to exchange `front`, whose alternate leads to queue `kept`.
fn set_up(rig: &mut Rig) {
    declare_with_alternate(rig, "front", "amq.fanout");
    for (source, queue) in [("front", "q"), ("amq.fanout", "kept")] {
        crate::declared::declare(rig, queue, &[]);
        bind(rig, source, queue, "k");
    }
}

#[test]
fn a_queue_that_is_being_deleted_is_no_match() {
    let (mut rig, store) = Rig::faulty();
    set_up(&mut rig);
    let (handle, queue, by) = (rig.handle.clone(), name("q"), Connection::default());
    store.stall();
    let deletion = handle.declared().delete(&queue, DeleteIf::default(), &by);
    let mut deletion = Box::pin(deletion);
    let _ = rig.poll(&mut deletion);
    let mut publisher = handle.exchanges().publisher(None);
    publisher.push(
        handle
            .exchanges()
            .route(message("front", "k", "a"))
            .unwrap(),
    );
    publisher.flush();
    store.resume();
    assert_eq!(poll(&mut rig, &mut publisher), ["1"]);
    assert_eq!(rig.bodies("kept"), ["a"]);
}

#[test]
fn a_message_whose_queue_disappears_before_the_commit_goes_to_the_alternate() {
    let (mut rig, store) = Rig::faulty();
    set_up(&mut rig);
    store.refuse_commit(CommitError::UnknownQueue(name("q")));
    assert_eq!(publish(&mut rig, message("front", "k", "a")).unwrap(), 1);
    assert_eq!(rig.bodies("kept"), ["a"]);
}

#[test]
fn a_waiting_message_does_not_reach_a_new_queue_of_the_same_name() {
    let mut rig = Rig::new();
    set_up(&mut rig);
    let (handle, queue, by) = (rig.handle.clone(), name("q"), Connection::default());
    let mut publisher = handle.exchanges().publisher(None);
    publisher.push(
        handle
            .exchanges()
            .route(message("front", "k", "a"))
            .unwrap(),
    );
    let deletion = async move {
        handle
            .declared()
            .delete(&queue, DeleteIf::default(), &by)
            .await
    };
    rig.ask(deletion).unwrap();
    crate::declared::declare(&mut rig, "q", &[]);
    assert_eq!(poll(&mut rig, &mut publisher), ["1"]);
    assert_eq!((rig.depth("q"), rig.depth("kept")), (0, 1));
}

#[test]
fn a_waiting_message_does_not_follow_both_old_and_new_bindings() {
    let (mut rig, store) = Rig::faulty();
    set_up(&mut rig);
    crate::declared::declare(&mut rig, "old", &[]);
    let old = Binding::new(exchange("front"), Destination::Queue(name("old")), "k");
    assert_eq!(change(&mut rig, RoutingChange::Bind(old.clone())), Ok(true));
    let routed = rig.handle.exchanges().route(message("front", "k", "a"));
    assert_eq!(change(&mut rig, RoutingChange::Unbind(old)), Ok(true));
    store.refuse_commit(CommitError::UnknownQueue(name("q")));
    let mut publisher = rig.handle.exchanges().publisher(None);
    publisher.push(routed.unwrap());
    assert_eq!(poll(&mut rig, &mut publisher), ["1"]);
    assert_eq!((rig.depth("old"), rig.depth("kept")), (1, 0));
}

#[test]
fn alternates_that_lead_to_no_queue_raise_an_alarm() {
    for source in ["one", "front"] {
        let rig = &mut Rig::new();
        declare_with_alternate(rig, "one", "other");
        declare_with_alternate(rig, "other", "one");
        declare_with_alternate(rig, "front", "amq.fanout");
        let onward = Destination::Exchange(exchange("amq.direct"));
        let onward = Binding::new(exchange("amq.fanout"), onward, "");
        assert_eq!(change(rig, RoutingChange::Bind(onward)), Ok(true));
        rig.handle
            .exchanges()
            .report_dropped(&message(source, "k", "a"));
        rig.advance(2_000);
        assert!(rig.alarm("messages-dropped").is_some(), "{source}");
    }
}
