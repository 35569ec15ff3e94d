//! Where a dead letter that came over a channel can be redriven.

use std::time::Instant;

use oncue_core::code::Code;
use oncue_core::message::{DeadLetter, DeadLetterReason};
use oncue_core::time::Timestamp;
use oncue_manager::api::DeadLetterFilter;
use oncue_manager::contract::link::{decode, encode};
use oncue_manager::contract::status::VisibleQueues;
use oncue_manager::contract::transfer::Transfer;

use super::{DEAD, URL, define, pair};
use crate::rig::Rig;
use crate::values::name;

#[test]
fn a_redrive_reaches_no_further_than_the_sender_could() {
    for (token, sends_as, origin, recorded, redriven) in [
        ("team", None, "pay", "pay@unverified.paris", 0),
        ("team", None, "pay@paris", "pay@unverified.paris", 0),
        ("team", None, "orders@berlin", "orders", 1),
        ("team", Some("paris"), "pay", "pay@paris", 1),
        ("paris", None, "pay", "pay@paris", 1),
        ("paris", None, "pay@rome", "pay@unverified.rome", 0),
        ("paris", None, "pay@unverified.x", "pay@unverified.x", 0),
    ] {
        let (mut paris, mut berlin) = pair();
        for peer in ["paris", "rome"] {
            define(&mut berlin.rig, peer, &[URL]).unwrap();
        }
        berlin.rig.define("failed", &[]);
        berlin.rights.identity = Some(token.to_owned());
        berlin.rights.manager = sends_as.map(|it| it.parse().unwrap());
        berlin.rights.queues = VisibleQueues::by(|it| ["orders", "failed"].contains(&it.as_str()));
        paris.order("first", &mut berlin);
        paris.rig.put("failed@berlin", "m");
        let mut transfer: Transfer = decode(&paris.cut()).unwrap();
        let reason = DeadLetterReason::Rejected;
        let record = DeadLetter::of_channel(reason, name(origin), String::new(), Timestamp(0));
        transfer.batch.as_mut().unwrap().messages[0].dead_letter = Some((record, 1));
        berlin.receive(encode(&transfer).unwrap());
        let letter = berlin.rig.browse("failed").remove(0).message;
        assert_eq!(letter.dead_letter.unwrap().queue.as_str(), recorded);
        let (handle, all) = (berlin.rig.handle.clone(), DeadLetterFilter::default());
        let done = berlin
            .rig
            .ask(handle.dead_letters().redrive(&name("failed"), &all));
        assert_eq!(done.unwrap().done, redriven, "{token}, {origin}");
    }
}

#[test]
fn a_token_that_names_a_manager_sends_under_no_other_name() {
    let (mut paris, mut berlin) = pair();
    berlin.rights.manager = Some("rome".parse().unwrap());
    paris.rig.put("orders@berlin", "m");
    let handle = berlin.rig.handle.clone();
    let answer = handle
        .channels()
        .receive(berlin.rights.clone(), paris.cut());
    let error = berlin.rig.drive(answer).unwrap_err();
    assert_eq!(error.code, Code::NotPermitted);
}

#[test]
fn a_dead_letter_that_expires_on_the_way_is_kept_and_reaches_no_handler() {
    for (target, is_marked) in [
        ("orders", false),
        ("orders", true),
        ("handled", false),
        ("handled", true),
        ("unknown", true),
    ] {
        let (mut paris, mut berlin) = pair();
        berlin.rig.plugin("handled", &[], &[("handled", &[])]);
        paris.order("first", &mut berlin);
        paris.rig.put(&format!("{target}@berlin"), "m");
        let mut transfer: Transfer = decode(&paris.cut()).unwrap();
        let reason = DeadLetterReason::Rejected;
        let mut record = DeadLetter::of_channel(reason, name("pay"), String::new(), Timestamp(0));
        record.expired = is_marked;
        let carried = &mut transfer.batch.as_mut().unwrap().messages[0];
        carried.dead_letter = Some((record, 1));
        carried.expiry = (!is_marked).then_some(0);
        berlin.receive(encode(&transfer).unwrap());
        let is_kept = |rig: &Rig| {
            let mut letters = rig.browse(DEAD).into_iter();
            letters.any(|it| it.message.dead_letter.is_some_and(|it| it.expired))
        };
        // The store commits the mark on a thread of its own.
        let begun = Instant::now();
        while !is_kept(&berlin.rig) {
            assert!(begun.elapsed().as_secs() < 60, "{target}, {is_marked}");
            berlin.rig.advance(100);
            std::thread::yield_now();
        }
    }
}

#[test]
fn a_received_dead_letter_raises_an_alarm_although_no_definition_names_its_holder() {
    let (mut paris, mut berlin) = pair();
    berlin.rig.define("failed", &[("trigger", "none")]);
    paris.order("first", &mut berlin);
    paris.rig.put("failed@berlin", "m");
    let mut transfer: Transfer = decode(&paris.cut()).unwrap();
    let reason = DeadLetterReason::Rejected;
    let record = DeadLetter::of_channel(reason, name("pay"), String::new(), Timestamp(0));
    transfer.batch.as_mut().unwrap().messages[0].dead_letter = Some((record, 1));
    berlin.receive(encode(&transfer).unwrap());
    let check = |rig: &mut Rig| {
        rig.settle();
        rig.advance(2_000);
        assert!(rig.alarm("queue-dead-letters").is_some());
        let listed = rig.handle.dead_letters().backout_queues();
        assert_eq!(Vec::from_iter(listed), [name("failed")]);
    };
    check(&mut berlin.rig);
    check(&mut berlin.restart().rig);
}
