//! A channel that only carries forwarded requests still detects outages and restores.

use oncue_manager::contract::channel::ResetChoice::Resend;
use oncue_store::Store as _;

use super::mismatches::{assert_stopped, restored};
use super::{Site, berlin, pair};

#[test]
fn a_forwarded_request_lets_the_channel_detect_a_later_restore() {
    let (mut paris, mut home) = pair();
    _ = paris.rig.handle.homes().reporter_for(&berlin()).sending();
    paris.rig.advance(1_000);
    paris.send_to(&mut home);
    let mut home = restored(&home);
    _ = paris.rig.handle.homes().reporter_for(&berlin()).sending();
    paris.rig.advance(31_000);
    paris.send_to(&mut home);
    assert_stopped(&mut paris, "receiver-restored", "store was restored");
}

/// Reports a forwarded request that `home` has executed, and restarts `site` before it compares the
/// channel's ends.
fn restarted_after_forwarding(mut site: Site, home: &Site) -> Site {
    let reporter = site.rig.handle.homes().reporter_for(&berlin());
    let origin = home.rig.handle.homes().store_origin();
    site.rig.drive(reporter.executed_by(origin)).unwrap();
    site.restart()
}

#[test]
fn a_restart_compares_the_store_that_executed_a_forwarded_request() {
    let (paris, home) = pair();
    let (mut paris, mut home) = (restarted_after_forwarding(paris, &home), restored(&home));
    paris.rig.advance(1_000);
    paris.send_to(&mut home);
    assert_stopped(&mut paris, "receiver-restored", "ORIGINAL idempotency key");
    paris.reset(Resend);
    paris.order("one", &mut home);
    assert_eq!(home.rig.bodies("orders"), ["one"]);
}

#[test]
fn a_restore_of_the_sender_does_not_hide_a_restore_of_the_home() {
    for is_stopped_by_operator in [false, true] {
        let (paris, home) = pair();
        let mut paris = restored(&restarted_after_forwarding(paris, &home));
        let mut home = restored(&home);
        if is_stopped_by_operator {
            paris.stop();
        }
        paris.send_to(&mut home);
        paris.reset(Resend);
        paris.rig.advance(1_000);
        paris.send_to(&mut home);
        assert_stopped(&mut paris, "receiver-restored", "ORIGINAL idempotency key");
    }
}

#[test]
fn a_failed_forward_raises_an_alarm_until_the_home_responds() {
    let (mut paris, mut home) = pair();
    paris
        .rig
        .handle
        .homes()
        .reporter_for(&berlin())
        .unreachable("down");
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
    _ = paris.rig.handle.homes().reporter_for(&berlin()).sending();
    paris.rig.advance(1_000);
    assert!(paris.request().is_none());
    assert_eq!(paris.channel().state, "idle");
}

#[test]
fn a_token_that_may_only_forward_requests_still_detects_a_restore() {
    let (mut paris, _home) = pair();
    *paris.wire.limit.lock() = Some((0, "not-permitted"));
    let forward = |site: &mut Site, origin| {
        let reporter = site.rig.handle.homes().reporter_for(&berlin());
        match reporter.sending() {
            Some(known) if known != origin => site.rig.drive(reporter.refused_by(origin)),
            _ => site.rig.drive(reporter.executed_by(origin)).unwrap(),
        }
        site.rig.advance(31_000);
        assert!(site.request().is_none());
        site.channel().state
    };
    assert_eq!(forward(&mut paris, 1), "idle");
    assert_eq!(forward(&mut paris, 2), "stopped");
    assert_stopped(&mut paris, "receiver-restored", "ORIGINAL idempotency key");
    paris.start();
    assert_eq!(forward(&mut paris, 1), "idle");
    assert_eq!(forward(&mut paris, 2), "stopped");
    paris.reset(Resend);
    assert_eq!(forward(&mut paris, 2), "idle");
    assert_eq!(forward(&mut paris, 1), "stopped");
}

#[test]
fn the_first_forwarded_request_names_the_store_that_has_confirmed_batches() {
    let (mut paris, mut home) = pair();
    paris.order("one", &mut home);
    paris.stop();
    let known = home.rig.handle.homes().store_origin();
    let reporter = paris.rig.handle.homes().reporter_for(&berlin());
    assert!(paris.rig.drive(reporter.executed_by(!known)).is_err());
    assert_eq!(reporter.sending(), Some(known));
}

#[test]
fn another_store_does_not_replace_the_stop_of_an_operator() {
    let (paris, home) = pair();
    let mut paris = restarted_after_forwarding(paris, &home);
    paris.stop();
    let reporter = paris.rig.handle.homes().reporter_for(&berlin());
    let known = home.rig.handle.homes().store_origin();
    assert!(paris.rig.drive(reporter.executed_by(!known)).is_err());
    assert_eq!(paris.channel().cause.unwrap().as_str(), "operator");
    assert_eq!(reporter.sending(), Some(known));
}

#[test]
fn a_response_from_another_store_stops_even_a_paused_channel() {
    let (paris, mut home) = pair();
    let (mut paris, mut spare) = (restarted_after_forwarding(paris, &home), restored(&home));
    paris.rig.define("to.berlin", &[("trigger", "none")]);
    let reporter = paris.rig.handle.homes().reporter_for(&berlin());
    let origin = spare.rig.handle.homes().store_origin();
    let response = async move { reporter.refused_by(origin).await };
    paris.wire.tasks.lock().push(Box::pin(response));
    paris.send_to(&mut spare);
    paris.rig.advance(1_000);
    assert!(paris.rig.alarm("channel-stopped").is_some());
    let mut paris = paris.restart();
    paris.send_to(&mut home);
    assert_stopped(&mut paris, "receiver-restored", "ORIGINAL idempotency key");
}

#[test]
fn the_first_response_fails_if_the_id_of_its_store_cannot_be_stored() {
    let (paris, _home) = pair();
    let reporter = paris.rig.handle.homes().reporter_for(&berlin());
    paris.store.close();
    let runtime = tokio::runtime::Builder::new_current_thread()
        .build()
        .unwrap();
    assert!(runtime.block_on(reporter.executed_by(1)).is_err());
}

#[test]
fn a_request_that_outlasts_its_channel_does_not_overwrite_the_next_one() {
    let (mut paris, _home) = pair();
    let handle = paris.rig.handle.clone();
    let reporter = handle.homes().reporter_for(&berlin());
    paris.rig.ask(handle.channels().delete(berlin())).unwrap();
    super::define(&mut paris.rig, "berlin", &[super::URL]).unwrap();
    paris.stop();
    paris.rig.drive(reporter.executed_by(1)).unwrap();
    assert_eq!(paris.restart().channel().state, "stopped");
}
