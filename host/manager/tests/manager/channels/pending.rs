//! A put that becomes a dead letter before it reaches its queue keeps its delay and key.

use oncue_core::code::Code;
use oncue_core::message::{DeadLetter, DeadLetterReason};
use oncue_core::outcome::CallEnd;
use oncue_core::time::Timestamp;
use oncue_core::unit_of_work::{IdempotencyKey, PendingPut};
use oncue_manager::api::ExportedLetter;
use oncue_manager::contract::channel::ResetChoice::SetAside;
use oncue_manager::contract::idempotency::body_digest;
use oncue_manager::contract::link::{decode, encode};
use oncue_manager::contract::port::PutOptions;
use oncue_manager::contract::status::VisibleQueues;
use oncue_manager::contract::transfer::Transfer;
use oncue_store::{MessageState, Store as _};

use super::groups::{arrived, in_group};
use super::{DEAD, pair};
use crate::rig::Rig;
use crate::values::{name, request};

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
    let digest = body_digest(&request("orders", "keyed", options.clone()));
    paris.rig.put_with("orders", "keyed", options);
    berlin.receive(paris.cut());
    paris.stop();
    assert_eq!(paris.reset(SetAside), 1);
    let letter = paris.rig.browse(DEAD).remove(0).message;
    let pending = letter.dead_letter.unwrap().pending.unwrap();
    assert_eq!(pending.key.unwrap().body_digest, Some(digest));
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

#[test]
fn a_received_dead_letter_keeps_its_delay_and_a_permitted_key() {
    let some = Some([7; 32]);
    for (target, holder, origin, key, body_digest, is_kept) in [
        ("failed", "failed", "orders@berlin", "k", some, true),
        ("unknown", DEAD, "orders@berlin", "k", some, true),
        ("failed", "failed", "orders@berlin", "k", None, false),
        ("failed", "failed", "pay@berlin", "k", some, false),
        ("unknown", DEAD, "pay@berlin", "k", some, false),
        (
            "failed",
            "failed",
            "orders@berlin",
            "oncue-import:",
            some,
            false,
        ),
    ] {
        let (mut paris, mut berlin) = pair();
        berlin.rig.define("failed", &[]);
        berlin.rights.queues = VisibleQueues::by(|it| it.as_str() != "pay");
        paris.order("first", &mut berlin);
        paris.rig.put(&format!("{target}@berlin"), "m");
        let mut transfer: Transfer = decode(&paris.cut()).unwrap();
        let reason = DeadLetterReason::HopLimit;
        let mut record = DeadLetter::of_channel(reason, name(origin), String::new(), Timestamp(0));
        record.pending = Some(Box::new(PendingPut {
            due: Some(Timestamp(HOUR)),
            key: Some(IdempotencyKey {
                key: key.to_owned(),
                body_digest,
                until: Timestamp(0),
            }),
        }));
        transfer.batch.as_mut().unwrap().messages[0].dead_letter = Some((record, 0));
        berlin.receive(encode(&transfer).unwrap());
        let letter = berlin.rig.browse(holder).remove(0).message;
        let record = letter.dead_letter.unwrap();
        assert_eq!(record.detail.contains("key was removed"), !is_kept);
        assert_eq!(record.due_after(record.time), Some(record.time.after(HOUR)));
        assert_eq!(record.pending.unwrap().key.is_some(), is_kept);
    }
}

#[test]
fn an_import_recognizes_a_local_queue_by_its_qualified_name() {
    let refused = Err(Code::InvalidParameter);
    for (queue, mark, expected) in [
        ("orders", "none", Ok(1)),
        ("failed", "resent", Ok(1)),
        ("orders", "resent", refused),
        ("orders", "delayed", refused),
        ("orders", "in-doubt", refused),
    ] {
        let (mut paris, mut berlin) = pair();
        berlin.rig.define("failed", &[]);
        berlin.rig.define("orders", &[("backout-queue", "failed")]);
        paris.rig.define("spare", &[]);
        paris.rig.put("spare", "m");
        let (reason, origin) = (DeadLetterReason::HopLimit, name("orders@berlin"));
        let mut record = *DeadLetter::of_channel(reason, origin, String::new(), Timestamp(0));
        record.resent = mark == "resent";
        let due = (mark == "delayed").then_some(Timestamp(1 << 50));
        record.pending = Some(Box::new(PendingPut { due, key: None }));
        if mark == "in-doubt" {
            (record.reason, record.process) = (DeadLetterReason::InDoubt, Some("p".to_owned()));
        }
        let letters = vec![ExportedLetter {
            id: paris.rig.browse("spare")[0].message.header.id,
            body: "m".into(),
            options: PutOptions::default(),
            put_time: None,
            expires: None,
            hop_count: 0,
            record,
        }];
        let (handle, all) = (berlin.rig.handle.clone(), VisibleQueues::default());
        let (to, dead_letters) = (name(queue), handle.dead_letters());
        let import = dead_letters.import(&to, letters, "", None, &all);
        let done = berlin.rig.ask(import);
        let done = done.map(|it| it.imported).map_err(|error| error.code);
        assert_eq!(done, expected, "{queue} {mark}");
    }
}

#[test]
fn a_persistent_message_that_expires_at_the_sender_raises_an_alarm() {
    for (target, persistent, is_reported) in [
        ("orders@berlin", true, true),
        ("orders@berlin", false, false),
        ("oncue.replies@berlin", true, false),
    ] {
        let (mut paris, _berlin) = pair();
        paris.stop();
        let options = PutOptions {
            expiry: Some(3_000),
            persistent: Some(persistent),
            ..PutOptions::default()
        };
        paris.rig.put_with(target, "m", options);
        for _ in 0..3 {
            paris.rig.advance(10_000);
            // Commits complete in order, so an empty one waits for the earlier ones.
            let barrier = paris.store.commit(Default::default());
            paris.rig.ask(barrier).unwrap();
        }
        assert_eq!(paris.rig.depth("to.berlin"), 0);
        assert_eq!(paris.rig.alarm("messages-dropped").is_some(), is_reported);
    }
}

#[test]
fn a_persistent_message_that_expires_in_an_unconfirmed_batch_raises_an_alarm() {
    for persistent in [true, false] {
        let (mut paris, mut berlin) = pair();
        paris.order("first", &mut berlin);
        let options = PutOptions {
            expiry: Some(3_000),
            persistent: Some(persistent),
            ..PutOptions::default()
        };
        paris.rig.put_with("orders@berlin", "m", options);
        paris.cut();
        paris.rig.advance(600_000);
        super::refusals::keep_sending(&mut paris, &mut berlin);
        berlin.rig.advance(10_000);
        assert_eq!(berlin.rig.bodies("orders"), ["first"]);
        assert_eq!(berlin.rig.alarm("messages-dropped").is_some(), persistent);
    }
}

#[test]
fn an_expired_message_that_the_sender_may_not_deliver_becomes_a_dead_letter() {
    let (mut paris, mut berlin) = pair();
    paris.order("first", &mut berlin);
    berlin.rights.queues = VisibleQueues::by(|_| false);
    paris.rig.put("orders@berlin", "m");
    let mut transfer: Transfer = decode(&paris.cut()).unwrap();
    transfer.batch.as_mut().unwrap().messages[0].expiry = Some(0);
    berlin.receive(encode(&transfer).unwrap());
    assert_eq!((berlin.rig.depth(DEAD), berlin.rig.depth("orders")), (1, 1));
}
