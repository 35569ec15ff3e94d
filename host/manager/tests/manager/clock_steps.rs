//! A wall clock that is set: lengths of time hold, moments are shown by it, schedules follow it.

use oncue_core::outcome::CallEnd;
use oncue_core::time::Timestamp;
use oncue_manager::api::{GetRequest, MessageState};
use oncue_manager::contract::port::{Got, PutOptions};
use oncue_manager::contract::status::{HostEvent, Leased};
use oncue_manager::{Clock, ManagerConfig};

use crate::rig::Rig;
use crate::trigger_types::outside_get;
use crate::values::{Pairs, name, request, retry};

const MINUTE: u64 = 60_000;
const HOUR: u64 = 60 * MINUTE;
const DAY: u64 = 24 * HOUR;
const YEAR: u64 = 365 * DAY;
const STEPS: [i64; 4] = [back(HOUR), ahead(HOUR), back(YEAR), ahead(YEAR)];

const fn ahead(millis: u64) -> i64 {
    millis.cast_signed()
}

const fn back(millis: u64) -> i64 {
    -ahead(millis)
}

/// A host at midnight, with a queue `q` for consumers.
fn at_midnight() -> Rig {
    let mut rig = Rig::new();
    rig.advance(3 * YEAR - rig.clock.now().0);
    rig.define("q", &[("trigger", "none")]);
    rig
}

/// Sets the clock; the manager takes no turn.
fn set(rig: &Rig, by: i64) {
    rig.clock
        .set(Timestamp(rig.clock.now().0.saturating_add_signed(by)));
}

fn step(rig: &mut Rig, by: i64) {
    set(rig, by);
    rig.settle();
}

fn restart(rig: Rig) -> Rig {
    rig.reopen(ManagerConfig::default(), Vec::new())
}

fn living(millis: u64) -> PutOptions {
    PutOptions {
        expiry: Some(millis),
        ..PutOptions::default()
    }
}

fn lease(rig: &mut Rig) -> Leased {
    let handle = rig.handle.clone();
    let request = GetRequest {
        wait: 0,
        max: 1,
        lease: MINUTE,
        ..outside_get("q")
    };
    rig.ask(handle.leases().get(request)).unwrap().remove(0)
}

/// A lease, a delay, a life and a key of a minute each end after a minute, of which `disturb` takes
/// ten seconds.
fn check_lengths(disturb: impl FnOnce(Rig) -> Rig) {
    let mut rig = at_midnight();
    rig.define("keys", &[("trigger", "none"), ("idempotency-window", "1m")]);
    let keyed = PutOptions {
        idempotency_key: Some("k".to_owned()),
        ..PutOptions::default()
    };
    let first = rig.put_with("keys", "m", keyed.clone());
    rig.put("q", "leased");
    lease(&mut rig);
    rig.put_with(
        "q",
        "delayed",
        PutOptions {
            delay: Some(MINUTE),
            ..PutOptions::default()
        },
    );
    rig.put_with("q", "mortal", living(MINUTE));
    let mut rig = disturb(rig);
    rig.advance(50_000 - 1);
    let counts = rig.queue("q").counts;
    assert_eq!((counts.leased, counts.delayed, counts.depth()), (1, 1, 3));
    assert_eq!(rig.put_with("keys", "m", keyed.clone()), first);
    rig.advance(1);
    let counts = rig.queue("q").counts;
    assert_eq!((counts.leased, counts.delayed, counts.depth()), (0, 0, 2));
    assert_ne!(rig.put_with("keys", "m", keyed), first);
}

#[test]
fn leases_delays_lives_and_keys_keep_their_length_when_the_clock_is_set() {
    for by in STEPS {
        check_lengths(|mut rig| {
            set(&rig, by);
            rig.advance(10_000);
            rig
        });
    }
}

#[test]
fn lengths_hold_over_a_reboot_after_the_clock_was_set() {
    for by in STEPS {
        check_lengths(|mut rig| {
            step(&mut rig, by);
            rig.clock.reboot();
            rig.clock.advance(10_000);
            restart(rig)
        });
    }
}

#[test]
fn lengths_hold_when_the_clock_is_set_while_the_host_is_down() {
    for by in STEPS {
        check_lengths(|rig| {
            set(&rig, by);
            rig.clock.advance(10_000);
            restart(rig)
        });
    }
}

#[test]
fn lengths_hold_over_a_boot_without_a_clock_and_its_correction() {
    check_lengths(|rig| {
        rig.clock.reboot();
        rig.clock.set(Timestamp(0));
        let mut rig = restart(rig);
        rig.advance(10_000);
        step(&mut rig, ahead(3 * YEAR + HOUR));
        rig
    });
}

#[test]
fn a_directory_without_a_note_of_the_time_goes_on_from_its_last_use() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let used = std::time::UNIX_EPOCH + std::time::Duration::from_millis(YEAR);
    file.as_file().set_modified(used).unwrap();
    let mut rig = Rig::with(ManagerConfig {
        in_flight: Some(file.path().to_owned()),
        ..ManagerConfig::default()
    });
    assert_eq!(rig.manager.now(), Timestamp(YEAR));
    assert!(rig.alarm("clock-stepped").is_some());
}

#[test]
fn time_in_which_the_machine_is_suspended_counts_and_is_no_step() {
    check_lengths(|mut rig| {
        rig.clock.suspend(10_000);
        assert!(rig.alarm("clock-stepped").is_none());
        rig
    });
}

#[test]
fn retries_back_off_and_task_records_outlast_a_step() {
    for by in STEPS {
        let mut rig = at_midnight();
        rig.plugin("work", &[], &[("retries", &[]), ("backs-off", &[])]);
        rig.put("retries", "retried");
        rig.run(|_| retry());
        rig.refuse_next_start("not now");
        rig.put("backs-off", "backed off");
        step(&mut rig, by);
        assert_eq!(rig.waiting(), 0);
        rig.advance(100);
        assert_eq!(rig.run_all(), ["backed off"]);
        rig.advance(2 * MINUTE);
        assert_eq!(rig.run_all(), ["retried"]);
        assert_eq!(rig.records().len(), 3);
    }
}

#[test]
fn a_get_shows_the_due_time_of_a_dead_letter_by_the_wall_clock() {
    let mut rig = at_midnight();
    let queues: &[(&str, Pairs<'_>)] = &[("in", &[("hop-limit", "1")])];
    rig.plugin("p", &[("grants.put", "in")], queues);
    rig.put("in", "first");
    let task = rig.next_task();
    rig.run_session(&task, |task, body| {
        let options = PutOptions {
            delay: (body == "second").then_some(HOUR),
            ..PutOptions::default()
        };
        task.put(request("in", "second", options)).unwrap();
        CallEnd::Ok
    });
    step(&mut rig, ahead(HOUR));
    let get = GetRequest {
        wait: 0,
        ..outside_get("oncue.dead-letter")
    };
    let handle = rig.handle.clone();
    let letter = rig.ask(handle.leases().get(get)).unwrap().remove(0).message;
    let pending = letter.dead_letter.unwrap().pending.unwrap();
    assert_eq!(pending.due, Some(letter.header.put_time.after(HOUR)));
}

#[test]
fn applications_see_moments_by_the_clock_as_it_is_set() {
    for by in STEPS {
        let mut rig = at_midnight();
        rig.put_with("q", "m", living(HOUR));
        let mut events = rig.handle.events();
        step(&mut rig, by);
        let (now, handle) = (rig.clock.now(), rig.handle.clone());
        assert!(matches!(events.try_recv(), Ok(HostEvent::Alarm { time, .. }) if time == now));
        let Leased {
            token,
            until,
            message,
        } = lease(&mut rig);
        assert_eq!((message.header.put_time, until), (now, now.after(MINUTE)));
        assert_eq!(message.header.expires, Some(now.after(HOUR)));
        assert_eq!(rig.browse("q")[0].state, MessageState::Leased(until));
        let found = handle
            .messages()
            .peek(&name("q"), message.header.id)
            .unwrap();
        assert_eq!(found.message.header, message.header);
        assert_eq!(
            rig.ask(handle.leases().extend(token, MINUTE)).unwrap(),
            until
        );
        assert_eq!(rig.ask(handle.status()).unwrap().now, now);
        assert_eq!(rig.explain("q").now, now);
    }
}

#[test]
fn a_handler_sees_the_clock_as_it_is_set_and_forwards_the_life_that_is_left() {
    for by in STEPS {
        let mut rig = at_midnight();
        rig.trigger_plugin("work", &[("grants.put", "q")], &[("in", &[])]);
        step(&mut rig, by);
        rig.put_with("in", "m", living(MINUTE));
        let task = rig.next_task();
        let Got::Message(got) = rig.get(&task) else {
            panic!("a message is there");
        };
        assert_eq!(got.message.header.put_time, rig.clock.now());
        assert_eq!(task.spec().trigger.fired_at, rig.clock.now());
        step(&mut rig, by);
        assert!(!task.should_end(), "its deadline is a length too");
        task.forward(&got, &name("q")).unwrap();
        rig.end(&task, CallEnd::Ok);
        let now = rig.clock.now();
        assert_eq!(
            rig.browse("q")[0].message.header.expires,
            Some(now.after(MINUTE))
        );
        assert_eq!(rig.records()[0].started, now);
    }
}

#[test]
fn a_step_is_an_alarm_for_an_hour_and_a_leap_second_is_none() {
    let mut rig = at_midnight();
    step(&mut rig, back(1_000));
    assert!(rig.alarm("clock-stepped").is_none());
    assert_eq!(rig.handle.now(), rig.clock.now());
    step(&mut rig, back(HOUR));
    let mut rig = restart(rig);
    rig.advance(HOUR - MINUTE);
    let detail = rig.alarm("clock-stepped").unwrap().detail;
    assert!(detail.contains("set back by 1h"), "{detail}");
    rig.advance(MINUTE);
    assert!(rig.alarm("clock-stepped").is_none());
}

fn scheduled(cron: &str) -> Rig {
    let mut rig = at_midnight();
    rig.define("q", &[("schedule", cron)]);
    rig
}

fn puts_within(rig: &mut Rig, minutes: u64) -> u64 {
    let before = rig.depth("q");
    (0..minutes).for_each(|_| rig.advance(MINUTE));
    rig.depth("q") - before
}

#[test]
fn a_schedule_goes_on_after_a_step_a_restart_and_the_correction() {
    for by in STEPS {
        let mut rig = scheduled("* * * * *");
        assert_eq!(puts_within(&mut rig, 70), 70);
        step(&mut rig, by);
        assert_eq!(
            rig.queue("q").next_scheduled,
            Some(rig.clock.now().after(MINUTE))
        );
        assert_eq!(puts_within(&mut rig, 3), 3, "{by}");
        let mut rig = restart(rig);
        assert_eq!(puts_within(&mut rig, 3), 3, "{by}");
        step(&mut rig, -by);
        assert_eq!(puts_within(&mut rig, 3), 3, "{by}");
    }
}

#[test]
fn a_nightly_put_is_made_once_whichever_way_the_clock_crosses_its_time() {
    let mut rig = scheduled("0 2 * * *");
    step(&mut rig, ahead(3 * HOUR));
    assert_eq!(rig.depth("q"), 1);
    step(&mut rig, back(2 * HOUR));
    assert_eq!(puts_within(&mut rig, 120), 0);
    for wrong_date in [back(YEAR), ahead(YEAR)] {
        step(&mut rig, wrong_date);
        rig = restart(rig);
        step(&mut rig, -wrong_date);
        assert_eq!(rig.depth("q"), 1);
    }
    rig.advance(23 * HOUR);
    assert_eq!(rig.depth("q"), 2);
}

#[test]
fn a_put_that_was_missed_before_a_boot_without_a_clock_is_made_up_for() {
    let rig = scheduled("0 2 * * *");
    rig.clock.reboot();
    rig.clock.set(Timestamp(0));
    let mut rig = restart(rig);
    step(&mut rig, ahead(3 * YEAR + 5 * HOUR));
    assert_eq!(rig.depth("q"), 1);
}

fn reboot(rig: Rig, by: i64) -> Rig {
    rig.clock.reboot();
    set(&rig, by);
    restart(rig)
}

#[test]
fn a_boot_with_the_right_clock_after_boots_with_one_behind_is_no_downtime() {
    for behind in [HOUR, 30 * DAY, YEAR] {
        check_lengths(|mut rig| {
            step(&mut rig, ahead(YEAR));
            step(&mut rig, back(YEAR));
            let rig = reboot(reboot(rig, back(behind)), back(behind));
            reboot(rig, ahead(2 * behind + 10_000))
        });
        check_lengths(|rig| {
            let mut rig = reboot(reboot(rig, back(behind)), ahead(behind - 2 * MINUTE));
            assert!(rig.alarm("clock-stepped").unwrap().detail.contains("ahead"));
            rig.advance(10_000);
            rig
        });
    }
}

#[test]
fn downtime_counts_in_full_once_a_step_back_is_made_good() {
    let mut rig = reboot(reboot(at_midnight(), back(HOUR)), ahead(HOUR));
    rig.settle();
    let before = rig.manager.now();
    assert_eq!(reboot(rig, ahead(DAY)).manager.now(), before.after(DAY));
}

#[test]
fn a_correction_by_days_of_downtime_makes_up_for_the_missed_put() {
    let mut rig = reboot(scheduled("0 6 2 * *"), 0);
    step(&mut rig, ahead(4 * DAY));
    assert_eq!(rig.depth("q"), 1);
}

#[test]
fn a_date_that_was_far_ahead_costs_no_later_put() {
    let corrected = || {
        let mut rig = scheduled("0 6 2 * *");
        step(&mut rig, ahead(YEAR));
        step(&mut rig, back(YEAR));
        assert_eq!(rig.depth("q"), 0);
        rig
    };
    let rig = corrected();
    rig.clock.advance(YEAR + HOUR);
    let mut rig = restart(rig);
    rig.settle();
    assert_eq!(rig.depth("q"), 1);

    let mut rig = reboot(corrected(), back(2 * YEAR));
    step(&mut rig, ahead(2 * YEAR + 4 * DAY));
    assert_eq!(rig.depth("q"), 1);
}

#[test]
fn fixed_times_of_day_are_not_put_again_after_a_step_back_of_hours() {
    let mut rig = scheduled("0 2,3 * * *");
    assert_eq!(puts_within(&mut rig, 120), 1);
    step(&mut rig, back(90 * MINUTE));
    assert_eq!(puts_within(&mut rig, 149), 0);
    assert_eq!(puts_within(&mut rig, 1), 1);
}
