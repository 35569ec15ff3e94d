//! A handler's request when its target or its own queue moves.

use std::sync::Arc;

use oncue_core::outcome::{CallEnd, Outcome};
use oncue_manager::api::DeadLetterFilter;
use oncue_manager::contract::port::{PortError, PutOptions};
use oncue_manager::tasks::TaskSession;
use oncue_store::backup::{LOSS_ACCEPTED_ROW, RESTORED_ROW};

use super::outages::restart_a_with;
use super::{A, B, C, Net, refused, to};
use crate::channels::DEAD;
use crate::values::{name, plain, retry};

fn with_asker(site: usize) -> Net {
    let mut net = Net::new();
    net.at[site].trigger_plugin("p", &[("grants.put", "q")], &[("in", &[])]);
    net.at[site].put("in", "m");
    net
}

/// One attempt, which gets no answer; how it ends, once `meanwhile` has been done.
fn attempt(net: &mut Net, site: usize, meanwhile: impl FnOnce(&mut Net)) -> PortError {
    let task = net.at[site].task_of("in");
    net.at[site].got(&task);
    let mut asking = Box::pin(task.request(plain("q", "question"), 3_000));
    assert!(net.at[site].poll(&mut asking).is_none());
    meanwhile(net);
    let mut ended = None;
    net.until(|net| {
        ended = net.at[site].poll(&mut asking);
        ended.is_some()
    });
    drop(asking);
    let cancelled = CallEnd::Stopped {
        outcome: Outcome::Cancelled,
        detail: String::new(),
        backtrace: None,
    };
    net.at[site].end(&task, cancelled);
    ended.unwrap().unwrap_err()
}

#[test]
fn a_later_attempt_meets_its_first_question_wherever_the_queue_lives() {
    for site in [A, B, C] {
        let mut net = with_asker(site);
        attempt(&mut net, site, |net| net.at[site].trigger("in", false));
        net.order(A, to(B)).unwrap();
        net.finish();
        net.at[C].define("q", &[("home", "b")]);
        net.at[site].trigger("in", true);
        net.run(5);
        attempt(&mut net, site, |_| {});
        net.finish();
        assert_eq!(net.at[B].bodies("q"), ["question"], "asked at {site}");
    }
}

#[test]
fn a_move_ends_a_wait_for_an_answer_uncharged_and_holds_the_asker() {
    for site in [A, B] {
        let mut net = with_asker(site);
        net.fill(1_200);
        let end = attempt(&mut net, site, |net| drop(net.order(A, to(B)).unwrap()));
        assert!(matches!(end, PortError::Cancelled(_)), "{end}");
        assert_eq!(net.at[site].reason("in"), Some("queue-moving"));
        net.finish();
        net.run(5);
        net.at[site].task_of("in");
    }
}

#[test]
fn a_switch_ends_a_wait_for_another_queue_too() {
    let mut net = Net::new();
    net.at[A].define("service", &[]);
    net.at[A].trigger_plugin("p", &[("grants.put", "*")], &[("in", &[])]);
    net.at[A].put("in", "m");
    let task = net.at[A].task_of("in");
    net.at[A].got(&task);
    let mut asking = Box::pin(task.request(plain("service", "question"), 60_000));
    assert!(net.at[A].poll(&mut asking).is_none());
    net.order(A, to(B)).unwrap();
    let mut ended = None;
    net.until(|net| {
        ended = net.at[A].poll(&mut asking);
        ended.is_some()
    });
    assert!(matches!(ended, Some(Err(PortError::Cancelled(_)))));
}

/// Starts a task of the queue `q` at A, which sends a request and gets no reply.
fn unanswered(attributes: &[(&str, &str)]) -> (Net, Arc<TaskSession>) {
    unanswered_in(Net::new(), attributes)
}

fn unanswered_in(mut net: Net, attributes: &[(&str, &str)]) -> (Net, Arc<TaskSession>) {
    for site in [A, B] {
        net.at[site].define("service", &[]);
        net.at[site].trigger_plugin("p", &[("grants.put", "service")], &[("q", attributes)]);
    }
    net.at[A].put("q", "m");
    let task = net.at[A].task_of("q");
    net.at[A].got(&task);
    let mut asking = Box::pin(task.request(plain("service", "question"), 100));
    let mut reply = None;
    net.until(|net| {
        reply = net.at[A].poll(&mut asking);
        reply.is_some()
    });
    drop(asking);
    assert!(matches!(reply, Some(Err(PortError::NoReply(_)))));
    (net, task)
}

#[test]
fn a_message_that_has_sent_a_request_does_not_move() {
    let (mut net, task) = unanswered(&[]);
    net.order(A, to(B)).expect("the attempt may still succeed");
    net.at[A].end(&task, CallEnd::HostFailed("stopped".to_owned()));
    net.run(3);
    let sentence = net.home(A).sentence;
    assert!(sentence.contains("has sent a request"), "{sentence}");
    assert_eq!((net.at[A].depth("q"), net.at[B].depth("q")), (1, 0));

    net.at[A].trigger("q", false);
    net.order(A, to(A)).expect("the move is cancelled");
    net.finish();
    refused(net.order(A, to(B)), "has sent a request");

    net.at[A].trigger("q", true);
    net.until(|net| net.at[A].waiting() > 0);
    let task = net.at[A].task_of("q");
    net.at[A].got(&task);
    net.at[A].end(&task, CallEnd::Ok);
    net.order(A, to(B)).expect("the message is gone");
    net.finish();
    assert!(net.home(B).is_here);
}

#[test]
fn a_dead_letter_that_has_sent_a_request_is_not_redriven_to_another_home() {
    let (mut net, task) = unanswered(&[("backout-threshold", "1")]);
    net.at[A].end(&task, retry());
    assert_eq!(net.at[A].depth(DEAD), 1);
    net.order(A, to(B)).expect("dead letters stay behind");
    net.finish();
    let (handle, all) = (net.at[A].handle.clone(), DeadLetterFilter::default());
    let redriven = net.at[A].ask(handle.dead_letters().redrive(&name(DEAD), &all));
    let redriven = redriven.expect("the store is readable");
    assert_eq!((redriven.done, redriven.stayed), (0, 1));
}

#[test]
fn a_dead_letter_that_has_sent_a_request_does_not_go_to_a_remote_backout_queue() {
    let attributes = [("backout-threshold", "1"), ("backout-queue", "failed")];
    let mut net = Net::new();
    net.define("failed", &[("home", "b")]);
    let (mut net, task) = unanswered_in(net, &attributes);
    net.at[A].end(&task, retry());
    net.run(5);
    assert_eq!(net.at[A].bodies(DEAD), ["m"]);
    assert_eq!(net.at[B].depth("failed"), 0);
}

#[test]
fn a_first_request_for_a_restored_message_is_in_doubt_after_a_move() {
    for is_old in [true, false] {
        let (mut net, site) = (Net::new(), B);
        net.at[A].put_restored("q", "m", PutOptions::default(), is_old);
        net.order(A, to(B)).unwrap();
        net.finish();
        net.at[site].define("service", &[]);
        net.at[site].trigger_plugin("p", &[("grants.put", "service")], &[("q", &[])]);
        net.until(|net| net.at[site].waiting() > 0);
        let task = net.at[site].task_of("q");
        net.at[site].got(&task);
        let mut asking = Box::pin(task.request(plain("service", "question"), 60_000));
        assert!(net.at[site].poll(&mut asking).is_none());
        net.run(3);
        let alarm = net.at[site].alarm("request-in-doubt");
        assert_eq!(alarm.is_some(), is_old);
    }
}

#[test]
fn a_restored_dead_letter_is_flagged_at_another_manager() {
    for (queue, is_old) in [
        ("failed", true),
        ("failed", false),
        ("q", true),
        ("q", false),
    ] {
        let mut net = Net::new();
        net.define("failed", &[("home", "b")]);
        net.at[A].put_restored("q", "m", PutOptions::default(), is_old);
        let attributes = [("backout-threshold", "1"), ("backout-queue", "failed")];
        let attributes = &attributes[..1 + usize::from(queue != "q")];
        for site in [A, B] {
            net.at[site].trigger_plugin("p", &[], &[("q", attributes)]);
        }
        net.until(|net| net.at[A].waiting() > 0);
        let task = net.at[A].task_of("q");
        net.at[A].got(&task);
        net.at[A].end(&task, retry());
        if queue == "q" {
            net.order(A, to(B)).expect("dead letters stay behind");
            net.finish();
            let (handle, all) = (net.at[A].handle.clone(), DeadLetterFilter::default());
            let redriven = net.at[A].ask(handle.dead_letters().redrive(&name(DEAD), &all));
            assert_eq!(redriven.expect("the store is readable").done, 1);
        }
        net.until(|net| net.at[B].depth(queue) == 1);
        let properties = net.at[B].browse(queue).remove(0).message.header.properties;
        let is_flagged = properties.iter().any(|(name, _)| name == "oncue-restored");
        assert_eq!(is_flagged, is_old, "on {queue}");
    }
}

#[test]
fn only_the_first_request_for_a_new_message_is_in_doubt_after_a_loss() {
    for record in [LOSS_ACCEPTED_ROW, RESTORED_ROW] {
        let mut net = Net::new();
        restart_a_with(&mut net, record);
        net.run(12);
        let rig = &mut net.at[A];
        rig.define("service", &[]);
        rig.trigger_plugin("p", &[("grants.put", "service")], &[("in", &[])]);
        for is_first in [true, false] {
            rig.put("in", "descendant");
            let task = rig.task_of("in");
            rig.got(&task);
            let mut asking = Box::pin(task.request(plain("service", "question"), 1_000));
            while rig.poll(&mut asking).is_none() {
                rig.advance(2_000);
            }
            drop(asking);
            rig.end(&task, CallEnd::Ok);
            assert_eq!(rig.alarm("request-in-doubt").is_some(), is_first);
            (0..2).for_each(|_| rig.advance(3_600_000));
        }
    }
}
