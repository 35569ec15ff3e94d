//! Outages of the store and of the alarm queue.

use oncue_manager::ManagerConfig;
use oncue_store::StoreError;

use super::{STEP, STEPS, active, check_outage, fail_all, pass, served};
use crate::alarm_queues::{RECEIVES, told};
use crate::rig::Rig;
use crate::values::retry;

#[test]
fn a_full_disk_shows_in_check_and_in_the_metrics_and_reaches_the_alarm_queue_afterwards() {
    let (mut rig, store) = Rig::faulty();
    rig.define("mail", RECEIVES);
    store.set_full(true);
    rig.settle();
    let since = rig.alarm("store-stopped").unwrap().since;
    pass(&mut rig, 2 * STEPS, &mut |rig| {
        assert_eq!(rig.alarm("store-stopped").unwrap().since, since);
        assert_eq!(active(rig, "store-stopped"), 1);
    });
    assert_eq!(told(&rig), [""; 0]);
    store.set_full(false);
    pass(&mut rig, 2, &mut |_| {});
    assert_eq!(
        told(&rig),
        ["raised store-stopped", "cleared store-stopped"]
    );
    let counts = rig.handle.alarms().counts();
    assert_eq!(counts.iter().map(|count| count.active).sum::<u64>(), 0);
}

#[test]
fn the_advice_for_a_full_disk_is_only_about_space() {
    let (mut rig, store) = Rig::faulty();
    store.set_full(true);
    rig.settle();
    let cure = rig.alarm("store-stopped").unwrap().cure;
    assert!(cure.starts_with("free disk space"), "{cure}");
    assert!(!cure.contains("backup"), "{cure}");
}

#[test]
fn a_damaged_store_raises_an_alarm_until_the_host_restarts() {
    let (mut rig, store) = Rig::faulty();
    store.fail_reads(Some(StoreError::Corrupt("a row".to_owned())));
    rig.advance(STEP);
    store.fail_reads(None);
    let restart = |rig: &mut Rig| {
        let old = std::mem::replace(rig, Rig::new());
        *rig = old.reopen(ManagerConfig::default(), Vec::new());
    };
    check_outage(&mut rig, ("store-damaged", ""), |_| {}, restart);
}

#[test]
fn an_alarm_queue_that_takes_no_puts_shows_in_check_and_in_the_metrics() {
    for (attribute, broken, fixed) in [
        ("put", "disabled", "enabled"),
        ("max-message-length", "1", "1 MiB"),
    ] {
        let mut rig = served(&[("trigger-control", "off")]);
        rig.define("mail", RECEIVES);
        rig.define("mail", &[(attribute, broken)]);
        rig.put("q", "m");
        pass(&mut rig, STEPS, &mut |_| {});
        assert_eq!(rig.queue("mail").alarms, ["alarms-undelivered"]);
        assert_eq!(active(&rig, "alarms-undelivered"), 1);
        rig.define("mail", &[(attribute, fixed)]);
        rig.trigger("q", true);
        pass(&mut rig, 2, &mut |rig| drop(rig.run_all()));
        assert_eq!(active(&rig, "alarms-undelivered"), 0);
    }
}

#[test]
fn alarm_messages_that_cannot_fire_the_trigger_show_in_check_and_in_the_metrics() {
    for (attribute, broken, fixed) in [
        ("trigger-priority", "5", "0"),
        ("trigger", "depth", "first"),
    ] {
        let mut rig = served(&[("trigger-control", "off")]);
        let expiry = ("default-expiry", "10s");
        let attributes = [("receives-alarms", "on"), expiry, (attribute, broken)];
        rig.plugin("mail", &[], &[("mail", &attributes)]);
        rig.put("q", "m");
        pass(&mut rig, 2 * STEPS, &mut |_| {});
        assert_eq!(rig.queue("mail").alarms, ["alarms-undelivered"]);
        rig.define("mail", &[(attribute, fixed)]);
        pass(&mut rig, 2, &mut |rig| drop(rig.run_all()));
        assert_eq!(active(&rig, "alarms-undelivered"), 0);
    }
}

#[test]
fn a_failing_alarm_handler_shows_in_check_and_in_the_metrics() {
    let mut rig = served(&[("trigger-control", "off")]);
    rig.plugin("mail", &[], &[("mail", &[("receives-alarms", "on")])]);
    rig.put("q", "m");
    pass(&mut rig, 2 * STEPS, &mut |rig| fail_all(rig, retry));
    assert_eq!(rig.queue("mail").alarms, ["queue-dead-letters"]);
    assert_eq!(active(&rig, "queue-dead-letters"), 1);
}

#[test]
fn a_queue_lists_the_alarms_of_its_store() {
    let (mut rig, store) = Rig::faulty();
    rig.define("q", &[("trigger", "none")]);
    store.fail_reads(Some(StoreError::Corrupt("an index".to_owned())));
    rig.advance(STEP);
    store.fail_reads(None);
    assert_eq!(rig.queue("q").alarms, ["store-damaged"]);
    store.set_full(true);
    rig.settle();
    assert_eq!(rig.queue("q").alarms, ["store-stopped", "store-damaged"]);
}

#[test]
fn an_alarm_queue_whose_home_has_no_channel_shows_in_check_and_in_the_metrics() {
    let mut rig = Rig::new();
    rig.define("mail", &[RECEIVES, &[("home", "berlin")]].concat());
    pass(&mut rig, 2, &mut |_| {});
    assert_eq!(active(&rig, "alarms-undelivered"), 0);
    pass(&mut rig, STEPS, &mut |_| {});
    assert_eq!(rig.queue("mail").alarms, ["alarms-undelivered"]);
    crate::channels::define(&mut rig, "berlin", &[("url", "https://peer.example")]).unwrap();
    pass(&mut rig, 2, &mut |_| {});
    assert_eq!(active(&rig, "alarms-undelivered"), 0);
}
