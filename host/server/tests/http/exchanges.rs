//! Exchanges and bindings through `/v1` and the console.

use oncue_access::identity::{Grants, Role};
use serde_json::{Value, json};

use crate::console::{act, get};
use crate::guarded::{Guarded, patterns};
use crate::harness::Server;

/// Starts a server on which `events` routes orders to `billing`, and everything through `all` to
/// `archive`.
async fn server() -> Server {
    let server = Server::start().await;
    let definitions = json!({
        "queue": {"billing": {"max-depth": 2}, "archive": {}},
        "exchange": {"events": {"type": "topic"}, "all": {"type": "fanout", "internal": true}},
        "binding": [
            {"exchange": "events", "queue": "billing", "key": "order.*"},
            {"exchange": "events", "to-exchange": "all", "key": "*.paid"},
            {"exchange": "all", "queue": "archive"},
        ],
    });
    server
        .json("POST", "/v1/definitions", definitions)
        .await
        .is(200);
    server
}

async fn publish(server: &Server, query: &str, key: &str) -> crate::harness::Answered {
    let path = format!("/v1/exchanges/events/messages?{query}");
    server
        .call("POST", &path, &[("idempotency-key", key)], "body")
        .await
}

#[tokio::test]
async fn a_publish_reaches_all_its_queues_or_none() {
    let server = server().await;
    let trace = server
        .get("/v1/exchanges/events/route?key=order.paid")
        .await
        .is(200)
        .json();
    assert_eq!(trace["queues"], json!(["archive", "billing"]));
    assert_eq!(trace["steps"].as_array().map(Vec::len), Some(3));
    let (new, repeated) = (json!({"queues": 2}), json!({"queues": 2, "repeated": true}));
    for (key, wanted) in [("first", &new), ("first", &repeated), ("second", &new)] {
        let answer = publish(&server, "key=order.paid", key).await.is(201).json();
        assert_eq!(&answer, wanted);
    }
    publish(&server, "key=order.paid", "third")
        .await
        .problem(429, "queue-full");
    assert_eq!(server.ids("billing").await.len(), 2);
    assert_eq!(server.ids("archive").await.len(), 2);

    publish(&server, "key=other", "x")
        .await
        .problem(422, "unroutable");
    let dropped = publish(&server, "key=other&allow-unroutable=true", "x").await;
    assert_eq!(dropped.is(200).json(), json!({"queues": 0}));
    assert_eq!(
        server.get("/v1/exchanges/events").await.json()["unroutable"],
        2
    );
    let metrics = server.get("/metrics").await.is(200).body;
    assert!(String::from_utf8_lossy(&metrics).contains("\noncue_messages_unroutable_total 2\n"));
    server
        .post("/v1/exchanges/all/messages")
        .await
        .problem(403, "internal-exchange");
    server
        .post("/v1/exchanges/none/messages")
        .await
        .problem(404, "unknown-exchange");
}

#[tokio::test]
async fn an_exchange_is_patched_bound_and_deleted() {
    let server = server().await;
    let path = "/v1/exchanges/a%2f%22b%22";
    server
        .json("PUT", path, json!({}))
        .await
        .problem(422, "invalid-definition");
    let created = server
        .json("PUT", path, json!({"type": "headers", "alternate": "all"}))
        .await;
    assert_eq!(created.is(201).header("location"), path);
    let patched = server
        .json("PUT", path, json!({"subscribers": ["p*"]}))
        .await
        .is(200)
        .json();
    assert_eq!(
        (&patched["type"], &patched["alternate"]),
        (&json!("headers"), &json!("all"))
    );
    server
        .json("PUT", path, json!({"type": "topic"}))
        .await
        .problem(409, "exchange-mismatch");

    let binding = json!({"exchange": "a/\"b\"", "queue": "billing", "arguments": {"n": 5}});
    for changed in [true, false] {
        let answer = server.json("POST", "/v1/bindings", binding.clone()).await;
        assert_eq!(answer.is(200).json()["changed"], changed);
    }
    for (properties, queue) in [("n%3D5", "billing"), ("n%3D6", "archive")] {
        let trace = server
            .get(&format!("{path}/route?properties={properties}"))
            .await;
        assert_eq!(trace.is(200).json()["queues"], json!([queue]));
    }
    let metrics = server
        .get("/metrics/detailed?family=exchanges")
        .await
        .is(200)
        .body;
    assert!(String::from_utf8_lossy(&metrics).contains("bindings{exchange=\"a~2f~22b~22\"} 1\n"));

    let first = server.get("/v1/bindings?max=3").await.is(200).json();
    let cursor = first["next"].as_str().expect("a cursor");
    let rest = server
        .get(&format!("/v1/bindings?cursor={cursor}"))
        .await
        .is(200)
        .json();
    assert_eq!(rest["bindings"].as_array().map(Vec::len), Some(1));
    server.delete(path).await.problem(409, "exchange-in-use");
    let removed = server.json("POST", "/v1/bindings/remove", binding).await;
    assert_eq!(removed.is(200).json()["changed"], true);
    let incoming = json!({"exchange": "amq.fanout", "to-exchange": "a/\"b\""});
    server
        .json("POST", "/v1/bindings", incoming.clone())
        .await
        .is(200);
    server.delete(path).await.problem(409, "exchange-in-use");
    server
        .json("POST", "/v1/bindings/remove", incoming)
        .await
        .is(200);
    server.delete(path).await.is(204);
    server.delete(path).await.problem(404, "unknown-exchange");
}

#[tokio::test]
async fn a_set_with_one_bad_binding_changes_nothing() {
    let server = Server::start().await;
    let set = |queue: &str| {
        json!({
            "exchange": {"jobs": {"type": "direct"}},
            "declared": {"work": {"x-max-length": 5}},
            "binding": [{"exchange": "jobs", "queue": queue}],
        })
    };
    let refused = server.json("POST", "/v1/definitions", set("missing")).await;
    refused.problem(422, "invalid-definition");
    let preview = server
        .json("POST", "/v1/definitions/changes", set("work"))
        .await
        .is(200)
        .json();
    server.get("/v1/exchanges/jobs").await.is(404);
    server.get("/v1/queues/work").await.is(404);

    let applied = server
        .json("POST", "/v1/definitions", set("work"))
        .await
        .is(200)
        .json();
    assert_eq!(applied, preview);
    let again = server.json("POST", "/v1/definitions", set("work")).await;
    assert_eq!(again.is(200).json()["changes"], json!([]));
    // Replacing the queue's attributes must keep those that follow from its declaration.
    let attributes = json!({"queue": {"work": {"description": "jobs"}}});
    server
        .json("POST", "/v1/definitions", attributes)
        .await
        .is(200);
    let queue = server.get("/v1/queues/work").await.is(200).json();
    assert_eq!(queue["declaration"]["arguments"]["x-max-length"], "5");
    assert_eq!(queue["attributes"]["delivery"], "fifo");
    for other in [json!({"x-max-length": 6}), json!({"x-max-lenght": 5})] {
        let set = json!({"declared": {"work": other}});
        server
            .json("POST", "/v1/definitions", set)
            .await
            .problem(422, "invalid-definition");
    }
}

#[tokio::test]
async fn a_set_needs_the_rights_of_each_of_its_parts() {
    let grants = Grants {
        define: patterns(&["own*"]),
        put: patterns(&["own*"]),
        define_exchange: patterns(&["own*"]),
        subscribe: patterns(&["own*"]),
        ..Grants::default()
    };
    let (guarded, _, tokens) = Guarded::with(&[("app", Role::Application, grants)]).await;
    let sets: [(Value, u16); 6] = [
        (json!({"exchange": {"other": {"type": "topic"}}}), 403),
        (json!({"declared": {"other": {}}}), 403),
        (
            json!({"declared": {"own": {"x-dead-letter-exchange": "amq.topic"}}}),
            403,
        ),
        (
            json!({"exchange": {"own": {"type": "topic"}}, "declared": {"own": {}}}),
            200,
        ),
        (
            json!({"binding": [{"exchange": "amq.topic", "queue": "own"}]}),
            403,
        ),
        (json!({"binding": [{"exchange": "own", "queue": "a"}]}), 403),
    ];
    for (set, status) in sets {
        guarded
            .json(&tokens[0], "POST", "/v1/definitions", set)
            .await
            .is(status);
    }
}

#[tokio::test]
async fn a_subscriber_cannot_bind_a_queue_that_rejects_publishes() {
    let grants = Grants {
        define: patterns(&["own*"]),
        put: patterns(&["own*"]),
        subscribe: patterns(&["amq.*"]),
        publish: patterns(&["amq.direct"]),
        ..Grants::default()
    };
    let (guarded, _, tokens) = Guarded::with(&[("app", Role::Application, grants)]).await;
    let declared = json!({"own": {"x-max-length": 1, "x-overflow": "reject-publish"}});
    let binding = |exchange: &str| json!({"exchange": exchange, "queue": "own"});
    let set = |exchange: &str| json!({"declared": declared, "binding": [binding(exchange)]});
    let requests = [
        ("/v1/definitions", set("amq.fanout"), 403),
        ("/v1/definitions", set("amq.direct"), 200),
        ("/v1/bindings", binding("amq.fanout"), 403),
    ];
    for (path, body, status) in requests {
        let answer = guarded.json(&tokens[0], "POST", path, body).await;
        answer.is(status);
    }
}

#[tokio::test]
async fn a_subscriber_cannot_bind_a_queue_with_limits_or_add_them_later() {
    let grants = Grants {
        define: patterns(&["own*"]),
        put: patterns(&["own*", "a"]),
        subscribe: patterns(&["amq.*"]),
        ..Grants::default()
    };
    let (guarded, admin, tokens) = Guarded::with(&[("app", Role::Application, grants)]).await;
    let binding = |queue: &str| json!({"exchange": "amq.fanout", "queue": queue});
    let limited = |queue: &str| json!({queue: {"max-depth": 1}});
    let (app, sets, bindings) = (&tokens[0], "/v1/definitions", "/v1/bindings");
    let plain = json!({"declared": {"own": {}}, "binding": [binding("own")]});
    let defined = json!({"queue": {"own2": {}}, "binding": [binding("own2")]});
    let mut altered = json!({"declared": {"own3": {}}, "queue": limited("own3")});
    let unbound = altered.clone();
    altered["binding"] = json!([binding("own3")]);
    let requests = [
        (app, bindings, binding("a"), 403),
        (app, bindings, binding("own"), 404),
        (app, sets, defined, 403),
        (app, sets, altered, 403),
        (app, sets, unbound.clone(), 403),
        (&admin, sets, unbound, 200),
        (app, bindings, binding("own3"), 403),
        (app, sets, plain, 200),
        (app, sets, json!({"queue": limited("own")}), 403),
        (&admin, sets, json!({"binding": [binding("a")]}), 200),
        (app, bindings, binding("a"), 200),
    ];
    for (token, path, body, status) in requests {
        guarded.json(token, "POST", path, body).await.is(status);
    }
    for (patch, status) in [
        (json!({"put": "disabled"}), 403),
        (json!({"max-message-length": 1}), 403),
        (json!({"idempotency-window": "48h"}), 403),
        (json!({"default-persistence": "non-persistent"}), 403),
        (json!({"description": "mine"}), 200),
    ] {
        let answer = guarded.json(app, "PATCH", "/v1/queues/own", patch).await;
        answer.is(status);
    }
}

#[tokio::test]
async fn a_publisher_that_reuses_a_key_does_not_learn_the_bound_queue() {
    let grants = Grants {
        publish: patterns(&["amq.fanout"]),
        ..Grants::default()
    };
    let (guarded, admin, tokens) = Guarded::with(&[("app", Role::Application, grants)]).await;
    let set = json!({
        "queue": {"payroll": {}},
        "binding": [{"exchange": "amq.fanout", "queue": "payroll"}],
    });
    let applied = guarded.json(&admin, "POST", "/v1/definitions", set).await;
    applied.is(200);
    let bearer = format!("Bearer {}", tokens[0]);
    let headers = [("authorization", bearer.as_str()), ("idempotency-key", "k")];
    let path = "/v1/exchanges/amq.fanout/messages";
    for (number, status) in [201, 409, 409, 409, 403].into_iter().enumerate() {
        let body = number.to_string();
        let answer = guarded.server.call("POST", path, &headers, body).await;
        let text = answer.is(status).json().to_string();
        assert!(!text.contains("payroll"), "{text}");
    }
}

#[tokio::test]
async fn an_empty_alternate_is_none_and_the_console_reports_a_missing_binding() {
    let server = server().await;
    let path = "/v1/exchanges/events";
    let patch = json!({"alternate": ""});
    let patched = server.json("PUT", path, patch).await.is(200).json();
    assert!(patched["alternate"].is_null());
    let form = "name=events&type=topic&subscribers=shipping&alternate=";
    act(&server, "/exchanges/define", form)
        .await
        .has("is altered");
    assert_eq!(
        server.get(path).await.is(200).json()["alternate"],
        json!(null)
    );

    let form = r#"binding={"exchange":"events","queue":"archive"}"#;
    act(&server, "/exchanges/unbind", form)
        .await
        .has("nothing was removed");
}

#[tokio::test]
async fn the_console_draws_bindings_and_shows_a_route() {
    let server = server().await;
    let list = get(&server, "/exchanges").await.is(200);
    list.has("<title>binding order.*</title>")
        .has("<title>queue archive</title>");
    let tried = get(&server, "/exchanges/show?name=events&try=1&key=order.new").await;
    let tried = tried.is(200).has("would reach 1 queue: billing");
    assert_eq!(tried.text.matches("node binding lit").count(), 1);

    act(
        &server,
        "/exchanges/define",
        "new=1&name=%3Cb%3E&type=direct",
    )
    .await
    .has_not("<b></h1>");
    act(
        &server,
        "/exchanges/bind",
        "name=%3Cb%3E&destination=archive&key=k",
    )
    .await
    .has("is added");
    act(&server, "/exchanges/publish", "name=%3Cb%3E&key=j&body=x")
        .await
        .has("[unroutable]");
    act(&server, "/exchanges/publish", "name=%3Cb%3E&key=k&body=x")
        .await
        .has("was published to 1 queue");
    get(&server, "/queues/archive")
        .await
        .is(200)
        .has("/exchanges/show?name=%3Cb%3E");
    act(&server, "/exchanges/delete", "name=%3Cb%3E&confirm=delete")
        .await
        .has("is deleted");
    server.get("/v1/exchanges/%3Cb%3E").await.is(404);
}

#[tokio::test]
async fn a_non_durable_exchange_keeps_its_flag_and_only_ignored_filters_get_a_warning() {
    let server = server().await;
    let path = "/v1/exchanges/brief";
    let transient = json!({"type": "fanout", "durable": false});
    for status in [201, 200] {
        server.json("PUT", path, transient.clone()).await.is(status);
    }
    let patch = json!({"subscribers": ["billing"]});
    let altered = server.json("PUT", path, patch).await;
    assert_eq!(altered.is(200).json()["durable"], false);
    let defined = server.json("PUT", path, json!({"durable": true})).await;
    defined.problem(409, "exchange-mismatch");
    let set = json!({"exchange": {"brief": {"type": "fanout"}}});
    let applied = server.json("POST", "/v1/definitions", set).await;
    assert!(String::from_utf8_lossy(&applied.body).contains("Set durable = false"));

    for binding in [
        json!({"exchange": "brief", "queue": "billing"}),
        json!({"exchange": "events", "to-exchange": "brief"}),
        json!({"exchange": "events", "queue": "archive"}),
    ] {
        let answer = server.json("POST", "/v1/bindings", binding).await;
        let answer = answer.is(200).json();
        let warning = answer["warning"].as_str().unwrap_or_default();
        assert!(!warning.contains("temporary"), "{answer}");
    }
    for (kind, is_ignored) in [("fanout", true), ("headers", true), ("topic", false)] {
        let binding = json!({"exchange": format!("amq.{kind}"), "queue": "archive", "key": "eu"});
        let answer = server.json("POST", "/v1/bindings", binding).await;
        assert_eq!(answer.is(200).json()["warning"].is_string(), is_ignored);
    }
    for (exchange, is_ignored) in [("amq.direct", true), ("amq.headers", false)] {
        let binding = json!({"exchange": exchange, "queue": "archive", "arguments": {"r": "eu"}});
        let answer = server.json("POST", "/v1/bindings", binding).await;
        assert_eq!(answer.is(200).json()["warning"].is_string(), is_ignored);
    }
}

#[tokio::test]
async fn the_console_refuses_an_alter_form_that_is_out_of_date() {
    let server = server().await;
    let page = get(&server, "/exchanges/show?name=events").await.is(200);
    let was = page.between("name=\"was\" value=\"", '"');
    let form = |who: &str| format!("name=events&type=topic&subscribers={who}&was={was}");
    act(&server, "/exchanges/define", &form("first"))
        .await
        .has("is altered");
    act(&server, "/exchanges/define", &form("second"))
        .await
        .has("[definitions-changed]");
    let stored = server.get("/v1/exchanges/events").await.is(200).json();
    assert_eq!(stored["subscribers"], json!(["first"]));
}

#[tokio::test]
async fn the_binding_count_omits_hidden_destinations() {
    let grants = Grants {
        publish: patterns(&["amq.fanout"]),
        get: patterns(&["own"]),
        ..Grants::default()
    };
    let (guarded, admin, tokens) = Guarded::with(&[("app", Role::Application, grants)]).await;
    let bindings = ["own", "payroll"].map(|it| json!({"exchange": "amq.fanout", "queue": it}));
    let set = json!({"queue": {"own": {}, "payroll": {}}, "binding": bindings});
    let applied = guarded.json(&admin, "POST", "/v1/definitions", set).await;
    applied.is(200);
    for (token, count) in [(&admin, 2), (&tokens[0], 1)] {
        let bearer = format!("Bearer {token}");
        let headers = [("authorization", bearer.as_str())];
        let path = "/v1/exchanges/amq.fanout";
        let answer = guarded
            .server
            .call("GET", path, &headers, String::new())
            .await;
        assert_eq!(answer.is(200).json()["bindings"], count);
    }
}
