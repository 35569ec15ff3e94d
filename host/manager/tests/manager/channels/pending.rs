//! A put that becomes a dead letter at its sender keeps its delay and idempotency key.

use oncue_core::outcome::CallEnd;
use oncue_manager::contract::channel::ResetChoice::SetAside;
use oncue_manager::contract::port::PutOptions;
use oncue_store::MessageState;

use super::groups::{arrived, in_group};
use super::{DEAD, pair};
use crate::rig::Rig;
use crate::values::request;

const HOUR: u64 = 3_600_000;

#[test]
fn a_message_that_was_set_aside_keeps_its_due_time() {
    let (mut paris, mut berlin) = pair();
    paris.order("first", &mut berlin);
    berlin.rig.define("later", &[]);
    let delayed = |delay| PutOptions {
        delay: Some(delay),
        ..in_group("g")
    };
    paris.rig.put_with("later@berlin", "sent", delayed(HOUR));
    paris.cut();
    paris.stop();
    paris.rig.put_with("later@berlin", "next", delayed(HOUR));
    assert_eq!(paris.reset(SetAside), 2);
    paris.send_to(&mut berlin);
    paris.rig.advance(1_000);
    assert_eq!(paris.redrive(), 2);
    paris.send_to(&mut berlin);
    assert_eq!(arrived(&berlin, "later"), ["sent", "next"]);
    for found in berlin.rig.browse("later") {
        let MessageState::Waiting(_, due) = found.state else {
            panic!("the message lost its delay");
        };
        assert_eq!(due, found.message.header.put_time.after(HOUR));
    }
}

#[test]
fn a_message_that_was_set_aside_keeps_its_idempotency_key() {
    let (mut paris, mut berlin) = pair();
    paris.order("first", &mut berlin);
    paris.rig.define("orders", &[("home", "berlin")]);
    let options = PutOptions {
        idempotency_key: Some("k".to_owned()),
        ..PutOptions::default()
    };
    paris.rig.put_with("orders", "keyed", options);
    berlin.receive(paris.cut());
    paris.stop();
    assert_eq!(paris.reset(SetAside), 1);
    paris.send_to(&mut berlin);
    assert_eq!(paris.redrive(), 1);
    paris.send_to(&mut berlin);
    assert_eq!(arrived(&berlin, "orders"), ["first", "keyed"]);
    assert_eq!(paris.rig.depth("to.berlin"), 0);
    assert_eq!(berlin.rig.depth(DEAD), 0);
}

#[test]
fn a_put_past_the_hop_limit_keeps_its_delay_and_idempotency_key() {
    let mut rig = Rig::new();
    rig.plugin(
        "p",
        &[("grants.put", "in")],
        &[("in", &[("hop-limit", "1")])],
    );
    rig.put("in", "first");
    let task = rig.next_task();
    rig.run_session(&task, |task, body| {
        let is_last = body == "second";
        let options = PutOptions {
            delay: is_last.then_some(HOUR),
            idempotency_key: is_last.then(|| "k".to_owned()),
            ..PutOptions::default()
        };
        task.put(request("in", "second", options)).unwrap();
        CallEnd::Ok
    });
    let letter = rig.browse(DEAD).remove(0).message;
    let pending = letter.dead_letter.unwrap().pending.unwrap();
    assert_eq!(pending.due, Some(letter.header.put_time.after(HOUR)));
    assert_eq!(pending.key.unwrap().key, "k");
}
