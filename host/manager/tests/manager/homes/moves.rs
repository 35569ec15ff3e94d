//! A queue moves to another home.

mod stalls;

use oncue_core::home::{MovePhase, PART_MESSAGES};
use oncue_core::outcome::CallEnd;
use oncue_core::unit_of_work::{Disposition, OwnerId, Settle, StateWrite, Unit, Wait};
use oncue_manager::api::MessageState;
use oncue_manager::contract::home::MoveOrder;
use oncue_manager::contract::port::PutOptions;
use oncue_manager::contract::status::VisibleQueues;
use oncue_store::Store as _;

use super::{A, B, C, NAMES, Net, keyed, refused, to};
use crate::channels::DEAD;
use crate::values::{name, plain, request};

#[test]
fn states_attempts_and_arrival_order_go_along() {
    let (mut net, q) = (Net::new(), name("q"));
    for (body, group, priority, delay) in [
        ("retrying", "g", 1, None),
        ("behind it", "g", 9, None),
        ("delayed", "h", 5, Some(60_000)),
        ("ready", "i", 0, None),
    ] {
        let (group, priority) = (Some(group.to_owned()), Some(priority));
        net.at[A].put_with(
            "q",
            body,
            PutOptions {
                group,
                priority,
                delay,
                ..PutOptions::default()
            },
        );
    }
    let (handle, token) = (net.at[A].handle.clone(), net.get(A).unwrap()[0].token);
    net.at[A]
        .ask(handle.leases().nack(token, None, Some(60_000)))
        .unwrap();
    let (owner, id) = (OwnerId(1), net.at[A].put("q", "parked").parse().unwrap());
    let parked = net.at[A].memory.take_any(owner, &q, id).unwrap().unwrap();
    net.order(A, to(B)).unwrap();
    let disposition = Disposition::Park(parked.attempts);
    let settles = vec![Settle {
        queue: q.clone(),
        sequence: id.sequence,
        disposition,
    }];
    let unit = Unit {
        owner: Some(owner),
        settles,
        ..Unit::default()
    };
    net.at[A].memory.commit(unit).wait().unwrap();
    net.until(|net| net.phase(A) == Some(MovePhase::Opening));
    let (there, now) = (
        net.at[B].memory.earliest(&q, 9, 99).unwrap(),
        net.at[B].manager.now(),
    );
    let states: Vec<_> = there.iter().map(|it| it.state).collect();
    let [
        MessageState::Waiting(Wait::Retry, until),
        MessageState::GroupHeld,
        MessageState::Waiting(Wait::Delay, _),
        MessageState::Ready,
        MessageState::Parked,
    ] = states[..]
    else {
        panic!("{states:?}");
    };
    assert!((50_000..60_000).contains(&until.since(now)));
    assert_eq!(there[0].message.attempts.backout_count, 1);
    assert_eq!(there[1].message.header.priority, 9);
}

#[test]
fn puts_at_all_three_managers_keep_their_order_there_and_back() {
    let (mut net, mut sent) = (Net::new(), [const { Vec::new() }; 3]);
    for (from, home) in [(A, B), (B, A)] {
        net.order(from, to(home)).unwrap();
        for step in 0..120 {
            // So that the new home's own puts are still on their way when the switch is due.
            net.cut = (step < 30).then_some((home, from));
            for site in [A, B, C] {
                let body = format!("{}{}", NAMES[site], sent[site].len());
                match net.at[site].put_all(vec![plain("q", &body)]) {
                    Ok(_) => sent[site].push(body),
                    error => refused(error, "[queue-moving]"),
                }
            }
            net.step();
        }
        assert!(net.home(home).is_here && !net.home(from).is_here);
    }
    net.finish();
    for site in [A, B, C] {
        let mut bodies = net.at[A].bodies("q");
        bodies.retain(|body| body.starts_with(NAMES[site]));
        assert_eq!(bodies, sent[site]);
    }
}

#[test]
fn a_move_ends_under_faster_puts_and_max_depth_costs_no_message() {
    let (mut net, mut put) = (Net::new(), 0);
    net.at[B].define("q", &[("max-depth", "10")]);
    net.order(A, to(B)).unwrap();
    net.until(|net| {
        let is_copying = net.phase(A) == Some(MovePhase::Copying);
        put += net.fill(PART_MESSAGES).len() as u64;
        assert!(put < 20_000);
        !is_copying
    });
    net.finish();
    assert_eq!((net.at[B].depth("q"), net.at[B].depth(DEAD)), (put, 0));
}

#[test]
fn a_crash_of_either_side_at_any_step_loses_and_doubles_nothing() {
    for (steps, site) in (0..24).flat_map(|steps| [(steps, A), (steps, B)]) {
        let mut net = Net::new();
        let bodies = net.fill(PART_MESSAGES + 2);
        net.order(A, to(B)).unwrap();
        (0..steps).for_each(|_| net.step());
        assert!(steps < 23 || net.phase(A).is_none(), "every step is tried");
        net.loses_answers = true;
        net.step();
        net.loses_answers = false;
        net.crash(site);
        net.finish();
        assert_eq!(net.at[B].bodies("q"), bodies, "{site} after {steps}");
        assert_eq!((net.at[A].depth("q"), net.home(B).is_here), (0, true));
    }
}

#[test]
fn late_requests_of_earlier_moves_change_nothing() {
    let mut net = Net::new();
    let bodies = net.fill(2);
    for (from, home) in [(A, B), (B, A)] {
        net.order(from, to(home)).unwrap();
        net.finish();
    }
    for (site, request) in net.heard.clone() {
        net.deliver(site, request).unwrap();
    }
    assert_eq!((net.at[A].bodies("q"), net.at[B].depth("q")), (bodies, 0));
    assert_eq!((net.phase(B), net.home(B).is_here), (None, false));
}

#[test]
fn a_repeat_across_the_move_answers_the_first_id() {
    let mut net = Net::new();
    let puts = || Vec::from_iter((0..5_002).map(|n| request("q", "m", keyed(&n.to_string()))));
    let (first, handle) = (net.at[A].put_all(puts()).unwrap(), net.at[A].handle.clone());
    net.at[A].ask(handle.messages().clear(&name("q"))).unwrap();
    net.order(A, to(B)).unwrap();
    net.finish();
    assert!(net.at[B].put_all(puts()).unwrap() == first);
    net.at[C].put_with("q", "m", keyed("7"));
    net.finish();
    assert_eq!(net.at[B].depth("q"), 0);
}

#[test]
fn a_move_waits_for_a_lease_and_refuses_all_else_meanwhile() {
    let mut net = Net::new();
    net.fill(2);
    let (handle, token) = (net.at[A].handle.clone(), net.get(A).unwrap()[0].token);
    net.order(A, to(B)).unwrap();
    net.run(62);
    assert!(
        net.at[A]
            .alarm("move-stalled")
            .unwrap()
            .detail
            .contains("is waiting for 1 lease")
    );
    refused(net.get(A), "[queue-moving]");
    refused(
        net.at[A].ask(handle.messages().clear(&name("q"))),
        "[queue-moving]",
    );
    refused(
        net.at[A].ask(handle.queues().delete(name("q"), true)),
        "[queue-moving]",
    );
    refused(
        net.at[A].try_define("q", &[("home", "")]),
        "while the queue moves",
    );
    refused(net.order(A, to(C)), "wait for that move to end");
    net.at[A].ask(handle.leases().ack(token)).unwrap();
    net.finish();
    assert_eq!(net.at[B].bodies("q"), ["1"]);
    assert!(net.at[A].alarm("move-stalled").is_none());
}

#[test]
fn the_switch_waits_for_handlers_that_put_and_then_the_new_home_triggers() {
    for site in [A, B] {
        let mut net = Net::new();
        net.at[B].plugin("reader", &[], &[("q", &[])]);
        net.at[site].trigger_plugin("p", &[("grants.put", "q")], &[("in", &[])]);
        net.at[site]
            .put_all(vec![plain("in", "1"), plain("in", "2")])
            .unwrap();
        let task = net.at[site].next_task();
        net.at[site].got(&task);
        task.put(plain("q", "late")).unwrap();
        net.fill(1);
        net.order(A, to(B)).unwrap();
        net.run(5);
        assert!(
            net.home(A)
                .sentence
                .contains("1 message moved, 0 left). Cause: the move is waiting for task")
        );
        net.at[site].end(&task, CallEnd::Ok);
        assert_eq!(net.at[A].waiting() + net.at[B].waiting(), 0);
        net.finish();
        net.at[site].task_of("in");
        assert_eq!(net.at[B].run(|_| CallEnd::Ok), ["0", "late"]);
    }
}

#[test]
fn everything_that_the_new_home_lacks_is_said_before_the_move() {
    let mut net = Net::new();
    net.at[A].plugin("p", &[], &[("q", &[("trigger", "none")])]);
    let (namespace, key, value) = ("p".to_owned(), "k".to_owned(), Some("v".into()));
    let writes = vec![StateWrite {
        namespace,
        key,
        value,
    }];
    net.at[A]
        .memory
        .commit(Unit {
            writes,
            ..Unit::default()
        })
        .wait()
        .unwrap();
    net.fill(2);
    refused(net.order(A, to(B)), "--leave-state");
    refused(net.order(C, to(B)), "[home-elsewhere]");
    net.at[B].define(
        "q",
        &[
            ("home", "c"),
            ("max-depth", "1"),
            ("max-message-length", "9"),
        ],
    );
    let order = MoveOrder {
        leave_state: true,
        ..to(B)
    };
    let cures = "set its home to \"a\"; raise max-depth to 2; raise max-message-length to 16 MiB; \
                 install its plugin";
    refused(net.order(A, order.clone()), cures);
    net.rights.forwards = VisibleQueues::by(|_| false);
    refused(net.order(A, order.clone()), "forward client requests");
    net.rights.queues = VisibleQueues::by(|_| false);
    refused(net.order(A, order), "the right \"transfer\"");
    assert_eq!(net.phase(A), None);
}

#[test]
fn puts_are_taken_again_when_the_new_home_vanishes_in_the_switch() {
    let mut net = Net::new();
    net.order(A, to(B)).unwrap();
    net.until(|net| net.phase(A) == Some(MovePhase::Switching));
    net.cut = Some((A, B));
    refused(net.at[A].put_all(vec![plain("q", "m")]), "[queue-moving]");
    net.run(8);
    let bodies = net.fill(1);
    net.cut = None;
    net.finish();
    assert_eq!(net.at[B].bodies("q"), bodies);
}

#[test]
fn a_cancelled_move_brings_each_message_back_once() {
    let mut net = Net::new();
    let bodies = net.fill(3);
    net.order(A, to(B)).unwrap();
    net.loses_answers = true;
    net.until(|net| net.at[B].depth("q") == 3);
    net.order(A, super::cancel(A)).unwrap();
    net.loses_answers = false;
    net.run(5);
    assert_eq!((net.at[A].bodies("q"), net.at[B].depth("q")), (bodies, 0));
    assert_eq!([A, B].map(|site| net.phase(site)), [None; 2]);
}

#[test]
fn the_file_from_before_a_move_is_refused_at_both_ends() {
    let mut net = Net::new();
    net.order(A, to(B)).unwrap();
    net.finish();
    for site in [A, B] {
        refused(
            net.at[site].try_define("q", &[("home", "a")]),
            "oncue queue move q --to a",
        );
    }
}

#[test]
fn the_old_home_does_not_give_a_queue_to_one_that_was_forced_to_give_it_back() {
    let mut net = Net::new();
    let bodies = net.fill(2);
    net.order(A, to(B)).unwrap();
    net.until(|net| net.phase(A) == Some(MovePhase::Opening));
    net.cut = Some((A, B));
    let back = MoveOrder {
        force: true,
        ..to(A)
    };
    net.order(B, back.clone()).unwrap();
    net.cut = None;
    net.run(20);
    assert!(
        net.home(A).sentence.contains("--force"),
        "{:?}",
        net.home(A)
    );
    net.order(A, back).unwrap();
    net.finish();
    assert_eq!(net.at[A].bodies("q"), bodies);
}

#[test]
fn no_move_begins_whose_switch_would_wait_for_a_stopped_channel() {
    let mut net = Net::new();
    let handle = net.at[B].handle.clone();
    net.at[B].ask(handle.channels().stop(to(A).to)).unwrap();
    refused(
        net.order(A, to(B)),
        "to \"a\" is stopped (start the channel)",
    );
}

#[test]
fn a_move_to_a_manager_that_holds_the_queue_is_not_cancelled_into_two_homes() {
    let mut net = Net::new();
    net.fill(PART_MESSAGES + 2);
    net.order(A, to(B)).unwrap();
    net.order(
        B,
        MoveOrder {
            force: true,
            ..to(B)
        },
    )
    .unwrap();
    net.order(A, super::cancel(A)).unwrap();
    net.run(5);
    refused(net.get(A), "[queue-moving]");
    assert!(
        net.home(A)
            .sentence
            .contains("oncue queue move q --to b --force")
    );
}

#[test]
fn a_new_home_that_has_forgotten_its_queue_raises_an_alarm_at_the_old_one() {
    let mut net = Net::new();
    net.order(A, to(B)).unwrap();
    net.finish();
    net.run(12);
    assert!(net.at[A].alarm("home-disputed").is_none());
    net.at[B] = Net::new().at.remove(B);
    net.at[A].advance(300_000);
    net.until(|net| net.at[A].alarm("home-disputed").is_some());
    net.order(
        A,
        MoveOrder {
            force: true,
            ..to(A)
        },
    )
    .unwrap();
    net.until(|net| net.at[A].alarm("home-disputed").is_none());
}

/// A move to B whose line is cut once its first part has left A.
fn stalled(count: usize) -> (Net, Vec<String>) {
    let mut net = Net::new();
    let bodies = net.fill(count);
    net.order(A, to(B)).unwrap();
    net.until(|net| net.at[A].depth("q") < count as u64);
    net.cut = Some((A, B));
    (net, bodies)
}

#[test]
fn what_a_cancel_brings_back_passes_the_limits_of_its_queue_and_nothing_else_does() {
    for limit in [("max-depth", "1"), ("put", "disabled")] {
        let (mut net, bodies) = stalled(PART_MESSAGES + 2);
        net.at[A].define("q", &[limit]);
        net.order(A, super::cancel(A)).unwrap();
        net.cut = None;
        net.run(5);
        net.crash(A);
        net.at[B].put("q", "new");
        net.finish();
        assert_eq!(net.at[A].depth("q"), bodies.len() as u64);
        assert_eq!(net.at[A].bodies(DEAD), ["new"]);
    }
}

#[test]
fn a_cancel_that_could_reorder_messages_needs_confirmation() {
    let (mut net, _) = stalled(PART_MESSAGES + 2);
    refused(net.order(A, to(A)), "--allow-reorder");

    // The source has not heard that its first batch arrived.
    let mut net = Net::new();
    net.fill(3);
    net.order(A, to(B)).unwrap();
    net.loses_answers = true;
    net.until(|net| net.at[B].depth("q") == 3);
    net.crash(A);
    refused(net.order(A, to(A)), "--allow-reorder");
}

#[test]
fn a_cancel_before_the_transfer_needs_no_confirmation() {
    let mut net = Net::new();
    net.fill(3);
    assert!(!net.get(A).unwrap().is_empty());
    net.order(A, to(B)).unwrap();
    net.run(2);
    net.order(A, to(A)).unwrap();
    net.run(5);
    assert_eq!((net.phase(A), net.at[A].depth("q")), (None, 3));
}

#[test]
fn a_force_at_the_old_home_first_makes_no_dead_letters() {
    let (mut net, bodies) = stalled(2 * PART_MESSAGES + 2);
    let force = MoveOrder {
        force: true,
        ..to(B)
    };
    net.order(A, force.clone()).unwrap();
    net.cut = None;
    net.run(30);
    net.order(B, force).unwrap();
    net.finish();
    assert_eq!(net.at[A].depth(DEAD) + net.at[B].depth(DEAD), 0);
    assert!(net.at[B].depth("q") >= bodies.len() as u64);
}

#[test]
fn a_move_keeps_its_channel_and_a_cancel_that_hangs_names_the_way_out() {
    let (mut net, _) = stalled(PART_MESSAGES + 2);
    net.order(A, super::cancel(A)).unwrap();
    net.run(1);
    assert!(net.home(A).sentence.contains("--force"));
    let handle = net.at[A].handle.clone();
    refused(
        net.at[A].ask(handle.channels().delete(to(B).to)),
        "the move of queue \"q\"",
    );
}

#[test]
fn an_expired_dead_letter_does_not_reach_the_handler_at_the_new_home() {
    let mut net = Net::new();
    net.at[B].plugin("reader", &[], &[("q", &[])]);
    net.at[A].plugin("in", &[], &[("in", &[("backout-queue", "q")])]);
    for (body, expiry) in [("expired", Some(5_000)), ("fresh", None)] {
        let options = PutOptions {
            expiry,
            ..PutOptions::default()
        };
        net.at[A].put_with("in", body, options);
        while net.at[A].waiting() > 0 {
            net.at[A].run(|_| crate::outages::reject());
        }
    }
    assert_eq!(net.at[A].depth("q"), 2);
    net.run(6);
    net.order(A, to(B)).unwrap();
    net.finish();
    assert_eq!(net.at[B].run_all(), ["fresh"]);
    assert_eq!(net.at[A].bodies(DEAD), ["expired"]);
}

#[test]
fn a_move_to_the_recorded_home_succeeds_only_if_that_manager_stores_the_queue() {
    let mut net = Net::new();
    net.order(A, to(B)).unwrap();
    net.finish();
    net.order(A, to(B)).expect("a repeated command");
    super::refused(net.order(super::C, to(A)), "has not confirmed");
}

#[test]
fn a_restored_manager_neither_starts_nor_continues_a_move_before_its_channel_is_reset() {
    for has_begun in [false, true] {
        let mut net = Net::new();
        net.fill(3);
        net.at[A].define("to.b", &[("trigger", "none")]);
        if has_begun {
            net.order(A, to(B)).unwrap();
        }
        let progress = r#"{"origins": {"sender": 99, "receiver": 0}}"#;
        super::write_state(
            &net.at[A],
            oncue_store::doubt_rows::CHANNEL_PROGRESS,
            "b",
            progress,
        );
        net.crash(A);
        if !has_begun {
            super::refused(net.order(A, to(B)), "test copy");
        }
        net.run(10);
        assert_eq!(net.at[A].depth("q"), 3);
    }
}
