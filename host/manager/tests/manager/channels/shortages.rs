//! No lack of room, at either end or on the way, blocks a channel for good.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use oncue_core::code::Code;
use oncue_manager::ApiError;
use oncue_manager::contract::link::{decode, encode};
use oncue_manager::contract::port::{PutOptions, PutRequest};
use oncue_manager::contract::transfer::Transfer;
use oncue_store::embedded::EmbeddedOptions;

use super::{Site, options, pair};
use crate::values::{plain, request};

#[test]
fn a_backlog_that_has_filled_the_disk_is_sent() {
    let (mut paris, mut berlin) = pair();
    paris.rig.put("orders@berlin", "one");
    paris.cut();
    paris.store.set_full(true);
    paris.rig.advance(1000);
    assert_eq!(paris.rig.reason("to.berlin"), Some("channel-retrying"));
    paris.send_to(&mut berlin);
    assert_eq!(berlin.rig.bodies("orders"), ["one"]);
    assert_eq!(paris.channel().depth, 0);
}

#[test]
fn what_the_receivers_memory_cannot_hold_goes_to_its_disk() {
    let (mut paris, berlin) = pair();
    let mut berlin = berlin.restart_with(EmbeddedOptions {
        volatile_bytes_max: 4,
        ..options()
    });
    for body in ["one", "two"] {
        let volatile = PutOptions {
            persistent: Some(false),
            ..PutOptions::default()
        };
        paris.rig.put_with("orders@berlin", body, volatile);
        paris.send_to(&mut berlin);
    }
    assert_eq!(berlin.rig.bodies("orders"), ["one", "two"]);
    assert_eq!(berlin.restart().rig.bodies("orders"), ["two"]);
}

#[test]
fn a_batch_that_is_too_large_for_the_way_goes_in_parts_and_its_late_copies_count_once() {
    let (mut paris, mut berlin) = pair();
    let bodies = Vec::from_iter((0..16).map(|number| format!("{number:01000}")));
    let puts = bodies.iter().map(|body| plain("orders@berlin", body));
    paris.rig.put_all(puts.collect()).unwrap();
    let mut refused = Vec::new();
    for _ in 0..100 {
        match paris.request() {
            Some((request, _)) if request.len() > 4000 => refused.push(request),
            Some((request, answer)) => answer.send(berlin.receive(request)).unwrap(),
            None => paris.rig.advance(30_000),
        }
    }
    assert_eq!(paris.channel().depth, 0);
    for request in refused {
        berlin.receive(request);
    }
    assert!(berlin.rig.bodies("orders") == bodies);
}

#[test]
fn a_whole_copy_that_overtakes_the_part_of_a_batch_counts_once() {
    let (mut paris, mut berlin) = pair();
    paris.order("one", &mut berlin);
    let puts = ["two", "three"].map(|body| plain("orders@berlin", body));
    paris.rig.put_all(puts.to_vec()).unwrap();
    let whole = paris.cut();
    super::define(&mut paris.rig, "berlin", &[("batch", "1")]).unwrap();
    let (question, answer) = paris.request().unwrap();
    answer.send(berlin.receive(question)).unwrap();
    let (part, answer) = paris.request().unwrap();
    assert!(part.len() < whole.len());
    berlin.receive(whole);
    answer.send(berlin.receive(part)).unwrap();
    paris.send_to(&mut berlin);
    assert_eq!(berlin.rig.bodies("orders"), ["one", "two", "three"]);
}

#[test]
fn a_list_longer_than_any_sender_makes_is_not_read() {
    let (mut paris, mut berlin) = pair();
    paris.order("one", &mut berlin);
    paris.rig.put("orders@berlin", "two");
    let transfer: Transfer = decode(&paris.cut()).unwrap();
    for (messages, properties) in [(1001, 0), (1, 1001)] {
        let mut long = transfer.clone();
        let list = &mut long.batch.as_mut().unwrap().messages;
        list[0].properties.resize(properties, Default::default());
        list.resize(messages, list[0].clone());
        let handle = berlin.rig.handle.clone();
        let answer = handle
            .channels()
            .receive(berlin.rights.clone(), encode(&long).unwrap());
        let error = berlin.rig.drive(answer).unwrap_err();
        assert_eq!(error.code, Code::InvalidMessage);
        assert!(error.message.contains("more than 1000"), "{error}");
    }
}

/// Puts until the queue refuses, and returns the number of messages that it accepted.
fn fill(site: &mut Site, put: &PutRequest) -> usize {
    let mut puts = std::iter::repeat_with(|| site.rig.put_all(vec![put.clone()])).take(100);
    let refusal = |result: Result<_, ApiError>| result.is_err_and(|it| it.code == Code::StoreFull);
    puts.position(refusal).unwrap()
}

#[test]
fn a_queue_leaves_memory_for_the_others_and_raises_an_alarm() {
    let mut site = Site::new("paris").restart_with(EmbeddedOptions {
        volatile_bytes_max: 16_000,
        ..options()
    });
    let options = PutOptions {
        persistent: Some(false),
        properties: vec![("p".to_owned(), "x".repeat(499))],
        ..PutOptions::default()
    };
    for (queue, accepted) in [("greedy", 12), ("other", 3)] {
        site.rig.define(queue, &[]);
        let put = request(queue, &"x".repeat(500), options.clone());
        assert_eq!(fill(&mut site, &put), accepted);
    }
    site.rig.advance(10_000);
    assert!(site.rig.alarm("share-full").is_some());
    site.rig.advance(60_000);
    assert!(site.rig.alarm("share-full").is_none());
}

#[test]
fn a_queue_leaves_the_last_disk_space_for_the_others() {
    const RESERVE: u64 = 1 << 20;
    let free = Arc::new(AtomicU64::new(100 * RESERVE));
    let mut site = Site::new("paris").restart_with(EmbeddedOptions {
        reserve_bytes: RESERVE,
        free_bytes: Some(free.clone()),
        guard_interval: Duration::from_millis(1),
        ..options()
    });
    site.rig.define("greedy", &[]);
    site.rig.define("other", &[]);
    site.rig.put("greedy", &"x".repeat(4 << 20));
    free.store(2 * RESERVE, Ordering::Relaxed);
    // The disk guard measures the space on a thread of its own.
    let mut puts = (0..100_000).map(|_| site.rig.put_all(vec![plain("greedy", "m")]));
    assert_eq!(puts.find_map(Result::err).unwrap().code, Code::StoreFull);
    site.rig.put("other", "one");
    site.rig.put("other", "two");
}
