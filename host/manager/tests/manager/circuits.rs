//! The circuit breaker: an outage makes no dead letters, and a poison message no outage.

use oncue_core::outcome::{CallEnd, Failure, Outcome};
use oncue_manager::ManagerConfig;
use oncue_manager::contract::port::{Got, PutOptions};
use oncue_manager::contract::target::CircuitAction;

use crate::rig::Rig;
use crate::targets::{fill, sharing, targets};
use crate::values::{Pairs, on_disk, retry, trapped};

const DEAD: &str = "oncue.dead-letter";
const HOUR: u64 = 3_600_000;

/// Any failure that is charged makes a dead letter.
const BREAKER: Pairs<'_> = &[("target.breaker", "on"), ("backout-threshold", "1")];

/// Runs all tasks that start now; answers the bodies that were tried.
fn run(rig: &mut Rig, handler: fn(&str) -> CallEnd) -> Vec<String> {
    let mut tried = Vec::new();
    while rig.waiting() > 0 {
        tried.extend(rig.run(handler));
        assert!(tried.len() < 1_000, "messages are tried without end");
    }
    tried
}

fn down(_: &str) -> CallEnd {
    retry()
}

fn only_good(body: &str) -> CallEnd {
    if body == "good" {
        CallEnd::Ok
    } else {
        trapped()
    }
}

/// So many messages came while the target was down.
pub(crate) fn outage(attributes: Pairs<'_>, messages: usize) -> Rig {
    let mut rig = sharing(BREAKER);
    rig.process("q", &[("batch", "10")]);
    rig.define("q", attributes);
    fill(&mut rig, "q", messages);
    assert_eq!(run(&mut rig, down).len(), messages.min(5));
    rig
}

fn circuit(rig: &mut Rig) -> &'static str {
    targets(rig)[0].circuit
}

#[test]
fn an_outage_holds_all_queues_is_probed_at_growing_pauses_and_makes_no_dead_letter() {
    let mut rig = outage(&[("target.max-pause", "30s")], 20);
    fill(&mut rig, "other", 3);
    assert!(
        rig.alarm("circuit-open")
            .unwrap()
            .detail
            .contains("\"bank\"")
    );
    for pause in [5_000, 10_000, 20_000, 30_000, 30_000] {
        rig.advance(pause - 1);
        assert_eq!(
            (rig.waiting(), rig.reason("other")),
            (0, Some("circuit-open"))
        );
        rig.advance(1);
        assert_eq!((rig.waiting(), circuit(&mut rig)), (1, "probing"));
        assert_eq!(run(&mut rig, down).len(), 1);
    }
    for _ in 0..48 {
        rig.advance(HOUR);
        assert_eq!(run(&mut rig, down).len(), 1);
    }
    rig.advance(30_000);
    assert_eq!((rig.run_all().len(), rig.depth(DEAD)), (23, 0));
    assert!(rig.alarm("circuit-open").is_none());
}

#[test]
fn without_the_breaker_and_for_rejections_every_failure_is_charged() {
    let rejects: fn(&str) -> CallEnd = |_| CallEnd::Failed(Failure::Reject("no".to_owned()));
    for (attributes, handler) in [(BREAKER, rejects), (&BREAKER[1..], down)] {
        let mut rig = sharing(attributes);
        fill(&mut rig, "q", 9);
        run(&mut rig, handler);
        assert_eq!(rig.depth(DEAD), 9);
    }
}

#[test]
fn a_minority_of_failures_leaves_the_circuit_closed_and_becomes_dead_letters() {
    let mut rig = sharing(BREAKER);
    for body in ["poison", "good", "good"].repeat(10) {
        rig.put("q", body);
    }
    assert_eq!(run(&mut rig, only_good).len(), 30);
    rig.advance(5_000);
    run(&mut rig, only_good);
    assert_eq!((rig.depth(DEAD), circuit(&mut rig)), (10, "closed"));
}

#[test]
fn one_poison_message_opens_nothing_and_leaves_after_the_grace() {
    let mut rig = outage(&[], 1);
    for _ in 0..10 {
        assert_eq!((rig.depth(DEAD), circuit(&mut rig)), (0, "closed"));
        rig.advance(HOUR / 10);
        run(&mut rig, down);
    }
    assert_eq!(rig.bodies(DEAD), ["q0"]);
}

#[test]
fn a_probe_passes_poison_at_the_head_of_the_queue() {
    let Rig { memory, clock, .. } = Rig::new();
    let (_home, store) = on_disk();
    let mut rig = Rig::over(ManagerConfig::default(), store, memory, clock);
    rig.plugin("q", &[], &[("q", BREAKER)]);
    fill(&mut rig, "q", 6);
    rig.put("q", "good");
    run(&mut rig, only_good);
    for probe in ["q5", "good"] {
        rig.advance(60_000);
        assert_eq!(run(&mut rig, only_good)[0], probe);
    }
    assert_eq!((rig.depth(DEAD), circuit(&mut rig)), (6, "closed"));
}

#[test]
fn a_probe_keeps_its_groups_order_and_poison_there_leaves_after_the_grace() {
    let mut rig = outage(&[("default-expiry", "1s")], 5);
    for body in ["poison", "good"] {
        let options = PutOptions {
            group: Some("g".to_owned()),
            ..PutOptions::default()
        };
        rig.put_with("other", body, options);
    }
    rig.define("other", BREAKER);
    for probe in ["poison", "poison", "poison", "good"] {
        rig.advance(HOUR / 2);
        assert_eq!(run(&mut rig, only_good), [probe]);
    }
    assert_eq!((rig.depth(DEAD), circuit(&mut rig)), (1, "closed"));
}

#[test]
fn a_deferred_probe_is_followed_by_a_pause_and_a_lost_one_by_another_probe() {
    let mut rig = outage(&[], 9);
    rig.advance(5_000);
    drop(rig.next_task());
    rig.settle();
    rig.advance(100);
    assert_eq!(
        run(&mut rig, |_| CallEnd::Failed(Failure::Defer(1))),
        ["q5"]
    );
}

#[test]
fn an_operator_probes_now_closes_the_circuit_or_turns_the_breaker_off() {
    let mut rig = outage(&[], 20);
    let handle = rig.handle.clone();
    for (action, tried) in [(CircuitAction::Probe, 1), (CircuitAction::Close, 5)] {
        rig.ask(
            handle
                .targets()
                .operate_circuit("bank".parse().unwrap(), action),
        )
        .unwrap();
        assert_eq!(run(&mut rig, down).len(), tried);
    }
    assert_eq!(targets(&mut rig)[0].opened, 2);
    rig.define("q", &[("target.breaker", "off")]);
    assert_eq!(rig.run_all().len(), 9);
    assert!(rig.alarm("circuit-open").is_none());
}

#[test]
fn a_trigger_style_probe_gets_one_message_and_its_commit_closes_the_circuit() {
    let mut rig = Rig::new();
    rig.trigger_plugin("q", &[], &[("q", BREAKER)]);
    fill(&mut rig, "q", 9);
    for _ in 0..5 {
        let task = rig.next_task();
        rig.got(&task);
        rig.end(&task, retry());
    }
    rig.advance(5_000);
    let task = rig.next_task();
    assert_eq!(rig.got(&task), "q5");
    assert!(matches!(rig.get(&task), Got::Stop));
    rig.drive(task.commit()).unwrap();
    assert!(rig.alarm("circuit-open").is_none());
    assert_eq!((rig.depth(DEAD), circuit(&mut rig)), (0, "closed"));
}

/// Runs one trigger-style task whose call takes 30 seconds. Returns the body that it got.
fn slow_call(rig: &mut Rig, handler: fn(&str) -> CallEnd) -> String {
    let task = rig.next_task();
    let body = rig.got(&task);
    rig.advance(30_000);
    rig.end(&task, handler(&body));
    // Past the back-off between tasks, and short of the first probe.
    rig.advance(4_000);
    body
}

fn with_default_breaker() -> Rig {
    let mut rig = Rig::new();
    rig.trigger_plugin("q", &[], &[("q", &BREAKER[..1])]);
    rig
}

#[test]
fn a_target_that_hangs_opens_the_circuit_although_retries_are_first_in_the_queue() {
    let mut rig = with_default_breaker();
    fill(&mut rig, "q", 40);
    for _ in 0..5 {
        assert_eq!(circuit(&mut rig), "closed");
        slow_call(&mut rig, down);
    }
    assert_eq!((rig.depth(DEAD), circuit(&mut rig)), (0, "open"));
}

#[test]
fn two_messages_that_hang_in_turn_do_not_open_the_circuit_while_good_ones_wait() {
    let mut rig = with_default_breaker();
    for body in ["poison", "poison"].into_iter().chain(["good"; 9]) {
        rig.put("q", body);
    }
    while rig.depth("q") > 0 {
        slow_call(&mut rig, only_good);
    }
    assert_eq!(rig.bodies(DEAD), ["poison"; 2]);
    assert_eq!(targets(&mut rig)[0].opened, 0);
}

#[test]
fn two_failing_messages_open_the_circuit_but_do_not_block_it_for_good() {
    let mut rig = outage(&[], 2);
    for _ in 0..10 {
        rig.advance(5_000);
        assert!(!run(&mut rig, down).is_empty(), "the pause does not grow");
    }
    assert_eq!((rig.depth(DEAD), circuit(&mut rig)), (0, "open"));
    for _ in 0..2 {
        rig.advance(HOUR);
        run(&mut rig, down);
    }
    assert_eq!(rig.depth(DEAD), 2, "the grace is over");
}

#[test]
fn every_charged_outcome_counts_towards_an_outage() {
    for outcome in Outcome::ALL.into_iter().filter(|it| it.is_charged()) {
        let mut rig = sharing(BREAKER);
        fill(&mut rig, "q", 9);
        while rig.waiting() > 0 {
            rig.run(|_| CallEnd::Stopped {
                outcome,
                detail: String::new(),
                backtrace: None,
            });
        }
        let found = (rig.depth(DEAD), circuit(&mut rig));
        assert_eq!(found, (0, "open"), "{outcome:?}");
    }
}

#[test]
fn a_handler_that_fails_before_its_first_get_opens_the_circuit() {
    let mut rig = with_default_breaker();
    rig.put("q", "good");
    for _ in 0..5 {
        rig.advance(60_000);
        let task = rig.next_task();
        rig.end(&task, retry());
    }
    assert_eq!(circuit(&mut rig), "open");
    rig.advance(60_000);
    slow_call(&mut rig, only_good);
    assert_eq!((rig.depth("q"), circuit(&mut rig)), (0, "closed"));
}

#[test]
fn a_restart_leaves_an_open_circuit_open_and_a_closed_one_closed() {
    let restart = |rig: Rig| {
        let mut rig = rig.reopen(ManagerConfig::default(), Vec::new());
        let bank: Pairs<'_> = &[("target.name", "bank")];
        rig.plugin("q", &[], &[("q", bank), ("other", bank)]);
        rig
    };
    let mut rig = restart(outage(&[], 20));
    assert_eq!((rig.waiting(), circuit(&mut rig)), (0, "open"));
    assert!(rig.alarm("circuit-open").is_some());
    rig.advance(5_000);
    assert_eq!(run(&mut rig, down).len(), 1);
    rig.advance(10_000);
    assert_eq!(rig.run_all().len(), 20);
    assert_eq!(circuit(&mut restart(rig)), "closed");
}
