//! A message that can never be sent becomes a dead letter at the sender.

use oncue_core::channel::envelope;
use oncue_core::message::{DeadLetter, DeadLetterReason};
use oncue_core::time::Timestamp;
use oncue_manager::api::{DeadLetterFilter, Edit, OriginalAction};
use oncue_manager::contract::channel::ResetChoice;
use oncue_manager::contract::link::{decode, encode};
use oncue_manager::contract::port::{Got, PutOptions};
use oncue_manager::contract::transfer::Transfer;

use super::groups::{arrived, in_group};
use super::{DEAD, Site, URL, define, pair};
use crate::values::{name, request};

const LIMIT: usize = 4000;

fn large() -> String {
    "x".repeat(LIMIT)
}

/// Sends through several rounds of retries.
pub(super) fn keep_sending(paris: &mut Site, berlin: &mut Site) {
    for _ in 0..20 {
        paris.send_to(berlin);
        paris.rig.advance(600_000);
    }
    paris.send_to(berlin);
}

#[test]
fn a_message_that_is_too_large_is_set_aside_with_its_group_and_the_channel_continues() {
    for code in ["body-too-large", "too-large"] {
        let (mut paris, mut berlin) = pair();
        *paris.wire.limit.lock() = Some((LIMIT, code));
        let large = large();
        let puts = [("1", "g"), (&large, "g"), ("3", "g"), ("other", "h")];
        let puts = puts.map(|(body, group)| request("orders@berlin", body, in_group(group)));
        paris.rig.put_all(puts.to_vec()).unwrap();
        keep_sending(&mut paris, &mut berlin);
        assert_eq!(arrived(&berlin, "orders"), ["1", "other"]);
        assert_eq!(arrived(&paris, DEAD), [&large, "3"]);

        // The restart also lifts the limit.
        let mut paris = paris.restart();
        paris.rig.put_with("orders@berlin", "4", in_group("g"));
        paris.send_to(&mut berlin);
        assert_eq!(paris.rig.depth(DEAD), 3);
        let first = DeadLetterFilter {
            max: 1,
            ..DeadLetterFilter::default()
        };
        let handle = paris.rig.handle.clone();
        paris
            .rig
            .ask(handle.dead_letters().redrive(&name(DEAD), &first))
            .unwrap();
        paris.send_to(&mut berlin);
        paris.stop();
        paris.rig.put_with("orders@berlin", "5", in_group("g"));
        assert_eq!(paris.redrive(), 2);
        paris.start();
        paris.send_to(&mut berlin);
        let all = ["1", "other", &large, "3", "4", "5"];
        assert_eq!(arrived(&berlin, "orders"), all);
    }
}

#[test]
fn a_resent_copy_of_a_refused_message_keeps_its_group() {
    let (mut paris, mut berlin) = pair();
    *paris.wire.limit.lock() = Some((LIMIT, "too-large"));
    paris.rig.put_with("orders@berlin", &large(), in_group("g"));
    keep_sending(&mut paris, &mut berlin);
    let letter = paris.rig.browse(DEAD).remove(0).message;
    let edit = Edit {
        to: Some(name("orders@berlin")),
        unset: vec!["oncue-transmit-to".to_owned()],
        ..Edit::default()
    };
    let messages = paris.rig.handle.messages();
    let copy = messages.copy_of(&name(DEAD), &letter, edit).unwrap();
    assert_eq!(copy.options.group.as_deref(), Some("g"));
    let origin = ("oncue-resent-from".to_owned(), letter.header.id.to_string());
    assert_eq!(copy.options.properties, [origin]);
    let edit = Edit {
        to: Some(name("orders@berlin")),
        ..Edit::default()
    };
    let unedited = messages.copy_of(&name(DEAD), &letter, edit).unwrap();
    assert_eq!(unedited.options.properties, copy.options.properties);
}

#[test]
fn a_redrive_does_not_send_a_resent_copy_behind_the_rest_of_its_group() {
    let (mut paris, mut berlin) = pair();
    *paris.wire.limit.lock() = Some((LIMIT, "too-large"));
    paris.rig.put_with("orders@berlin", &large(), in_group("g"));
    paris.rig.put_with("orders@berlin", "2", in_group("g"));
    keep_sending(&mut paris, &mut berlin);
    let (handle, dead) = (paris.rig.handle.clone(), name(DEAD));
    let letter = paris.rig.browse(DEAD).remove(0).message;
    let edit = Edit {
        to: Some(name("orders@berlin")),
        ..Edit::default()
    };
    let messages = handle.messages();
    let copy = messages.copy_of(&dead, &letter, edit).unwrap();
    let resend = messages.resend(&dead, &letter, copy, OriginalAction::Remove, None);
    paris.rig.ask(resend).unwrap();
    keep_sending(&mut paris, &mut berlin);
    assert_eq!((paris.rig.depth(DEAD), paris.redrive()), (2, 0));
}

#[test]
fn the_receiver_reports_the_expiry_of_a_message_that_the_sender_redrove() {
    let (mut paris, mut berlin) = pair();
    *paris.wire.limit.lock() = Some((LIMIT, "too-large"));
    let expiring = PutOptions {
        expiry: Some(86_400_000),
        ..PutOptions::default()
    };
    paris.rig.put_with("orders@berlin", &large(), expiring);
    keep_sending(&mut paris, &mut berlin);
    let mut paris = paris.restart();
    assert_eq!(paris.redrive(), 1);
    paris.send_to(&mut berlin);
    berlin.rig.advance(86_400_000);
    assert!(berlin.rig.alarm("messages-dropped").is_some());
}

#[test]
fn the_receiver_reports_a_redriven_message_that_expired_in_an_unconfirmed_batch() {
    let (mut paris, mut berlin) = pair();
    paris.order("first", &mut berlin);
    let expiring = PutOptions {
        expiry: Some(60_000),
        ..PutOptions::default()
    };
    paris.rig.put_with("orders@berlin", "m", expiring);
    paris.cut();
    paris.stop();
    paris.reset(ResetChoice::SetAside);
    paris.send_to(&mut berlin);
    assert_eq!(paris.redrive(), 1);
    paris.cut();
    paris.rig.advance(600_000);
    keep_sending(&mut paris, &mut berlin);
    assert_eq!(arrived(&berlin, "orders"), ["first"]);
    berlin.rig.advance(2_000);
    assert!(berlin.rig.alarm("messages-dropped").is_some());
}

#[test]
fn a_delay_that_applies_at_the_receiver_cannot_be_released_at_the_sender() {
    let (mut paris, _berlin) = pair();
    paris.stop();
    let delayed = PutOptions {
        delay: Some(3_600_000),
        ..PutOptions::default()
    };
    let id = paris.rig.put_with("orders@berlin", "m", delayed);
    let (handle, queue) = (paris.rig.handle.clone(), name("to.berlin"));
    let release = handle.messages().release(&queue, id.parse().unwrap());
    let refusal = paris.rig.ask(release).unwrap_err().message;
    assert!(refusal.contains("Release it there"), "{refusal}");
}

#[test]
fn a_refusal_that_may_be_temporary_makes_no_dead_letter() {
    // The message is valid, so `invalid-message` means that the request was damaged.
    for code in ["store-full", "not-permitted", "invalid-message"] {
        let (mut paris, mut berlin) = pair();
        *paris.wire.limit.lock() = Some((LIMIT, code));
        paris.rig.put("orders@berlin", &large());
        keep_sending(&mut paris, &mut berlin);
        assert_eq!((paris.channel().depth, paris.rig.depth(DEAD)), (1, 0));
    }
}

#[test]
fn a_refused_message_is_no_dead_letter_if_an_earlier_copy_arrives_first() {
    let (mut paris, mut berlin) = pair();
    paris.order("first", &mut berlin);
    paris.rig.put("orders@berlin", &large());
    let delayed = paris.cut();
    *paris.wire.limit.lock() = Some((LIMIT, "body-too-large"));
    for _ in 0..2 {
        paris.rig.advance(600_000);
        paris.send_to(&mut berlin);
    }
    paris.rig.advance(600_000);
    let (question, answer) = paris.request().unwrap();
    answer.send(berlin.receive(question)).unwrap();
    let (empty_copy, answer) = paris.request().unwrap();
    berlin.receive(delayed);
    answer.send(berlin.receive(empty_copy)).unwrap();
    paris.send_to(&mut berlin);
    assert_eq!(arrived(&berlin, "orders"), ["first", &large()]);
    assert_eq!((paris.channel().depth, paris.rig.depth(DEAD)), (0, 0));
}

/// Sends through a proxy that closes the connection on the requests that `closes` selects by size.
fn send_through(paris: &mut Site, berlin: &mut Site, mut closes: impl FnMut(usize) -> bool) {
    for _ in 0..120 {
        match paris.request() {
            Some((request, _)) if closes(request.len()) => {}
            Some((request, answer)) => answer.send(berlin.receive(request)).unwrap(),
            None => paris.rig.advance(600_000),
        }
    }
}

#[test]
fn a_message_on_which_a_proxy_closes_the_connection_is_set_aside_but_not_in_an_outage() {
    let (mut paris, mut berlin) = pair();
    let huge = "x".repeat(100_000);
    paris.rig.put("orders@berlin", &huge);
    paris.rig.put("orders@berlin", "small");
    // Small requests fail too, every other time.
    let mut small = 0;
    send_through(&mut paris, &mut berlin, |bytes| {
        small += usize::from(bytes < LIMIT);
        bytes >= LIMIT || small % 2 == 0
    });
    assert_eq!((paris.channel().depth, paris.rig.depth(DEAD)), (2, 0));

    send_through(&mut paris, &mut berlin, |bytes| bytes >= LIMIT);
    assert_eq!(arrived(&berlin, "orders"), ["small"]);
    assert_eq!(arrived(&paris, DEAD), [huge.as_str()]);
}

/// Has Paris receive a dead letter of its queue `pay`, which is addressed to `target`.
fn receive_dead_letter(paris: &mut Site, target: &str) {
    paris.rig.define("pay", &[]);
    let mut rome = Site::new("rome");
    define(&mut rome.rig, "paris", &[URL]).unwrap();
    rome.rig.put("pay@paris", &large());
    let (question, answer) = rome.request().unwrap();
    answer.send(paris.receive(question)).unwrap();
    let mut transfer: Transfer = decode(&rome.cut()).unwrap();
    let (reason, why) = (DeadLetterReason::Rejected, "no funds".to_owned());
    let record = DeadLetter::of_channel(reason, name("pay@paris"), why, Timestamp(0));
    let carried = &mut transfer.batch.as_mut().unwrap().messages[0];
    (carried.to, carried.dead_letter) = (name(target), Some((record, 1)));
    paris.receive(encode(&transfer).unwrap());
}

#[test]
fn a_relayed_dead_letter_that_the_sender_sets_aside_arrives_with_its_record() {
    for is_reset in [false, true] {
        let (mut paris, mut berlin) = pair();
        define(&mut berlin.rig, "paris", &[URL]).unwrap();
        receive_dead_letter(&mut paris, "orders@berlin");
        *paris.wire.limit.lock() = Some((LIMIT, "body-too-large"));
        if is_reset {
            paris.send_to(&mut berlin);
            paris.stop();
            paris.reset(ResetChoice::SetAside);
        }
        keep_sending(&mut paris, &mut berlin);
        *paris.wire.limit.lock() = None;
        assert_eq!(paris.redrive(), 1);
        keep_sending(&mut paris, &mut berlin);
        let message = berlin.rig.browse("orders").remove(0).message;
        let record = message.dead_letter.unwrap();
        assert_eq!(record.queue.local().as_str(), "pay");
        assert_eq!(record.detail, "no funds");
        assert_eq!(message.header.properties, []);
    }
}

#[test]
fn a_redacted_envelope_keeps_only_its_destination() {
    let (mut paris, _berlin) = pair();
    paris.stop();
    receive_dead_letter(&mut paris, "orders@berlin");
    let mut header = paris.rig.browse("to.berlin").remove(0).message.header;
    assert!(envelope::record(&header).is_some());
    let delivered = oncue_manager::contract::amqp::for_consumer(&header, &name(DEAD));
    assert!(delivered.header("oncue-transmit-record").is_none());
    envelope::redact(&mut header);
    let target = (envelope::TARGET.to_owned(), "orders@berlin".to_owned());
    assert_eq!(header.properties, [target]);
}

#[test]
fn a_handler_of_dead_letters_gets_no_private_part_of_an_envelope() {
    let (mut paris, mut berlin) = pair();
    *paris.wire.limit.lock() = Some((LIMIT, "too-large"));
    receive_dead_letter(&mut paris, "orders@berlin");
    keep_sending(&mut paris, &mut berlin);
    paris.rig.trigger_plugin("p", &[], &[("in", &[])]);
    paris
        .rig
        .define(DEAD, &[("process", "p"), ("trigger", "first")]);
    let task = paris.rig.task_of(DEAD);
    let Got::Message(input) = paris.rig.get(&task) else {
        panic!("a message is there");
    };
    let header = &input.message.header;
    assert!(envelope::target(header).is_some() && envelope::record(header).is_none());
}

#[test]
fn a_dead_letter_that_the_receiver_cannot_deliver_is_redriven_to_its_origin() {
    let (mut paris, _) = pair();
    receive_dead_letter(&mut paris, "unknown@paris");
    assert_eq!(paris.redrive(), 1);
    assert_eq!(paris.rig.depth("pay"), 1);
}

#[test]
fn a_partial_redrive_of_a_long_group_waits_for_a_message_that_fails_again() {
    let (mut paris, mut berlin) = pair();
    *paris.wire.limit.lock() = Some((LIMIT, "too-large"));
    let mut bodies = vec![large()];
    bodies.extend((1..100).map(|number| number.to_string()));
    for body in &bodies {
        paris.rig.put_with("orders@berlin", body, in_group("g"));
    }
    keep_sending(&mut paris, &mut berlin);
    let some = oncue_manager::api::DeadLetterFilter {
        max: 50,
        ..Default::default()
    };
    let (handle, holder) = (paris.rig.handle.clone(), crate::values::name(DEAD));
    let redrive = handle.dead_letters().redrive(&holder, &some);
    assert_eq!(paris.rig.ask(redrive).unwrap().done, 50);
    keep_sending(&mut paris, &mut berlin);
    assert_eq!(berlin.rig.depth("orders"), 0);

    *paris.wire.limit.lock() = None;
    assert_eq!(paris.redrive(), 100);
    keep_sending(&mut paris, &mut berlin);
    assert_eq!(arrived(&berlin, "orders"), bodies);
}

#[test]
fn the_receiver_reports_an_expiry_although_the_sender_disconnects_during_the_commit() {
    let (mut paris, mut berlin) = pair();
    paris.order("first", &mut berlin);
    let expiring = PutOptions {
        expiry: Some(60_000),
        ..PutOptions::default()
    };
    paris.rig.put_with("orders@berlin", "m", expiring);
    paris.cut();
    paris.rig.advance(600_000);
    let handle = berlin.rig.handle.clone();
    while let Some((request, answer)) = paris.request() {
        let cancelled = handle
            .channels()
            .receive(berlin.rights.clone(), request.clone());
        berlin.rig.poll(&mut Box::pin(cancelled));
        answer.send(berlin.receive(request)).unwrap();
    }
    assert_eq!(arrived(&berlin, "orders"), ["first"]);
    berlin.rig.advance(2_000);
    assert!(berlin.rig.alarm("messages-dropped").is_some());
}
