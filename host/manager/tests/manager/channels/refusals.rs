//! A message that can never be sent becomes a dead letter at the sender.

use oncue_manager::api::DeadLetterFilter;

use super::groups::{arrived, in_group};
use super::{DEAD, Site, pair};
use crate::values::{name, request};

const LIMIT: usize = 4000;

fn large() -> String {
    "x".repeat(LIMIT)
}

/// Sends through several rounds of retries.
fn keep_sending(paris: &mut Site, berlin: &mut Site) {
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
