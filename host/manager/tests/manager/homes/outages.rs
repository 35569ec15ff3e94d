//! The whole life of the alarms for channels and moves, as seen at manager A.

use oncue_core::amqp::{Properties, Publication};
use oncue_core::unit_of_work::{RecordChange, RecordKind, Unit};
use oncue_manager::api::{ForwardKind, ForwardReporter};
use oncue_manager::contract::amqp::options_of;
use oncue_manager::contract::channel::ResetChoice;
use oncue_manager::contract::home::MoveOrder;
use oncue_manager::contract::status::VisibleQueues;
use oncue_store::Store as _;
use oncue_store::backup::{LOSS_ACCEPTED_ROW, RESTORED_ROW};

use super::{A, B, C, Net, to};
use crate::outages::{Scene, check_outage};
use crate::rig::Rig;

/// The transmission queue of the channel from A to B.
const TO_B: &str = "to.b";

impl Scene for Net {
    fn rig(&mut self) -> &mut Rig {
        &mut self.at[A]
    }

    /// Only the last half second is stepped, which is enough for an exchange.
    fn pass_time(&mut self, millis: u64) {
        self.at.iter_mut().for_each(|rig| rig.advance(millis - 500));
        (0..5).for_each(|_| self.step());
    }
}

/// Returns managers whose channel from A to B has delivered a message.
pub(super) fn connected() -> Net {
    let mut net = Net::new();
    net.at[B].define("orders", &[("trigger", "none")]);
    net.at[A].put("orders@b", "first");
    net.finish();
    net
}

fn force_home(net: &mut Net, site: usize, home: usize) {
    let order = MoveOrder {
        force: true,
        ..to(home)
    };
    net.order(site, order).unwrap();
}

#[test]
fn a_channel_that_cannot_reach_its_receiver_raises_an_alarm() {
    let mut net = connected();
    net.cut = Some((A, B));
    net.at[A].put("orders@b", "second");
    let fix = |net: &mut Net| net.cut = None;
    check_outage(&mut net, ("channel-retrying", TO_B), |_| {}, fix);
    assert_eq!(net.at[B].bodies("orders"), ["first", "second"]);
}

#[test]
fn a_channel_whose_receiver_has_lost_its_store_raises_an_alarm() {
    let mut net = connected();
    net.at[B] = Net::new().at.remove(B);
    net.at[B].define("orders", &[("trigger", "none")]);
    net.at[A].put("orders@b", "second");
    let reset = |net: &mut Net| {
        let (handle, channel) = (net.at[A].handle.clone(), to(B).to);
        let reset = handle.channels().reset(channel, ResetChoice::Resend);
        net.at[A].ask(reset).unwrap();
    };
    check_outage(&mut net, ("channel-stopped", TO_B), |_| {}, reset);
    assert_eq!(net.at[B].bodies("orders"), ["second"]);
}

#[test]
fn a_channel_that_was_stopped_and_forgotten_raises_an_alarm() {
    let mut net = connected();
    let handle = net.at[A].handle.clone();
    net.at[A].ask(handle.channels().stop(to(B).to)).unwrap();
    net.at[A].put("orders@b", "second");
    let start = |net: &mut Net| {
        net.at[A].ask(handle.channels().start(to(B).to)).unwrap();
    };
    check_outage(&mut net, ("oldest-waiting", TO_B), |_| {}, start);
    assert_eq!(net.at[B].bodies("orders"), ["first", "second"]);
}

#[test]
fn a_channel_whose_trigger_ignores_its_messages_raises_an_alarm() {
    for attributes in [
        &[("trigger-priority", "5")][..],
        &[("trigger", "depth"), ("trigger-depth", "10")],
        &[
            ("trigger", "depth"),
            ("trigger-priority", "5"),
            ("trigger-max-wait", "1s"),
        ],
    ] {
        let mut net = Net::new();
        net.at[B].define("orders", &[("trigger", "none")]);
        net.at[A].define(TO_B, attributes);
        (0..10).for_each(|_| net.pass_time(5_000));
        net.at[A].put("orders@b", "m");
        let fix = |net: &mut Net| {
            net.at[A].define(TO_B, &[("trigger-depth", "1"), ("trigger-priority", "0")]);
        };
        check_outage(&mut net, ("oldest-waiting", TO_B), |_| {}, fix);
        assert_eq!(net.at[B].bodies("orders"), ["m"]);
    }
}

/// Returns the reporter of a request for "far", which A forwards to B.
fn forwarded(net: &Net, kind: ForwardKind) -> ForwardReporter {
    let mut reporter = net.at[A].handle.homes().reporter_for(&to(B).to);
    reporter.track(&"far".parse().unwrap(), kind);
    reporter
}

fn with_remote_queue() -> Net {
    let mut net = Net::new();
    net.define("far", &[("home", "b")]);
    net
}

#[test]
fn forwarded_puts_that_keep_failing_raise_an_alarm_although_gets_succeed() {
    let step = |net: &mut Net| {
        forwarded(net, ForwardKind::Put).failed("no right");
        forwarded(net, ForwardKind::Get).succeeded();
    };
    let fix = |net: &mut Net| forwarded(net, ForwardKind::Put).succeeded();
    check_outage(
        &mut with_remote_queue(),
        ("forwarding-failing", "far"),
        step,
        fix,
    );
}

#[test]
fn the_alarm_for_forwarded_requests_needs_a_minute_of_failures_and_ends_with_its_cause() {
    let mut net = with_remote_queue();
    let fail_and_wait = |net: &mut Net, millis| {
        forwarded(net, ForwardKind::Get).failed("no right");
        net.pass_time(millis);
        net.at[A].alarm("forwarding-failing").is_some()
    };
    assert!(!fail_and_wait(&mut net, 120_000));
    assert!(fail_and_wait(&mut net, 5_000));
    net.pass_time(120_000);
    net.crash(A);
    assert!(fail_and_wait(&mut net, 5_000));
    assert!(!fail_and_wait(&mut net, 3_605_000));
    assert!(fail_and_wait(&mut net, 5_000));
    net.at[A].define("far", &[("home", "c")]);
    net.pass_time(5_000);
    assert!(net.at[A].alarm("forwarding-failing").is_none());
}

#[test]
fn a_move_that_cannot_reach_the_new_home_raises_an_alarm() {
    let mut net = Net::new();
    let bodies = net.fill(3);
    net.order(A, to(B)).unwrap();
    net.cut = Some((A, B));
    let fix = |net: &mut Net| net.cut = None;
    check_outage(&mut net, ("move-stalled", "q"), |_| {}, fix);
    assert_eq!(net.at[B].bodies("q"), bodies);
}

#[test]
fn a_queue_with_two_homes_raises_an_alarm() {
    let mut net = Net::new();
    force_home(&mut net, B, B);
    let fix = |net: &mut Net| force_home(net, B, A);
    check_outage(&mut net, ("home-disputed", "q"), |_| {}, fix);
}

#[test]
fn two_homes_are_detected_while_a_mismatch_has_stopped_the_channel() {
    let mut net = connected();
    let mut other = Net::new();
    force_home(&mut other, B, B);
    net.at[B] = other.at.remove(B);
    net.at[A].put("orders@b", "second");
    net.until(|net| net.at[A].alarm("channel-stopped").is_some());
    net.at[A].advance(300_000);
    net.until(|net| net.at[A].alarm("home-disputed").is_some());
    assert!(net.at[A].alarm("channel-stopped").is_some());
}

#[test]
fn a_dispute_stays_raised_while_the_other_home_cannot_be_asked() {
    let mut net = Net::new();
    force_home(&mut net, B, B);
    let cut_once_raised = |net: &mut Net| {
        net.cut = net.at[A].alarm("home-disputed").map(|_| (A, B));
    };
    check_outage(&mut net, ("home-disputed", "q"), cut_once_raised, |net| {
        net.cut = None;
        force_home(net, B, A);
    });
}

#[test]
fn the_alarms_of_homes_last_across_a_restart_until_their_cause_ends() {
    for alarm in ["move-stalled", "home-disputed"] {
        let mut net = Net::new();
        if alarm == "move-stalled" {
            net.order(A, to(B)).unwrap();
            net.cut = Some((A, B));
        } else {
            force_home(&mut net, B, B);
        }
        net.run(125);
        net.cut = Some((A, B));
        net.crash(A);
        for _ in 0..3 {
            assert!(net.at[A].alarm(alarm).is_some(), "{alarm}");
            net.run(25);
        }
        if alarm == "home-disputed" {
            force_home(&mut net, B, A);
        }
        net.cut = None;
        net.run(45);
        assert!(net.at[A].alarm(alarm).is_none(), "{alarm}");
    }
}

/// Restarts A with the record that a restore leaves in a store.
fn restore_a(net: &mut Net) {
    restart_a_with(net, RESTORED_ROW);
}

pub(super) fn restart_a_with(net: &mut Net, record: &str) {
    let record = RecordChange {
        kind: RecordKind::Host,
        name: record.to_owned(),
        value: Some("9".into()),
    };
    let unit = Unit {
        records: vec![record],
        ..Unit::default()
    };
    net.at[A].memory.commit(unit).wait().unwrap();
    net.crash(A);
}

#[test]
fn a_restored_old_home_holds_its_copies_until_an_operator_decides() {
    let mut net = Net::new();
    net.at[A].put("q", "copy");
    force_home(&mut net, B, B);
    restore_a(&mut net);
    super::refused(net.get(A), "[home-disputed]");
    net.until(|net| net.at[A].alarm("home-disputed").is_some());
    net.crash(A);
    net.run(12);
    super::refused(net.get(A), "--force");
    assert_eq!(net.at[A].reason("q"), Some("home-disputed"));
    assert!(net.get(B).is_ok());
    force_home(&mut net, A, A);
    assert_eq!(net.get(A).unwrap().len(), 1);
}

#[test]
fn a_home_that_has_accepted_a_loss_holds_its_queue_once() {
    let mut net = Net::new();
    net.at[A].put("q", "copy");
    force_home(&mut net, B, B);
    restart_a_with(&mut net, LOSS_ACCEPTED_ROW);
    super::refused(net.get(A), "[home-disputed]");
    net.until(|net| net.at[A].alarm("home-disputed").is_some());
    force_home(&mut net, A, A);
    net.crash(A);
    assert_eq!(net.get(A).unwrap().len(), 1);
}

#[test]
fn a_restored_home_serves_its_queue_once_no_other_manager_claims_it() {
    let mut net = Net::new();
    net.at[A].put("q", "m");
    net.cut = Some((A, B));
    restore_a(&mut net);
    net.until(|net| net.at[A].alarm("home-disputed").is_some());
    super::refused(net.get(A), "[home-disputed]");
    net.cut = None;
    net.until(|net| net.at[A].alarm("home-disputed").is_none());
    assert_eq!(net.get(A).unwrap().len(), 1);
}

#[test]
fn a_restored_home_holds_a_queue_on_which_its_token_has_no_right() {
    let mut net = Net::new();
    net.at[A].put("q", "m");
    net.rights.queues = VisibleQueues::by(|_| false);
    restore_a(&mut net);
    net.until(|net| net.at[A].alarm("home-disputed").is_some());
    super::refused(net.get(A), "[home-disputed]");
    net.rights.queues = VisibleQueues::by(|_| true);
    net.until(|net| net.at[A].alarm("home-disputed").is_none());
    assert_eq!(net.get(A).unwrap().len(), 1);
}

#[test]
fn a_restored_old_home_holds_a_queue_that_has_moved_on_to_a_manager_without_a_channel() {
    let mut net = Net::new();
    net.at[A].put("q", "copy");
    let handle = net.at[A].handle.clone();
    net.at[A].ask(handle.channels().delete(to(C).to)).unwrap();
    force_home(&mut net, C, C);
    force_home(&mut net, B, C);
    restore_a(&mut net);
    net.until(|net| net.at[A].alarm("home-disputed").is_some());
    super::refused(net.get(A), "[home-disputed]");
}

#[test]
fn a_restored_old_home_holds_a_queue_that_is_moving_between_two_other_managers() {
    let mut net = Net::new();
    net.at[A].put("q", "copy");
    force_home(&mut net, B, B);
    force_home(&mut net, C, B);
    net.order(B, to(C)).unwrap();
    net.cut = Some((B, C));
    restore_a(&mut net);
    net.until(|net| net.at[A].alarm("home-disputed").is_some());
    assert!(net.phase(B).is_some());
    super::refused(net.get(A), "[home-disputed]");
}

#[test]
fn a_held_queue_makes_no_scheduled_run() {
    let mut net = Net::new();
    net.define("q", &[("schedule", "* * * * *")]);
    force_home(&mut net, B, B);
    restore_a(&mut net);
    net.until(|net| net.at[A].alarm("home-disputed").is_some());
    net.pass_time(61_000);
    assert_eq!(net.at[A].depth("q"), 0);
    force_home(&mut net, A, A);
    net.until(|net| net.at[A].depth("q") > 0);
}

#[test]
fn a_restored_old_home_holds_a_queue_whose_unfinished_move_it_has_forgotten() {
    let mut net = super::cancels::unconfirmed();
    force_home(&mut net, A, A);
    restore_a(&mut net);
    net.cut = None;
    net.until(|net| net.at[A].alarm("home-disputed").is_some());
    super::refused(net.get(A), "[home-disputed]");
    force_home(&mut net, B, A);
    net.until(|net| net.get(A).is_ok());
}

#[test]
fn messages_that_cannot_be_forwarded_to_their_home_raise_an_alarm() {
    let mut net = Net::new();
    net.define("q", &[("trigger", "none")]);
    let bodies = net.fill(3);
    force_home(&mut net, B, B);
    net.order(
        A,
        MoveOrder {
            force: true,
            ..to(B)
        },
    )
    .unwrap();
    let handle = net.at[A].handle.clone();
    net.at[A].ask(handle.channels().delete(to(B).to)).unwrap();
    let define = |net: &mut Net| {
        crate::channels::define(&mut net.at[A], "b", &[("url", "https://peer.example")]).unwrap();
    };
    check_outage(&mut net, ("forwarding-failing", "q"), |_| {}, define);
    assert_eq!(net.at[B].bodies("q"), bodies);
}

#[test]
fn a_key_that_waited_for_most_of_its_window_raises_an_alarm() {
    for (key, minutes, is_raised) in [
        (Some("k"), 6, true),
        (Some("k"), 2, false),
        (None, 6, false),
    ] {
        let mut net = Net::new();
        net.define("r", &[("home", "b")]);
        net.cut = Some((A, B));
        net.at[A].put_with("r", "m", key.map(super::keyed).unwrap_or_default());
        net.pass_time(minutes * 60_000);
        // A longer window does not bring back the keys that have expired.
        net.at[B].define("r", &[("home", "b"), ("idempotency-window", "1h")]);
        net.crash(B);
        net.cut = None;
        net.until(|net| net.at[B].depth("r") == 1);
        net.crash(B);
        net.run(10);
        assert_eq!(net.at[B].depth("r"), 1);
        assert_eq!(net.at[B].alarm("keys-unchecked").is_some(), is_raised);
        net.pass_time(3_600_000);
        assert!(net.at[B].alarm("keys-unchecked").is_none());
    }
}

#[test]
fn a_move_carries_the_windows_under_which_keys_have_expired() {
    for (windows, is_raised) in [
        (["2m", "2m"], true),
        (["2m", "10m"], true),
        (["10m", "10m"], false),
    ] {
        let (mut net, sender) = (Net::new(), C);
        net.at[A].define("q", &[("home", "a"), ("idempotency-window", windows[0])]);
        net.cut = Some((sender, A));
        net.at[sender].put_with("q", "m", super::keyed("k"));
        net.pass_time(150_000);
        net.at[A].define("q", &[("home", "a"), ("idempotency-window", windows[1])]);
        net.order(A, to(B)).unwrap();
        net.run(100);
        net.crash(B);
        net.cut = None;
        net.until(|net| net.at[B].depth("q") == 1);
        net.run(10);
        assert_eq!(
            net.at[B].alarm("keys-unchecked").is_some(),
            is_raised,
            "{windows:?}"
        );
    }
}

#[test]
fn a_window_that_is_lowered_and_then_raised_still_applies_to_its_keys() {
    for lowest in ["0s", "1s"] {
        let mut net = Net::new();
        net.define("r", &[("home", "b")]);
        for window in [lowest, "1h"] {
            net.at[B].define("r", &[("home", "b"), ("idempotency-window", window)]);
        }
        net.cut = Some((A, B));
        net.pass_time(60_000);
        net.at[A].put_with("r", "m", super::keyed("k"));
        net.pass_time(600_000);
        net.cut = None;
        net.until(|net| net.at[B].depth("r") == 1);
        net.run(10);
        assert!(net.at[B].alarm("keys-unchecked").is_some(), "{lowest}");
    }
}

#[test]
fn a_relay_does_not_add_an_outage_to_the_expiration_of_a_keyed_message() {
    let mut net = Net::new();
    for (site, home) in [(A, "b"), (B, "c"), (C, "c")] {
        net.at[site].define("r", &[("home", home)]);
    }
    let properties = Properties {
        expiration: Some(b"30000"),
        ..Properties::default()
    };
    let mut options = options_of(Publication::new("", "r", &properties.encode()).unwrap()).unwrap();
    options.idempotency_key = Some("k".to_owned());
    net.cut = Some((A, B));
    net.at[A].put_with("r", "m", options);
    net.pass_time(200_000);
    net.cut = None;
    net.until(|net| net.at[C].depth("r") == 1);
    net.pass_time(60_000);
    assert_eq!(net.at[C].depth("r"), 0);
}
