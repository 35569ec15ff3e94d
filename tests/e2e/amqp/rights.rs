//! What a token may do on a channel.

use super::client::{Client, Kind, Result};
use super::frames::Properties;
use super::start;
use crate::auth::{ask, token};
use crate::host::Dirs;

#[track_caller]
fn assert_refused<T: std::fmt::Debug>(result: Result<T>) {
    let closed = result.unwrap_err();
    assert_eq!(
        (closed.code, closed.whole_connection),
        (403, false),
        "{closed:?}"
    );
}

#[test]
fn a_token_reaches_only_what_it_is_granted() {
    let dirs = Dirs::new();
    let admin = token(&dirs, &["ops", "--role", "admin"]);
    let grants = ["--put", "shop", "--get", "shop", "--publish", "orders"];
    let shop = token(
        &dirs,
        &[&["shop", "--role", "application"], &grants[..]].concat(),
    );
    let (_host, address) = start(&dirs, &[]);
    let admin = &mut Client::login(&address, "", &admin).unwrap();
    let shop = &mut Client::login(&address, "", &shop).unwrap();
    admin.declare_exchange("orders", "fanout", &[]).unwrap();
    for queue in ["shop", "billing"] {
        admin.declare(queue, Kind::Durable).unwrap();
    }
    admin.bind("billing", "orders", "").unwrap();

    shop.declare("shop", Kind::Durable).unwrap();
    shop.declare_exchange("orders", "fanout", &[]).unwrap();
    assert_refused(shop.declare("new", Kind::Durable));
    assert_refused(shop.declare("billing", Kind::Passive));
    let closed = shop.declare("billing", Kind::Passive).unwrap_err();
    assert!(closed.text.contains("any right"), "{closed:?}");
    assert_refused(shop.declare_exchange("new", "fanout", &[]));
    assert_refused(shop.delete_exchange("orders", false));
    assert_refused(shop.bind("shop", "orders", ""));
    assert_refused(shop.get("billing", true));
    assert_refused(shop.consume("billing", "", [true, false]));
    assert_refused(shop.purge("billing"));
    assert_refused(shop.delete("shop", [false, false]));
    let remote_reply = "amq.remote.amq.rabbitmq.reply-to.guess@other";
    for (exchange, key) in [("", "billing"), ("", remote_reply), ("amq.fanout", "")] {
        shop.publish(exchange, key, &Properties::default(), "forbidden");
        assert_refused(shop.declare("shop", Kind::Passive));
    }
    let into_billing = [
        ("x-dead-letter-exchange", "".into()),
        ("x-dead-letter-routing-key", "billing".into()),
    ];
    assert_refused(shop.declare_with("", Kind::Exclusive, &into_billing));

    let signed = Properties {
        user_id: Some("shop".into()),
        ..Properties::default()
    };
    shop.publish("orders", "", &signed, "granted");
    let own = shop.declare("", Kind::Exclusive).unwrap().name;
    shop.put(&own, "private");
    assert_eq!(shop.drain(&own), ["private"]);
    assert_eq!(admin.drain("billing"), ["granted"]);
}

#[test]
fn a_refused_declaration_ends_with_the_code_of_its_cause() {
    let dirs = Dirs::new();
    let shop = token(&dirs, &["shop", "--role", "application"]);
    let (_host, address) = start(&dirs, &[]);
    let mut shop = Client::login(&address, "", &shop).unwrap();
    let long = "q".repeat(128);
    for (queue, code) in [
        ("oncue.x", "[reserved-name]"),
        (long.as_str(), "... [not-permitted]"),
    ] {
        let closed = shop.declare(queue, Kind::Durable).unwrap_err();
        assert_eq!(closed.code, 403);
        assert!(closed.text.ends_with(code), "{closed:?}");
    }
}

#[test]
fn a_denied_publish_is_audited_once() {
    let dirs = Dirs::new();
    let admin = token(&dirs, &["ops", "--role", "admin"]);
    let shop = token(&dirs, &["shop", "--role", "application"]);
    let (_host, address) = start(&dirs, &[]);
    let mut admin = Client::login(&address, "", &admin).unwrap();
    admin.declare("billing", Kind::Durable).unwrap();
    let mut shop = Client::login(&address, "", &shop).unwrap();
    shop.put("billing", "forbidden");
    assert_refused(shop.tx_select());
    shop.tx_select().unwrap();
    shop.publish("amq.fanout", "", &Properties::default(), "forbidden");
    assert_refused(shop.commit());

    let log = std::fs::read_to_string(dirs.data().join("audit/audit.jsonl")).unwrap();
    let denied: Vec<_> = log
        .lines()
        .map(|line| serde_json::from_str::<serde_json::Value>(line).unwrap())
        .filter(|it| it["result"] == "not-permitted")
        .map(|it| [it["action"].clone(), it["object"].clone()])
        .collect();
    assert_eq!(denied, [["publish", "billing"], ["publish", "amq.fanout"]]);
}

#[test]
fn a_token_that_can_only_look_up_a_direct_reply_address_cannot_reply() {
    let dirs = Dirs::new();
    let tokens = [
        "caller --role application --put rpc --define rpc",
        "server --role application --get rpc --browse rpc",
        "monitor --role observer",
        "support --role application --get other --browse rpc",
        "tester --role application --put rpc --browse rpc",
        "relay --role application --put rpc --get rpc",
    ];
    let tokens = tokens.map(|it| token(&dirs, &Vec::from_iter(it.split(' '))));
    let (_host, address) = start(&dirs, &[]);
    let [
        mut caller,
        mut server,
        monitor,
        support,
        mut tester,
        mut relay,
    ] = tokens.map(|it| Client::login(&address, "", &it).expect("a login"));
    let pseudo_queue = "amq.rabbitmq.reply-to";
    caller.declare("rpc", Kind::Durable).expect("a queue");
    let consumed = caller.consume(pseudo_queue, "replies", [true, false]);
    consumed.expect("a consumer");
    let properties = Properties {
        reply_to: Some(pseudo_queue.into()),
        ..Properties::default()
    };
    caller.publish("", "rpc", &properties, "question");
    caller.flush();
    let consumed = server.consume("rpc", "", [true, false]);
    consumed.expect("a consumer");
    let reply_to = server.delivery().properties.reply_to.expect("an address");

    for mut onlooker in [monitor, support] {
        onlooker.put(&reply_to, "forged");
        assert_refused(onlooker.declare("rpc", Kind::Passive));
    }
    server.put(&reply_to, "answer");
    server.flush();
    assert_eq!(caller.delivery().body, "answer");

    // Naming the address as reply-to would make the queue's handler reply there.
    let properties = Properties {
        reply_to: Some(reply_to),
        ..Properties::default()
    };
    tester.publish("", "rpc", &properties, "forged");
    assert_refused(tester.declare("rpc", Kind::Passive));
    relay.publish("", "rpc", &properties, "passed on");
    relay.flush();
    assert_eq!(server.delivery().body, "passed on");
}

#[test]
fn an_import_cannot_name_another_clients_reply_queue_in_its_amqp_properties() {
    use oncue_core::amqp::{Properties, Publication};

    let dirs = Dirs::new();
    let caller = token(&dirs, &["caller", "--role", "application", "--put", "rpc"]);
    let grants = "tester --role application --define own --put own --operate own --browse *";
    let tester = token(&dirs, &Vec::from_iter(grants.split(' ')));
    let (host, address) = start(&dirs, &[]);
    let caller = &mut Client::login(&address, "", &caller).expect("a login");
    let replies = caller.declare("", Kind::Exclusive).expect("a queue").name;
    let owner = &mut Client::login(&address, "", &tester).expect("a login");
    owner.declare("own", Kind::Durable).expect("a queue");
    let bearer = format!("Bearer {tester}");
    let headers = [
        ("authorization", bearer.as_str()),
        ("content-type", "application/json"),
    ];
    let with_exchange = format!("/{replies}");
    for (reply_to, status) in [(&*replies, 403), (&with_exchange, 403), ("mine", 200)] {
        let properties = Properties {
            reply_to: Some(reply_to.as_bytes()),
            ..Properties::default()
        };
        let route = Publication::routed("", "own").expect("a route");
        let letter = serde_json::json!({
            "id": "1".repeat(24),
            "body": "forged",
            "amqp": route.with_properties(&properties).to_text(),
            "dead-letter": {"reason": "rejected", "queue": "own"},
        });
        let body = serde_json::json!({"messages": [letter]}).to_string();
        let sent = host.request("POST", "/v1/queues/own/import", &headers, body.as_bytes());
        sent.expect("a response").expect(status);
    }
}

#[test]
fn a_manager_suffix_does_not_let_define_read_dead_letters() {
    let dirs = Dirs::new();
    let grants = "setup --role application --define pay --put * --get mine";
    let setup = token(&dirs, &Vec::from_iter(grants.split(' ')));
    let (_host, address) = start(&dirs, &[]);
    let client = &mut Client::login(&address, "", &setup).expect("a login");
    let own = client.declare("", Kind::Exclusive).expect("a queue").name;
    let mut declare = |destination: &str| {
        let key = format!("amq.remote.{destination}@oncue");
        let arguments = [
            ("x-dead-letter-exchange", "".into()),
            ("x-dead-letter-routing-key", key.as_str().into()),
        ];
        client.declare_with("pay", Kind::Durable, &arguments)
    };
    assert_refused(declare(&own));
    assert_refused(declare("mine"));
    declare("unreadable").expect("a queue");
}

#[test]
fn http_cannot_change_the_bindings_of_another_tokens_exclusive_queue() {
    let dirs = Dirs::new();
    let [owner, other] = ["owner", "other"].map(|name| {
        let grants = format!(
            "{name} --role application --subscribe amq.topic --put amq.gen-* --put named \
             --define named --get named"
        );
        token(&dirs, &Vec::from_iter(grants.split(' ')))
    });
    let (host, address) = start(&dirs, &[]);
    let client = &mut Client::login(&address, "", &owner).expect("a login");
    let own = ["", "named"].map(|it| client.declare(it, Kind::Exclusive).expect("a queue").name);
    for path in ["/v1/bindings", "/v1/bindings/remove"] {
        let send = |secret: &str, queue: &str| {
            let body = format!(r#"{{"exchange": "amq.topic", "queue": "{queue}"}}"#);
            let bearer = format!("Bearer {secret}");
            let json = ("content-type", "application/json");
            let headers = [("authorization", bearer.as_str()), json];
            let sent = host.request("POST", path, &headers, body.as_bytes());
            sent.expect("a response")
        };
        for queue in &own {
            send(&other, queue).expect(409);
            send(&owner, queue).expect(200);
        }
        let refusal = send(&owner, "amq.rabbitmq.reply-to.mine").expect(403);
        assert!(refusal.json().to_string().contains("direct reply-to"));
    }
}

#[test]
fn http_gives_no_way_around_the_guards_of_amqp() {
    let dirs = Dirs::new();
    let role = ["app", "--role", "application"];
    let grants = ["--define", "*", "--put", "mine", "--get", "mine"];
    let private = ["--get", "amq.gen-*"];
    let app = token(&dirs, &[&role[..], &grants[..], &private[..]].concat());
    let (host, address) = start(&dirs, &[]);
    let bearer = format!("Bearer {app}");
    let send = |method: &str, path: &str, header: (&str, &str), body: &str| {
        let headers = [("authorization", bearer.as_str()), header];
        let path = format!("/v1/queues/{path}");
        let sent = host.request(method, &path, &headers, body.as_bytes());
        sent.expect("a response")
    };
    let json = ("content-type", "application/json");
    for queue in ["mine", "billing"] {
        send("PUT", queue, json, "{}").expect(201);
    }
    for chosen in ["amq.rabbitmq.reply-to.chosen", "amq.gen-chosen"] {
        send("PUT", chosen, json, "{}").expect(403);
    }

    let user_id = "oncue-property-amqp-user-id";
    send("POST", "mine/messages", (user_id, "ops"), "x").expect(201);
    let got = send("POST", "mine/get", json, "").expect(200);
    assert_eq!(got.header(user_id), None);

    let client = &mut Client::login(&address, "", &app).expect("a login");
    let own = client.declare("", Kind::Exclusive).expect("a queue").name;
    send("POST", &format!("{own}/get"), json, "").expect(409);
    send("PUT", &own, json, r#"{"backout-queue": "billing"}"#).expect(403);
    send("DELETE", &own, json, "").expect(409);
    client.put("billing", "forbidden");
    assert_refused(client.declare("mine", Kind::Passive));
}

#[test]
fn closing_a_connection_reveals_no_dead_letters() {
    let dirs = Dirs::new();
    let admin = token(&dirs, &["admin", "--role", "admin"]);
    let create = |own: &[&str]| {
        let shared = ["--role=application", "--operate=*", "--browse=mine"];
        token(&dirs, &[own, &shared[..]].concat())
    };
    let narrow = create(&["narrow"]);
    let reader = create(&["reader", "--browse=used", "--browse=own"]);
    let (host, address) = start(&dirs, &[]);
    let into_mine = [
        ("x-dead-letter-exchange", "".into()),
        ("x-dead-letter-routing-key", "mine".into()),
    ];
    // The first connection consumes a shared queue. The second owns a queue without consuming it.
    for (queue, kind) in [("used", Kind::Durable), ("own", Kind::Exclusive)] {
        let client = &mut Client::login(&address, "", &admin).expect("a login");
        client.declare("mine", Kind::Durable).expect("a queue");
        let declared = client.declare_with(queue, kind, &into_mine);
        declared.expect("a queue");
        if queue == "used" {
            let consumer = client.consume(queue, "c", [false, false]);
            consumer.expect("a consumer");
        }
        let listed = ask(&host, &admin, "GET", "/v1/connections").json();
        let open = listed["connections"].as_array().expect("connections");
        let newest = open.iter().filter_map(|it| it["id"].as_u64()).max();
        let path = format!("/v1/connections/{}", newest.expect("a connection"));

        let problem = ask(&host, &narrow, "DELETE", &path).expect(403).json();
        let detail = problem["detail"].as_str().expect("a detail");
        let right = format!("\"browse\" on queue \"{queue}\"");
        assert!(detail.contains(&right), "{detail}");
        client.sync().expect("the connection is still open");
        ask(&host, &reader, "DELETE", &path).expect(204);
    }
}
