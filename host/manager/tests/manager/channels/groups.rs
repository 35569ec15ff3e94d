//! A group keeps its order when a channel makes a dead letter of one of its members.

use oncue_core::message::{DeadLetter, DeadLetterReason};
use oncue_core::time::Timestamp;
use oncue_manager::api::{DeadLetterFilter, GetRequest};
use oncue_manager::contract::link::{decode, encode};
use oncue_manager::contract::port::PutOptions;
use oncue_manager::contract::status::VisibleQueues;
use oncue_manager::contract::transfer::{Carried, Transfer};
use oncue_store::Store as _;
use oncue_store::embedded::EmbeddedStore;
use oncue_store::tables::{LsmTables, Rows as _, Space, Tables as _};

use super::{DEAD, Site, URL, define, options, pair};
use crate::values::{name, request};

pub(super) fn in_group(group: &str) -> PutOptions {
    PutOptions {
        group: Some(group.to_owned()),
        ..PutOptions::default()
    }
}

fn send(from: &mut Site, body: &str, group: &str, berlin: &mut Site) {
    from.rig.put_with("orders@berlin", body, in_group(group));
    from.send_to(berlin);
}

/// The bodies on a queue, in the order of arrival.
pub(super) fn arrived(site: &Site, queue: &str) -> Vec<String> {
    let messages = site.store.earliest(&name(queue), 1_000, 1 << 20).unwrap();
    let body = |body| site.rig.handle.messages().body(body).unwrap().to_vec();
    let bodies = messages.iter().map(|it| body(&it.message.body));
    bodies.map(|it| String::from_utf8(it).unwrap()).collect()
}

#[test]
fn later_members_of_a_group_stay_behind_its_overflow_until_that_is_redriven() {
    let (mut paris, mut berlin) = pair();
    define(&mut paris.rig, "berlin", &[("full-retries", "1")]).unwrap();
    berlin.rig.define("orders", &[("max-depth", "2")]);
    for body in ["1", "2", "3", "4"] {
        send(&mut paris, body, "g", &mut berlin);
    }
    paris.rig.advance(1000);
    paris.send_to(&mut berlin);
    let mut berlin = berlin.restart();
    berlin.rig.define("orders", &[("max-depth", "100")]);
    send(&mut paris, "5", "g", &mut berlin);
    send(&mut paris, "other", "h", &mut berlin);
    assert_eq!(arrived(&berlin, "orders"), ["1", "2", "other"]);
    assert_eq!(berlin.redrive(), 3);
    send(&mut paris, "6", "g", &mut berlin);
    let all = ["1", "2", "3", "4", "5", "other", "6"];
    assert_eq!(arrived(&berlin, "orders"), all);
    let rows = berlin.store.state_keys("oncue/blocked-groups", None, 1);
    assert_eq!(rows.unwrap().len(), 0);
}

#[test]
fn a_dead_letter_that_blocks_its_group_or_is_delayed_does_not_leave_for_a_backout_queue() {
    let (mut paris, mut berlin) = pair();
    berlin.rig.define("orders", &[("put", "disabled")]);
    berlin.rig.define("failed", &[]);
    send(&mut paris, "1", "g", &mut berlin);
    paris.rig.put("orders@berlin", "no group");
    let delayed = PutOptions {
        delay: Some(86_400_000),
        ..PutOptions::default()
    };
    paris.rig.put_with("orders@berlin", "delayed", delayed);
    paris.send_to(&mut berlin);
    let backout = [("backout-threshold", "1"), ("backout-queue", "failed")];
    berlin.rig.define(DEAD, &backout);
    let handle = berlin.rig.handle.clone();
    let leased = berlin.rig.drive(handle.leases().get(GetRequest {
        queue: name(DEAD),
        wait: 0,
        max: 3,
        lease: 60_000,
        id: None,
        correlation_id: None,
    }));
    for it in leased.unwrap() {
        let nack = handle.leases().nack(it.token, None, None);
        berlin.rig.drive(nack).unwrap();
    }
    (0..3).for_each(|_| berlin.rig.advance(60_000));
    assert_eq!(arrived(&berlin, "failed"), ["no group"]);
    berlin.rig.define("orders", &[("put", "enabled")]);
    send(&mut paris, "2", "g", &mut berlin);
    assert_eq!(arrived(&berlin, DEAD), ["1", "delayed", "2"]);
    assert_eq!(berlin.redrive(), 3);
    assert_eq!(arrived(&berlin, "orders"), ["1", "2", "delayed"]);
}

#[test]
fn a_long_group_stays_blocked_until_its_last_dead_letter_is_redriven() {
    let (mut paris, mut berlin) = pair();
    berlin.rig.define("orders", &[("put", "disabled")]);
    let member = |number: usize| request("orders@berlin", &number.to_string(), in_group("g"));
    paris.rig.put_all((0..50).map(member).collect()).unwrap();
    paris.send_to(&mut berlin);
    berlin.rig.define("orders", &[("put", "enabled")]);
    let some = DeadLetterFilter {
        max: 40,
        ..DeadLetterFilter::default()
    };
    let handle = berlin.rig.handle.clone();
    berlin
        .rig
        .ask(handle.dead_letters().redrive(&name(DEAD), &some))
        .unwrap();
    send(&mut paris, "late", "g", &mut berlin);
    assert_eq!(berlin.rig.depth(DEAD), 11);
}

#[test]
fn any_one_of_many_dead_letters_blocks_its_group() {
    for kept in [0, 31, 32, 70, 98] {
        let (mut paris, mut berlin) = pair();
        berlin.rig.define("orders", &[("put", "disabled")]);
        let member = |number: usize| request("orders@berlin", &number.to_string(), in_group("g"));
        paris.rig.put_all((0..100).map(member).collect()).unwrap();
        paris.send_to(&mut berlin);
        berlin.rig.define("orders", &[("put", "enabled")]);
        let mut letters = berlin.store.earliest(&name(DEAD), 100, 1 << 20).unwrap();
        letters.remove(kept);
        let others = DeadLetterFilter {
            ids: letters.iter().map(|it| it.message.header.id).collect(),
            ..DeadLetterFilter::default()
        };
        let (handle, holder) = (berlin.rig.handle.clone(), name(DEAD));
        let discard = handle.dead_letters().discard(&holder, &others);
        berlin.rig.ask(discard).unwrap();

        let mut berlin = berlin.restart();
        send(&mut paris, "late", "g", &mut berlin);
        assert_eq!(berlin.redrive(), 2);
        send(&mut paris, "last", "g", &mut berlin);
        let all = [&kept.to_string(), "late", "last"];
        assert_eq!(arrived(&berlin, "orders"), all);
        for namespace in ["oncue/blocked-groups", "oncue/blocked-group-pages"] {
            let rows = berlin.store.state_keys(namespace, None, 1);
            assert_eq!(rows.unwrap().len(), 0);
        }
    }
}

#[test]
fn the_sender_counts_dead_letters_once_and_raises_an_alarm_for_an_hour() {
    let (mut paris, mut berlin) = pair();
    paris.order("fine", &mut berlin);
    assert!(paris.rig.alarm("channel-dead-letters").is_none());
    paris.rig.put("missing@berlin", "m");
    berlin.receive(paris.cut());
    paris.rig.advance(1000);
    paris.send_to(&mut berlin);
    paris.order("fine", &mut berlin);
    assert!(paris.rig.alarm("channel-dead-letters").is_some());
    paris.rig.advance(3_600_000);
    assert!(paris.rig.alarm("channel-dead-letters").is_none());
    assert_eq!(paris.restart().channel().dead_letters, 1);
}

#[test]
fn an_invalid_message_is_a_dead_letter_with_its_group_behind_it_and_the_channel_continues() {
    let faults: [fn(&mut Carried); 5] = [
        |it| it.properties = vec![("p".to_owned(), String::new()); 257],
        |it| it.properties = vec![("p".to_owned(), "v".repeat(1 << 20))],
        |it| it.properties = vec![("oncue-transmit-to".to_owned(), "a@b".to_owned())],
        |it| it.correlation_id = Some("c".repeat(257)),
        |it| it.priority = 200,
    ];
    let (mut paris, mut berlin) = pair();
    paris.order("first", &mut berlin);
    for (round, fault) in (1..).zip(faults) {
        let puts = [
            request("orders@berlin", "invalid", in_group(&round.to_string())),
            request("orders@berlin", "behind", in_group(&round.to_string())),
            request("orders@berlin", "unrelated", in_group("other")),
        ];
        paris.rig.put_all(puts.to_vec()).unwrap();
        let (batch, answer) = paris.request().unwrap();
        let mut transfer: Transfer = decode(&batch).unwrap();
        fault(&mut transfer.batch.as_mut().unwrap().messages[0]);
        let confirmed = berlin.receive(encode(&transfer).unwrap());
        answer.send(confirmed).unwrap();
        paris.send_to(&mut berlin);
        assert_eq!(arrived(&berlin, DEAD), ["invalid", "behind"].repeat(round));
        assert_eq!(arrived(&berlin, "orders").len(), 1 + round);
    }
    let letters = berlin.store.earliest(&name(DEAD), 3, 1 << 20).unwrap();
    let kept = [0, 2].map(|it| letters[it].message.header.properties.len());
    assert_eq!(kept, [257, 0]);
}

#[test]
fn a_sender_without_the_right_blocks_the_group_only_for_itself() {
    let (mut paris, mut berlin) = pair();
    let mut rome = Site::new("rome");
    define(&mut rome.rig, "berlin", &[URL]).unwrap();
    berlin.rights.queues = VisibleQueues::by(|_| false);
    send(&mut rome, "forbidden", "g", &mut berlin);
    berlin.rights.queues = VisibleQueues::default();
    send(&mut paris, "allowed", "g", &mut berlin);
    send(&mut rome, "behind", "g", &mut berlin);
    assert_eq!(berlin.redrive(), 0, "neither passes the other");
    assert_eq!(arrived(&berlin, "orders"), ["allowed"]);
}

#[test]
fn a_redrive_to_another_manager_keeps_the_order_of_a_group_whatever_its_priorities() {
    let (mut paris, mut berlin) = pair();
    berlin.rig.define("orders", &[("home", "rome")]);
    for (body, priority) in [("1", 0), ("2", 9)] {
        let options = PutOptions {
            priority: Some(priority),
            ..in_group("g")
        };
        paris.rig.put_with("orders@berlin", body, options);
    }
    paris.send_to(&mut berlin);
    define(&mut berlin.rig, "rome", &[URL]).unwrap();
    assert_eq!(berlin.redrive(), 2);
    assert_eq!(arrived(&berlin, "to.rome"), ["1", "2"]);
}

#[test]
fn a_redrive_of_several_pages_takes_the_oldest_first_whatever_their_priorities() {
    let (mut paris, mut berlin) = pair();
    berlin.rig.define("orders", &[("home", "rome")]);
    let bodies = Vec::from_iter((0..600).map(|number: u32| number.to_string()));
    let puts = bodies
        .iter()
        .zip([0, 9].iter().cycle())
        .map(|(body, priority)| {
            let options = PutOptions {
                priority: Some(*priority),
                ..in_group("g")
            };
            request("orders@berlin", body, options)
        });
    paris.rig.put_all(puts.collect()).unwrap();
    paris.send_to(&mut berlin);
    define(&mut berlin.rig, "rome", &[URL]).unwrap();
    let some = DeadLetterFilter {
        max: 10,
        ..DeadLetterFilter::default()
    };
    let handle = berlin.rig.handle.clone();
    berlin
        .rig
        .ask(handle.dead_letters().redrive(&name(DEAD), &some))
        .unwrap();
    assert_eq!(berlin.redrive(), 590);
    assert_eq!(arrived(&berlin, "to.rome"), bodies);
}

#[test]
fn the_texts_of_a_transferred_dead_letter_record_are_cut() {
    let (mut paris, mut berlin) = pair();
    paris.order("first", &mut berlin);
    paris.rig.put("orders@berlin", "m");
    let (batch, _answer) = paris.request().unwrap();
    let mut transfer: Transfer = decode(&batch).unwrap();
    let (long, reason) = ("ü".repeat(40_000), DeadLetterReason::Rejected);
    let mut record = DeadLetter::of_channel(reason, name("origin"), long.clone(), Timestamp(0));
    (record.process, record.log_tail) = (Some(long.clone()), Some(long + "done"));
    transfer.batch.as_mut().unwrap().messages[0].dead_letter = Some((record, 0));
    berlin.receive(encode(&transfer).unwrap());
    let arrived = berlin.store.earliest(&name("orders"), 2, 1 << 20).unwrap();
    let kept = arrived[1].message.dead_letter.as_deref().unwrap();
    let (process, log) = (
        kept.process.as_ref().unwrap(),
        kept.log_tail.as_ref().unwrap(),
    );
    assert_eq!(
        [kept.detail.len(), process.len(), log.len()],
        [8 << 10, 256, 64 << 10]
    );
    assert!(log.ends_with("done"));
}

#[test]
fn no_message_overtakes_a_damaged_one_on_the_transmission_queue() {
    let (mut paris, mut berlin) = pair();
    define(&mut paris.rig, "berlin", &[("batch", "2")]).unwrap();
    paris.stop();
    for body in ["1", "2", "3", "4"] {
        paris.rig.put_with("orders@berlin", body, in_group("g"));
    }
    paris.store.close();
    let store = EmbeddedStore::open(paris.home.path(), options()).unwrap();
    store.flush_all().unwrap();
    store.close();
    let tables = LsmTables::open(&paris.home.path().join("tables"), 0).unwrap();
    let third = tables.scan(Space::Body, &[], &[0xff]).nth(2);
    let (key, _) = third.unwrap().unwrap();
    tables.ingest(Space::Body, &[(key, None)]).unwrap();
    drop(tables);

    let mut paris = paris.restart();
    paris.start();
    for _ in 0..4 {
        paris.send_to(&mut berlin);
        paris.rig.advance(60_000);
    }
    paris.send_to(&mut berlin);
    assert_eq!(arrived(&berlin, "orders"), ["1", "2"]);
    let channel = paris.channel();
    assert_eq!((channel.state, channel.depth), ("retrying", 2));
    assert!(channel.detail.unwrap().contains("[store-corrupt]"));
}
