//! A handler sees the same messages in a batch as it does alone.

use oncue_core::outcome::CallEnd;
use oncue_manager::contract::port::{GetOptions, Got, PutOptions};

use crate::rig::Rig;
use crate::values::{at_once, name, plain, request, text};

fn batching() -> Rig {
    let mut rig = Rig::new();
    rig.define("parked", &[("trigger", "none")]);
    let process = [
        ("batch", "10"),
        ("grants.put", "parked"),
        ("grants.get", "parked"),
    ];
    rig.plugin("p", &process, &[("in", &[])]);
    rig
}

#[test]
fn a_get_from_the_own_queue_returns_the_next_message() {
    let mut rig = batching();
    let puts = ["order", "cancellation", "third"].map(|body| plain("in", body));
    rig.put_all(puts.into()).unwrap();
    let mut found = Vec::new();
    let task = rig.next_task();
    rig.run_session(&task, |task, body| {
        match at_once(task.get(GetOptions::default())) {
            Ok(Got::Message(next)) => found.push(format!("{body}+{}", text(task, &next))),
            Ok(_) => found.push(body.to_owned()),
            Err(error) => return CallEnd::HostFailed(error.to_string()),
        }
        CallEnd::Ok
    });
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

#[test]
fn a_get_and_a_request_come_after_the_puts_of_earlier_calls() {
    for sends_request in [false, true] {
        let mut rig = batching();
        rig.put_all(vec![plain("in", "order"), plain("in", "payment")])
            .unwrap();
        let (task, mut cancelled) = (rig.next_task(), 0);
        let called = rig.run_session(&task, |task, body| {
            let get = GetOptions {
                queue: Some(name("parked")),
                ..GetOptions::default()
            };
            let done = if body == "order" {
                task.put(plain("parked", body)).map(drop)
            } else if sends_request && cancelled == 0 {
                at_once(task.request(plain("parked", body), 0)).map(drop)
            } else {
                at_once(task.get(get)).map(|got| assert!(matches!(got, Got::Message(_))))
            };
            cancelled += u32::from(done.is_err());
            done.map_or_else(|it| CallEnd::HostFailed(it.to_string()), |()| CallEnd::Ok)
        });
        assert_eq!(called, ["order", "payment", "payment"]);
        assert_eq!((rig.depth("in"), rig.depth("parked")), (0, 0));
    }
}

#[test]
fn a_request_comes_after_the_state_changes_of_earlier_calls() {
    let mut rig = batching();
    rig.put_all(vec![plain("in", "first"), plain("in", "second")])
        .unwrap();
    let (task, mut has_asked) = (rig.next_task(), false);
    let called = rig.run_session(&task, |task, body| {
        task.state_set("default", "balance", "0".into()).unwrap();
        if body == "second" && !std::mem::replace(&mut has_asked, true) {
            let error = at_once(task.request(plain("parked", body), 0)).unwrap_err();
            return CallEnd::HostFailed(error.to_string());
        }
        CallEnd::Ok
    });
    assert_eq!(called, ["first", "second", "second"]);
    assert_eq!(rig.depth("parked"), 0);
}
