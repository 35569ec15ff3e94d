//! Outages in which external consumers fail, hang or are gone.

use oncue_manager::ManagerConfig;
use oncue_manager::api::GetRequest;
use oncue_manager::contract::consumer::{Ending, Subscribe};
use oncue_manager::contract::status::Leased;

use super::{STEP, STEPS, check_outage, pass};
use crate::rig::Rig;
use crate::subscriptions::open;
use crate::trigger_types::outside_get;
use crate::values::{name, plain};

pub(super) fn get(rig: &mut Rig) -> Vec<Leased> {
    let request = GetRequest {
        wait: 0,
        ..outside_get("q")
    };
    let handle = rig.handle.clone();
    rig.ask(handle.leases().get(request)).unwrap()
}

pub(super) fn consume(rig: &mut Rig) {
    let handle = rig.handle.clone();
    while let Some(leased) = get(rig).pop() {
        rig.ask(handle.leases().ack(leased.token)).unwrap();
    }
}

#[test]
fn a_consumer_that_fails_on_every_message_raises_an_alarm() {
    let mut rig = Rig::new();
    rig.define("q", &[("trigger", "none")]);
    let handle = rig.handle.clone();
    let step = |rig: &mut Rig| {
        rig.put("q", "m");
        while let Some(leased) = get(rig).pop() {
            rig.ask(handle.leases().nack(leased.token, None, None))
                .unwrap();
        }
    };
    check_outage(&mut rig, ("queue-failing", "q"), step, |rig| {
        rig.advance(60_000);
        consume(rig);
    });
}

#[test]
fn a_consumer_that_holds_a_message_for_ever_raises_an_alarm() {
    let mut rig = Rig::new();
    rig.define("q", &[("trigger", "none")]);
    rig.put("q", "m");
    let (handle, token) = (rig.handle.clone(), get(&mut rig)[0].token);
    let step = |rig: &mut Rig| {
        rig.ask(handle.leases().extend(token, 2 * STEP)).unwrap();
    };
    check_outage(&mut rig, ("no-progress", "q"), step, |rig| {
        rig.ask(handle.leases().ack(token)).unwrap();
    });
}

/// Returns a manager whose queue "q" has had a consumer, and holds a message.
fn abandoned() -> Rig {
    let mut rig = Rig::new();
    rig.define("q", &[("trigger", "none")]);
    rig.put("q", "first");
    consume(&mut rig);
    rig.put("q", "second");
    rig
}

#[test]
fn a_consumer_that_is_gone_raises_an_alarm_that_survives_a_restart() {
    check_outage(&mut abandoned(), ("no-progress", "q"), |_| {}, consume);

    let mut rig = abandoned();
    pass(&mut rig, 2 * STEPS, &mut |_| {});
    let since = rig.alarm("no-progress").unwrap().since;
    let mut rig = rig.reopen(ManagerConfig::default(), Vec::new());
    pass(&mut rig, STEPS, &mut |_| {});
    assert_eq!(rig.alarm("no-progress").unwrap().since, since);
}

#[test]
fn a_polling_amqp_consumer_that_is_gone_raises_an_alarm() {
    for (has_message, auto_ack) in [(true, true), (true, false), (false, false)] {
        let mut rig = Rig::new();
        rig.define("q", &[("trigger", "none")]);
        if has_message {
            rig.put("q", "first");
        }
        let mut receiver = open(&mut rig);
        let got = receiver.get(&name("q"), auto_ack).unwrap();
        assert_eq!(got.is_some(), has_message);
        receiver.close(Ending::Lost);
        rig.settle();
        rig.put("q", "second");
        pass(&mut rig, 2 * STEPS, &mut |_| {});
        let alarm = rig.alarm("no-progress");
        assert!(alarm.is_some(), "{has_message} {auto_ack}");
    }
}

#[test]
fn an_empty_get_counts_as_a_consumer_unless_it_has_a_filter() {
    for correlation_id in [None, Some("reply".to_owned())] {
        let mut rig = Rig::new();
        rig.define("q", &[("trigger", "none")]);
        let is_consumer = correlation_id.is_none();
        let request = GetRequest {
            wait: 0,
            correlation_id,
            ..outside_get("q")
        };
        let handle = rig.handle.clone();
        assert!(rig.ask(handle.leases().get(request)).unwrap().is_empty());
        rig.put("q", "m");
        pass(&mut rig, 2 * STEPS, &mut |_| {});
        assert_eq!(rig.alarm("no-progress").is_some(), is_consumer);
    }
}

#[test]
fn a_consumer_that_is_refused_because_get_is_disabled_raises_an_alarm() {
    for client in ["get", "basic.get", "subscription", "filtered get"] {
        let mut rig = Rig::new();
        rig.define("q", &[("trigger", "none"), ("get", "disabled")]);
        rig.put("q", "m");
        let is_consumer = client != "filtered get";
        let request = GetRequest {
            wait: 0,
            correlation_id: (!is_consumer).then(|| "reply".to_owned()),
            ..outside_get("q")
        };
        let (handle, mut receiver) = (rig.handle.clone(), open(&mut rig));
        let is_refused = match client {
            "basic.get" => receiver.get(&name("q"), true).is_err(),
            "subscription" => receiver.subscribe(Subscribe::new(name("q"), 0)).is_err(),
            _ => rig.ask(handle.leases().get(request)).is_err(),
        };
        assert!(is_refused, "{client}");
        pass(&mut rig, 2 * STEPS, &mut |_| {});
        assert_eq!(rig.alarm("no-progress").is_some(), is_consumer, "{client}");
    }
}

#[test]
fn a_stall_is_not_reported_as_shorter_than_its_limit_after_a_restart() {
    let mut rig = abandoned();
    pass(&mut rig, 2 * STEPS, &mut |_| {});
    let mut rig = rig.reopen(ManagerConfig::default(), Vec::new());
    rig.advance(1);
    let detail = rig.alarm("no-progress").unwrap().detail;
    assert!(!detail.contains("at least 0s"), "{detail}");
}

#[test]
fn a_consumer_that_does_not_return_after_a_restart_raises_an_alarm() {
    let mut rig = abandoned();
    consume(&mut rig);
    pass(&mut rig, STEPS, &mut |_| {});
    let mut rig = rig.reopen(ManagerConfig::default(), Vec::new());
    rig.put("q", "m");
    check_outage(&mut rig, ("no-progress", "q"), |_| {}, consume);
}

#[test]
fn a_queue_does_not_inherit_the_consumers_of_a_deleted_one() {
    let mut rig = abandoned();
    pass(&mut rig, STEPS, &mut |_| {});
    consume(&mut rig);
    let handle = rig.handle.clone();
    rig.ask(handle.queues().delete(name("q"), true)).unwrap();
    rig.define("q", &[("trigger", "none")]);
    rig.put("q", "m");
    for _ in 0..2 {
        pass(&mut rig, STEPS, &mut |_| {});
        assert!(rig.alarm("no-progress").is_none());
        rig = rig.reopen(ManagerConfig::default(), Vec::new());
    }
}

#[test]
fn a_full_queue_raises_an_alarm() {
    let mut rig = Rig::new();
    rig.define("q", &[("trigger", "none"), ("max-depth", "1")]);
    let step = |rig: &mut Rig| drop(rig.put_all(vec![plain("q", "m")]));
    check_outage(&mut rig, ("queue-full", "q"), step, consume);
}

#[test]
fn a_consumer_that_is_gone_from_a_backout_queue_raises_an_alarm() {
    let mut rig = abandoned();
    rig.define("source", &[("trigger", "none"), ("backout-queue", "q")]);
    check_outage(&mut rig, ("no-progress", "q"), |_| {}, consume);
}
