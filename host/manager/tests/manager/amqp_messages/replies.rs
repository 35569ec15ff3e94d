//! Replies of handlers to AMQP clients.

use oncue_core::amqp::Publication;
use oncue_manager::contract::port::{PortError, PutOptions};

use super::{handle, only_header, published};
use crate::rig::Rig;
use crate::values::name;

fn call(rig: &mut Rig, reply_to: &str) -> Result<(), PortError> {
    rig.put_with("rpc", "question", published(Some(reply_to)));
    handle(rig, |task, message| {
        let reply = task.put_output(message, "answer".into(), PutOptions::default());
        reply.map(drop)
    })
}

#[test]
fn a_handler_needs_no_grant_to_answer_on_a_server_named_queue() {
    let mut rig = Rig::new();
    rig.trigger_plugin("rpc", &[], &[("rpc", &[])]);
    for queue in ["amq.gen-1", "amq.rabbitmq.reply-to.1"] {
        rig.define(queue, &[]);
        call(&mut rig, queue).unwrap();
        let reply = Publication::of(&only_header(&rig, queue), &name(queue));
        assert_eq!(reply.properties().correlation_id, Some(&b"\xff\x01"[..]));
    }
    rig.define("payments", &[]);
    assert!(matches!(
        call(&mut rig, "payments"),
        Err(PortError::NotGranted(_))
    ));

    rig.put_with("rpc", "question", published(Some("amq.gen-2")));
    let other = handle(&mut rig, |task, message| {
        task.forward(message, &name("amq.gen-1"))
    });
    assert!(matches!(other, Err(PortError::NotGranted(_))));
}

#[test]
fn a_reply_to_a_caller_that_has_gone_is_dropped_and_recorded() {
    let mut rig = Rig::new();
    rig.trigger_plugin("rpc", &[], &[("rpc", &[])]);
    call(&mut rig, "amq.gen-gone").unwrap();
    assert_eq!(rig.depth("rpc"), 0);
    let refused = rig.records().remove(0).cost.refused;
    assert!(refused[0].what.contains("no longer exists"), "{refused:?}");
}

#[test]
fn a_dropped_reply_to_an_exchange_and_key_names_that_form() {
    let mut rig = Rig::new();
    rig.trigger_plugin("rpc", &[("grants.put", "*")], &[("rpc", &[])]);
    call(&mut rig, "replies/key").unwrap();
    let refused = rig.records().remove(0).cost.refused;
    assert!(refused[0].what.contains("exchange/key"), "{refused:?}");
}
