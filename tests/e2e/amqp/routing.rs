//! Declaring exchanges, queues and bindings, and where a publish goes.

use super::client::{Client, Closed, Event, Kind};
use super::frames::{Field, Properties, table};
use super::start;
use crate::host::Dirs;
use crate::wait::until;

#[test]
fn declarations_and_routing_behave_as_on_rabbitmq() {
    let dirs = Dirs::new();
    let (_host, address) = start(&dirs, &[]);
    let client = &mut Client::connect(&address);
    each_kind_of_exchange_routes(client);
    chained_and_alternate_exchanges_deliver_once(client);
    bad_declarations_get_their_reply_codes(client);
    an_empty_name_means_the_last_declared_queue(client);
    deleting_and_purging_report_their_counts(client);
    dead_letters_go_to_their_exchange(client);
    an_exclusive_queue_belongs_to_its_connection(client, &address);
}

fn assert_closed<T: std::fmt::Debug>(result: Result<T, Closed>, code: u16, text: &str) {
    let closed = result.unwrap_err();
    assert_eq!(closed.code, code, "{closed:?}");
    assert!(closed.text.contains(text), "{closed:?}");
}

fn bound(client: &mut Client, exchange: &str, key: &str) -> String {
    let queue = client.declare("", Kind::Exclusive).unwrap().name;
    client.bind(&queue, exchange, key).unwrap();
    queue
}

fn each_kind_of_exchange_routes(client: &mut Client) {
    let direct = bound(client, "amq.direct", "order.paid");
    let topic = bound(client, "amq.topic", "order.*");
    let fanout = bound(client, "amq.fanout", "ignored");
    let headers = client.declare("", Kind::Exclusive).unwrap().name;
    let wanted = [("x-match", "all".into()), ("size", Field::Int(2))];
    client
        .bind_with(&headers, "amq.headers", "", &wanted)
        .unwrap();
    for exchange in ["amq.direct", "amq.topic", "amq.fanout", "amq.headers"] {
        for (size, key) in (1..).zip(["order.paid", "order.sent", "refund"]) {
            let properties = Properties {
                headers: Some(table(&[("size", Field::Int(size))])),
                ..Properties::default()
            };
            client.publish(exchange, key, &properties, key);
        }
    }
    assert_eq!(client.drain(&direct), ["order.paid"]);
    assert_eq!(client.drain(&topic), ["order.paid", "order.sent"]);
    assert_eq!(
        client.drain(&fanout),
        ["order.paid", "order.sent", "refund"]
    );
    assert_eq!(client.drain(&headers), ["order.sent"]);

    client.unbind(&direct, "amq.direct", "order.paid").unwrap();
    client.publish("amq.direct", "order.paid", &Properties::default(), "late");
    assert_eq!(client.ready(&direct), 0);
}

fn chained_and_alternate_exchanges_deliver_once(client: &mut Client) {
    client.declare_exchange("rest", "fanout", &[]).unwrap();
    let alternate = [("alternate-exchange", "rest".into())];
    client
        .declare_exchange("front", "direct", &alternate)
        .unwrap();
    client.declare_exchange("back", "fanout", &[]).unwrap();
    client.bind_exchange("back", "front", "known").unwrap();
    client.bind_exchange("front", "back", "").unwrap();
    let (known, rest) = (bound(client, "back", ""), bound(client, "rest", ""));
    client.bind(&known, "front", "known").unwrap();
    for key in ["known", "other"] {
        client.publish("front", key, &Properties::default(), key);
    }
    assert_eq!(client.drain(&known), ["known"]);
    assert_eq!(client.drain(&rest), ["other"]);
    assert_closed(client.delete_exchange("front", true), 406, "in use");
    client.delete_exchange("front", false).unwrap();
    client.delete_exchange("front", false).unwrap();
}

fn bad_declarations_get_their_reply_codes(client: &mut Client) {
    let missing = client.declare("missing", Kind::Passive).unwrap_err();
    assert_eq!(missing.text, "NOT_FOUND - no queue 'missing' in vhost '/'");
    assert_eq!((missing.code, missing.method), (404, (50, 10)));
    assert!(!missing.whole_connection);

    let name = "celery@höst/1 a";
    assert_eq!(client.declare(name, Kind::Durable).unwrap().name, name);
    client.declare(name, Kind::Durable).unwrap();
    assert_closed(
        client.declare(name, Kind::Transient),
        406,
        "inequivalent arg 'durable'",
    );
    let ttl = [("x-message-ttl", Field::Int(5))];
    assert_closed(
        client.declare_with(name, Kind::Durable, &ttl),
        406,
        "x-message-ttl",
    );
    let ttl = [("x-message-ttl", "soon".into())];
    assert_closed(
        client.declare_with("ttl", Kind::Durable, &ttl),
        406,
        "x-message-ttl",
    );
    assert_closed(
        client.declare("amq.mine", Kind::Durable),
        403,
        "reserved prefix",
    );

    client.declare_exchange("amq.topic", "topic", &[]).unwrap();
    assert_closed(
        client.declare_exchange("amq.mine", "topic", &[]),
        403,
        "amq.",
    );
    assert_closed(
        client.declare_exchange("back", "topic", &[]),
        406,
        "inequivalent arg 'type'",
    );
    assert_closed(
        client.declare_exchange("odd", "x-odd", &[]),
        406,
        "unknown exchange type",
    );
    assert_closed(client.delete_exchange("amq.topic", false), 403, "amq.topic");
    assert_closed(client.bind(name, "", "key"), 403, "default exchange");
    assert_closed(
        client.bind(name, "missing", ""),
        404,
        "no exchange 'missing'",
    );
    assert_closed(
        client.bind("missing", "back", ""),
        404,
        "no queue 'missing'",
    );
    assert_closed(
        client.bind_exchange("missing", "back", ""),
        404,
        "no exchange 'missing'",
    );
    client.unbind(name, "back", "never bound").unwrap();
}

fn an_empty_name_means_the_last_declared_queue(client: &mut Client) {
    client.reopen();
    assert_closed(client.get("", true), 404, "no previously declared queue");
    let queue = client.declare("", Kind::Exclusive).unwrap().name;
    assert!(queue.starts_with("amq.gen-"), "{queue}");
    client.bind("", "amq.direct", "").unwrap();
    client.publish("amq.direct", &queue, &Properties::default(), "implied");
    assert_eq!(client.drain(""), ["implied"]);
}

fn deleting_and_purging_report_their_counts(client: &mut Client) {
    client.declare("counted", Kind::Durable).unwrap();
    for body in ["held", "second", "third"] {
        client.put("counted", body);
    }
    assert_eq!(client.get("counted", false).unwrap().unwrap().remaining, 2);
    assert_eq!(client.purge("counted"), Ok(2));
    client.reopen();
    assert_closed(client.delete("counted", [false, true]), 406, "not empty");
    assert_eq!(client.delete("counted", [true, false]), Ok(1));
    assert_eq!(client.delete("counted", [false, false]), Ok(0));

    client.declare("watched", Kind::Durable).unwrap();
    client
        .consume("watched", "watcher", [false, false])
        .unwrap();
    assert_closed(client.delete("watched", [true, false]), 406, "in use");
    client
        .consume("watched", "watcher", [false, false])
        .unwrap();
    client.delete("watched", [false, false]).unwrap();
    assert_eq!(client.event(), Ok(Event::Cancelled("watcher".into())));

    client.declare("fleeting", Kind::AutoDelete).unwrap();
    client.consume("fleeting", "only", [false, false]).unwrap();
    client.cancel("only");
    assert_closed(client.declare("fleeting", Kind::Passive), 404, "fleeting");
}

fn dead_letters_go_to_their_exchange(client: &mut Client) {
    client.declare_exchange("dlx", "fanout", &[]).unwrap();
    let dead = bound(client, "dlx", "");
    let arguments = [
        ("x-dead-letter-exchange", "dlx".into()),
        ("x-max-length", Field::Int(1)),
    ];
    client
        .declare_with("short", Kind::Durable, &arguments)
        .unwrap();
    client.put("short", "maxlen");
    client.put("short", "rejected");
    let message = client.get("short", false).unwrap().unwrap();
    client.nack(message.tag, [false, false]);
    let expiring = Properties {
        expiration: Some("1".into()),
        ..Properties::default()
    };
    client.publish("", "short", &expiring, "expired");
    until("three dead letters", || client.ready(&dead) == 3);
    for _ in 0..3 {
        let message = client.get(&dead, true).unwrap().unwrap();
        let Field::Array(deaths) = message.properties.header("x-death") else {
            panic!("{message:?}");
        };
        assert_eq!(deaths[0].get("reason"), &Field::Text(message.body));
        assert_eq!(deaths[0].get("queue"), &"short".into());
        assert_eq!(
            (message.exchange.as_str(), message.properties.expiration),
            ("dlx", None)
        );
    }
}

fn an_exclusive_queue_belongs_to_its_connection(other: &mut Client, address: &str) {
    let mut owner = Client::connect(address);
    owner.declare("private", Kind::Exclusive).unwrap();
    owner.reopen();
    owner.declare("private", Kind::Exclusive).unwrap();
    let locked = "cannot obtain exclusive access to locked queue 'private'";
    assert_closed(other.declare("private", Kind::Passive), 405, locked);
    assert_closed(other.get("private", true), 405, locked);
    assert_closed(other.consume("private", "", [true, false]), 405, locked);
    assert_closed(other.bind("private", "amq.direct", ""), 405, locked);
    assert_closed(other.purge("private"), 405, locked);
    assert_closed(other.delete("private", [false, false]), 405, locked);
    other.put("private", "anyone may publish");
    other.sync().unwrap();
    assert_eq!(owner.drain("private"), ["anyone may publish"]);
    owner.close();
    assert_closed(other.declare("private", Kind::Passive), 404, "private");
}
