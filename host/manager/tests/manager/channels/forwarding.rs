//! A channel that only carries forwarded requests still detects outages and restores.

use super::mismatches::{assert_stopped, restored};
use super::{Site, berlin, pair};

#[test]
fn a_forwarded_request_lets_the_channel_detect_a_later_restore() {
    let (mut paris, mut home) = pair();
    paris.rig.handle.homes().reporter_for(&berlin()).sending();
    paris.rig.advance(1_000);
    paris.send_to(&mut home);
    let mut home = restored(&home);
    paris.rig.handle.homes().reporter_for(&berlin()).sending();
    paris.rig.advance(31_000);
    paris.send_to(&mut home);
    assert_stopped(&mut paris, "receiver-restored", "store was restored");
}

#[test]
fn a_paused_channel_records_its_receiver_before_a_forwarded_request_is_acknowledged() {
    let (mut paris, mut home) = pair();
    paris.rig.define("to.berlin", &[("trigger", "none")]);
    let forward = |site: &Site| {
        let reporter = site.rig.handle.homes().reporter_for(&berlin());
        reporter.sending();
        let response = async move { reporter.succeeded().await };
        site.wire.tasks.lock().push(Box::pin(response));
    };
    forward(&paris);
    paris.send_to(&mut home);
    forward(&paris);
    assert!(paris.request().is_none());

    let (mut paris, mut home) = (paris.restart(), restored(&home));
    paris.rig.define("to.berlin", &[("trigger", "first")]);
    paris.order("one", &mut home);
    assert_stopped(&mut paris, "receiver-restored", "store was restored");
}

#[test]
fn a_failed_forward_raises_an_alarm_until_the_home_responds() {
    let (mut paris, mut home) = pair();
    paris.rig.handle.homes().reporter_for(&berlin()).failed();
    paris.rig.advance(1_000);
    for _ in 0..3 {
        paris.cut();
        paris.rig.advance(30_000);
    }
    assert!(paris.rig.alarm("channel-retrying").is_some());
    paris.send_to(&mut home);
    assert!(paris.rig.alarm("channel-retrying").is_none());
}

#[test]
fn a_token_that_may_only_forward_requests_is_no_outage() {
    let (mut paris, _home) = pair();
    *paris.wire.limit.lock() = Some((0, "not-permitted"));
    paris.rig.handle.homes().reporter_for(&berlin()).sending();
    paris.rig.advance(1_000);
    assert!(paris.request().is_none());
    assert_eq!(paris.channel().state, "idle");
}
