//! Length limits and message expiry on queues that have consumers.

use oncue_core::declared::ArgumentValue;
use oncue_manager::contract::consumer::ConsumerEvent;
use oncue_manager::contract::port::PutOptions;

use super::{declared, deliveries, events, put, request, subscribed};
use crate::rig::Rig;
use crate::values::plain;

const PERISHING: [(&str, ArgumentValue<'_>); 2] = [
    ("x-max-length", ArgumentValue::Integer(2)),
    ("x-message-ttl", ArgumentValue::Integer(1_000)),
];

/// Puts `count` messages of `size` bytes, lets the dispatcher run after each, and then advances the
/// clock past their expiry and the next check of the alarms.
fn put_and_age(rig: &mut Rig, count: usize, size: usize) {
    for _ in 0..count {
        put(rig, &"x".repeat(size));
        rig.ask(tokio::task::yield_now());
    }
    rig.advance(2_000);
    rig.advance(2_000);
}

#[test]
fn a_busy_consumer_gets_its_whole_prefetch_despite_a_length_limit_or_a_time_to_live() {
    for limit in PERISHING {
        let mut rig = declared(&[limit]);
        let mut busy = subscribed(&mut rig, request(20));
        put_and_age(&mut rig, 30, 100_000);
        assert_eq!(deliveries(&mut rig, &mut busy).len(), 20);
        assert!(rig.alarm("messages-dropped").is_none());
    }
}

#[test]
fn the_reserves_of_consumers_that_never_read_are_bounded_and_further_drops_raise_an_alarm() {
    for limit in PERISHING {
        for (consumers, size, kept) in [(1, 1 << 20, 33), (3, 1 << 20, 64), (1, 64 << 10, 260)] {
            let mut rig = declared(&[limit]);
            let stalled = Vec::from_iter((0..consumers).map(|_| subscribed(&mut rig, request(0))));
            put_and_age(&mut rig, kept + 5, size);
            assert_eq!(rig.handle.consumers().totals().unacked, kept as u64);
            assert!(rig.alarm("messages-dropped").is_some());
            drop(stalled);
            assert_eq!(rig.handle.consumers().totals().bytes, 0);
        }
    }
}

#[test]
fn a_consumer_sees_an_own_expiry_that_the_queue_has_shortened() {
    let mut rig = declared(&[("x-message-ttl", ArgumentValue::Integer(100))]);
    let options = PutOptions {
        expiry: Some(60_000),
        ..PutOptions::default()
    };
    rig.put_with("in", "a", options);
    let mut receiver = subscribed(&mut rig, request(0));
    let Some(ConsumerEvent::Delivery(delivery)) = events(&mut rig, &mut receiver).pop() else {
        panic!("nothing was delivered");
    };
    let header = &delivery.message.header;
    assert_eq!(header.expires, Some(header.put_time.after(60_000)));
    assert!(header.properties.is_empty());
}

#[test]
fn a_message_that_expires_after_it_was_overtaken_raises_an_alarm() {
    let mut rig = declared(&[
        ("x-max-priority", ArgumentValue::Integer(5)),
        ("x-message-ttl", ArgumentValue::Integer(0)),
    ]);
    let mut receiver = subscribed(&mut rig, request(1));
    let (mut low, mut high) = (plain("in", "a"), plain("in", "b"));
    (low.options.priority, high.options.priority) = (Some(0), Some(5));
    rig.put_all(vec![low, high]).unwrap();
    assert_eq!(deliveries(&mut rig, &mut receiver).len(), 1);
    rig.advance(2_000);
    rig.advance(2_000);
    assert!(rig.alarm("messages-dropped").is_some());
}
