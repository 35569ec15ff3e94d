//! Where a dead letter that came over a channel can be redriven.

use oncue_core::code::Code;
use oncue_core::message::{DeadLetter, DeadLetterReason};
use oncue_core::time::Timestamp;
use oncue_manager::api::DeadLetterFilter;
use oncue_manager::contract::link::{decode, encode};
use oncue_manager::contract::status::VisibleQueues;
use oncue_manager::contract::transfer::Transfer;

use super::{URL, define, pair};
use crate::values::name;

#[test]
fn a_redrive_reaches_no_further_than_the_sender_could() {
    for (token, sends_as, origin, recorded, redriven) in [
        ("team", None, "pay", "pay@unverified.paris", 0),
        ("team", None, "pay@paris", "pay@unverified.paris", 0),
        ("team", None, "orders@berlin", "orders", 1),
        ("team", Some("paris"), "pay", "pay@paris", 1),
        ("paris", None, "pay", "pay@paris", 1),
        ("paris", None, "pay@rome", "pay@unverified.rome", 0),
        ("paris", None, "pay@unverified.x", "pay@unverified.x", 0),
    ] {
        let (mut paris, mut berlin) = pair();
        for peer in ["paris", "rome"] {
            define(&mut berlin.rig, peer, &[URL]).unwrap();
        }
        berlin.rig.define("failed", &[]);
        berlin.rights.identity = Some(token.to_owned());
        berlin.rights.manager = sends_as.map(|it| it.parse().unwrap());
        berlin.rights.queues = VisibleQueues::by(|it| ["orders", "failed"].contains(&it.as_str()));
        paris.order("first", &mut berlin);
        paris.rig.put("failed@berlin", "m");
        let mut transfer: Transfer = decode(&paris.cut()).unwrap();
        let reason = DeadLetterReason::Rejected;
        let record = DeadLetter::of_channel(reason, name(origin), String::new(), Timestamp(0));
        transfer.batch.as_mut().unwrap().messages[0].dead_letter = Some((record, 1));
        berlin.receive(encode(&transfer).unwrap());
        let letter = berlin.rig.browse("failed").remove(0).message;
        assert_eq!(letter.dead_letter.unwrap().queue.as_str(), recorded);
        let (handle, all) = (berlin.rig.handle.clone(), DeadLetterFilter::default());
        let done = berlin.rig.ask(handle.redrive(&name("failed"), &all));
        assert_eq!(done.unwrap().done, redriven, "{token}, {origin}");
    }
}

#[test]
fn a_token_that_names_a_manager_sends_under_no_other_name() {
    let (mut paris, mut berlin) = pair();
    berlin.rights.manager = Some("rome".parse().unwrap());
    paris.rig.put("orders@berlin", "m");
    let handle = berlin.rig.handle.clone();
    let answer = handle.receive_batch(berlin.rights.clone(), paris.cut());
    let error = berlin.rig.drive(answer).unwrap_err();
    assert_eq!(error.code, Code::NotPermitted);
}
