//! A message group keeps its order when a reset sets some of its messages aside.

use oncue_core::amqp::{Properties, Publication};
use oncue_manager::api::DeadLetterFilter;
use oncue_manager::contract::amqp::options_of;
use oncue_manager::contract::channel::ResetChoice::SetAside;
use oncue_store::Store as _;

use super::groups::{arrived, in_group};
use super::{DEAD, Site, pair};
use crate::values::name;

#[test]
fn a_reset_sets_aside_the_waiting_messages_of_a_group_in_order() {
    let (mut paris, mut berlin) = pair();
    paris.order("first", &mut berlin);
    paris.rig.put_with("orders@berlin", "g1", in_group("g"));
    paris.cut();
    paris.stop();
    for (body, group) in [("h1", "h"), ("g2", "g"), ("g3", "g")] {
        paris.rig.put_with("orders@berlin", body, in_group(group));
    }
    assert_eq!(paris.reset(SetAside), 3);
    paris.send_to(&mut berlin);
    assert_eq!(arrived(&berlin, "orders"), ["first", "h1"]);
    assert_eq!(paris.redrive(), 3);
    paris.send_to(&mut berlin);
    assert_eq!(
        arrived(&berlin, "orders"),
        ["first", "h1", "g1", "g2", "g3"]
    );
}

/// Returns two sites after a reset has set aside a group of three messages. The second has an AMQP
/// expiration, so its origin is the transmission queue.
fn with_split_group() -> (Site, Site) {
    let (mut paris, mut berlin) = pair();
    paris.order("first", &mut berlin);
    paris.rig.put_with("orders@berlin", "1", in_group("g"));
    paris.cut();
    paris.stop();
    let properties = Properties {
        expiration: Some(b"3600000"),
        ..Properties::default()
    };
    let publication = Publication::new("", "orders@berlin", &properties.encode()).unwrap();
    let mut expiring = options_of(publication).unwrap();
    (expiring.group, expiring.persistent) = (Some("g".to_owned()), Some(true));
    paris.rig.put_with("orders@berlin", "2", expiring);
    paris.rig.put_with("orders@berlin", "3", in_group("g"));
    assert_eq!(paris.reset(SetAside), 3);
    (paris, berlin)
}

fn redrive_with(site: &mut Site, filter: &DeadLetterFilter) -> u64 {
    let (handle, holder) = (site.rig.handle.clone(), name(DEAD));
    let redrive = handle.dead_letters().redrive(&holder, filter);
    site.rig.ask(redrive).unwrap().done
}

#[test]
fn a_group_with_two_origins_is_redriven_in_order() {
    for origins in [&[][..], &["orders@berlin", "to.berlin"]] {
        let (mut paris, mut berlin) = with_split_group();
        for origin in origins {
            let filter = DeadLetterFilter {
                from: Some(name(origin)),
                ..DeadLetterFilter::default()
            };
            assert_eq!(redrive_with(&mut paris, &filter), 1);
        }
        paris.redrive();
        paris.send_to(&mut berlin);
        assert_eq!(arrived(&berlin, "orders"), ["first", "1", "2", "3"]);
    }
}

#[test]
fn a_group_that_was_partly_set_aside_twice_is_not_redriven_out_of_order() {
    for max in [1, 2] {
        let (mut paris, _berlin) = with_split_group();
        let filter = DeadLetterFilter {
            max,
            ..DeadLetterFilter::default()
        };
        assert_eq!(redrive_with(&mut paris, &filter), max as u64);
        paris.cut();
        paris.stop();
        assert_eq!(paris.reset(SetAside), max as u64);
        assert_eq!(paris.redrive(), 0);
    }
}

#[test]
fn a_refused_message_does_not_overtake_those_that_a_reset_set_aside() {
    let (mut paris, mut berlin) = with_split_group();
    *paris.wire.limit.lock() = Some((4000, "too-large"));
    let large = "x".repeat(4000);
    paris.rig.put_with("orders@berlin", &large, in_group("g"));
    super::refusals::keep_sending(&mut paris, &mut berlin);
    assert_eq!((paris.rig.depth(DEAD), paris.redrive()), (4, 0));

    *paris.wire.limit.lock() = None;
    redrive_one_by_one(&mut paris, &mut berlin, &[0, 1, 2, 3]);
    assert_eq!(arrived(&berlin, "orders"), ["first", "1", "2", "3", &large]);
}

/// Redrives and sends each dead letter by id. `order` has their indexes in arrival order.
fn redrive_one_by_one(paris: &mut Site, berlin: &mut Site, order: &[usize]) {
    let letters = paris.store.earliest(&name(DEAD), 10, 1 << 20).unwrap();
    for index in order {
        let filter = DeadLetterFilter {
            ids: vec![letters[*index].message.header.id],
            ..DeadLetterFilter::default()
        };
        assert_eq!(redrive_with(paris, &filter), 1);
        super::refusals::keep_sending(paris, berlin);
    }
}

#[test]
fn a_refused_message_that_was_redriven_and_set_aside_keeps_its_position() {
    let (mut paris, mut berlin) = pair();
    *paris.wire.limit.lock() = Some((4000, "too-large"));
    let large = "x".repeat(4000);
    for body in [&large, "2"] {
        paris.rig.put_with("orders@berlin", body, in_group("g"));
    }
    super::refusals::keep_sending(&mut paris, &mut berlin);
    *paris.wire.limit.lock() = None;
    let first = DeadLetterFilter {
        max: 1,
        ..DeadLetterFilter::default()
    };
    assert_eq!(redrive_with(&mut paris, &first), 1);
    // After hours without traffic, the channel asks for the receiver's time before it sends.
    let (request, answer) = paris.request().unwrap();
    answer.send(berlin.receive(request)).unwrap();
    paris.cut();
    paris.stop();
    assert_eq!((paris.reset(SetAside), paris.redrive()), (1, 0));
    redrive_one_by_one(&mut paris, &mut berlin, &[1, 0]);
    assert_eq!(arrived(&berlin, "orders"), [&large, "2"]);
}
