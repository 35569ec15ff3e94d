//! Targets that do not take what a channel brings.

use oncue_manager::contract::status::VisibleQueues;

use super::{DEAD, Site, URL, define, pair};
use crate::values::name;

#[test]
fn a73_a_full_target_is_retried_then_its_messages_are_dead_letters_and_the_rest_flows() {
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
    assert_eq!(berlin.redrive(), 4);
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
    let seen =
        ["orders@berlin", "bills@berlin"].map(|to| paris.rig.handle.message(&name(to), id).is_ok());
    assert_eq!(seen, [true, false]);
    paris.send_to(&mut berlin);
    assert_eq!(
        [paris.rig.bodies(DEAD), berlin.rig.bodies("orders")],
        [["stray"], ["behind"]]
    );
}
