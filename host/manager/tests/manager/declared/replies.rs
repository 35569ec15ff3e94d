//! Which messages let a handler reply without a grant, or to a queue that does not exist.

use oncue_core::declared::ArgumentValue::Integer;
use oncue_core::outcome::CallEnd;
use oncue_manager::contract::port::{PortError, PutOptions};

use super::{TO_DEFAULT, dead_letters_to, declare};
use crate::amqp_messages::published;
use crate::rig::Rig;
use crate::values::{name, request};

fn over_http(reply_to: &str) -> PutOptions {
    PutOptions {
        reply_to: Some(name(reply_to)),
        ..PutOptions::default()
    }
}

/// Returns a rig whose handler takes the messages of the queue `rpc` in batches.
fn batching() -> Rig {
    let mut rig = Rig::new();
    rig.plugin(
        "p",
        &[("batch", "10"), ("grants.put", "gone")],
        &[("rpc", &[("max-tasks", "1")])],
    );
    rig
}

/// Runs a handler that puts to the queue that each body names, and returns the results.
fn replies(rig: &mut Rig) -> Vec<Result<(), PortError>> {
    let (task, mut results) = (rig.task_of("rpc"), Vec::new());
    rig.run_session(&task, |task, queue| {
        results.push(
            task.put(request(queue, "answer", PutOptions::default()))
                .map(drop),
        );
        CallEnd::Ok
    });
    results
}

#[test]
fn only_the_reply_to_the_amqp_caller_of_a_batch_is_dropped() {
    let mut rig = batching();
    rig.put_with("rpc", "gone", published(Some("gone")));
    rig.put_with("rpc", "gone", over_http("gone"));
    rig.put_with("rpc", "gone", published(Some("gone")));
    let results = replies(&mut rig);
    assert!(
        matches!(
            results[..],
            [Ok(()), Err(PortError::UnknownQueue(_)), Ok(())]
        ),
        "{results:?}"
    );
}

#[test]
fn a_reply_fails_if_a_trigger_style_handler_could_be_answering_an_http_caller() {
    let mut rig = Rig::new();
    rig.trigger_plugin(
        "p",
        &[("grants.put", "gone")],
        &[("rpc", &[("max-tasks", "1")])],
    );
    rig.put_with("rpc", "http", over_http("gone"));
    rig.put_with("rpc", "amqp", published(Some("gone")));
    let task = rig.task_of("rpc");
    assert_eq!([rig.got(&task), rig.got(&task)], ["http", "amqp"]);
    let result = task.put(request("gone", "answer", PutOptions::default()));
    assert!(
        matches!(result, Err(PortError::UnknownQueue(_))),
        "{result:?}"
    );
    rig.end(&task, CallEnd::Ok);
}

#[test]
fn a_reply_to_a_dead_letter_is_dropped_only_if_the_host_named_the_queue() {
    let mut rig = batching();
    let ttl = ("x-message-ttl", Integer(50));
    declare(
        &mut rig,
        "delay",
        &[ttl, TO_DEFAULT, dead_letters_to("rpc")],
    );
    rig.put_with("delay", "gone", over_http("gone"));
    rig.put_with("delay", "amq.gen-1", published(Some("amq.gen-1")));
    rig.advance(2_000);
    let results = replies(&mut rig);
    assert!(
        matches!(results[..], [Err(PortError::UnknownQueue(_)), Ok(())]),
        "{results:?}"
    );
}

#[test]
fn another_message_of_the_batch_grants_no_put_to_its_server_named_queue() {
    let mut rig = batching();
    rig.define("amq.gen-1", &[]);
    rig.put_with("rpc", "amq.gen-1", published(Some("amq.gen-1")));
    rig.put("rpc", "amq.gen-1");
    let results = replies(&mut rig);
    assert!(
        matches!(results[..], [Ok(()), Err(PortError::NotGranted(_))]),
        "{results:?}"
    );
    assert_eq!(rig.bodies("amq.gen-1"), ["answer"]);
}
