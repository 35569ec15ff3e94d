//! A move keeps the order of a group on a backout queue.

use oncue_manager::contract::port::PutOptions;
use oncue_manager::contract::status::VisibleQueues;

use super::{A, B, C, Net, cancel, refused, to};
use crate::values::{name, retry};

/// Returns managers whose queue `in` is stored at B and backs out to `q`, which is stored at A.
fn with_failing_queue() -> Net {
    let mut net = Net::new();
    for site in [A, B] {
        let attributes = [("backout-queue", "q"), ("backout-threshold", "1")];
        net.at[site].plugin("p", &[], &[("in", &attributes)]);
    }
    net.define("in", &[("home", "b")]);
    net
}

fn fail(net: &mut Net, group: Option<&str>) {
    let options = PutOptions {
        group: group.map(str::to_owned),
        ..PutOptions::default()
    };
    net.at[B].put_with("in", "m", options);
    net.at[B].run(|_| retry());
}

#[test]
fn a_backout_queue_with_grouped_failures_moves_to_their_source_only_if_reordering_is_allowed() {
    let mut net = with_failing_queue();
    fail(&mut net, Some("g"));
    net.until(|net| net.at[A].depth("q") == 1);
    net.finish();
    refused(net.order(A, to(B)), "--allow-reorder");
    net.order(A, cancel(B)).unwrap();
    net.finish();
    assert_eq!(net.at[B].depth("q"), 1);
}

#[test]
fn a_backout_queue_without_groups_moves() {
    let mut net = with_failing_queue();
    fail(&mut net, None);
    net.until(|net| net.at[A].depth("q") == 1);
    net.finish();
    net.order(A, to(B)).unwrap();
}

#[test]
fn a_move_halts_at_a_grouped_failure_that_arrives_after_it_began() {
    let mut net = with_failing_queue();
    net.cut = Some((B, A));
    fail(&mut net, Some("g"));
    net.until(|net| net.at[B].depth("to.a") == 1);
    net.order(A, to(B)).unwrap();
    net.run(1);
    net.cut = None;
    net.run(30);
    assert!(net.home(A).sentence.contains("--allow-reorder"));
    net.at[A].put("q", "puts are not blocked");
    net.order(A, cancel(B)).unwrap();
    net.finish();
    assert_eq!(net.at[B].depth("q"), 2);
}

#[test]
fn a_queue_waits_for_the_move_of_its_backout_queue() {
    let mut net = Net::new();
    net.define("in", &[("home", "a"), ("backout-queue", "q")]);
    net.at[A].put("q", "m");
    net.get(A).unwrap();
    net.order(A, to(B)).unwrap();
    let handle = net.at[A].handle.clone();
    let moved = net.wait(handle.homes().move_queue(name("in"), to(B)));
    moved.unwrap();
    net.run(10);
    let view = handle.homes().get(&name("in")).unwrap();
    assert!(view.sentence.contains("its backout queue"), "{view:?}");
}

#[test]
fn a_queue_moves_only_after_its_earlier_failures_have_reached_their_backout_queue() {
    let mut net = with_failing_queue();
    let handle = net.at[B].handle.clone();
    net.at[B].define("to.a", &[("max-depth", "1"), ("trigger", "none")]);
    for _ in 0..2 {
        fail(&mut net, Some("g"));
    }
    net.define("in", &[("trigger", "none")]);
    net.at[B].put("in", "later");
    net.wait(handle.homes().move_queue(name("in"), to(A)))
        .unwrap();
    net.run(20);
    assert_eq!(net.at[A].depth("in"), 0);
    net.at[B].define("to.a", &[("max-depth", "10"), ("trigger", "first")]);
    net.until(|net| net.at[A].depth("in") == 1);
    assert_eq!(net.at[A].depth("q"), 2);
}

#[test]
fn a_queue_does_not_move_between_managers_that_name_other_homes_for_its_backout_queue() {
    let mut net = Net::new();
    net.define("in", &[("home", "c"), ("backout-queue", "q")]);
    net.order(A, to(B)).unwrap();
    net.finish();
    let handle = net.at[C].handle.clone();
    let order = || handle.homes().move_queue(name("in"), to(B));
    refused(net.wait(order()), "the source has recorded \"a\"");
    net.at[C].define("q", &[("home", "b")]);
    net.wait(order()).unwrap();
}

#[test]
fn a_move_halts_if_an_output_queue_gets_another_home_meanwhile() {
    let mut net = Net::new();
    for site in [B, C] {
        net.at[site].plugin("p", &[("grants.put", "q")], &[("in", &[])]);
        net.at[site].define("in", &[("home", "c"), ("trigger", "none")]);
    }
    net.at[C].put("in", "m");
    let handle = net.at[C].handle.clone();
    let order = |order| handle.homes().move_queue(name("in"), order);
    net.wait(order(to(B))).unwrap();
    net.cut = Some((C, B));
    net.order(A, to(B)).unwrap();
    net.until(|net| net.home(B).is_here);
    net.cut = None;
    net.run(20);
    let view = handle.homes().get(&name("in")).unwrap();
    assert!(view.sentence.contains("as the home of queue"), "{view:?}");
    net.wait(order(cancel(B))).unwrap();
    net.until(|net| net.at[B].depth("in") == 1);
}

#[test]
fn a_move_is_refused_if_the_token_may_not_compare_a_third_home() {
    let mut net = Net::new();
    net.define("failed", &[("home", "c")]);
    net.define("q", &[("backout-queue", "failed")]);
    net.rights.queues = VisibleQueues::by(|it| it.as_str() == "q");
    refused(net.order(A, to(B)), "cannot be compared");
}
