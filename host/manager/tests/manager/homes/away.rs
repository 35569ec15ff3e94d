//! A queue as managers have it that are not its home.

use oncue_core::declared::ArgumentValue::Integer;
use oncue_core::definition::QueuePatch;
use oncue_core::outcome::CallEnd;
use oncue_manager::contract::home::MoveOrder;
use oncue_manager::contract::port::PutOptions;

use super::{A, B, C, Net, keyed, refused, to};
use crate::channels::DEAD;
use crate::exchanges::{bind, message, publish};
use crate::values::{name, plain, ready, retry, update};

#[test]
fn an_unchanged_handler_puts_to_the_home_with_the_queues_own_defaults() {
    let mut net = Net::new();
    net.define(
        "q",
        &[("default-priority", "7"), ("max-message-length", "3")],
    );
    net.at[B].plugin("p", &[("grants.put", "q")], &[("in", &[])]);
    net.at[B].put("in", "m");
    let task = net.at[B].next_task();
    net.at[B].run_session(&task, |task, body| {
        task.put(plain("q", body)).unwrap();
        CallEnd::Ok
    });
    net.finish();
    assert_eq!(net.at[A].browse("q")[0].message.header.priority, 7);
    refused(
        net.at[B].put_all(vec![plain("q", "long")]),
        "queue \"q\" accepts at most 3",
    );
    refused(net.get(B), "[home-elsewhere]");
}

#[test]
fn a_reply_queue_with_a_home_keeps_the_name_that_grants_know() {
    let mut net = Net::new();
    net.define("answers", &[("home", "b")]);
    let reply_to = Some(name("answers"));
    net.at[B].put_with(
        "q",
        "m",
        PutOptions {
            reply_to: reply_to.clone(),
            ..PutOptions::default()
        },
    );
    net.finish();
    assert_eq!(net.at[A].browse("q")[0].message.header.reply_to, reply_to);
}

#[test]
fn only_the_home_puts_on_schedule() {
    let mut net = Net::new();
    // If B's clock stayed a day ahead, B would make up for the runs that A has not reached.
    net.at[A].advance(86_400_000);
    net.define("q", &[("schedule", "* * * * *")]);
    net.run(65);
    net.crash(B);
    net.order(A, to(B)).unwrap();
    net.run(10);
    assert_eq!(net.at[B].depth("q"), 1);
}

#[test]
fn the_home_knows_a_key_wherever_it_was_used() {
    let mut net = Net::new();
    for (site, body) in [(A, "m"), (B, "m"), (C, "another")] {
        net.at[site].put_with("q", body, keyed("k"));
    }
    net.finish();
    assert_eq!(net.at[A].bodies("q"), ["m"]);
    assert_eq!(net.at[A].bodies(DEAD), ["another"]);
}

#[test]
fn what_is_backed_out_to_a_queue_goes_to_its_home_with_its_record() {
    let mut net = Net::new();
    net.at[B].plugin(
        "p",
        &[],
        &[("in", &[("backout-queue", "q"), ("backout-threshold", "1")])],
    );
    net.at[B].put("in", "m");
    net.at[B].run(|_| retry());
    net.run(3);
    let record = net.at[A].browse("q").remove(0).message.dead_letter.unwrap();
    assert_eq!((record.queue.as_str(), net.at[B].depth("q")), ("in@b", 0));
}

#[test]
fn a_backout_queue_that_drops_messages_gets_no_dead_letter_from_another_manager() {
    let mut net = Net::new();
    crate::declared::declare(&mut net.at[A], "short", &[("x-max-length", Integer(1))]);
    net.at[B].define("short", &[("home", "a")]);
    let attributes = [("backout-queue", "short"), ("backout-threshold", "1")];
    net.at[B].plugin("p", &[], &[("in", &attributes)]);
    for body in ["1", "2"] {
        net.at[B].put("in", body);
    }
    net.at[B].run(|_| retry());
    net.until(|net| net.at[A].depth(DEAD) == 2);
    assert_eq!(net.at[A].bodies(DEAD), ["1", "2"]);
    let record = net.at[A].browse(DEAD).remove(0).message.dead_letter;
    assert_eq!(record.unwrap().queue.as_str(), "in@b");
}

#[test]
fn no_definition_strands_messages_and_no_manifest_sets_a_home() {
    let mut net = Net::new();
    net.at[A].put("q", "m");
    net.at[C].put("q", "m");
    for (site, queue, home, words) in [
        (A, "q", "b", "would leave 1 message"),
        (B, "q", "b", "would be left behind"),
        (B, "q", "", "would be left behind"),
        (C, "q", "b", "would overtake"),
        (C, DEAD, "a", "a system queue or a transmission queue"),
        (C, "to.b", "a", "a system queue or a transmission queue"),
    ] {
        refused(net.at[site].try_define(queue, &[("home", home)]), words);
    }
    net.finish();
    net.at[C].define("q", &[("home", "b")]);
    let manifest = update("p", ready("p", "1"), &[], &[("r", &[("home", "b")])]);
    assert!(
        net.at[A]
            .update(manifest)
            .unwrap_err()
            .contains("by an operator")
    );
}

#[test]
fn a_put_between_managers_that_name_each_other_becomes_a_dead_letter() {
    let mut net = Net::new();
    net.order(
        A,
        MoveOrder {
            force: true,
            ..to(B)
        },
    )
    .unwrap();
    net.at[A].put_with("q", "m", keyed("k"));
    net.finish();
    assert_eq!(net.at[A].depth(DEAD) + net.at[B].depth(DEAD), 1);
}

#[test]
fn two_homes_raise_an_alarm_until_one_gives_way() {
    let mut net = Net::new();
    net.order(
        B,
        MoveOrder {
            force: true,
            ..to(B)
        },
    )
    .unwrap();
    net.at[B].put("q", "m");
    let alarms = |net: &mut Net| [A, B].map(|it| net.at[it].alarm("home-disputed").is_some());
    net.until(|net| alarms(net) == [true; 2]);
    net.order(
        B,
        MoveOrder {
            force: true,
            ..to(A)
        },
    )
    .unwrap();
    net.until(|net| alarms(net) == [false; 2]);
    assert_eq!(net.at[A].bodies("q"), ["m"]);
}

#[test]
fn a_put_for_a_home_without_a_channel_names_the_nearest_one() {
    let mut rig = crate::channels::held("channel-stopped");
    rig.define("typo", &[("home", "berln")]);
    let error = rig.put_all(vec![plain("typo", "m")]).unwrap_err();
    assert!(!error.message.contains("berlin"), "{error}");
    let shown = error.advice.unwrap().render(|_| true);
    let wanted = "no channel leads to \"berln\"; did you mean \"berlin\"?";
    assert!(shown.contains(wanted), "{shown}");
}

#[test]
fn a_lease_holds_back_only_its_group_after_a_force_and_is_settled_where_it_was_given() {
    let mut net = Net::new();
    for (body, group) in [("leased", "g"), ("behind it", "g"), ("free", "h")] {
        let group = Some(group.to_owned());
        net.at[A].put_with(
            "q",
            body,
            PutOptions {
                group,
                ..PutOptions::default()
            },
        );
    }
    let (handle, token) = (net.at[A].handle.clone(), net.get(A).unwrap()[0].token);
    for site in [B, A] {
        net.order(
            site,
            MoveOrder {
                force: true,
                ..to(B)
            },
        )
        .unwrap();
    }
    net.run(5);
    assert_eq!(net.at[B].bodies("q"), ["free"]);
    assert!(net.home(A).sentence.contains("still has 2 messages"));
    assert!(net.at[A].ask(handle.leases().holds(&name("q"), token)));
    net.at[A].ask(handle.leases().ack(token)).unwrap();
    net.run(5);
    assert_eq!(net.at[B].bodies("q"), ["free", "behind it"]);
}

#[test]
fn a_queue_that_is_bound_under_both_of_its_names_gets_one_copy() {
    let mut net = Net::new();
    net.define("own", &[]);
    let rig = &mut net.at[B];
    // Without a home, "own" and "own@a" are different queues.
    for queue in ["q", "q@a", "own", "own@a"] {
        bind(rig, "amq.fanout", queue, "");
    }
    assert_eq!(publish(rig, message("amq.fanout", "", "m")).ok(), Some(3));
    net.run(2);
    assert_eq!((net.at[A].depth("q"), net.at[A].depth("own")), (1, 1));
}

#[test]
fn a_schedule_gets_a_warning_only_away_from_the_home() {
    let mut net = Net::new();
    net.define("q", &[("schedule", "* * * * *")]);
    for (manager, is_warned) in [(A, false), (B, true)] {
        let warnings = net.at[manager].queue("q").warnings.concat();
        assert_eq!(warnings.contains("does not run"), is_warned, "{warnings}");
    }
}

#[test]
fn a_run_that_has_left_in_a_move_still_prevents_an_overlapping_run() {
    let mut net = Net::new();
    for rig in &mut net.at {
        let table = serde_json::json!({"schedule": {"cron": "* * * * *", "overlap": "skip"}});
        let (handle, patch) = (
            rig.handle.clone(),
            serde_json::from_value::<QueuePatch>(table).unwrap(),
        );
        rig.ask(handle.queues().alter(crate::values::name("q"), patch))
            .unwrap();
    }
    net.at[A].advance(60_000);
    net.until(|net| net.at[A].depth("q") == 1);
    net.order(A, super::to(B)).unwrap();
    net.until(|net| net.at[A].depth("q") == 0);
    net.cut = Some((A, B));
    net.crash(A);
    net.run(65);
    net.cut = None;
    net.finish();
    assert_eq!(net.at[B].depth("q"), 1);
}
