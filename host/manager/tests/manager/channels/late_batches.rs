//! Batches that wait in the network, as they do while the receiver is suspended.

use oncue_manager::contract::port::PutOptions;
use oncue_store::MessageState;

use super::{Site, pair};

const MINUTE: u64 = 60_000;

/// Sends a keyed message over a channel that was idle for `idle` on the sender's and the receiver's
/// clock. Returns whether a delay of the batch by `transit` raises the alarm.
fn raises_alarm(idle: (u64, u64), transit: u64) -> bool {
    let (mut paris, mut berlin) = pair();
    for site in [&mut paris, &mut berlin] {
        site.rig.define("orders", &[("home", "berlin")]);
    }
    paris.order("first", &mut berlin);
    paris.rig.advance(idle.0);
    berlin.rig.advance(idle.1);
    let options = PutOptions {
        idempotency_key: Some("k".to_owned()),
        ..PutOptions::default()
    };
    paris.rig.put_with("orders", "second", options);
    deliver_late(&mut paris, &mut berlin, transit);
    assert_eq!(berlin.rig.depth("orders"), 2);
    berlin.rig.advance(10_000);
    berlin.rig.alarm("keys-unchecked").is_some()
}

fn deliver_late(paris: &mut Site, berlin: &mut Site, transit: u64) {
    while let Some((request, answer)) = paris.request() {
        berlin.rig.advance(transit);
        answer.send(berlin.receive(request)).unwrap();
    }
}

#[test]
fn time_in_the_network_counts_toward_the_idempotency_window() {
    assert!(raises_alarm((0, 0), 6 * MINUTE));
    assert!(!raises_alarm((0, 0), MINUTE));
}

#[test]
fn idle_time_and_clock_drift_do_not_count_as_time_in_the_network() {
    assert!(!raises_alarm((30 * MINUTE, 30 * MINUTE), 0));
    assert!(!raises_alarm((100 * MINUTE, 110 * MINUTE), 0));
}

/// Sends a second message with `options`, and asserts that its batch is refused six minutes later.
fn after_late_batch(options: PutOptions) -> (Site, Site) {
    let (mut paris, mut berlin) = pair();
    paris.order("first", &mut berlin);
    paris.rig.put_with("orders@berlin", "second", options);
    let (request, handle) = (paris.cut(), berlin.rig.handle.clone());
    berlin.rig.advance(6 * MINUTE);
    let late = handle.channels().receive(berlin.rights.clone(), request);
    let refusal = berlin.rig.drive(late).unwrap_err();
    assert!(refusal.message.contains("delayed"));
    (paris, berlin)
}

#[test]
fn a_late_batch_does_not_extend_or_shorten_an_expiry() {
    // If only a minute passes at the sender, the receiver's clock has merely jumped.
    for (minutes_at_sender, minutes_of_retry, delivered) in [(6, 0, 1), (1, 1, 2), (1, 6, 1)] {
        let (mut paris, mut berlin) = after_late_batch(PutOptions {
            expiry: Some(5 * MINUTE),
            ..PutOptions::default()
        });
        paris.rig.advance(minutes_at_sender * MINUTE);
        deliver_late(&mut paris, &mut berlin, minutes_of_retry * MINUTE);
        assert_eq!(berlin.rig.depth("orders"), delivered);
    }
}

#[test]
fn a_late_batch_does_not_extend_a_delay() {
    let (mut paris, mut berlin) = after_late_batch(PutOptions {
        delay: Some(10 * MINUTE),
        ..PutOptions::default()
    });
    paris.rig.advance(6 * MINUTE);
    deliver_late(&mut paris, &mut berlin, 5 * MINUTE);
    assert_eq!(berlin.rig.browse("orders")[1].state, MessageState::Ready);
}
