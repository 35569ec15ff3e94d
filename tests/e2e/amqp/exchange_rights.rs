//! Who may define, bind and publish to an exchange: tokens through their grants, and plugins
//! through their manifests.

use std::fs;

use serde_json::Value;

use super::client::{Client, Kind, Result};
use super::frames::{Field, Properties};
use super::start;
use crate::auth::token;
use crate::host::Dirs;
use crate::work::sample;

fn assert_refused(client: &mut Client, result: Result, right: &str) {
    let closed = result.unwrap_err();
    assert!(
        closed.code == 403 && closed.text.contains(right),
        "{closed:?}"
    );
    client.reopen();
}

fn publish(client: &mut Client, exchange: &str, key: &str) -> Result {
    client.publish(exchange, key, &Properties::persistent(), key);
    client.sync().map(drop)
}

#[test]
fn each_use_of_an_exchange_needs_its_own_grant() {
    let home = Dirs::new();
    let application = |name, grants: &[&str]| {
        (
            name,
            token(&home, &[&[name, "--role", "application"], grants].concat()),
        )
    };
    let tokens = [
        application(
            "shop",
            &["--define-exchange", "orders", "--publish", "orders"],
        ),
        application("reader", &["--subscribe", "orders"]),
        ("root", token(&home, &["root", "--role", "admin"])),
        (
            "operator",
            token(&home, &["operator", "--role", "operator"]),
        ),
    ];
    let (_host, address) = start(&home, &[]);
    let [shop, reader, root, operator] =
        &mut tokens.map(|(name, secret)| Client::login(&address, name, &secret).unwrap());

    root.declare("payments", Kind::Durable).unwrap();
    shop.declare_exchange("orders", "topic", &[]).unwrap();
    reader.declare_exchange("orders", "topic", &[]).unwrap();
    let own = reader.declare("", Kind::Exclusive).unwrap().name;
    reader.bind(&own, "orders", "#").unwrap();
    root.bind("payments", "orders", "paid").unwrap();
    publish(shop, "orders", "paid").unwrap();
    assert_eq!((reader.ready(&own), root.ready("payments")), (1, 1));

    let result = publish(shop, "", "payments");
    assert_refused(shop, result, "\"put\"");
    let result = shop
        .declare_exchange("orders", "topic", &[])
        .and_then(|()| shop.delete_exchange("orders", true));
    assert_eq!(result.unwrap_err().code, 406);
    let result = publish(reader, "orders", "paid");
    assert_refused(reader, result, "\"publish\"");
    let result = reader.bind("payments", "orders", "#");
    assert_refused(reader, result, "\"put\"");
    let result = reader.bind(&own, "amq.topic", "#");
    assert_refused(reader, result, "\"subscribe\"");
    let result = reader.bind_exchange("amq.fanout", "orders", "#");
    assert_refused(reader, result, "\"publish\"");
    let result = operator.delete_exchange("orders", false);
    assert_refused(operator, result, "\"define-exchange\"");
    assert_eq!(root.ready("payments"), 1);

    // The repeated declarations and the binding to the exclusive queue are not audited.
    let log = fs::read_to_string(home.data().join("audit/audit.jsonl")).unwrap();
    let entries = log
        .lines()
        .map(|line| serde_json::from_str::<Value>(line).unwrap());
    let changes = entries.filter(|it| {
        it["object"]
            .as_str()
            .is_some_and(|it| it.contains("orders"))
    });
    let changes = Vec::from_iter(changes.map(|it| {
        let word = |name: &str| it[name].as_str().unwrap().to_owned();
        [word("identity"), word("action"), word("result")].join(" ")
    }));
    assert_eq!(
        changes,
        [
            "shop exchange-define done",
            "root binding-add done",
            "reader publish not-permitted",
            "reader binding-add not-permitted",
            "reader binding-add not-permitted",
            "operator exchange-delete not-permitted",
        ]
    );
}

#[test]
fn a_subscriber_cannot_stall_an_exchange_through_a_second_one() {
    let home = Dirs::new();
    let grants = "reader --role application --subscribe * --define-exchange own* --publish own*";
    let reader = token(&home, &Vec::from_iter(grants.split(' ')));
    let root = token(&home, &["root", "--role", "admin"]);
    let (_host, address) = start(&home, &[]);
    let reader = &mut Client::login(&address, "reader", &reader).expect("a login");
    let root = &mut Client::login(&address, "root", &root).expect("a login");
    for exchange in ["orders", "own-a", "own-b"] {
        let declared = root.declare_exchange(exchange, "fanout", &[]);
        declared.expect("an exchange");
    }
    let result = reader.bind_exchange("own-a", "orders", "");
    assert_refused(reader, result, "\"publish\"");
    let bound = reader.bind_exchange("own-b", "own-a", "");
    bound.expect("both exchanges are the token's own");
    root.bind_exchange("own-a", "orders", "")
        .expect("a binding");

    let rejecting = [
        ("x-max-length", Field::Int(1)),
        ("x-overflow", "reject-publish".into()),
    ];
    let queue = reader.declare_with("", Kind::Exclusive, &rejecting);
    let result = reader.bind(&queue.expect("a queue").name, "own-b", "");
    assert_refused(reader, result, "exchange \"orders\"");
    let queue = reader.declare("", Kind::Exclusive).expect("a queue");
    reader.bind(&queue.name, "own-b", "").expect("a binding");
}

#[test]
fn a_subscribers_private_queues_cannot_use_up_the_fan_out_limit() {
    let home = Dirs::new();
    let grants = "reader --role application --subscribe amq.fanout";
    let reader = token(&home, &Vec::from_iter(grants.split(' ')));
    let root = token(&home, &["root", "--role", "admin"]);
    let (_host, address) = start(&home, &[]);
    let reader = &mut Client::login(&address, "reader", &reader).expect("a login");
    let root = &mut Client::login(&address, "root", &root).expect("a login");
    root.declare("orders", Kind::Durable).expect("a queue");
    root.bind("orders", "amq.fanout", "").expect("a binding");
    let private = Vec::from_iter((0..260).map(|_| {
        let queue = reader.declare("", Kind::Exclusive).expect("a queue").name;
        reader.bind(&queue, "amq.fanout", "").expect("a binding");
        queue
    }));
    let body = "x".repeat(1 << 20);
    root.publish("amq.fanout", "", &Properties::default(), &body);
    root.sync().expect("the publish is accepted");
    assert_eq!(root.ready("orders"), 1);
    let copies: u32 = private.iter().map(|it| reader.ready(it)).sum();
    assert!((1..=64).contains(&copies), "{copies}");
}

#[test]
fn a_dropped_plugin_subscribes_itself() {
    let home = Dirs::new();
    home.drop_sample(sample("echo"));
    home.write(
        "echo.toml",
        "[process.grants]\nput = ['echo.out']\n[exchange.orders]\ntype = 'topic'\n\
         [[binding]]\nexchange = 'orders'\nkey = 'order.*'\n\
         [[binding]]\nexchange = 'amq.topic'\nkey = '#'\n",
    );
    let (host, address) = start(&home, &[]);
    host.define("echo.out", serde_json::json!({}));
    host.wait_for_plugin("echo", "ready");
    let client = &mut Client::connect(&address);
    for (exchange, key) in [
        ("amq.topic", "a"),
        ("orders", "b"),
        ("orders", "order.paid"),
    ] {
        publish(client, exchange, key).unwrap();
    }
    host.wait_for_depth("echo.out", 1);
    assert_eq!(host.bodies("echo.out"), ["order.paid"]);
    let alarms = host.get("/v1/alarms").json().to_string();
    assert!(
        alarms.contains("binding-missing")
            && alarms.contains("oncue exchange define amq.topic --subscribers echo"),
        "{alarms}"
    );
}
