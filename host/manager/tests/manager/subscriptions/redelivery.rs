//! Redelivery of messages after a return, a lost consumer or a restart.

use oncue_core::declared::ArgumentValue;
use oncue_manager::ManagerConfig;
use oncue_manager::contract::consumer::Outcome::{Ack, Reject, Return};
use oncue_manager::contract::consumer::{Ending, Subscribe};

use super::{DEAD, declared, defined, deliveries, put, received, request, settle_all, subscribed};
use crate::logged::logged;
use crate::rig::Rig;

#[test]
fn returns_keep_the_place_count_no_attempt_and_raise_an_alarm() {
    let mut rig = defined(&[]);
    put(&mut rig, "a b");
    let mut receiver = subscribed(&mut rig, request(1));
    assert_eq!(received(&mut rig, &mut receiver), "a");
    for _ in 0..25 {
        assert!(rig.alarm("repeated-returns").is_none());
        settle_all(&mut receiver, Return);
        assert_eq!(received(&mut rig, &mut receiver), "a*");
    }
    rig.advance(2_000);
    assert!(rig.alarm("repeated-returns").is_some());
    settle_all(&mut receiver, Reject);
    assert_eq!(received(&mut rig, &mut receiver), "b");
    assert_eq!(rig.attempts(DEAD), (1, 0));
    rig.advance(301_000);
    assert!(rig.alarm("repeated-returns").is_none());
}

#[test]
fn a_message_that_returns_just_before_its_expiry_is_logged() {
    let lines = logged("deleted messages that expired", || {
        let mut rig = defined(&[("default-expiry", "2s")]);
        put(&mut rig, "a");
        let mut receiver = subscribed(&mut rig, request(1));
        assert_eq!(received(&mut rig, &mut receiver), "a");
        rig.advance(1_900);
        drop(receiver);
        rig.settle();
        rig.advance(200);
        assert_eq!(rig.depth("in"), 0);
    });
    assert_eq!(lines.len(), 1);
}

#[test]
fn a_message_that_crashes_its_consumers_is_isolated_and_becomes_a_dead_letter() {
    let mut rig = defined(&[("backout-threshold", "1")]);
    put(&mut rig, "a poison c");
    let mut receiver = subscribed(&mut rig, request(0));
    assert_eq!(received(&mut rig, &mut receiver), "a poison c");
    drop(receiver);
    let mut receiver = subscribed(&mut rig, request(0));
    assert_eq!(received(&mut rig, &mut receiver), "a*");
    settle_all(&mut receiver, Ack);
    assert_eq!(received(&mut rig, &mut receiver), "poison*");
    drop(receiver);
    let mut receiver = subscribed(&mut rig, request(0));
    assert_eq!(received(&mut rig, &mut receiver), "c*");
    assert_eq!(rig.bodies(DEAD), ["poison"]);
}

#[test]
fn a_lost_message_that_is_held_on_purpose_does_not_block_its_queue() {
    let mut rig = defined(&[]);
    put(&mut rig, "a b");
    let mut receiver = subscribed(&mut rig, request(0));
    assert_eq!(received(&mut rig, &mut receiver), "a b");
    drop(receiver);
    let mut receiver = subscribed(&mut rig, request(0));
    assert_eq!(received(&mut rig, &mut receiver), "a*");
    rig.advance(2_000);
    assert_eq!(received(&mut rig, &mut receiver), "b*");
}

#[test]
fn a_quorum_queue_counts_returns_up_to_its_delivery_limit() {
    let mut rig = declared(&[
        ("x-queue-type", ArgumentValue::Text("quorum")),
        ("x-delivery-limit", ArgumentValue::Integer(2)),
    ]);
    put(&mut rig, "a b");
    let mut receiver = subscribed(&mut rig, request(1));
    for count in 0..3 {
        let delivered = deliveries(&mut rig, &mut receiver);
        assert_eq!(delivered[0].delivery_count, count);
        settle_all(&mut receiver, Return);
    }
    assert_eq!(received(&mut rig, &mut receiver), "b");
    assert_eq!((rig.depth("in"), rig.depth(DEAD)), (1, 0));
    rig.advance(2_000);
    assert!(rig.alarm("messages-dropped").is_some());
}

#[test]
fn messages_from_before_a_restart_are_flagged_and_not_counted() {
    let mut rig = defined(&[]);
    put(&mut rig, "a");
    let mut receiver = subscribed(&mut rig, request(0));
    assert_eq!(received(&mut rig, &mut receiver), "a");
    std::mem::forget(receiver);
    let mut rig = rig.reopen(ManagerConfig::default(), Vec::new());
    assert_eq!(rig.attempts("in"), (0, 0));
    put(&mut rig, "b");
    let mut receiver = subscribed(&mut rig, request(0));
    assert_eq!(received(&mut rig, &mut receiver), "a* b");
}

#[test]
fn an_uncommitted_return_pauses_only_its_own_consumer() {
    let (mut rig, faulty) = Rig::faulty();
    let arguments = [("x-queue-type", ArgumentValue::Text("quorum"))];
    crate::declared::declare(&mut rig, "in", &arguments);
    put(&mut rig, "a b c d");
    let mut first = subscribed(&mut rig, request(2));
    assert_eq!(received(&mut rig, &mut first), "a b");
    faulty.stall();
    first.settle(1, false, Return).unwrap();
    settle_all(&mut first, Ack);
    assert_eq!(received(&mut rig, &mut first), "");
    let mut other = subscribed(&mut rig, request(1));
    assert_eq!(received(&mut rig, &mut other), "c");
    faulty.resume();
    assert_eq!(received(&mut rig, &mut first), "a* d");
}

#[test]
fn a_successor_gets_nothing_until_the_returned_messages_are_committed() {
    for exclusive in [false, true] {
        let (mut rig, faulty) = Rig::faulty();
        let arguments = [
            ("x-queue-type", ArgumentValue::Text("quorum")),
            (
                "x-single-active-consumer",
                ArgumentValue::Boolean(!exclusive),
            ),
        ];
        crate::declared::declare(&mut rig, "in", &arguments);
        let mut first = subscribed(
            &mut rig,
            Subscribe {
                exclusive,
                ..request(2)
            },
        );
        let standby = (!exclusive).then(|| subscribed(&mut rig, request(0)));
        put(&mut rig, "a b c d");
        assert_eq!(received(&mut rig, &mut first), "a b");
        faulty.stall();
        first.close(Ending::Lost);
        let mut next = standby.unwrap_or_else(|| subscribed(&mut rig, request(0)));
        assert_eq!(received(&mut rig, &mut next), "");
        faulty.resume();
        assert_eq!(received(&mut rig, &mut next), "a* b* c d");
    }
}
