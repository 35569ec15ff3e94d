//! A handler sees the same messages in a batch as it does alone.

use oncue_core::outcome::CallEnd;
use oncue_manager::contract::port::{GetOptions, Got, PutOptions};

use crate::rig::Rig;
use crate::values::{at_once, plain, request, text};

fn batching() -> Rig {
    let mut rig = Rig::new();
    rig.plugin("p", &[("batch", "10")], &[("in", &[])]);
    rig
}

#[test]
fn a_get_from_the_own_queue_returns_the_next_message() {
    let mut rig = batching();
    let puts = ["order", "cancellation", "third"].map(|body| plain("in", body));
    rig.put_all(puts.into()).unwrap();
    let mut found = Vec::new();
    while rig.depth("in") > 0 {
        let task = rig.next_task();
        rig.run_session(&task, |task, body| {
            match at_once(task.get(GetOptions::default())) {
                Ok(Got::Message(next)) => found.push(format!("{body}+{}", text(task, &next))),
                Ok(_) => found.push(body.to_owned()),
                Err(error) => return CallEnd::HostFailed(error.to_string()),
            }
            CallEnd::Ok
        });
        rig.advance(1_000);
    }
    assert_eq!(found, ["order+cancellation", "third"]);
}

#[test]
fn a_message_that_expires_during_its_batch_is_not_delivered() {
    let mut rig = batching();
    let options = PutOptions {
        expiry: Some(2_000),
        ..PutOptions::default()
    };
    let quote = request("in", "quote", options);
    let puts = vec![plain("in", "slow"), quote, plain("in", "last")];
    rig.put_all(puts).unwrap();
    let (task, clock) = (rig.next_task(), rig.clock.clone());
    let called = rig.run_session(&task, |_, _| {
        clock.advance(4_000);
        CallEnd::Ok
    });
    assert_eq!(called, ["slow", "last"]);
}
