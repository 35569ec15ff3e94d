//! The rights `define`, `define-exchange` and `operate` reveal no messages through dead-letter
//! exchanges or alternate exchanges.

use oncue_access::identity::{Grants, Role};
use oncue_core::definition::QUEUE_ATTRIBUTES;
use serde_json::{Value, json};

use crate::guarded::{Guarded, patterns};
use crate::machines::seat;

const DEAD_LETTER: &str = "oncue.dead-letter";
pub(crate) const SETS: &str = "/v1/definitions";

/// Returns the grants to define everything and to put anywhere, plus the given rights to read.
pub(crate) fn definer(browse: &[&str], subscribe: &[&str]) -> Grants {
    Grants {
        define: patterns(&["*"]),
        define_exchange: patterns(&["*"]),
        put: patterns(&["*"]),
        browse: patterns(browse),
        subscribe: patterns(subscribe),
        ..Grants::default()
    }
}

/// Starts a server with the definitions in `set`, and returns it with a token for each of `grants`.
pub(crate) async fn start(set: Value, grants: [Grants; 3]) -> (Guarded, Vec<String>) {
    let named = ["first", "second", "third"].into_iter().zip(grants);
    let tokens = Vec::from_iter(named.map(|(name, it)| (name, Role::Application, it)));
    let (guarded, admin, made) = Guarded::with(&tokens).await;
    guarded.json(&admin, "POST", SETS, set).await.is(200);
    (guarded, made)
}

pub(crate) fn to_queue(queue: &str) -> Value {
    json!({"x-dead-letter-exchange": "", "x-dead-letter-routing-key": queue})
}

#[tokio::test]
async fn only_harmless_attributes_can_change_if_the_caller_could_read_the_dead_letters() {
    let set = json!({"declared": {"cards": {"x-dead-letter-exchange": "amq.fanout"}}});
    let grants = [
        definer(&[], &["amq.fanout"]),
        definer(&["cards"], &["amq.fanout"]),
        definer(&[], &[]),
    ];
    let (guarded, made) = start(set, grants).await;
    let (path, mut allowed) = ("/v1/queues/cards", Vec::new());
    for name in QUEUE_ATTRIBUTES.iter().map(|it| it.name) {
        let reset = json!({name: null});
        let answer = guarded.json(&made[0], "PATCH", path, reset).await;
        if answer.json()["code"] != "not-permitted" {
            answer.is(200);
            allowed.push(name);
        }
    }
    let harmless = "description service-interval alarm-oldest alarm-depth-high alarm-depth-low";
    assert_eq!(allowed.join(" "), harmless);

    let expiry = json!({"default-expiry": "1ms"});
    let set = json!({"queue": {"cards": {"default-expiry": "1ms"}}});
    for (method, path, body) in [("PUT", path, expiry.clone()), ("POST", SETS, set)] {
        let answer = guarded.json(&made[0], method, path, body).await;
        answer.problem(403, "not-permitted");
    }
    guarded.call(&made[0], "DELETE", path).await.is(403);
    for token in &made[1..] {
        let answer = guarded.json(token, "PATCH", path, expiry.clone()).await;
        answer.is(200);
    }
}

#[tokio::test]
async fn a_definer_cannot_make_a_destination_refuse_dead_letters() {
    let set = json!({
        "queue": {"named": {}, "bound": {}},
        "exchange": {"outer": {"type": "fanout"}, "inner": {"type": "fanout"}},
        "declared": {"one": to_queue("named"), "two": {"x-dead-letter-exchange": "outer"}},
        "binding": [
            {"exchange": "outer", "to-exchange": "inner"},
            {"exchange": "inner", "queue": "bound"},
        ],
    });
    let grants = [
        definer(&[DEAD_LETTER], &[]),
        definer(&[DEAD_LETTER, "named", "bound", "one", "two"], &[]),
        definer(&["b"], &[]),
    ];
    let (guarded, made) = start(set, grants).await;
    let disable = || json!({"put": "disabled"});
    for path in ["/v1/queues/named", "/v1/queues/bound"] {
        guarded.call(&made[0], "DELETE", path).await.is(403);
        for (token, status) in made.iter().zip([403, 200, 200]) {
            guarded
                .json(token, "PATCH", path, disable())
                .await
                .is(status);
        }
    }
    for name in ["outer", "inner"] {
        let path = format!("/v1/exchanges/{name}?force=true");
        guarded.call(&made[0], "DELETE", &path).await.is(403);
    }
    // No dead letters are routed to this queue, but a handler that puts to it would fail.
    let answer = guarded
        .json(&made[0], "PATCH", "/v1/queues/a", disable())
        .await;
    answer.is(403);
}

#[tokio::test]
async fn a_definer_cannot_send_messages_to_an_alternate_exchange() {
    let set = json!({
        "exchange": {
            "outer": {"type": "fanout", "alternate": "amq.fanout"},
            "inner": {"type": "fanout"},
        },
        "binding": [
            {"exchange": "outer", "to-exchange": "inner"},
            {"exchange": "inner", "queue": "a"},
        ],
    });
    let grants = [
        definer(&[], &["amq.fanout"]),
        definer(&[], &["amq.fanout", "outer"]),
        definer(&[], &[]),
    ];
    let (guarded, made) = start(set, grants).await;
    let (queue, exchange) = ("/v1/queues/a", "/v1/exchanges/inner?force=true");
    for path in [queue, exchange] {
        let answer = guarded.call(&made[0], "DELETE", path).await;
        answer.problem(403, "not-permitted");
    }
    for (auto_delete, status) in [(true, 403), (false, 200)] {
        let set = json!({"exchange": {"inner": {"type": "fanout", "auto-delete": auto_delete}}});
        guarded.json(&made[0], "POST", SETS, set).await.is(status);
    }
    guarded.call(&made[1], "DELETE", queue).await.is(204);
    guarded.call(&made[2], "DELETE", exchange).await.is(204);
}

#[tokio::test]
async fn a_definer_cannot_read_dead_letters_beyond_their_first_destination() {
    let set = json!({
        "queue": {"mine": {}, "failing": {"backout-queue": "mine"}},
        "declared": {"relay": to_queue("mine")},
    });
    let grants = [
        definer(&["mine"], &[]),
        definer(&[DEAD_LETTER], &[]),
        definer(&[], &[]),
    ];
    let (guarded, made) = start(set, grants).await;
    for (set, statuses) in [
        (
            json!({"declared": {"new": to_queue("relay")}}),
            [403, 403, 200],
        ),
        (
            json!({"declared": {"new": to_queue("failing")}}),
            [403, 403, 200],
        ),
        (json!({"declared": {"new": to_queue("b")}}), [200, 403, 200]),
        (
            json!({"queue": {"a": {"backout-queue": "relay"}}}),
            [403, 403, 200],
        ),
    ] {
        for (token, status) in made.iter().zip(statuses) {
            let path = "/v1/definitions/changes";
            guarded
                .json(token, "POST", path, set.clone())
                .await
                .is(status);
        }
    }
}

#[tokio::test]
async fn a_definer_cannot_read_through_a_chain_of_backout_queues() {
    let set = json!({
        "queue": {
            "mine": {},
            "near": {"backout-queue": "mine"},
            "far": {"backout-queue": "near"},
            "before-relay": {"backout-queue": "relay"},
            "closed": {"backout-queue": "end"},
            "end": {},
        },
        "declared": {"relay": to_queue("mine")},
    });
    let mut worker = definer(&[], &[]);
    worker.work = patterns(&["mine"]);
    let owner = definer(&["mine", "a", "end"], &[]);
    let (guarded, made) = start(set, [definer(&["mine"], &[]), worker, owner]).await;
    for (queue, to, statuses) in [
        ("a", "near", [403, 403, 200]),
        ("a", "far", [403, 403, 200]),
        ("a", "before-relay", [403, 403, 200]),
        ("a", "closed", [200, 200, 200]),
        // The chain from `a` now ends at `end`, so this would extend it.
        ("end", "far", [403, 403, 200]),
    ] {
        let (path, body) = (format!("/v1/queues/{queue}"), json!({"backout-queue": to}));
        let set = json!({"queue": {queue: body}});
        for (token, status) in made.iter().zip(statuses) {
            for (method, path, body) in [("POST", SETS, &set), ("PATCH", path.as_str(), &body)] {
                let answer = guarded.json(token, method, path, body.clone()).await;
                answer.is(status);
            }
        }
    }
}

#[tokio::test]
async fn a_definer_cannot_send_backouts_to_a_dead_letter_exchange() {
    let set = json!({
        "queue": {"mine": {}, "failed": {}, "cards": {"backout-queue": "failed"}},
        "declared": {"cards": to_queue("mine")},
    });
    let grants = [
        definer(&["mine"], &[]),
        definer(&["mine", "cards"], &[]),
        definer(&["b"], &[]),
    ];
    let (guarded, made) = start(set, grants).await;
    let path = "/v1/queues/failed";
    for (token, status) in made.iter().zip([403, 200, 200]) {
        let body = json!({"max-depth": 1});
        guarded.json(token, "PATCH", path, body).await.is(status);
    }
    guarded.call(&made[0], "DELETE", path).await.is(403);
}

/// Starts a server on which `failed` is the backout queue of `cards`. Of the three tokens, only the
/// first would gain access to messages that move from `failed` to the dead-letter queue.
async fn start_with_backout_queue() -> (Guarded, Vec<String>) {
    let set = json!({"queue": {"failed": {}, "cards": {"backout-queue": "failed"}}});
    let operator = |browse: &[&str]| Grants {
        operate: patterns(&["*"]),
        ..definer(browse, &[])
    };
    let grants = [
        operator(&[DEAD_LETTER]),
        operator(&[DEAD_LETTER, "cards", "failed"]),
        operator(&["b"]),
    ];
    start(set, grants).await
}

#[tokio::test]
async fn only_harmless_attributes_of_a_backout_queue_can_change() {
    let (guarded, made) = start_with_backout_queue().await;
    let (path, mut allowed) = ("/v1/queues/failed", Vec::new());
    for name in QUEUE_ATTRIBUTES.iter().map(|it| it.name) {
        let reset = json!({name: null});
        let answer = guarded.json(&made[0], "PATCH", path, reset).await;
        if answer.json()["code"] != "not-permitted" {
            answer.is(200);
            allowed.push(name);
        }
    }
    let harmless = "description service-interval alarm-oldest alarm-depth-high alarm-depth-low";
    assert_eq!(allowed.join(" "), harmless);

    for body in [json!({"get": "disabled"}), json!({"trigger": "none"})] {
        let set = json!({"queue": {"failed": body}});
        guarded.json(&made[0], "POST", SETS, set).await.is(403);
        for (token, status) in made.iter().zip([403, 200, 200]) {
            let answer = guarded.json(token, "PATCH", path, body.clone()).await;
            answer.is(status);
        }
    }
    // Repeating a value and enabling gets are both harmless.
    let body = json!({"trigger": "none", "get": "enabled"});
    guarded.json(&made[0], "PATCH", path, body).await.is(200);
}

#[tokio::test]
async fn stopping_a_backout_queue_reveals_no_failed_messages() {
    let (guarded, made) = start_with_backout_queue().await;
    for (action, statuses) in [
        ("failed/pause", [403, 200, 200]),
        ("failed/resume", [200, 200, 200]),
        ("cards/pause", [403, 200, 200]),
    ] {
        let path = format!("/v1/queues/{action}");
        for (token, status) in made.iter().zip(statuses) {
            guarded.call(token, "POST", &path).await.is(status);
        }
    }
    let path = "/v1/queues/failed/trigger";
    for (on, statuses) in [(false, [403, 200, 200]), (true, [200, 200, 200])] {
        for (token, status) in made.iter().zip(statuses) {
            let body = json!({"on": on});
            guarded.json(token, "POST", path, body).await.is(status);
        }
    }
}

#[tokio::test]
async fn stopping_deliveries_reveals_no_dead_letters() {
    let keyed = |key: &str| {
        let exchange = "amq.direct";
        json!({"x-dead-letter-exchange": exchange, "x-dead-letter-routing-key": key})
    };
    let mut limited = to_queue("mine");
    limited["x-max-length"] = json!(2);
    let set = json!({
        "queue": {"mine": {}, "failed": {}, "cards": {"backout-queue": "failed"}},
        "declared": {
            "cards": limited,
            "near": keyed("mine"),
            "far": keyed("b"),
            "plain": {},
        },
        "binding": [
            {"exchange": "amq.direct", "queue": "mine", "key": "mine"},
            {"exchange": "amq.direct", "queue": "b", "key": "b"},
        ],
    });
    let stopper = |browse: &[&str]| Grants {
        operate: patterns(&["*"]),
        browse: patterns(browse),
        ..Grants::default()
    };
    let tokens = [
        ("reads-mine", Role::Application, stopper(&["mine"])),
        ("reads-dead", Role::Application, stopper(&[DEAD_LETTER])),
        ("reads-nothing", Role::Application, stopper(&[])),
        ("operator", Role::Operator, Grants::default()),
    ];
    let (guarded, admin, made) = Guarded::with(&tokens).await;
    guarded.json(&admin, "POST", SETS, set).await.is(200);
    for (object, statuses) in [
        ("/v1/queues/cards", [403, 403, 200, 200]),
        ("/v1/queues/failed", [403, 403, 200, 200]),
        ("/v1/queues/near", [403, 403, 200, 200]),
        ("/v1/queues/far", [200, 403, 200, 200]),
        ("/v1/queues/b", [200, 403, 200, 200]),
        ("/v1/queues/plain", [200, 403, 200, 200]),
        ("/v1", [403, 403, 200, 200]),
    ] {
        for (token, status) in made.iter().zip(statuses) {
            for (action, status) in [("pause", status), ("resume", 200)] {
                let path = format!("{object}/{action}");
                guarded.call(token, "POST", &path).await.is(status);
            }
        }
    }
    for (queue, status) in [("near", 403), ("plain", 200)] {
        let path = format!("/v1/queues/{queue}/retry");
        guarded.call(&made[0], "POST", &path).await.is(status);
    }
    let retried = guarded.call(&made[1], "POST", "/v1/queues/plain/retry");
    retried.await.is(403);
    for (token, status) in [(0, 403), (2, 200), (3, 200)] {
        let path = "/v1/queues/failed/redrive";
        guarded.call(&made[token], "POST", path).await.is(status);
    }
    let path = "/v1/queues/cards/trigger";
    for (on, status) in [(false, 403), (true, 200)] {
        let body = json!({"on": on});
        guarded.json(&made[0], "POST", path, body).await.is(status);
    }
}

#[tokio::test]
async fn a_current_or_former_backout_queue_cannot_be_used_to_divert_messages() {
    let set = json!({
        "queue": {"mine": {}, "former": {}, "failed": {}, "source": {"backout-queue": "failed"}},
        "declared": {"source": to_queue("mine")},
    });
    let (guarded, admin, made) = with_operators("mine", "source").await;
    guarded.json(&admin, "POST", SETS, set).await.is(200);
    for action in ["failed/retry", "failed/redrive", "former/redrive"] {
        let path = format!("/v1/queues/{action}");
        guarded.call(&made[0], "POST", &path).await.is(403);
        guarded.call(&made[1], "POST", &path).await.is(200);
    }
}

#[tokio::test]
async fn a_queue_with_a_home_is_assumed_to_exchange_failed_messages_with_other_managers() {
    for (readable, action) in [("failed", "failed/redrive"), (DEAD_LETTER, "orders/pause")] {
        let (guarded, admin, made) = with_operators(readable, "orders").await;
        let channel = json!({"url": "https://127.0.0.1:1", "token-secret": "key"});
        let berlin = "/v1/channels/berlin";
        guarded.json(&admin, "PUT", berlin, channel).await.is(201);
        let set = json!({"queue": {"orders": {"home": "berlin"}, "failed": {"home": "oncue"}}});
        guarded.json(&admin, "POST", SETS, set).await.is(200);
        let path = format!("/v1/queues/{action}");
        guarded.call(&made[0], "POST", &path).await.is(403);
        guarded.call(&made[1], "POST", &path).await.is(200);
    }
}

/// Starts a server, and returns it with the administrator's token and two tokens that may operate
/// everything and browse `readable`. Only the second of them may also browse `source`.
async fn with_operators(readable: &str, source: &str) -> (Guarded, String, Vec<String>) {
    let operator = |browse: &[&str]| Grants {
        operate: patterns(&["*"]),
        browse: patterns(browse),
        ..Grants::default()
    };
    let tokens = [
        ("narrow", Role::Application, operator(&[readable])),
        ("reader", Role::Application, operator(&[readable, source])),
    ];
    Guarded::with(&tokens).await
}

/// Asserts that a POST to `path` is refused because `token` may not read `queue`.
async fn assert_needs_browse(guarded: &Guarded, token: &str, path: &str, queue: &str) {
    let response = guarded.call(token, "POST", path).await;
    let problem = response.problem(403, "not-permitted");
    let detail = problem["detail"].as_str().expect("a detail");
    let right = format!("\"browse\" on queue \"{queue}\"");
    assert!(detail.contains(&right), "{path}: {detail}");
}

#[tokio::test]
async fn pausing_a_process_or_draining_a_machine_reveals_no_dead_letters() {
    let set = json!({
        "process": {"p": {}, "idle": {}},
        "queue": {"mine": {}, "cards": {"process": "p"}},
        "declared": {"cards": to_queue("mine")},
    });
    let (guarded, admin, made) = with_operators("mine", "cards").await;
    let (narrow, reader) = (&made[0], &made[1]);
    guarded.json(&admin, "POST", SETS, set).await.is(200);
    let _worker = seat(&guarded.server, "w");
    let drain = "/v1/machines/w/drain";
    for path in ["/v1/processes/p/pause", drain] {
        assert_needs_browse(&guarded, narrow, path, "cards").await;
        guarded.call(reader, "POST", path).await.is(200);
    }
    for path in ["/v1/processes/p/resume", "/v1/processes/idle/pause"] {
        guarded.call(narrow, "POST", path).await.is(200);
    }
    guarded.call(narrow, "DELETE", drain).await.is(200);
}

#[tokio::test]
async fn a_reader_of_dead_letters_pauses_the_host_only_if_it_may_read_every_queue() {
    let operator = |browse: &[&str]| Grants {
        operate: patterns(&["*"]),
        browse: patterns(browse),
        ..Grants::default()
    };
    let grants = [
        operator(&[DEAD_LETTER]),
        operator(&["*", "oncue.*"]),
        operator(&[]),
    ];
    let (guarded, made) = start(json!({"queue": {"pay": {}}}), grants).await;
    for (token, status) in made.iter().zip([403, 200, 200]) {
        guarded.call(token, "POST", "/v1/pause").await.is(status);
    }
}

#[tokio::test]
async fn a_reader_of_dead_letters_cannot_make_a_handlers_publish_fail() {
    let set = json!({
        "process": {"p": {}},
        "queue": {"pay": {"process": "p"}},
        "exchange": {"orders": {"type": "topic"}},
    });
    let grants = [
        definer(&[DEAD_LETTER], &[]),
        definer(&[DEAD_LETTER, "pay"], &[]),
        definer(&[], &[]),
    ];
    let (guarded, made) = start(set, grants).await;
    for (token, status) in made.iter().zip([403, 200, 200]) {
        let internal = json!({"type": "topic", "internal": true});
        let response = guarded.json(token, "PUT", "/v1/exchanges/orders", internal);
        response.await.is(status);
    }
}

#[tokio::test]
async fn stopping_a_channel_or_setting_its_messages_aside_reveals_no_messages() {
    let (guarded, admin, made) = with_operators(DEAD_LETTER, "to.berlin").await;
    let (narrow, reader) = (&made[0], &made[1]);
    let berlin = "/v1/channels/berlin";
    let channel = json!({"url": "https://berlin.example", "token-secret": "key"});
    guarded.json(&admin, "PUT", berlin, channel).await.is(201);
    // Dead letters go to the dead-letter queue if the transmission queue is full.
    let set = json!({"declared": {"cards": to_queue("failed@berlin")}});
    guarded.json(&admin, "POST", SETS, set).await.is(200);
    let stop = format!("{berlin}/stop");
    for path in [&stop, &format!("{berlin}/reset?choice=set-aside")] {
        assert_needs_browse(&guarded, narrow, path, "to.berlin").await;
        guarded.call(reader, "POST", path).await.is(200);
    }
    guarded.call(reader, "POST", &stop).await.is(200);
    let resend = format!("{berlin}/reset?choice=resend");
    guarded.call(narrow, "POST", &resend).await.is(200);
}

#[tokio::test]
async fn a_handler_is_assumed_to_pass_failed_messages_on() {
    let set =
        json!({"queue": {"orders": {}, "served": {"process": "echo"}}, "process": {"echo": {}}});
    let grants = [
        definer(&["b"], &[]),
        definer(&["b", "orders"], &[]),
        definer(&[], &[]),
    ];
    let (guarded, made) = start(set, grants).await;
    for (token, status) in made.iter().zip([403, 200, 200]) {
        let backout = json!({"backout-queue": "served"});
        let response = guarded.json(token, "PATCH", "/v1/queues/orders", backout);
        response.await.is(status);
    }
}
