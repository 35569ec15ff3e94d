//! Confirms, returns, transactions and direct reply-to, and what survives a crash.

use std::time::Duration;

use serde_json::json;

use super::client::{Client, Event, Kind};
use super::frames::{Field, Properties, table};
use super::start;
use crate::host::{Dirs, Host};
use crate::wait::until;

#[test]
fn every_publish_is_stored_in_order_or_reported() {
    let dirs = Dirs::new();
    let (host, address) = start(&dirs, &[]);
    let connect = || Client::connect(&address);
    persistent_and_transient_messages_keep_their_order(&mut connect());
    a_return_precedes_its_confirm(&mut connect());
    a_refused_publish_is_never_silent(&mut connect(), &host);
    a_bad_publish_closes_the_channel_after_the_earlier_ones(&mut connect());
    a_message_crosses_to_http_and_back(&mut connect(), &host);
    a_transaction_is_all_or_nothing(&mut connect(), &host);
    a_transaction_routes_each_message_at_its_publish(&mut connect());
    a_commit_fails_if_a_message_has_lost_its_queue(&mut connect());
    a_transactions_dead_letters_follow_its_publishes(&mut connect());
    a_direct_reply_reaches_its_requester(&mut connect(), &mut connect());

    let client = &mut connect();
    client.declare("kept", Kind::Durable).unwrap();
    client.declare("lost", Kind::Transient).unwrap();
    client.bind("kept", "amq.topic", "kept.#").unwrap();
    client.confirm_select().unwrap();
    client.publish("amq.topic", "kept.1", &rich_properties(), "confirmed");
    assert_eq!(client.event(), Ok(Event::Confirmed(1, true)));
    assert!(!client.get("kept", false).unwrap().unwrap().redelivered);
    host.kill();

    let (_host, address) = start(&dirs, &[]);
    let client = &mut Client::connect(&address);
    let message = client.get("kept", true).unwrap().unwrap();
    assert!(message.redelivered);
    assert_eq!(message.properties, rich_properties());
    assert_eq!(
        [message.exchange, message.routing_key],
        ["amq.topic", "kept.1"]
    );
    client.publish("amq.topic", "kept.2", &Properties::default(), "still bound");
    assert_eq!(client.drain("kept"), ["still bound"]);
    assert_eq!(client.declare("lost", Kind::Passive).unwrap_err().code, 404);
}

#[test]
fn a_full_store_blocks_publishers_and_serves_consumers() {
    let dirs = Dirs::new();
    let (host, address) = start(&dirs, &[]);
    let client = &mut Client::connect(&address);
    client.declare("jobs", Kind::Durable).unwrap();
    client.put("jobs", "before");
    client.sync().unwrap();
    host.kill();

    let (host, address) = start(&dirs, &["--store-reserve", "1000000 GiB"]);
    // An acknowledgement must not overtake the blocked publish, or the crash would lose both.
    let relay = &mut Client::connect(&address);
    assert!(relay.get("jobs", false).unwrap().is_some());
    relay.put("jobs", "successor");
    relay.ack(1, false);
    relay.flush();
    assert_eq!(relay.blocked(), []);
    host.kill();

    let (host, address) = start(&dirs, &["--store-reserve", "1000000 GiB"]);
    let publisher = &mut Client::connect(&address);
    publisher.confirm_select().unwrap();
    // Further publishes must not postpone the notification.
    let is_notified = (0..200).any(|_| {
        publisher.put("jobs", "waits");
        publisher.hears_within(Duration::from_millis(250))
    });
    assert!(is_notified);
    assert_eq!(publisher.blocked(), []);
    let consumer = &mut Client::connect(&address);
    consumer.declare("jobs", Kind::Durable).unwrap();
    assert_eq!(consumer.drain("jobs"), ["before"]);
    host.wait_for_depth("jobs", 0);
}

fn rich_properties() -> Properties {
    let nested = Field::Table(table(&[("at", Field::Timestamp(7))]));
    Properties {
        content_type: Some("text/plain".into()),
        headers: Some(table(&[
            ("tenant", "acme".into()),
            ("path", Field::Array(vec![Field::Bool(true), nested])),
        ])),
        priority: Some(200),
        correlation_id: Some("42".into()),
        reply_to: Some("any text/at all".into()),
        user_id: Some("guest".into()),
        ..Properties::persistent()
    }
}

fn persistent_and_transient_messages_keep_their_order(client: &mut Client) {
    client.declare("ordered", Kind::Durable).unwrap();
    client.confirm_select().unwrap();
    let mut bodies: Vec<_> = (0..600).map(|number| number.to_string()).collect();
    bodies.extend([String::new(), "large".repeat(400_000)]);
    for (number, body) in bodies.iter().enumerate() {
        let properties = Properties {
            delivery_mode: Some(1 + u8::from(number % 3 == 0)),
            ..Properties::default()
        };
        client.publish("", "ordered", &properties, body);
    }
    let confirms: Vec<_> = (1..=602).map(|tag| Event::Confirmed(tag, true)).collect();
    assert_eq!(client.sync().unwrap(), confirms);
    client.consume("ordered", "", [true, false]).unwrap();
    assert!(bodies.iter().all(|body| client.delivery().body == *body));
}

fn a_return_precedes_its_confirm(client: &mut Client) {
    client.confirm_select().unwrap();
    client.publish_flagged(
        ["amq.direct", "nowhere"],
        [true, false],
        &rich_properties(),
        "back",
    );
    client.put("no such queue", "dropped");
    let events = client.sync().unwrap();
    let [Event::Returned(returned), confirms @ ..] = events.as_slice() else {
        panic!("{events:?}");
    };
    assert_eq!(
        confirms,
        [Event::Confirmed(1, true), Event::Confirmed(2, true)]
    );
    assert_eq!([&returned.routing_key, &returned.body], ["nowhere", "back"]);
    assert_eq!(returned.properties, rich_properties());
}

fn a_refused_publish_is_never_silent(client: &mut Client, host: &Host) {
    host.define("tiny", json!({ "max-depth": 1 }));
    client.put("tiny", "fits");
    client.put("tiny", "does not fit");
    let closed = client.sync().unwrap_err();
    assert_eq!((closed.code, closed.method), (406, (60, 40)));
    assert!(closed.text.contains("queue-full"), "{closed:?}");

    let limit = [
        ("x-max-length", Field::Int(1)),
        ("x-overflow", "reject-publish".into()),
    ];
    client.declare_with("one", Kind::Durable, &limit).unwrap();
    client.confirm_select().unwrap();
    for queue in ["tiny", "one", "one", "ordered"] {
        client.put(queue, "confirmed or not");
    }
    let results = (1..).zip([false, true, false, true]);
    let confirms: Vec<_> = results
        .map(|(tag, result)| Event::Confirmed(tag, result))
        .collect();
    assert_eq!(client.sync().unwrap(), confirms);
    assert_eq!(host.bodies("tiny"), ["fits"]);

    client.reopen();
    client.put("one", "without confirms");
    assert_eq!(client.ready("one"), 1);
    until("the warning", || {
        host.log().contains("is full and refused an AMQP publish")
    });
}

fn a_bad_publish_closes_the_channel_after_the_earlier_ones(client: &mut Client) {
    client.declare("around", Kind::Durable).unwrap();
    let with = |change: fn(&mut Properties)| {
        let mut properties = Properties::default();
        change(&mut properties);
        properties
    };
    let cases = [
        ("missing", Properties::default(), 404),
        ("", with(|it| it.user_id = Some("admin".into())), 406),
        ("", with(|it| it.expiration = Some("-1".into())), 406),
        (
            "",
            with(|it| it.reply_to = Some("amq.rabbitmq.reply-to".into())),
            406,
        ),
    ];
    for (exchange, properties, code) in cases {
        client.put("around", "before");
        client.publish(exchange, "around", &properties, "bad");
        client.put("around", "after");
        let closed = client.sync().unwrap_err();
        assert_eq!((closed.code, closed.method), (code, (60, 40)), "{closed:?}");
        assert_eq!(client.drain("around"), ["before"]);
    }
    client.publish_flagged(["", "around"], [false, true], &Properties::default(), "now");
    let closed = client.sync().unwrap_err();
    assert_eq!(closed.text, "NOT_IMPLEMENTED - immediate=true");
    assert!(closed.whole_connection);
}

fn a_message_crosses_to_http_and_back(client: &mut Client, host: &Host) {
    host.define("border", json!({}));
    client.publish("", "border", &rich_properties(), "from AMQP");
    assert_eq!(client.ready("border"), 1);
    let seen = &host.browse("border")[0];
    assert_eq!(seen["correlation-id"], "42", "{seen}");
    assert!(seen["properties"].to_string().contains("acme"), "{seen}");
    assert_eq!(client.drain("border"), ["from AMQP"]);

    host.put_with("border", &[("content-type", "text/csv")], b"from HTTP");
    let message = client.get("border", true).unwrap().unwrap();
    assert_eq!([message.routing_key, message.body], ["border", "from HTTP"]);
    assert_eq!(message.properties.content_type.as_deref(), Some("text/csv"));
}

fn a_transaction_is_all_or_nothing(client: &mut Client, host: &Host) {
    assert_eq!(client.commit().unwrap_err().code, 406);
    for queue in ["in", "out"] {
        client.declare(queue, Kind::Durable).unwrap();
    }
    client.put("in", "order");
    client.tx_select().unwrap();
    let tag = client.get("in", false).unwrap().unwrap().tag;
    client.ack(tag, false);
    client.put("out", "rolled back");
    assert_eq!(client.ready("out"), 0);
    client.rollback().unwrap();

    // The queue `tiny` is still full, so the commit fails.
    client.ack(tag, false);
    client.put("out", "refused with the other");
    client.put("tiny", "does not fit");
    assert_eq!(client.commit().unwrap_err().code, 406);
    assert_eq!([client.ready("in"), client.ready("out")], [1, 0]);

    client.tx_select().unwrap();
    let tag = client.get("in", false).unwrap().unwrap().tag;
    client.ack(tag, false);
    client.put("out", "invoice");
    client.commit().unwrap();
    assert_eq!(client.confirm_select().unwrap_err().code, 406);
    assert_eq!(host.depth("in"), 0);
    assert_eq!(client.drain("out"), ["invoice"]);
}

fn a_transaction_routes_each_message_at_its_publish(client: &mut Client) {
    client.declare_exchange("switch", "direct", &[]).unwrap();
    client.tx_select().unwrap();
    for queue in ["blue", "green"] {
        client.declare(queue, Kind::Durable).unwrap();
        client.bind(queue, "switch", "key").unwrap();
        client.publish("switch", "key", &Properties::default(), queue);
        client.unbind(queue, "switch", "key").unwrap();
    }
    client.delete_exchange("switch", false).unwrap();
    for queue in ["passing", "early"] {
        client.declare(queue, Kind::Exclusive).unwrap();
        client.bind(queue, "amq.direct", "staged").unwrap();
    }
    client.publish("amq.direct", "staged", &Properties::default(), "routed");
    client.put("latecomer", "unroutable");
    client.declare("latecomer", Kind::Durable).unwrap();
    client.bind("latecomer", "amq.direct", "staged").unwrap();
    client.delete("passing", [false, false]).unwrap();
    client.commit().unwrap();
    assert_eq!(client.ready("latecomer"), 0);
    assert_eq!(client.drain("early"), ["routed"]);
    assert_eq!(client.drain("blue"), ["blue"]);
    assert_eq!(client.drain("green"), ["green"]);
}

fn a_commit_fails_if_a_message_has_lost_its_queue(client: &mut Client) {
    client.declare("input", Kind::Durable).unwrap();
    client.put("input", "order");
    client.declare("tap", Kind::Exclusive).unwrap();
    client.bind("tap", "amq.direct", "output").unwrap();
    for exchange in ["", "amq.direct"] {
        client.declare("output", Kind::Durable).unwrap();
        client.bind("output", "amq.direct", "output").unwrap();
        client.tx_select().unwrap();
        let tag = client.get("input", false).unwrap().unwrap().tag;
        client.ack(tag, false);
        client.publish(exchange, "output", &Properties::default(), "invoice");
        client.delete("output", [false, false]).unwrap();
        assert_eq!(client.commit().unwrap_err().code, 404);
        assert_eq!(client.ready("input"), 1);
    }

    client.declare("requester", Kind::Exclusive).unwrap();
    client.tx_select().unwrap();
    client.put("requester", "reply");
    client.put("output", "already unroutable");
    client.delete("requester", [false, false]).unwrap();
    client.commit().unwrap();
}

fn a_transactions_dead_letters_follow_its_publishes(client: &mut Client) {
    let arguments = [
        ("x-dead-letter-exchange", "".into()),
        ("x-dead-letter-routing-key", "failures".into()),
    ];
    client
        .declare_with("failing", Kind::Durable, &arguments)
        .unwrap();
    client.declare("failures", Kind::Durable).unwrap();
    client.put("failing", "rejected");
    let tag = client.get("failing", false).unwrap().unwrap().tag;
    client.tx_select().unwrap();
    client.put("failures", "published");
    client.nack(tag, [false, false]);
    client.commit().unwrap();
    assert_eq!(client.drain("failures"), ["published", "rejected"]);
}

fn a_direct_reply_reaches_its_requester(requester: &mut Client, responder: &mut Client) {
    let pseudo_queue = "amq.rabbitmq.reply-to";
    requester.declare(pseudo_queue, Kind::Passive).unwrap();
    assert_eq!(
        requester
            .consume(pseudo_queue, "", [false, false])
            .unwrap_err()
            .code,
        406
    );
    requester
        .consume(pseudo_queue, "replies", [true, false])
        .unwrap();
    responder.declare("rpc", Kind::Transient).unwrap();
    responder.consume("rpc", "", [true, false]).unwrap();
    let properties = Properties {
        reply_to: Some(pseudo_queue.into()),
        ..Properties::default()
    };
    requester.publish("", "rpc", &properties, "question");
    requester.flush();

    let address = responder.delivery().properties.reply_to.unwrap();
    assert_eq!(
        responder
            .declare(&address, Kind::Passive)
            .unwrap()
            .consumers,
        1
    );
    responder.put(&address, "answer");
    responder.flush();
    let reply = requester.delivery();
    assert_eq!([reply.consumer, reply.body], ["replies", "answer"]);
    requester.cancel("replies");
    assert_eq!(
        responder.declare(&address, Kind::Passive).unwrap_err().code,
        404
    );
}
