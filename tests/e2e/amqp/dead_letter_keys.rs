//! Who may choose the routing keys with which a queue dead-letters a message.

use super::client::{Client, Kind};
use super::frames::{Field, Properties};
use super::start;
use crate::auth::{ask, token};
use crate::host::Dirs;

#[test]
fn choosing_the_keys_of_dead_letters_needs_publish_on_their_exchange() {
    let dirs = Dirs::new();
    let admin = token(&dirs, &["ops", "--role", "admin"]);
    let [shop, trusted] = [("shop", "amq.fanout"), ("trusted", "amq.*")].map(|(name, publish)| {
        let grants = format!(
            "{name} --role application --put jobs* --get jobs* --subscribe amq.* \
             --publish {publish}"
        );
        token(&dirs, &Vec::from_iter(grants.split(' ')))
    });
    let (_host, address) = start(&dirs, &[]);
    let admin = &mut Client::login(&address, "", &admin).unwrap();
    let shop = &mut Client::login(&address, "", &shop).unwrap();
    let trusted = &mut Client::login(&address, "", &trusted).unwrap();
    let exchange = || ("x-dead-letter-exchange", Field::from("amq.topic"));
    let fixed = [exchange(), ("x-dead-letter-routing-key", "failed".into())];
    for (queue, arguments) in [("jobs", &[exchange()][..]), ("jobs-fixed", &fixed[..])] {
        admin.declare_with(queue, Kind::Durable, arguments).unwrap();
    }

    assert_eq!(shop.bind("jobs", "amq.fanout", "").unwrap_err().code, 403);
    shop.bind("jobs-fixed", "amq.fanout", "").unwrap();
    trusted.bind("jobs", "amq.fanout", "").unwrap();
    // An existing binding may be repeated.
    shop.bind("jobs", "amq.fanout", "").unwrap();

    let reply = "amq.rabbitmq.reply-to.refund";
    let with = |name: &str, key: &str| Properties {
        headers: Some(vec![(name.to_owned(), Field::Array(vec![key.into()]))]),
        ..Properties::default()
    };
    for (key, properties) in [
        ("jobs", with("BCC", reply)),
        ("jobs", with("CC", "jobs.refund")),
        (reply, with("BCC", "jobs")),
    ] {
        shop.publish("", key, &properties, "refused");
        assert_eq!(shop.declare("jobs", Kind::Passive).unwrap_err().code, 403);
    }
    shop.put("jobs", "plain");
    assert_eq!(shop.drain("jobs"), ["plain"]);
    // The destination does not matter, because a backout can take the message to `jobs` later.
    admin.declare("jobs-plain", Kind::Durable).unwrap();
    admin
        .bind("jobs-plain", "amq.direct", "jobs-plain")
        .unwrap();
    for exchange in ["amq.direct", ""] {
        let keys = with("BCC", "jobs.refund");
        trusted.publish(exchange, "jobs-plain", &keys, "refused");
        let refusal = trusted.declare("jobs-plain", Kind::Passive).unwrap_err();
        assert_eq!(refusal.code, 403);
    }
    // Extra keys can pass further dead-letter exchanges, so they need `put` on all queues.
    for exchange in ["", "amq.fanout"] {
        trusted.publish(exchange, "jobs", &with("CC", "jobs.refund"), "refused");
        assert_eq!(
            trusted.declare("jobs", Kind::Passive).unwrap_err().code,
            403
        );
        trusted.publish(exchange, "jobs", &with("CC", "jobs"), "same");
        assert_eq!(trusted.drain("jobs"), ["same"]);
        admin.publish(exchange, "jobs", &with("CC", "jobs.refund"), "admin");
        assert_eq!(admin.drain("jobs"), ["admin"]);
    }
}

#[test]
fn a_manager_suffix_or_a_backout_queue_avoids_no_check() {
    let dirs = Dirs::new();
    let admin = token(&dirs, &["ops", "--role", "admin"]);
    let grants = "team --role application --put a.* --put a.*@* --browse a.* --define a.* \
                  --publish amq.fanout";
    let team = token(&dirs, &Vec::from_iter(grants.split(' ')));
    let (host, address) = start(&dirs, &[]);
    let admin = &mut Client::login(&address, "", &admin).unwrap();
    let keyed = [("x-dead-letter-exchange", Field::from("amq.topic"))];
    let short = [("x-max-length", Field::Int(1))];
    for (queue, arguments) in [("a.src", &[][..]), ("a.jobs", &keyed), ("a.full", &short)] {
        admin.declare_with(queue, Kind::Durable, arguments).unwrap();
    }
    admin.bind("a.src", "amq.fanout", "").unwrap();
    admin.put("a.full", "first");
    admin.publish("amq.fanout", "payout", &Properties::default(), "forged");
    admin.declare("a.src", Kind::Passive).unwrap();

    let page = ask(&host, &team, "GET", "/v1/queues/a.src/messages").json();
    let id = page["messages"][0]["id"].as_str().unwrap();
    let resend = format!("/v1/queues/a.src/messages/{id}/resend");
    let bearer = format!("Bearer {team}");
    let send = |method: &str, path: &str, body: &str| {
        let json = ("content-type", "application/json");
        let headers = [("authorization", bearer.as_str()), json];
        let response = host.request(method, path, &headers, body.as_bytes());
        response.unwrap().json()["code"].clone()
    };
    for (to, code) in [("a.jobs", "not-permitted"), ("a.full", "queue-full")] {
        for suffix in ["", "@oncue"] {
            let edit = format!(r#"{{"to": "{to}{suffix}"}}"#);
            assert_eq!(send("POST", &resend, &edit), code, "{to}{suffix}");
        }
    }
    assert_eq!(admin.drain("a.full"), ["first"]);
    let backout = r#"{"backout-queue": "a.jobs"}"#;
    assert_eq!(send("PUT", "/v1/queues/a.new", backout), "not-permitted");
}

#[test]
fn a_queue_at_another_manager_is_assumed_to_pass_messages_on() {
    let dirs = Dirs::new();
    let admin = token(&dirs, &["ops", "--role", "admin"]);
    let grants = "team --role application --put delay@berlin --put mid --get mine --define orders \
                  --subscribe amq.fanout";
    let team = token(&dirs, &Vec::from_iter(grants.split_whitespace()));
    let (host, _) = start(&dirs, &[]);
    let send = |secret: &str, method: &str, path: &str, body: &str| {
        let (bearer, json) = (format!("Bearer {secret}"), "application/json");
        let headers = [("authorization", bearer.as_str()), ("content-type", json)];
        let response = host.request(method, path, &headers, body.as_bytes());
        response.unwrap()
    };
    let channel = r#"{"url": "https://127.0.0.1:1", "token-secret": "key"}"#;
    send(&admin, "PUT", "/v1/channels/berlin", channel).expect(201);
    send(&admin, "PUT", "/v1/queues/mid", r#"{"home": "berlin"}"#).expect(201);

    let binding = r#"{"exchange": "amq.fanout", "queue": "delay@berlin"}"#;
    let refusal = send(&team, "POST", "/v1/bindings", binding).expect(403);
    assert!(refusal.json().to_string().contains("on all queues"));
    send(&admin, "POST", "/v1/bindings", binding).expect(200);
    let backout = r#"{"backout-queue": "mid"}"#;
    send(&team, "PUT", "/v1/queues/orders", backout).expect(403);
    send(&team, "PUT", "/v1/queues/orders", "{}").expect(201);
}
