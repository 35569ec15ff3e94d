//! Targets that do not take what a channel brings.

use oncue_manager::api::DeadLetterFilter;
use oncue_manager::contract::status::VisibleQueues;

use super::{DEAD, Site, URL, define, pair};
use crate::values::name;

#[test]
fn a_full_target_is_retried_then_its_messages_are_dead_letters_and_the_rest_flows() {
    let (mut paris, mut berlin) = pair();
    define(&mut paris.rig, "berlin", &[("full-retries", "2")]).unwrap();
    berlin.rig.define("small", &[("max-depth", "1")]);
    paris.rig.put("small@berlin", "fits");
    paris.rig.put("small@berlin", "overflows");
    paris.order("behind", &mut berlin);
    for _ in 0..2 {
        assert!(
            paris
                .channel()
                .detail
                .unwrap()
                .contains("\"small@berlin\" is full")
        );
        assert_eq!(berlin.rig.depth(DEAD), 0);
        paris.rig.advance(1000);
        paris.send_to(&mut berlin);
    }
    let bodies = ["small", DEAD, "orders"].map(|queue| berlin.rig.bodies(queue));
    assert_eq!(bodies, [["fits"], ["overflows"], ["behind"]]);
    let record = berlin
        .rig
        .browse(DEAD)
        .remove(0)
        .message
        .dead_letter
        .unwrap();
    assert_eq!(
        (record.reason.words().0, record.queue.as_str()),
        ("undeliverable", "small")
    );
    assert!(record.detail.contains("[queue-full]"));
}

#[test]
fn a_small_target_that_is_drained_gets_a_large_batch_in_order() {
    let (mut paris, mut berlin) = pair();
    define(&mut paris.rig, "berlin", &[("full-retries", "1")]).unwrap();
    berlin
        .rig
        .plugin("orders", &[], &[("orders", &[("max-depth", "2")])]);
    let (bodies, mut handled) = (["1", "2", "3", "4", "5"], Vec::new());
    for body in bodies {
        paris.rig.put("orders@berlin", body);
    }
    for _ in 0..3 {
        paris.send_to(&mut berlin);
        handled.extend(berlin.rig.run_all());
        paris.rig.advance(1000);
    }
    assert_eq!(handled, bodies);
}

#[test]
fn what_a_target_refuses_is_a_dead_letter_with_the_reason_and_can_be_redriven() {
    let (mut paris, mut berlin) = pair();
    berlin.rig.define("closed", &[("put", "disabled")]);
    berlin.rig.define("narrow", &[("max-message-length", "1")]);
    berlin.rig.define("secret", &[]);
    berlin.rights.queues = VisibleQueues::by(|queue| queue.as_str() != "secret");
    let cases = [
        ("missing", "[unknown-queue]"),
        ("closed", "[put-disabled]"),
        ("narrow", "[too-large]"),
        ("secret", "[not-permitted]"),
    ];
    for (queue, _) in cases {
        paris.rig.put(&format!("{queue}@berlin"), queue);
    }
    paris.order("behind", &mut berlin);
    assert_eq!(berlin.rig.bodies("orders"), ["behind"]);
    let letters = berlin.rig.browse(DEAD);
    berlin.rig.define("missing", &[]);
    assert_eq!(berlin.redrive(), 3);
    assert_eq!(berlin.rig.depth("secret"), 0, "only when it is named");
    let named = DeadLetterFilter {
        reason: Some("not-permitted".to_owned()),
        writable: berlin.rights.queues.clone(),
        is_operator: true,
        ..DeadLetterFilter::default()
    };
    let handle = berlin.rig.handle.clone();
    let without_right = DeadLetterFilter {
        is_operator: false,
        ..named.clone()
    };
    let dead = name(DEAD);
    let redrive = handle.dead_letters().redrive(&dead, &without_right);
    assert_eq!(berlin.rig.ask(redrive).unwrap().done, 0);
    berlin
        .rig
        .ask(handle.dead_letters().redrive(&name(DEAD), &named))
        .unwrap();
    for (letter, (queue, code)) in letters.into_iter().zip(cases) {
        assert!(letter.message.dead_letter.unwrap().detail.contains(code));
        assert_eq!(berlin.rig.bodies(queue), [queue]);
    }
}

#[test]
fn a_message_without_a_target_is_a_dead_letter_at_the_sender() {
    let (mut paris, mut berlin) = (Site::new("paris"), Site::new("berlin"));
    paris.rig.define("to.berlin", &[]);
    paris.rig.put("to.berlin", "stray");
    paris.rig.define("to.berlin", &[("usage", "transmission")]);
    define(&mut paris.rig, "berlin", &[URL]).unwrap();
    berlin.rig.define("orders", &[]);
    let id = paris.rig.put("orders@berlin", "behind").parse().unwrap();
    let seen = ["orders@berlin", "bills@berlin"]
        .map(|to| paris.rig.handle.messages().peek(&name(to), id).is_ok());
    assert_eq!(seen, [true, false]);
    paris.send_to(&mut berlin);
    assert_eq!(
        [paris.rig.bodies(DEAD), berlin.rig.bodies("orders")],
        [["stray"], ["behind"]]
    );
}

#[test]
fn full_targets_that_alternate_use_up_their_retries_once_until_they_are_drained() {
    let (mut paris, mut berlin) = pair();
    define(&mut paris.rig, "berlin", &[("full-retries", "2")]).unwrap();
    for queue in ["x", "y"] {
        berlin.rig.define(queue, &[("max-depth", "1")]);
        berlin.rig.put(queue, "fills it");
    }
    for queue in ["x@berlin", "y@berlin"].repeat(10) {
        paris.rig.put(queue, "overflows");
    }
    paris.order("behind", &mut berlin);
    for _ in 0..4 {
        paris.rig.advance(1000);
        paris.send_to(&mut berlin);
    }
    assert_eq!(berlin.rig.bodies("orders"), ["behind"]);
    let mut berlin = berlin.restart();
    paris.rig.put("x@berlin", "is not waited for");
    paris.order("not delayed", &mut berlin);
    assert_eq!(berlin.rig.bodies("orders"), ["behind", "not delayed"]);
    berlin.rig.define("x", &[("max-depth", "2")]);
    paris.rig.put("x@berlin", "fits");
    paris.rig.put("x@berlin", "is retried again");
    paris.send_to(&mut berlin);
    assert_eq!((berlin.rig.depth(DEAD), paris.channel().depth), (21, 1));
}

#[test]
fn a_relay_that_has_taken_some_gets_its_retries_again() {
    let (mut paris, mut berlin) = pair();
    define(&mut paris.rig, "berlin", &[("full-retries", "1")]).unwrap();
    define(&mut berlin.rig, "rome", &[URL]).unwrap();
    berlin.rig.define("to.rome", &[("max-depth", "1")]);
    berlin.rig.define("orders", &[("home", "rome")]);
    berlin.rig.put("orders", "fills it");
    paris.rig.put("orders@berlin", "fits");
    paris.order("waits", &mut berlin);
    berlin.rig.define("to.rome", &[("max-depth", "2")]);
    paris.rig.advance(1000);
    paris.send_to(&mut berlin);
    assert_eq!((berlin.rig.depth(DEAD), paris.channel().depth), (0, 1));
}
