//! AMQP properties on their way through a channel, a restart, a redrive and a backup.

use std::sync::Arc;

use oncue_core::amqp::{FieldValue, Properties, Publication};
use oncue_core::declared::ArgumentValue::{Integer, Text};
use oncue_core::message::DeadLetterReason;
use oncue_core::unit_of_work::Unit;
use oncue_manager::api::DeadLetterFilter;
use oncue_manager::contract::amqp::options_of;
use oncue_manager::contract::link::decode;
use oncue_manager::contract::port::PutOptions;
use oncue_manager::contract::status::VisibleQueues;
use oncue_manager::contract::transfer::Transfer;
use oncue_store::Store as _;
use oncue_store::backup::Reader;
use oncue_store::embedded::EmbeddedStore;

use super::{DEAD, Site, new_home, options, pair};
use crate::amqp_messages::{only_header, published};
use crate::declared::declare;
use crate::values::name;

fn restored(site: &Site) -> Site {
    let (backups, mut file) = (site.rig.handle.backups(), Vec::new());
    let id = backups.begin().unwrap().id;
    loop {
        let part = backups.read(&id, file.len() as u64).unwrap();
        if part.is_empty() {
            break;
        }
        file.extend_from_slice(&part);
    }
    let (home, mut reader) = (new_home(), Reader::open(file.as_slice()).unwrap());
    EmbeddedStore::restore(home.path(), &options(), &mut reader, |_| ()).unwrap();
    Site::open("berlin", home, options())
}

#[test]
fn amqp_properties_survive_a_restart_a_channel_a_redrive_and_a_backup() {
    let (mut paris, mut berlin) = pair();
    let (sent, queue) = (published(Some("any text")), "celery~40host");
    paris
        .rig
        .put_with(&format!("{queue}@berlin"), "m", sent.clone());
    paris.restart().send_to(&mut berlin);
    assert_eq!(only_header(&berlin.rig, DEAD).amqp, sent.amqp);
    berlin.rig.define(queue, &[]);
    assert_eq!(berlin.redrive(), 1);
    assert_eq!(only_header(&restored(&berlin).rig, queue).amqp, sent.amqp);
}

#[test]
fn an_arrival_follows_the_declaration_of_its_queue() {
    let (mut paris, mut berlin) = pair();
    let arguments = [
        ("x-message-ttl", Integer(3_600_000)),
        ("x-max-length-bytes", Integer(4)),
        ("x-overflow", Text("reject-publish")),
    ];
    declare(&mut berlin.rig, "limited", &arguments);
    paris.rig.put("limited@berlin", "too large");
    paris.rig.put("limited@berlin", "fits");
    paris.send_to(&mut berlin);
    assert_eq!(only_header(&berlin.rig, DEAD).size, 9);
    assert!(only_header(&berlin.rig, "limited").expires.is_some());
}

#[test]
fn an_older_receiver_cannot_decode_a_batch_whose_properties_it_would_lose() {
    let (mut paris, mut berlin) = pair();
    paris.order("plain", &mut berlin);
    paris.rig.put_with("orders@berlin", "m", published(None));
    let request = paris.cut();
    assert!(
        decode::<Transfer>(&request)
            .unwrap_err()
            .0
            .contains("missing field")
    );
    assert_eq!(
        Transfer::from_wire(&request)
            .unwrap()
            .batch
            .unwrap()
            .messages
            .len(),
        1
    );
}

#[test]
fn a_sender_needs_a_right_for_a_reply_address_that_is_not_its_own() {
    let (mut paris, mut berlin) = pair();
    berlin.rights.reply_addresses = VisibleQueues::by(|it| it.as_str() == "amq.gen-granted");
    for (body, address) in [
        ("own", "amq.gen-a@paris"),
        ("here", "amq.gen-b@berlin"),
        ("third", "amq.rabbitmq.reply-to.c@rome"),
        ("granted", "amq.gen-granted@berlin"),
        ("ordinary", "answers@berlin"),
    ] {
        let asking = PutOptions {
            reply_to: Some(name(address)),
            ..PutOptions::default()
        };
        paris.rig.put_with("orders@berlin", body, asking);
    }
    paris.send_to(&mut berlin);
    assert_eq!(berlin.rig.bodies("orders"), ["own", "granted", "ordinary"]);
    assert_eq!(berlin.rig.bodies(DEAD), ["here", "third"]);
    for letter in berlin.rig.browse(DEAD) {
        let record = letter.message.dead_letter.expect("a record");
        assert_eq!(record.reason, DeadLetterReason::NotPermitted);
    }
    assert_eq!(berlin.redrive(), 0);
}

#[test]
fn a_sender_cannot_hide_a_reply_address_in_the_amqp_properties() {
    for address in [
        "amq.remote.amq.gen-b@berlin",
        "/amq.remote.amq.gen-b@berlin",
    ] {
        let (mut paris, mut berlin) = pair();
        berlin.rights.reply_addresses = VisibleQueues::by(|_| false);
        let mut asking = published(Some(address));
        asking.reply_to = None;
        paris.rig.put_with("orders@berlin", "forged", asking);
        paris.send_to(&mut berlin);
        assert_eq!(berlin.rig.bodies(DEAD), ["forged"], "{address}");
    }
}

#[test]
fn an_amqp_reply_address_names_the_same_queue_after_a_channel() {
    for (sent, received) in [
        ("callback", "amq.remote.callback@paris"),
        ("amq.gen-a", "amq.remote.amq.gen-a@paris"),
        ("direct:///amq.gen-a", "amq.remote.amq.gen-a@paris"),
        ("amq.remote.answers@berlin", "answers"),
    ] {
        let (mut paris, mut berlin) = pair();
        declare(&mut paris.rig, "callback", &[]);
        paris
            .rig
            .put_with("orders@berlin", "m", published(Some(sent)));
        paris.send_to(&mut berlin);
        let arrived = only_header(&berlin.rig, "orders").amqp;
        assert_eq!(arrived, published(Some(received)).amqp, "{sent}");
    }
}

#[test]
fn a_sender_cannot_store_routing_keys_of_queues_that_it_may_not_transfer_to() {
    for (key, copy, queue, stored) in [
        ("vault", "vault", "orders", vec!["orders"]),
        ("audit", "audit", "orders", vec!["audit", "audit"]),
        ("orders", "vault", DEAD, vec!["orders", "vault"]),
        ("orders", "audit", DEAD, vec!["orders", "audit"]),
    ] {
        let (mut paris, mut berlin) = pair();
        berlin.rights.is_restricted = true;
        berlin.rights.queues = VisibleQueues::by(|it| it.as_str() != "vault");
        let copies = [("CC", Some(FieldValue::Array(vec![copy.into()])))];
        let sent = PutOptions {
            amqp: Some(Publication::routed("", key).unwrap().with_headers(&copies)),
            ..PutOptions::default()
        };
        paris.rig.put_with("orders@berlin", "m", sent);
        paris.send_to(&mut berlin);
        let arrived = only_header(&berlin.rig, queue).amqp.unwrap();
        assert_eq!(arrived.all_routing_keys(), stored);
    }
}

#[test]
fn only_a_sender_that_may_transfer_to_all_queues_delivers_extra_routing_keys() {
    for (is_restricted, queue) in [(true, DEAD), (false, "orders")] {
        let (mut paris, mut berlin) = pair();
        berlin.rights.is_restricted = is_restricted;
        let copies = ["CC", "BCC"].map(|it| (it, Some(FieldValue::Array(vec!["pay".into()]))));
        let route = Publication::routed("events", "work").unwrap();
        let sent = PutOptions {
            amqp: Some(route.with_headers(&copies)),
            ..PutOptions::default()
        };
        paris.rig.put_with("orders@berlin", "m", sent);
        paris.send_to(&mut berlin);
        let arrived = only_header(&berlin.rig, queue).amqp.unwrap();
        assert_eq!(arrived.exchange(), "events");
        assert_eq!(arrived.all_routing_keys(), ["work", "pay", "pay"]);
    }
}

fn published_by_bank(exchange: &str) -> PutOptions {
    let properties = Properties {
        user_id: Some(b"bank"),
        ..Properties::default()
    };
    PutOptions {
        amqp: Some(Publication::new(exchange, "key", &properties.encode()).unwrap()),
        ..PutOptions::default()
    }
}

#[test]
fn a_sender_needs_the_right_to_name_an_exchange_and_its_users_do_not_look_local() {
    let (mut paris, mut berlin) = pair();
    berlin.rights.identity = Some("paris".to_owned());
    berlin.rights.exchanges = Some(Arc::new(|it: &str| it == "granted"));
    for exchange in ["granted", "other"] {
        let mut sent = published_by_bank(exchange);
        sent.group = Some("g".to_owned());
        paris.rig.put_with("orders@berlin", "m", sent);
    }
    let later = PutOptions {
        group: Some("g".to_owned()),
        ..PutOptions::default()
    };
    paris.rig.put_with("orders@berlin", "later", later);
    paris.send_to(&mut berlin);
    let arrived = only_header(&berlin.rig, "orders").amqp.unwrap();
    assert_eq!(
        (arrived.exchange(), arrived.routing_key()),
        ("granted", "key")
    );
    assert_eq!(arrived.properties().user_id, Some(&b"bank@paris"[..]));
    // The later message of the group must not overtake the refused one.
    only_an_operator_redrives(&mut berlin, 2);
}

fn only_an_operator_redrives(site: &mut Site, dead_letters: u64) {
    assert_eq!(site.rig.depth(DEAD), dead_letters);
    for is_operator in [false, true] {
        let filter = DeadLetterFilter {
            reason: Some("not-permitted".to_owned()),
            is_operator,
            ..DeadLetterFilter::default()
        };
        let (handle, dead) = (site.rig.handle.clone(), name(DEAD));
        let done = site.rig.ask(handle.dead_letters().redrive(&dead, &filter));
        assert_eq!(done.unwrap().done, dead_letters * u64::from(is_operator));
    }
}

#[test]
fn only_an_operator_redrives_extra_keys_that_a_channel_refused() {
    let (mut paris, mut berlin) = pair();
    berlin.rights.is_restricted = true;
    let copies = [("BCC", Some(FieldValue::Array(vec!["pay".into()])))];
    let route = Publication::routed("", "orders").unwrap();
    let sent = PutOptions {
        amqp: Some(route.with_headers(&copies)),
        ..PutOptions::default()
    };
    paris.rig.put_with("orders@berlin", "m", sent);
    paris.send_to(&mut berlin);
    only_an_operator_redrives(&mut berlin, 1);
}

fn declare_delay(site: &mut Site, queue: &str, next: &str) {
    let arguments = [
        ("x-message-ttl", Integer(5_000)),
        ("x-dead-letter-exchange", Text("")),
        ("x-dead-letter-routing-key", Text(next)),
    ];
    declare(&mut site.rig, queue, &arguments);
}

/// Advances the clock, and waits until the store has committed the dead letters of queue `wait`.
fn expire(site: &mut Site, millis: u64) {
    site.rig.advance(millis);
    for _ in 0..100 {
        // Commits complete in order, so an empty one waits for the earlier ones.
        let barrier = site.store.commit(Unit::default());
        site.rig.ask(barrier).unwrap();
        if site.rig.depth("wait") == 0 {
            return;
        }
    }
    panic!("the messages have not expired");
}

#[test]
fn an_expiration_starts_at_the_destination_queue() {
    for expiration in ["0", "2000"] {
        let (mut paris, mut berlin) = pair();
        declare_delay(&mut berlin, "wait", "orders");
        let properties = Properties {
            expiration: Some(expiration.as_bytes()),
            ..Properties::default()
        };
        let sent = Publication::new("shop", "key", &properties.encode()).unwrap();
        paris
            .rig
            .put_with("wait@berlin", "m", options_of(sent).unwrap());
        paris.rig.advance(3_000);
        paris.send_to(&mut berlin);
        expire(&mut berlin, 4_000);
        assert_eq!(berlin.rig.bodies("orders"), ["m"], "{expiration}");
    }
}

/// Sends a message to queue `wait` that expires while its batch is unconfirmed.
fn send_after_expiry(paris: &mut Site, berlin: &mut Site) {
    paris.order("first", berlin);
    let expiring = PutOptions {
        expiry: Some(3_000),
        ..PutOptions::default()
    };
    paris.rig.put_with("wait@berlin", "m", expiring);
    paris.cut();
    paris.rig.advance(600_000);
    super::refusals::keep_sending(paris, berlin);
}

#[test]
fn a_message_that_expires_in_an_unconfirmed_batch_reaches_the_dead_letter_exchange() {
    let (mut paris, mut berlin) = pair();
    declare_delay(&mut berlin, "wait", "orders");
    send_after_expiry(&mut paris, &mut berlin);
    expire(&mut berlin, 4_000);
    assert_eq!(berlin.rig.bodies("orders"), ["first", "m"]);
}

#[test]
fn a_message_that_expired_in_an_unconfirmed_batch_reaches_no_handler() {
    let (mut paris, mut berlin) = pair();
    declare_delay(&mut berlin, "wait", "orders");
    berlin.rig.plugin("p", &[], &[("in", &[])]);
    berlin
        .rig
        .define("wait", &[("process", "p"), ("trigger", "first")]);
    send_after_expiry(&mut paris, &mut berlin);
    assert_eq!(berlin.rig.run_all(), [""; 0]);
    expire(&mut berlin, 4_000);
    assert_eq!(berlin.rig.bodies("orders"), ["first", "m"]);
}

#[test]
fn a_redrive_to_another_manager_does_not_restart_an_expiration() {
    let (mut paris, mut berlin) = pair();
    paris
        .rig
        .plugin("p", &[], &[("orders", &[("backout-threshold", "1")])]);
    let properties = Properties {
        expiration: Some(b"20000"),
        ..Properties::default()
    };
    let sent = Publication::new("shop", "key", &properties.encode()).unwrap();
    paris.rig.put_with("orders", "m", options_of(sent).unwrap());
    paris.rig.run(|_| crate::values::retry());
    paris.rig.define("orders", &[("home", "berlin")]);
    paris.rig.advance(16_000);
    assert_eq!(paris.redrive(), 1);
    paris.send_to(&mut berlin);
    let expires = only_header(&berlin.rig, "orders").expires.unwrap();
    assert_eq!(expires.since(berlin.rig.handle.now()), 4_000);
}

#[test]
fn a_death_history_survives_a_channel_and_distinguishes_queues_of_the_same_name() {
    let (mut paris, mut berlin) = pair();
    declare_delay(&mut paris, "wait", "amq.remote.wait@berlin");
    declare_delay(&mut berlin, "wait", "orders");
    paris.rig.put("wait", "m");
    expire(&mut paris, 7_000);
    paris.send_to(&mut berlin);
    expire(&mut berlin, 7_000);
    let letter = only_header(&berlin.rig, "orders").amqp.unwrap();
    assert_eq!(
        letter.header("x-first-death-queue"),
        Some(FieldValue::from("amq.remote.wait@paris"))
    );
    assert!(matches!(letter.header("x-death"), Some(FieldValue::Array(it)) if it.len() == 2));
}
