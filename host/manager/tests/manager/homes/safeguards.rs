//! A move undoes no pause, limit or rollback, and lets no output overtake another.

use oncue_core::code::Code;
use oncue_core::home::MovePhase;
use oncue_core::outcome::CallEnd;
use oncue_manager::contract::home::{HomeRequest, MoveOrder};
use oncue_manager::contract::link::{decode, encode};
use oncue_manager::contract::plugin::{PINNED, PluginState};
use oncue_manager::contract::transfer::Transfer;
use oncue_store::Store as _;

use super::{A, B, C, Net, refused, to, write_state};
use crate::exchanges::bind;
use crate::rig::Rig;
use crate::values::{name, plain, ready, retry, update};

fn pause(rig: &mut Rig, paused: bool) {
    let handle = rig.handle.clone();
    rig.ask(handle.queues().pause(name("q"), paused)).unwrap();
}

/// The queue `q` is served at A and at B by a handler that may put anywhere.
fn served() -> Net {
    let mut net = Net::new();
    for site in [A, B] {
        net.at[site].trigger_plugin("p", &[("grants.put", "*")], &[("q", &[])]);
    }
    net.at[C].define("out", &[]);
    net
}

/// Puts a message at the home of `q`, whose handler passes it on to C.
fn pass_on(rig: &mut Rig, body: &str) {
    rig.put("q", body);
    let task = rig.task_of("q");
    rig.got(&task);
    task.put(plain("out@c", body)).unwrap();
    rig.end(&task, CallEnd::Ok);
}

#[test]
fn a_move_is_refused_until_the_new_home_has_the_same_safeguard() {
    let safeguards: [fn(&mut Rig); 9] = [
        |rig| pause(rig, true),
        |rig| rig.ask(rig.handle.clone().pause_host(true)).unwrap(),
        |rig| rig.trigger("q", false),
        |rig| rig.define("q", &[("get", "disabled")]),
        |rig| rig.define("q", &[("put", "disabled")]),
        |rig| rig.define("q", &[("target.breaker", "on")]),
        |rig| rig.define("q", &[("target.rate", "5/s")]),
        |rig| rig.define("q", &[("target.max-tasks", "1")]),
        |rig| rig.define("q", &[("schedule", "0 3 1 1 *")]),
    ];
    for (case, set) in safeguards.into_iter().enumerate() {
        let mut net = served();
        set(&mut net.at[A]);
        let code = net.order(A, to(B)).map_err(|error| error.code).err();
        assert_eq!(code, Some(Code::MoveRefused), "{case}");
        set(&mut net.at[B]);
        net.order(A, to(B)).unwrap();
        net.finish();
        assert!(net.home(B).is_here, "{case}");
    }
}

/// Returns a network whose queue `q` has a depth trigger, a handler and a breaker at A and at B.
fn served_by_depth() -> Net {
    let mut net = served();
    net.define("q", &[("trigger", "depth"), ("target.breaker", "on")]);
    net
}

#[test]
fn a_move_is_refused_while_an_attribute_is_unsafe_at_the_new_home() {
    for (attribute, old, new) in [
        ("schedule", "0 3 1 1 *", "0 3 2 1 *"),
        ("process", "p", "other"),
        ("trigger", "first", "none"),
        ("trigger", "none", "first"),
        ("trigger-control", "on", "off"),
        ("trigger-depth", "5", "6"),
        ("trigger-max-wait", "1m", "never"),
        ("trigger-priority", "0", "1"),
        ("rearm", "auto", "manual"),
        ("max-tasks", "1", "2"),
        ("get", "enabled", "disabled"),
        ("delivery", "fifo", "priority"),
        ("retry.initial", "1500ms", "0s"),
        ("retry.max", "5m", "1s"),
        ("backout-threshold", "1", "5"),
        ("backout-queue", "", "failed"),
        ("hop-limit", "16", "1"),
        ("defer-max-age", "1d", "1s"),
        ("idempotency-window", "10m", "0s"),
        ("default-priority", "0", "5"),
        ("default-persistence", "persistent", "non-persistent"),
        ("default-expiry", "never", "2s"),
        ("target.name", "bank", ""),
        ("target.rate", "1/m", "1000/s"),
        ("target.max-tasks", "1", "100"),
        ("target.failures", "5", "6"),
        ("target.pause", "5s", "1s"),
        ("target.max-pause", "5m", "1m"),
        ("target.grace", "1h", "0s"),
    ] {
        let mut net = served_by_depth();
        net.define("failed", &[]);
        net.at[B].plugin("other", &[], &[]);
        net.at[A].define("q", &[(attribute, old)]);
        net.at[B].define("q", &[(attribute, new)]);
        let error = net.order(A, to(B)).expect_err(attribute);
        assert_eq!(error.code, Code::MoveRefused, "{attribute}");
        assert!(error.message.contains(attribute), "{error}");
        net.at[B].define("q", &[(attribute, old)]);
        net.order(A, to(B)).expect(attribute);
    }
}

#[test]
fn a_move_is_refused_while_the_process_lacks_an_attribute_at_the_new_home() {
    for (attribute, old, new) in [
        ("output", "results", "results"),
        ("path", "/hook", "/hook"),
        ("grants.database", "ledger", "books"),
        ("runs-on", "a", "b"),
        ("rollout.share", "10", "5"),
        ("recordings", "off", "off"),
    ] {
        let mut net = Net::new();
        net.define("results", &[]);
        net.at[A].plugin("p", &[(attribute, old)], &[("q", &[])]);
        net.at[B].plugin("p", &[], &[("q", &[])]);
        refused(net.order(A, to(B)), &format!("set {attribute} to"));
        net.at[B].plugin("p", &[(attribute, new)], &[("q", &[])]);
        net.order(A, to(B)).expect(attribute);
    }
}

#[test]
fn a_move_is_refused_while_the_new_home_lacks_a_binding_that_the_handler_publishes_to() {
    for ledger in ["ledger", "ledger@a"] {
        let mut net = Net::new();
        net.define("ledger", &[]);
        for site in [A, B] {
            net.at[site].plugin("p", &[("grants.publish", "amq.direct")], &[("q", &[])]);
        }
        // The handler cannot publish to this exchange, so the binding is not compared.
        bind(&mut net.at[A], "amq.fanout", "ledger", "");
        bind(&mut net.at[A], "amq.direct", "ledger", "paid");
        bind(&mut net.at[B], "amq.direct", ledger, "refunded");
        refused(net.order(A, to(B)), "queue \"ledger\" with key \"paid\"");
        bind(&mut net.at[B], "amq.direct", ledger, "paid");
        net.order(A, to(B)).expect(ledger);
    }
}

#[test]
fn a_queue_does_not_move_away_from_an_overdue_scheduled_run() {
    for is_under_way in [false, true] {
        let mut net = Net::new();
        net.define("q", &[("schedule", "0 * * * *")]);
        pause(&mut net.at[A], true);
        pause(&mut net.at[B], true);
        if is_under_way {
            net.order(A, to(B)).expect("no run is due yet");
        }
        net.at[A].advance(3_600_000);
        if is_under_way {
            net.run(10);
            assert_eq!(net.phase(A), Some(MovePhase::Copying));
        } else {
            refused(net.order(A, to(B)), "is overdue");
        }
        pause(&mut net.at[A], false);
        net.run(2);
        if !is_under_way {
            net.order(A, to(B)).expect("the run was put");
        }
        net.finish();
        assert_eq!(net.at[B].bodies("q").len(), 1);
    }
}

#[test]
fn a_queue_gets_no_other_home_while_a_scheduled_run_is_overdue() {
    for is_overdue in [false, true] {
        let mut rig = Rig::new();
        rig.define("q", &[("schedule", "0 * * * *")]);
        pause(&mut rig, true);
        rig.advance(if is_overdue { 3_600_000 } else { 1_000 });
        let changed = rig.try_define("q", &[("home", "paris")]);
        assert_eq!(changed.is_err(), is_overdue, "{changed:?}");
    }
}

#[test]
fn a_paused_new_home_does_not_make_a_run_from_before_the_move() {
    let mut net = Net::new();
    net.at[B].define("q", &[("schedule", "0 * * * *")]);
    pause(&mut net.at[B], true);
    net.at[B].advance(3_600_000);
    net.order(A, to(B)).unwrap();
    net.finish();
    pause(&mut net.at[B], false);
    net.run(5);
    assert_eq!((net.home(B).is_here, net.at[B].depth("q")), (true, 0));
}

#[test]
fn a_new_home_whose_clock_is_ahead_makes_the_run_that_the_old_home_had_not_reached() {
    let mut net = Net::new();
    net.define("q", &[("schedule", "0 * * * *")]);
    net.at[B].advance(3_600_000);
    net.run(2);
    net.order(A, to(B)).unwrap();
    net.finish();
    net.run(20);
    assert_eq!(net.at[B].bodies("q").len(), 1);
}

#[test]
fn a_queue_moves_to_a_home_with_safer_or_harmless_differences() {
    let mut net = served_by_depth();
    net.at[A].define("q", &[("target.rate", "2/s"), ("default-expiry", "1h")]);
    let attributes = [
        ("target.rate", "100/m"),
        ("idempotency-window", "1h"),
        ("alarm-oldest", "1h"),
        ("description", "another"),
    ];
    net.at[B].define("q", &attributes);
    net.order(A, to(B)).unwrap();
}

#[test]
fn a_move_compares_the_limit_that_another_queue_sets_on_a_shared_target() {
    let mut net = served();
    net.define("q", &[("target.name", "bank"), ("target.rate", "9/s")]);
    net.at[A].define("other", &[("target.name", "bank"), ("target.rate", "1/s")]);
    refused(net.order(A, to(B)), "target.rate=1/s");
}

#[test]
fn a_pause_during_a_move_halts_it_across_a_restart() {
    let mut net = Net::new();
    let bodies = net.fill(2);
    net.order(A, to(B)).unwrap();
    pause(&mut net.at[A], true);
    net.crash(A);
    net.run(10);
    assert_eq!(net.phase(A), Some(MovePhase::Copying));
    pause(&mut net.at[A], false);
    net.finish();
    assert_eq!(net.at[B].bodies("q"), bodies);
}

#[test]
fn a_limit_that_is_set_during_a_move_halts_it_across_a_restart() {
    let mut net = Net::new();
    net.at[A].define("q", &[("backout-threshold", "3")]);
    net.at[B].define("q", &[("backout-threshold", "3")]);
    let bodies = net.fill(2);
    net.order(A, to(B)).unwrap();
    net.at[A].define("q", &[("backout-threshold", "9")]);
    net.crash(A);
    net.run(10);
    assert_eq!(net.phase(A), Some(MovePhase::Copying));
    net.at[A].define("q", &[("backout-threshold", "3")]);
    net.finish();
    assert_eq!(net.at[B].bodies("q"), bodies);
}

#[test]
fn a_pause_that_was_lifted_and_repeated_during_a_move_halts_it() {
    let mut net = Net::new();
    net.fill(2);
    for site in [A, B] {
        pause(&mut net.at[site], true);
    }
    net.order(A, to(B)).unwrap();
    net.cut = Some((A, B));
    for site in [A, B] {
        pause(&mut net.at[site], false);
    }
    net.run(5);
    pause(&mut net.at[A], true);
    net.crash(A);
    net.cut = None;
    net.run(20);
    assert_eq!(net.phase(A), Some(MovePhase::Copying));
}

#[test]
fn a_new_home_of_an_older_release_gets_a_queue_unless_it_is_paused() {
    for is_paused in [false, true] {
        let mut net = Net::new();
        pause(&mut net.at[A], is_paused);
        let handle = net.at[A].handle.clone();
        let mut order = Box::pin(handle.homes().move_queue(name("q"), to(B)));
        assert!(net.at[A].poll(&mut order).is_none());
        net.at[A].settle();
        assert!(net.at[A].poll(&mut order).is_none());
        let (_, request, answer) = net.wires[A].requests.lock().pop().unwrap();
        let mut transfer: Transfer = decode(&request).unwrap();
        let Some(HomeRequest::Check(_, needs)) = &mut transfer.home else {
            panic!("{transfer:?}");
        };
        needs.precautions = None;
        let fits = net.deliver(B, encode(&transfer).unwrap()).unwrap();
        answer.send(fits).unwrap();
        assert_eq!(net.at[A].ask(order).is_err(), is_paused);
    }
}

#[test]
fn a_move_waits_for_the_outputs_of_its_handler_and_is_refused_behind_a_broken_channel() {
    let mut net = served();
    let handle = net.at[A].handle.clone();
    net.at[A].ask(handle.channels().stop(to(C).to)).unwrap();
    pass_on(&mut net.at[A], "1");
    refused(net.order(A, to(B)), "channel \"c\"");
    net.at[A].ask(handle.channels().start(to(C).to)).unwrap();
    net.finish();

    net.at[A].put("q", "2");
    let task = net.at[A].task_of("q");
    net.at[A].got(&task);
    task.put(plain("out@c", "2")).unwrap();
    net.order(A, to(B)).unwrap();
    net.cut = Some((A, C));
    net.at[A].end(&task, CallEnd::Ok);
    net.run(5);
    assert_eq!(net.phase(A), Some(MovePhase::Copying));
    net.cut = None;
    net.until(|net| net.phase(A).is_none());
    pass_on(&mut net.at[B], "3");
    net.finish();
    assert_eq!(net.at[C].bodies("out"), ["1", "2", "3"]);
}

#[test]
fn state_at_the_new_home_is_used_only_by_agreement() {
    let mut net = served();
    write_state(&net.at[B], "p", "balance", "old");
    refused(net.order(A, to(B)), "--reuse-state");
    let agreed = MoveOrder {
        reuse_state: true,
        ..to(B)
    };
    net.order(A, agreed).unwrap();
}

#[test]
fn state_that_is_first_written_during_a_move_halts_it_until_confirmed() {
    let mut net = served();
    net.order(A, to(B)).unwrap();
    write_state(&net.at[A], "p", "balance", "100");
    net.run(10);
    assert_eq!(net.phase(A), Some(MovePhase::Copying));
    let confirmed = MoveOrder {
        leave_state: true,
        ..to(B)
    };
    net.order(A, confirmed).unwrap();
    net.finish();
    assert_eq!(net.phase(A), None);
}

#[test]
fn a_move_waits_while_the_sources_plugin_is_not_loaded() {
    let mut net = served();
    net.order(A, to(B)).unwrap();
    net.crash(A);
    net.run(10);
    assert_eq!(net.phase(A), Some(MovePhase::Copying));
}

#[test]
fn a_move_does_not_begin_while_the_sources_plugin_is_loading() {
    let mut net = Net::new();
    let loading = update("p", PluginState::Compiling, &[], &[("q", &[])]);
    net.at[A].update(loading).unwrap();
    refused(net.order(A, to(B)), "still loading");
}

#[test]
fn a_version_that_was_rolled_back_does_not_serve_after_a_move() {
    let mut net = Net::new();
    let version = |digest| update("p", ready("p", digest), &[], &[("q", &[])]);
    let mut rolled_back = version("good");
    rolled_back.facts.push((PINNED.to_owned(), String::new()));
    net.at[A].update(rolled_back).unwrap();
    net.at[B].update(version("bad")).unwrap();
    refused(net.order(A, to(B)), "p-good");
    net.at[B].update(version("good")).unwrap();
    net.order(A, to(B)).unwrap();
}

#[test]
fn a_queue_does_not_move_away_from_its_open_circuit() {
    let mut net = Net::new();
    for site in [A, B] {
        net.at[site].plugin("p", &[], &[("q", &[("target.breaker", "on")])]);
    }
    net.fill(9);
    while net.at[A].alarm("circuit-open").is_none() {
        net.at[A].run(|_| retry());
    }
    refused(net.order(A, to(B)), "oncue target close q");
}

#[test]
fn a_third_manager_keeps_the_old_home_while_a_handler_has_an_uncommitted_put_for_it() {
    let mut net = Net::new();
    net.order(A, to(B)).unwrap();
    net.finish();
    net.at[C].trigger_plugin("p", &[("grants.put", "q")], &[("in", &[])]);
    net.at[C].put("in", "m");
    let task = net.at[C].task_of("in");
    net.at[C].got(&task);
    task.put(plain("q", "by way of a")).unwrap();
    let changed = net.at[C].try_define("q", &[("home", "b")]);
    refused(changed, "would overtake");
    let handle = net.at[C].handle.clone();
    let deleted = net.at[C].ask(handle.queues().delete(name("q"), false));
    refused(deleted, "overtake");
    net.at[C].end(&task, CallEnd::Ok);
    net.finish();
    net.at[C].define("q", &[("home", "b")]);
}

#[test]
fn a_queue_does_not_move_with_a_message_that_may_have_been_in_doubt() {
    let mut net = Net::new();
    for rig in &mut net.at {
        rig.plugin("teller", &[("grants.database", "ledger")], &[("q", &[])]);
    }
    net.at[A].put("q", "redriven");
    let store = net.at[A].memory.clone();
    let end = store.next_id().sequence.0.to_be_bytes();
    write_state(&net.at[A], "oncue/unsettled", "q", end.to_vec());
    refused(net.order(A, to(B)), "unknown commit result");
}

#[test]
fn only_a_declared_queue_moves_onto_a_declared_queue() {
    let mut net = Net::new();
    for (site, expected) in [(B, Some(Code::MoveRefused)), (A, None)] {
        let rig = &mut net.at[site];
        let handle = rig.handle.clone();
        rig.ask(handle.queues().delete(name("q"), false))
            .expect("a deletion");
        crate::declared::declare(rig, "q", &[]);
        rig.define("q", &[("home", "a")]);
        assert_eq!(net.order(A, to(B)).err().map(|it| it.code), expected);
    }
}

#[test]
fn a_declared_queue_moves_only_onto_a_fifo_queue() {
    let mut net = Net::new();
    let rig = &mut net.at[A];
    let handle = rig.handle.clone();
    rig.ask(handle.queues().delete(name("q"), false))
        .expect("a deletion");
    crate::declared::declare(rig, "q", &[]);
    rig.define("q", &[("home", "a")]);
    for (delivery, expected) in [("priority", Some(Code::MoveRefused)), ("fifo", None)] {
        net.at[B].define("q", &[("delivery", delivery)]);
        assert_eq!(net.order(A, to(B)).err().map(|it| it.code), expected);
    }
}

#[test]
fn a_pause_halts_a_move_in_its_last_step() {
    let mut net = served();
    net.order(A, to(B)).unwrap();
    net.until(|net| net.phase(A) == Some(oncue_core::home::MovePhase::Opening));
    net.cut = Some((A, B));
    pause(&mut net.at[A], true);
    net.run(3);
    net.cut = None;
    net.run(10);
    assert!(!net.home(B).is_here);
    pause(&mut net.at[A], false);
    net.finish();
    assert!(net.home(B).is_here);
}
