//! What people see of the hosts, and the alarms about them.

use std::time::Duration;

use oncue_core::code::Code;
use oncue_manager::contract::hosts::hosts_view;
use oncue_store::embedded::Step;

use super::{HOUR, Owner, World};
use crate::amqp_messages::published;
use crate::values::request;

fn raised(owner: &mut Owner) -> Vec<&'static str> {
    let handle = owner.rig.handle.clone();
    let alarms = owner.rig.ask(handle.alarms().list()).unwrap().alarms;
    let mut names: Vec<_> = alarms.iter().map(|it| it.alarm).collect();
    names.sort_unstable();
    names
}

#[test]
fn a_follower_is_missed_after_a_grace_and_shown_as_ready_lagging_or_silent() {
    let world = World::new();
    let mut a = world.own("a", 0);
    world.pass(29, &mut a, || ());
    assert!(raised(&mut a).is_empty());
    world.pass(2, &mut a, || ());
    assert_eq!(raised(&mut a), ["no-follower"]);

    let mut b = world.join("b", -HOUR);
    world.pass(1, &mut a, || _ = b.follow());
    assert!(raised(&mut a).is_empty());
    for view in [a.rig.handle.hosts(), hosts_view(&b.member)] {
        assert_eq!(view.summary, "a owns the store; 1 follower can take over");
        assert_eq!(
            (view.hosts[1].lag, view.hosts[1].clock_offset),
            (Some(0), -HOUR)
        );
    }

    world.pass(40, &mut a, || drop(b.member.refresh()));
    assert_eq!(raised(&mut a), ["host-lagging", "no-follower"]);
    let detail = a.rig.alarm("host-lagging").unwrap().detail;
    assert_eq!(
        detail,
        "host \"b\" cannot take over: its copy of the shared store is behind (lag 40s)"
    );

    world.pass(20, &mut a, || ());
    assert_eq!(raised(&mut a), ["host-silent", "no-follower"]);
    let mut again = world.join("b", 0);
    world.pass(1, &mut a, || _ = again.follow());
    assert!(raised(&mut a).is_empty());
}

#[test]
fn two_running_hosts_of_one_name_are_an_alarm() {
    let world = World::new();
    let (mut a, mut twin) = (world.own("a", 0), world.join("a", 0));
    world.pass(12, &mut a, || _ = twin.follow());
    assert_eq!(raised(&mut a), ["duplicate-host-name"]);
}

#[test]
fn an_unplanned_takeover_is_an_alarm_for_an_hour() {
    let world = World::new();
    world.own("a", 0).kill();
    let mut b = world.own("b", HOUR);
    world.pass(1, &mut b, || ());
    let detail = b.rig.alarm("unplanned-takeover").unwrap().detail;
    assert!(
        detail.contains("from \"a\"") && detail.contains("lease-expired"),
        "{detail}"
    );
    assert!(detail.contains("non-persistent messages"), "{detail}");
    world.freeze(HOUR.unsigned_abs());
    world.pass(1, &mut b, || ());
    assert!(b.rig.alarm("unplanned-takeover").is_none());
}

#[test]
fn an_owner_that_resumes_raises_the_alarm_although_its_first_claim_timed_out() {
    let world = World::new();
    let host = world.join("a", 0);
    let mut tables = world.database.0.lock();
    let lease = &mut tables.roster.state.lease;
    (lease.epoch, lease.nonce) = (1, host.member.nonce());
    tables.drops_claim = true;
    drop(tables);
    let mut a = world.promote(host, || ());
    world.pass(1, &mut a, || ());
    let detail = a.rig.alarm("unplanned-takeover").unwrap().detail;
    assert!(detail.contains("[resumed]"), "{detail}");
}

#[test]
fn a_roster_that_cannot_be_read_is_one_alarm_and_accuses_no_host() {
    let world = World::new();
    let mut a = world.own("a", 0);
    world.database.0.lock().is_away = true;
    world.pass(40, &mut a, || ());
    assert_eq!(raised(&mut a), ["database-unreachable"]);
    assert_eq!(
        a.rig.handle.hosts().summary,
        "a cannot reach the database: connection refused"
    );
}

#[test]
fn a_damaged_lease_length_is_reported_and_does_not_prevent_a_failover() {
    let world = World::new();
    let (mut a, mut b) = (world.own("a", 0), world.join("b", 0));
    world.database.0.lock().roster.state.lease.length = Duration::from_millis(1 << 30);
    world.pass(40, &mut a, || _ = b.follow());
    assert!(raised(&mut a).contains(&"no-follower"));
    assert!(b.member.report().trouble.unwrap().contains("length_ms"));
    a.kill();
    assert_eq!(b.follow(), Step::Idle);
    world.freeze(HOUR.unsigned_abs() + 5_000);
    assert_eq!(b.follow(), Step::Claimed);
}

#[test]
fn amqp_waits_for_an_older_host_and_then_keeps_it_from_taking_over() {
    let world = World::new();
    let (mut a, mut old) = (world.own("a", 0), world.join("old", 0));
    old.member.note("amqp", None);
    world.pass(2, &mut a, || _ = old.follow());
    a.rig.define("q", &[]);
    let publish = |a: &mut Owner| a.rig.put_all(vec![request("q", "m", published(None))]);
    let refusal = publish(&mut a).unwrap_err();
    assert_eq!(refusal.code, Code::NotSupported);
    assert!(refusal.message.contains("host \"old\""), "{refusal}");
    assert!(a.rig.try_define("celery~40host", &[]).is_err());
    assert_eq!(a.rig.handle.hosts().candidates(), 1);

    // The old host stops reporting.
    world.pass(10, &mut a, || ());
    publish(&mut a).unwrap();
    world.pass(2, &mut a, || _ = old.follow());
    publish(&mut a).unwrap();
    let view = a.rig.handle.hosts();
    assert_eq!(view.candidates(), 0);
    assert!(view.hosts[1].trouble.as_ref().unwrap().contains("upgrade"));
}

#[test]
fn a_replaced_owner_whose_commit_thread_is_blocked_cannot_take_over() {
    let world = World::new();
    let a = world.own("a", 0);
    let mut b = world.own("b", 0);
    world.pass(40, &mut b, || drop(a.member.refresh()));
    let alarms = raised(&mut b);
    assert!(alarms.contains(&"no-follower"), "{alarms:?}");
    let view = hosts_view(&b.member);
    let stuck = view.hosts.iter().find(|it| it.name == "a").unwrap();
    assert!(stuck.trouble.as_ref().unwrap().contains("disk hangs"));
    a.kill();
}
