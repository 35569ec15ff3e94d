//! An alarm for every outage: it is raised once, stays raised, reaches the alarm queue and the view
//! that `oncue check` reads, and clears. Alarm settings have their defaults. The outages of
//! channels and moves are in `homes::outages`.

use oncue_core::outcome::{CallEnd, Failure};
use oncue_manager::ManagerConfig;
use oncue_manager::api::{DeadLetterFilter, GetRequest};
use oncue_manager::contract::plugin::PluginState;
use oncue_manager::contract::port::PutOptions;
use oncue_manager::contract::status::{Leased, QueueFilter};
use oncue_store::StoreError;

use crate::alarm_queues::{RECEIVES, told};
use crate::rig::Rig;
use crate::trigger_types::outside_get;
use crate::values::{Pairs, name, plain, ready, retry, trapped, update};

const DEAD: &str = "oncue.dead-letter";

/// The time between two steps of an outage.
const STEP: u64 = 5_000;

/// Steps that are longer together than the default `alarm-oldest`.
const STEPS: usize = 70;

/// Returns a manager whose queue "q" has a handler.
fn served(attributes: Pairs<'_>) -> Rig {
    let mut rig = Rig::new();
    rig.plugin("q", &[], &[("q", attributes)]);
    rig
}

/// The manager whose alarms are checked, with whatever must run beside it.
pub(crate) trait Scene {
    fn rig(&mut self) -> &mut Rig;
    fn pass_time(&mut self, millis: u64);
}

impl Scene for Rig {
    fn rig(&mut self) -> &mut Rig {
        self
    }

    fn pass_time(&mut self, millis: u64) {
        self.advance(millis);
    }
}

fn pass<S: Scene>(scene: &mut S, steps: usize, step: &mut impl FnMut(&mut S)) {
    for _ in 0..steps {
        step(scene);
        scene.pass_time(STEP);
    }
}

fn active(rig: &Rig, alarm: &str) -> u64 {
    let mut counts = rig.handle.alarms().counts().into_iter();
    let count = counts.find(|count| count.alarm.as_str() == alarm);
    count.unwrap().active
}

/// Checks the life of an alarm about `subject`, which is empty for the host. `step` keeps the
/// outage going, and `fix` ends it.
#[track_caller]
pub(crate) fn check_outage<S: Scene>(
    scene: &mut S,
    (alarm, subject): (&str, &str),
    mut step: impl FnMut(&mut S),
    fix: impl FnOnce(&mut S),
) {
    let notices = |rig: &Rig| {
        let ending = format!(" {alarm} {subject}");
        let lines = told(rig).into_iter();
        let state = |line: String| Some(line.strip_suffix(ending.trim_end())?.to_owned());
        lines.filter_map(state).collect::<Vec<_>>()
    };
    scene.rig().define("mail", RECEIVES);
    for _ in 0..2 {
        pass(scene, STEPS, &mut step);
        let rig = scene.rig();
        assert_eq!(notices(rig), ["raised"], "{:?}", told(rig));
        assert_eq!(active(rig, alarm), 1);
        if let Some(queue) = rig.alarm(alarm).unwrap().queue {
            assert!(rig.queue(queue.as_str()).alarms.contains(&alarm));
        }
    }
    fix(scene);
    pass(scene, STEPS, &mut |scene| drop(scene.rig().run_all()));
    let rig = scene.rig();
    assert_eq!(notices(rig), ["raised", "cleared"], "{:?}", told(rig));
    assert_eq!(active(rig, alarm), 0);
}

/// Checks an outage of "q" in which one message waits and nothing else happens.
#[track_caller]
fn check_hold(mut rig: Rig, alarm: &str, fix: impl FnOnce(&mut Rig)) {
    rig.put("q", "m");
    check_outage(&mut rig, (alarm, "q"), |_| {}, fix);
    assert_eq!(rig.queue("q").alarms, [""; 0]);
}

fn fail_all(rig: &mut Rig, end: fn() -> CallEnd) {
    while rig.waiting() > 0 {
        rig.run(|_| end());
    }
}

pub(crate) fn reject() -> CallEnd {
    CallEnd::Failed(Failure::Reject("no".to_owned()))
}

fn get(rig: &mut Rig) -> Vec<Leased> {
    let request = GetRequest {
        wait: 0,
        ..outside_get("q")
    };
    let handle = rig.handle.clone();
    rig.ask(handle.leases().get(request)).unwrap()
}

fn consume(rig: &mut Rig) {
    let handle = rig.handle.clone();
    while let Some(leased) = get(rig).pop() {
        rig.ask(handle.leases().ack(leased.token)).unwrap();
    }
}

fn redrive(rig: &mut Rig, holder: &str, from: &str) {
    let filter = DeadLetterFilter {
        from: Some(name(from)),
        ..DeadLetterFilter::default()
    };
    let handle = rig.handle.clone();
    rig.ask(handle.dead_letters().redrive(&name(holder), &filter))
        .unwrap();
}

#[test]
fn a_forgotten_pause_raises_an_alarm() {
    let mut rig = served(&[]);
    let handle = rig.handle.clone();
    rig.ask(handle.queues().pause(name("q"), true)).unwrap();
    check_hold(rig, "oldest-waiting", |rig| {
        rig.ask(handle.queues().pause(name("q"), false)).unwrap();
    });
    let mut rig = served(&[]);
    let handle = rig.handle.clone();
    rig.ask(handle.pause_host(true)).unwrap();
    check_hold(rig, "oldest-waiting", |rig| {
        rig.ask(handle.pause_host(false)).unwrap();
    });
}

#[test]
fn a_trigger_or_get_that_is_turned_off_raises_an_alarm() {
    let rig = served(&[("trigger-control", "off")]);
    check_hold(rig, "oldest-waiting", |rig| rig.trigger("q", true));
    let rig = served(&[("get", "disabled")]);
    check_hold(rig, "oldest-waiting", |rig| {
        rig.define("q", &[("get", "enabled")]);
    });
}

#[test]
fn a_handler_that_cannot_start_raises_an_alarm() {
    let mut rig = Rig::new();
    rig.define("q", &[]);
    check_hold(rig, "held-by-error", |rig| {
        rig.plugin("q", &[], &[("q", &[])]);
    });

    let with = |state| update("q", state, &[], &[("q", &[])]);
    let mut rig = served(&[]);
    rig.update(with(PluginState::Missing)).unwrap();
    check_hold(rig, "held-by-error", |rig| {
        rig.update(with(ready("q", "2"))).unwrap();
    });

    let rig = served(&[]);
    rig.refuse_starts(Some("no thread"));
    check_hold(rig, "held-by-error", |rig| rig.refuse_starts(None));
}

#[test]
fn a_handler_without_a_machine_raises_an_alarm() {
    let mut rig = served(&[]);
    rig.process("q", &[("runs-on", "gpu")]);
    check_hold(rig, "no-worker", |rig| {
        rig.process("q", &[("runs-on", "host")]);
    });
}

#[test]
fn a_queue_that_gets_no_task_slot_raises_an_alarm() {
    let mut config = ManagerConfig::default();
    config.capacity.slots = 1;
    let mut rig = Rig::with(config);
    rig.plugin("q", &[], &[("q", &[]), ("hog", &[])]);
    rig.put("hog", "m");
    check_hold(rig, "oldest-waiting", |_| {});
}

#[test]
fn a_task_that_hangs_raises_an_alarm() {
    check_hold(served(&[]), "no-progress", |_| {});
}

#[test]
fn tasks_that_give_their_message_back_uncharged_raise_an_alarm() {
    let mut rig = served(&[]);
    rig.put("q", "m");
    let step = |rig: &mut Rig| fail_all(rig, || CallEnd::HostFailed("no memory".to_owned()));
    // The loop never sees the message in flight, so it counts as not served.
    check_outage(&mut rig, ("oldest-waiting", "q"), step, |_| {});
}

#[test]
fn a_handler_that_fails_on_every_message_raises_an_alarm() {
    let mut rig = served(&[]);
    let step = |rig: &mut Rig| {
        rig.put("q", "m");
        fail_all(rig, trapped);
    };
    check_outage(&mut rig, ("queue-failing", "q"), step, |_| {});
}

#[test]
fn messages_that_all_wait_for_a_retry_raise_an_alarm() {
    let mut rig = served(&[("retry.initial", "1h"), ("retry.max", "1h")]);
    rig.put("q", "m");
    fail_all(&mut rig, retry);
    let handle = rig.handle.clone();
    let fix = |rig: &mut Rig| {
        assert!(rig.queue("q").stalled_for.unwrap() > 600_000);
        rig.ask(handle.messages().retry_now(&name("q"))).unwrap();
    };
    check_outage(&mut rig, ("queue-failing", "q"), |_| {}, fix);
}

#[test]
fn messages_that_fail_until_they_expire_raise_an_alarm() {
    let mut rig = served(&[]);
    let options = PutOptions {
        expiry: Some(2_000),
        ..PutOptions::default()
    };
    rig.put_with("q", "m", options);
    fail_all(&mut rig, retry);
    let fix = |rig: &mut Rig| drop(rig.put("q", "good"));
    check_outage(&mut rig, ("queue-failing", "q"), |_| {}, fix);
}

#[test]
fn an_open_circuit_raises_an_alarm() {
    let mut rig = crate::circuits::outage(&[], 5);
    let step = |rig: &mut Rig| fail_all(rig, retry);
    check_outage(&mut rig, ("circuit-open", "bank"), step, |_| {});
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
fn a_full_queue_raises_an_alarm() {
    let mut rig = Rig::new();
    rig.define("q", &[("trigger", "none"), ("max-depth", "1")]);
    let step = |rig: &mut Rig| drop(rig.put_all(vec![plain("q", "m")]));
    check_outage(&mut rig, ("queue-full", "q"), step, consume);
}

#[test]
fn dead_letters_raise_an_alarm_for_their_own_queue_wherever_they_are() {
    for holder in [DEAD, "failed"] {
        let mut rig = Rig::new();
        rig.define("failed", &[("trigger", "none")]);
        rig.plugin("q", &[], &[("q", &[("backout-queue", holder)])]);
        rig.put("q", "m");
        fail_all(&mut rig, reject);
        let mut rig = rig.reopen(ManagerConfig::default(), Vec::new());
        rig.plugin("q", &[], &[("q", &[("backout-queue", holder)])]);
        let fix = |rig: &mut Rig| redrive(rig, holder, "q");
        check_outage(&mut rig, ("queue-dead-letters", "q"), |_| {}, fix);
    }
}

#[test]
fn old_dead_letters_of_another_queue_hide_no_new_ones() {
    let mut rig = served(&[]);
    rig.plugin("old", &[], &[("old", &[])]);
    rig.put_all(vec![plain("old", "m"); 3_000]).unwrap();
    fail_all(&mut rig, reject);
    rig.advance(1_000);
    rig.put("q", "m");
    fail_all(&mut rig, reject);
    rig.advance(1_000);
    assert_eq!(rig.queue("q").alarms, ["queue-dead-letters"]);
    for _ in 0..10 {
        rig.advance(1_000);
        assert_eq!(active(&rig, "queue-dead-letters"), 2);
    }
    redrive(&mut rig, DEAD, "q");
    pass(&mut rig, 5, &mut |rig| drop(rig.run_all()));
    assert_eq!(rig.queue("q").alarms, [""; 0]);
    assert_eq!(rig.queue("old").alarms, ["queue-dead-letters"]);
}

#[test]
fn a_parked_message_raises_an_alarm() {
    // Only the dead-letter queue has nowhere to send a failed message.
    let mut rig = Rig::new();
    rig.plugin("q", &[], &[]);
    rig.define(DEAD, &[("trigger", "first"), ("process", "q")]);
    rig.put(DEAD, "m");
    fail_all(&mut rig, reject);
    check_outage(
        &mut rig,
        ("parked-message", DEAD),
        |_| {},
        |rig| {
            rig.define("failed", &[("trigger", "none")]);
            rig.define(DEAD, &[("backout-queue", "failed")]);
        },
    );
    assert_eq!(rig.bodies("failed"), ["m"]);
}

const EVERY_MINUTE: (&str, &str) = ("schedule", "* * * * *");

#[test]
fn a_schedule_whose_puts_are_refused_raises_an_alarm() {
    for (attribute, broken, fixed) in [("put", "disabled", "enabled"), ("max-depth", "1", "100")] {
        let mut rig = Rig::new();
        rig.define(
            "q",
            &[EVERY_MINUTE, ("trigger", "none"), (attribute, broken)],
        );
        let fix = |rig: &mut Rig| rig.define("q", &[(attribute, fixed)]);
        check_outage(&mut rig, ("schedule-refused", "q"), |_| {}, fix);
        assert!(rig.depth("q") > 5);
    }
}

#[test]
fn a_schedule_that_a_pause_stops_raises_an_alarm() {
    for is_host in [false, true] {
        // The first missed run and the default limit together would outlast the steps.
        let mut rig = served(&[EVERY_MINUTE, ("alarm-oldest", "1m")]);
        let pause = |rig: &mut Rig, paused: bool| {
            let handle = rig.handle.clone();
            if is_host {
                rig.ask(handle.pause_host(paused)).expect("accepted");
            } else {
                let queues = handle.queues();
                rig.ask(queues.pause(name("q"), paused)).expect("accepted");
            }
        };
        pause(&mut rig, true);
        let fix = |rig: &mut Rig| pause(rig, false);
        check_outage(&mut rig, ("schedule-stopped", "q"), |_| {}, fix);
    }
}

#[test]
fn deleting_the_scheduled_queue_of_a_manifest_raises_an_alarm() {
    let mut rig = served(&[EVERY_MINUTE]);
    let handle = rig.handle.clone();
    rig.ask(handle.queues().delete(name("q"), true))
        .expect("deleted");
    pass(&mut rig, 2, &mut |_| {});
    let alarm = rig.alarm("schedule-stopped").expect("an alarm");
    assert!(alarm.detail.contains("was deleted"), "{}", alarm.detail);
    rig.define("q", &[]);
    pass(&mut rig, 2, &mut |_| {});
    assert_eq!(active(&rig, "schedule-stopped"), 0);
    assert!(rig.queue("q").next_scheduled.is_some());
}

#[test]
fn a_schedule_that_nothing_serves_raises_an_alarm() {
    let mut rig = Rig::new();
    rig.define("q", &[EVERY_MINUTE]);
    let fix = |rig: &mut Rig| rig.plugin("q", &[], &[("q", &[])]);
    check_outage(&mut rig, ("schedule-unserved", "q"), |_| {}, fix);
}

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
fn a_failing_alarm_handler_shows_in_check_and_in_the_metrics() {
    let mut rig = served(&[("trigger-control", "off")]);
    rig.plugin("mail", &[], &[("mail", &[("receives-alarms", "on")])]);
    rig.put("q", "m");
    pass(&mut rig, 2 * STEPS, &mut |rig| fail_all(rig, retry));
    assert_eq!(rig.queue("mail").alarms, ["queue-dead-letters"]);
    assert_eq!(active(&rig, "queue-dead-letters"), 1);
}

#[test]
fn failures_among_successes_raise_no_alarm() {
    let mut rig = served(&[("retry.initial", "1h"), ("retry.max", "1h")]);
    pass(&mut rig, STEPS, &mut |rig| {
        let puts = vec![plain("q", "bad"), plain("q", "good")];
        rig.put_all(puts).unwrap();
        while rig.waiting() > 0 {
            rig.run(|body| if body == "bad" { retry() } else { CallEnd::Ok });
        }
    });
    let counts = rig.handle.alarms().counts();
    assert_eq!(counts.iter().map(|count| count.raised).sum::<u64>(), 0);
}

#[test]
fn hiding_empty_queues_keeps_one_whose_messages_are_all_dead_letters() {
    let mut rig = served(&[]);
    rig.define("idle", &[]);
    rig.put("q", "m");
    fail_all(&mut rig, reject);
    rig.advance(1_000);
    let filter = QueueFilter {
        non_empty: true,
        keeps_troubled: true,
        no_reserved: true,
        ..QueueFilter::default()
    };
    let handle = rig.handle.clone();
    let page = rig.ask(handle.queues().list(filter)).unwrap();
    let names: Vec<_> = page.queues.iter().map(|it| it.name.as_str()).collect();
    assert_eq!(names, ["q"]);
}

fn defer_all(rig: &mut Rig, delay: u64) {
    while rig.waiting() > 0 {
        rig.run(|_| CallEnd::Failed(Failure::Defer(delay)));
    }
}

#[test]
fn a_handler_keeps_deferring_a_message() {
    let mut rig = served(&[]);
    rig.put("q", "m");
    let step = |rig: &mut Rig| defer_all(rig, STEP);
    check_outage(&mut rig, ("repeated-deferrals", "q"), step, |_| {});
}

#[test]
fn long_deferrals_are_no_outage_even_if_a_short_one_follows() {
    let mut rig = served(&[]);
    rig.put("q", "m");
    for delay in [3_600_000, 3_600_000, 3_600_000, STEP, STEP] {
        assert_eq!(rig.waiting(), 1);
        defer_all(&mut rig, delay);
        rig.advance(delay);
        assert!(rig.alarm("repeated-deferrals").is_none());
    }
}
