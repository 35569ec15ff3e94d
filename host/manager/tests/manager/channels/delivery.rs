//! Exactly once over a link that fails, and what goes along.

use oncue_core::code::Code;
use oncue_core::message::Header;
use oncue_core::outcome::CallEnd;

use oncue_manager::api::MessageState;
use oncue_manager::contract::channel::SenderRights;
use oncue_manager::contract::port::{Got, PutOptions};
use oncue_store::CommitError;

use super::{URL, define, pair};
use crate::rig::Rig;
use crate::values::{name, plain, request, text};

#[test]
fn a_put_to_a_remote_queue_triggers_the_channel_and_arrives_once() {
    let (mut paris, mut berlin) = pair();
    assert!(paris.request().is_none());
    paris.rig.put("orders@berlin", "one");
    assert_eq!(paris.channel().state, "running");
    paris.send_to(&mut berlin);
    assert_eq!(berlin.rig.bodies("orders"), ["one"]);
    let channel = paris.channel();
    assert_eq!(
        (channel.state, channel.depth, channel.last_batch),
        ("idle", 0, 1)
    );
    let steps = paris.rig.explain("to.berlin").last_trace;
    assert_eq!(steps, [10, 12, 14, 50, 54, 58, 60, 62, 64, 66, 68]);
    assert_eq!(
        berlin.rig.handle.channels().list().unwrap().senders[0].messages,
        1
    );
}

#[test]
fn a_link_that_is_down_is_tried_with_back_off_and_charges_nothing() {
    let (mut paris, mut berlin) = pair();
    paris.rig.put("orders@berlin", "one");
    for seconds in [1, 2, 4, 8, 16, 30, 30] {
        paris.cut();
        paris.rig.advance(seconds * 1000 - 1);
        assert!(paris.request().is_none());
        paris.rig.advance(1);
    }
    assert_eq!(
        (paris.channel().state, paris.channel().lag),
        ("retrying", Some(91_000))
    );
    assert!(
        paris
            .rig
            .alarm("channel-retrying")
            .unwrap()
            .detail
            .contains("line cut")
    );
    let _silent = paris.request().unwrap();
    paris.rig.advance(30_000);
    assert!(paris.request().is_none());
    assert!(
        paris
            .rig
            .explain("to.berlin")
            .sentence
            .contains("no answer within 30s")
    );
    assert_eq!(paris.rig.attempts("to.berlin"), (0, 0));
    paris.rig.advance(30_000);
    paris.send_to(&mut berlin);
    assert_eq!(berlin.rig.bodies("orders"), ["one"]);
    assert!(paris.rig.alarm("channel-retrying").is_none());
}

#[test]
fn the_alarm_of_a_retrying_channel_lasts_across_a_restart() {
    let (mut paris, mut berlin) = pair();
    paris.rig.put("orders@berlin", "one");
    for _ in 0..6 {
        paris.cut();
        paris.rig.advance(30_000);
    }
    let mut paris = paris.restart();
    assert!(paris.rig.alarm("channel-retrying").is_some());
    paris.cut();
    paris.rig.advance(1_000);
    assert!(paris.rig.alarm("channel-retrying").is_some());
    paris.send_to(&mut berlin);
    assert_eq!(berlin.rig.bodies("orders"), ["one"]);
    assert!(paris.rig.alarm("channel-retrying").is_none());
}

#[test]
fn a_batch_in_doubt_arrives_once_through_restarts_clears_and_late_copies() {
    for has_arrived in [true, false] {
        let (mut paris, mut berlin) = pair();
        paris.order("one", &mut berlin);
        let volatile = PutOptions {
            persistent: Some(false),
            ..PutOptions::default()
        };
        paris.rig.put_with("orders@berlin", "volatile", volatile);
        paris.rig.put("orders@berlin", "two");
        let batch = paris.cut();
        if has_arrived {
            berlin.receive(batch.clone());
            berlin.receive(batch.clone());
        }
        assert_eq!(
            paris.channel().in_doubt.map(|it| (it.number, it.messages)),
            Some((2, 2))
        );
        let (mut paris, mut berlin) = (paris.restart(), berlin.restart());
        let handle = paris.rig.handle.clone();
        assert_eq!(
            paris
                .rig
                .ask(handle.messages().clear(&name("to.berlin")))
                .unwrap(),
            0
        );
        paris.send_to(&mut berlin);
        assert_eq!(paris.channel().depth, 0, "without a new put");
        paris.order("three", &mut berlin);
        berlin.receive(batch);
        assert_eq!(berlin.rig.bodies("orders"), ["one", "two", "three"]);
    }
}

#[test]
fn a_message_that_expires_in_doubt_holds_nothing_up() {
    let (mut paris, mut berlin) = pair();
    paris.order("one", &mut berlin);
    let brief = PutOptions {
        expiry: Some(500),
        ..PutOptions::default()
    };
    paris.rig.put_with("orders@berlin", "brief", brief);
    paris.cut();
    paris.rig.advance(1000);
    paris.order("two", &mut berlin);
    assert_eq!(berlin.rig.bodies("orders"), ["one", "two"]);
    assert_eq!(paris.channel().depth, 0);
}

#[test]
fn two_copies_of_a_batch_at_the_same_time_commit_once() {
    let (mut paris, mut berlin) = pair();
    paris.order("one", &mut berlin);
    paris.rig.put("orders@berlin", "two");
    let (batch, handle) = (paris.cut(), berlin.rig.handle.clone());
    let mut copies = [(); 2].map(|()| {
        Box::pin(
            handle
                .channels()
                .receive(SenderRights::default(), batch.clone()),
        )
    });
    berlin.store.stall();
    assert!(
        copies
            .iter_mut()
            .all(|copy| berlin.rig.poll(copy).is_none())
    );
    berlin.store.resume();
    let [first, second] = copies.map(|copy| berlin.rig.drive(copy).unwrap());
    assert_eq!(first, second);
    assert_eq!(berlin.rig.bodies("orders"), ["one", "two"]);
    let damaged = handle
        .channels()
        .receive(SenderRights::default(), batch.slice(1..));
    assert_eq!(
        berlin.rig.drive(damaged).unwrap_err().code,
        Code::InvalidMessage
    );
}

#[test]
fn no_batch_is_sent_unless_it_is_durable_and_a_failed_confirmation_doubles_nothing() {
    let (mut paris, mut berlin) = pair();
    paris.order("one", &mut berlin);
    paris.rig.put("orders@berlin", "two");
    paris.store.refuse_commit(CommitError::Full);
    assert!(paris.request().is_none());
    paris.start();
    paris.send_to(&mut berlin);
    for body in ["refused", "unknown"] {
        paris.rig.put("orders@berlin", body);
        let (batch, answer) = paris.request().unwrap();
        answer.send(berlin.receive(batch)).unwrap();
        match body {
            "refused" => paris.store.refuse_commit(CommitError::Full),
            _ => paris.store.lose_answer(),
        }
        assert!(paris.request().is_none());
        paris.start();
        paris.send_to(&mut berlin);
    }
    assert_eq!(
        berlin.rig.bodies("orders"),
        ["one", "two", "refused", "unknown"]
    );
    assert_eq!((paris.channel().state, paris.channel().depth), ("idle", 0));
}

#[test]
fn a_stopped_channel_is_not_started_and_explain_says_so() {
    let (mut paris, mut berlin) = pair();
    paris.stop();
    let mut paris = paris.restart();
    paris.rig.put("orders@berlin", "one");
    assert!(paris.request().is_none());
    assert!(
        paris
            .rig
            .explain("to.berlin")
            .sentence
            .contains("stopped by operator")
    );
    assert!(paris.rig.alarm("channel-stopped").is_none());
    paris.start();
    paris.rig.trigger("to.berlin", false);
    assert!(paris.request().is_none());
    let detail = paris.channel().detail.unwrap();
    assert!(detail.contains("oncue explain to.berlin"), "{detail}");
    paris.rig.trigger("to.berlin", true);
    paris.send_to(&mut berlin);
    assert_eq!(berlin.rig.bodies("orders"), ["one"]);
}

#[test]
fn the_header_goes_along_with_what_is_left_of_its_times() {
    let (mut paris, mut berlin) = pair();
    let trace = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
    let options = PutOptions {
        reply_to: Some(name("answers")),
        group: Some("g".to_owned()),
        group_sequence: Some(4),
        priority: Some(7),
        content_type: Some("text/plain".to_owned()),
        properties: vec![("traceparent".to_owned(), trace.to_owned())],
        delay: Some(5000),
        expiry: Some(9000),
        ..PutOptions::default()
    };
    let id = paris.rig.put_with("orders@berlin", "one", options.clone());
    berlin.rig.put_with("orders", "one", options);
    paris.rig.advance(2000);
    berlin.rig.advance(2000);
    paris.send_to(&mut berlin);
    let [local, sent] = &berlin.rig.browse("orders")[..] else {
        panic!("two messages")
    };
    let expected = Header {
        id: sent.message.header.id,
        correlation_id: Some(id),
        reply_to: Some(name("answers@paris")),
        put_by: Some("channel/paris".to_owned()),
        ..local.message.header.clone()
    };
    assert_eq!((&sent.message.header, sent.state), (&expected, local.state));
    assert!(matches!(sent.state, MessageState::Waiting(..)));
}

#[test]
fn a_handlers_delay_for_a_remote_queue_counts_from_the_commit() {
    let (mut paris, mut berlin) = pair();
    let grants = [("grants.put", "*@berlin")];
    paris.rig.trigger_plugin("p", &grants, &[("in", &[])]);
    paris.rig.put("in", "x");
    let task = paris.rig.task_of("in");
    assert!(matches!(paris.rig.get(&task), Got::Message(_)));
    let options = PutOptions {
        delay: Some(1000),
        ..PutOptions::default()
    };
    let delayed = request("orders@berlin", "one", options.clone());
    task.put(delayed).expect("a put");
    paris.rig.advance(2000);
    paris.rig.end(&task, CallEnd::Ok);
    paris.send_to(&mut berlin);
    berlin.rig.put_with("orders", "two", options);
    let [first, second] = &berlin.rig.browse("orders")[..] else {
        panic!("two messages")
    };
    assert!(matches!(first.state, MessageState::Waiting(..)));
    assert_eq!(first.state, second.state);
}

#[test]
fn a_group_fills_batches_and_keeps_its_order_whatever_the_priorities() {
    let (mut paris, mut berlin) = pair();
    define(&mut paris.rig, "berlin", &[("batch", "3")]).unwrap();
    for priority in 0..6 {
        let options = PutOptions {
            group: Some("g".to_owned()),
            priority: Some(priority),
            ..PutOptions::default()
        };
        paris
            .rig
            .put_with("orders@berlin", &priority.to_string(), options);
    }
    paris.send_to(&mut berlin);
    assert_eq!(paris.channel().last_batch, 2);
    berlin.rig.plugin("orders", &[], &[("orders", &[])]);
    assert_eq!(berlin.rig.run_all(), ["0", "1", "2", "3", "4", "5"]);
}

#[test]
fn the_longest_message_of_a_queue_goes_in_a_batch_of_its_own() {
    let (mut paris, mut berlin) = pair();
    let bodies = ["before", &"x".repeat(16 << 20), "after"];
    paris
        .rig
        .put_all(bodies.map(|body| plain("orders@berlin", body)).to_vec())
        .unwrap();
    paris.send_to(&mut berlin);
    assert!(berlin.rig.bodies("orders") == bodies);
    assert_eq!(paris.channel().last_batch, 3);
}

#[test]
fn idempotency_keys_count_for_each_target() {
    let (mut paris, mut berlin) = pair();
    let keyed = || PutOptions {
        idempotency_key: Some("k".to_owned()),
        ..PutOptions::default()
    };
    let first = paris.rig.put_with("orders@berlin", "one", keyed());
    assert_ne!(paris.rig.put_with("bills@berlin", "other", keyed()), first);
    paris.send_to(&mut berlin);
    assert_eq!(paris.rig.put_with("orders@berlin", "one", keyed()), first);
    let reused = paris
        .rig
        .put_all(vec![request("orders@berlin", "two", keyed())]);
    assert_eq!(reused.unwrap_err().code, Code::DuplicateKey);
    let local = berlin.rig.put_with("orders@berlin", "own", keyed());
    assert_eq!(berlin.rig.put_with("orders", "own", keyed()), local);
}

#[test]
fn a_handlers_request_is_answered_by_another_manager() {
    let (mut paris, mut berlin) = pair();
    define(&mut berlin.rig, "paris", &[URL]).unwrap();
    paris
        .rig
        .trigger_plugin("ask", &[("grants.put", "*@berlin")], &[("ask", &[])]);
    berlin.rig.trigger_plugin("orders", &[], &[("orders", &[])]);
    paris.rig.put("ask", "one");
    let asker = paris.rig.next_task();
    paris.rig.got(&asker);
    let mut asking = Box::pin(asker.request(plain("orders@berlin", "question"), 60_000));
    assert!(paris.rig.poll(&mut asking).is_none());
    // Commits are in order, so the request is durable after this one.
    paris.rig.define("later", &[]);
    paris.send_to(&mut berlin);
    let server = berlin.rig.next_task();
    let Got::Message(question) = berlin.rig.get(&server) else {
        panic!("a question")
    };
    server
        .put_output(&question, "answer".into(), PutOptions::default())
        .unwrap();
    berlin.rig.end(&server, CallEnd::Ok);
    berlin.send_to(&mut paris);
    let answer = paris.rig.ask(asking).unwrap();
    assert_eq!(
        (
            text(&asker, &answer).as_str(),
            answer.message.header.hop_count
        ),
        ("answer", 2)
    );
}

#[test]
fn a_channel_starts_while_handlers_hold_the_whole_ledger() {
    let mut rig = Rig::with(crate::steps::room_for(1));
    rig.plugin("busy", &[], &[("busy", &[])]);
    rig.put("busy", "m");
    define(&mut rig, "berlin", &[URL]).unwrap();
    rig.put("orders@berlin", "one");
    assert_eq!(
        (rig.waiting(), rig.reason("to.berlin")),
        (1, Some("channel-retrying"))
    );
}
