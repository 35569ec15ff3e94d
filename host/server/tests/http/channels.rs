//! Who may define, see and use channels. These servers have no link, so nothing leaves them.

use oncue_access::identity::{Grants, Role};
use oncue_manager::contract::link::MEDIA_TYPE;
use oncue_server::ServerOptions;
use serde_json::{Value, json};

use crate::guarded::{Guarded, grants, patterns};

const BERLIN: &str = "/v1/channels/berlin";

fn attributes() -> Value {
    json!({"url": "https://berlin.example", "token-secret": "key"})
}

/// A server with a stopped channel, an administrator's token, and another.
async fn with_channel(role: Role, grants: Grants) -> (Guarded, String, String) {
    let (host, admin, mut made) = Guarded::with(&[("other", role, grants)]).await;
    host.json(&admin, "PUT", BERLIN, attributes()).await.is(201);
    host.call(&admin, "POST", &format!("{BERLIN}/stop"))
        .await
        .is(200);
    (host, admin, made.remove(0))
}

#[tokio::test]
async fn only_an_administrator_says_where_a_secret_is_sent() {
    let binds = Grants {
        bind: patterns(&["*"]),
        ..Grants::default()
    };
    let (host, admin, operator) = with_channel(Role::Operator, binds).await;
    let set = json!({"channel": {"rome": attributes()}});
    for (method, path, body) in [
        ("PUT", BERLIN, attributes()),
        ("PATCH", BERLIN, attributes()),
        ("POST", "/v1/definitions/changes", set.clone()),
        ("POST", "/v1/definitions", set),
    ] {
        host.json(&operator, method, path, body.clone())
            .await
            .problem(403, "not-permitted");
        host.json(&admin, method, path, body).await.is(200);
    }
    let is_noted = |it: &Value| it["action"] == "channel-define" && it["object"] == "rome";
    let entries = host.audited(&admin).await;
    let entry = entries.into_iter().find(is_noted).expect("an entry");
    assert!(entry["request-id"].is_string(), "{entry}");
}

#[tokio::test]
async fn a_token_for_one_remote_queue_reaches_and_sees_nothing_else() {
    let rights = grants(&["orders@berlin", "a*"], &[], &[]);
    let (host, admin, shop) = with_channel(Role::Application, rights).await;
    let put = async |queue| {
        host.call(&shop, "POST", &format!("/v1/queues/{queue}/messages"))
            .await
    };
    for queue in ["orders@berlin", "orders%40berlin"] {
        let answered = put(queue).await.is(201);
        host.call(&admin, "GET", answered.header("location"))
            .await
            .is(200);
    }
    for queue in ["a@berlin", "orders@rome", "to.berlin"] {
        put(queue).await.is(403);
    }
    for path in [BERLIN, "/v1/channels", "/v1/queues/to.berlin"] {
        host.call(&shop, "GET", path).await.is(403);
    }
    let form = "/queues/orders@berlin/put";
    host.form(&shop, form, form, "kind=text&body=x")
        .await
        .is(303);
    host.page(&admin, "/queues/orders@berlin").await.is(303);
    let list = host.call(&admin, "GET", "/v1/channels").await.json();
    assert_eq!(list["channels"][0]["depth"], 3);
}

#[tokio::test]
async fn a_reset_needs_a_choice_and_shows_no_attributes_without_the_right_to_observe() {
    let rights = Grants {
        operate: patterns(&["*"]),
        ..Grants::default()
    };
    let (host, _, script) = with_channel(Role::Application, rights).await;
    let reset = async |query| {
        host.call(&script, "POST", &format!("{BERLIN}/reset{query}"))
            .await
    };
    for query in ["", "?choice=discard"] {
        reset(query).await.problem(400, "invalid-parameter");
    }
    let view = reset("?choice=resend").await.is(200).json();
    assert_eq!(view["channel"]["attributes"]["token-secret"], "");
}

#[tokio::test]
async fn the_console_offers_only_what_a_transmission_queue_or_one_away_from_home_takes() {
    let (host, admin, _) = with_channel(Role::Observer, Grants::default()).await;
    host.page(&admin, "/queues/to.berlin")
        .await
        .has("/channels#c-berlin")
        .has_not("Put a message")
        .has_not(">Schedule<");
    host.json(&admin, "PUT", "/v1/queues/far", json!({"home": "berlin"}))
        .await
        .is(201);
    host.page(&admin, "/queues/far")
        .await
        .has("Local depth")
        .has_not("Clear the queue")
        .has_not(">Pause<");
}

#[tokio::test]
async fn the_console_starts_a_channel_for_those_who_may_operate() {
    let (host, admin, observer) = with_channel(Role::Observer, Grants::default()).await;
    let start = "/channels/berlin/start";
    host.page(&observer, "/channels")
        .await
        .has(">stopped<")
        .has_not(start);
    host.call(&observer, "POST", start).await.is(403);
    host.form(&admin, "/channels", start, "").await.is(303);
    assert_eq!(
        host.call(&admin, "GET", BERLIN).await.json()["state"],
        "idle"
    );
}

#[tokio::test]
async fn only_batches_may_be_above_the_body_limit() {
    let bounds = ServerOptions {
        body_limit: 100,
        ..ServerOptions::default()
    };
    let (host, admin, _) = Guarded::bounded(&[], bounds).await;
    let bearer = format!("Bearer {admin}");
    for (path, length, status) in [
        // Read, and found to be no batch.
        ("/v1/transfers", "200", 400),
        ("/v1/transfers", "2000000000", 413),
        ("/v1/queues/a/messages", "200", 413),
    ] {
        let headers = [
            ("authorization", &*bearer),
            ("content-type", MEDIA_TYPE),
            ("content-length", length),
        ];
        host.server
            .call("POST", path, &headers, vec![0; 200])
            .await
            .is(status);
    }
}

#[tokio::test]
async fn a_remote_queue_is_explained_by_its_channel_to_those_who_see_that() {
    let rights = grants(&["orders@berlin"], &[], &[]);
    let (host, admin, shop) = with_channel(Role::Application, rights).await;
    let path = "/v1/queues/orders@berlin/explain";
    let explained = host.call(&admin, "GET", path).await.is(200).json();
    assert_eq!(explained["queue"], "to.berlin");
    host.call(&shop, "GET", path).await.is(404);
}

#[tokio::test]
async fn deleting_a_queue_that_has_a_home_needs_the_right_to_reset_its_home() {
    let grants = Grants {
        define: patterns(&["far", "a"]),
        ..Grants::default()
    };
    let (host, admin, made) = Guarded::with(&[("team", Role::Application, grants)]).await;
    let channel = json!({"url": "https://berlin.example"});
    host.json(&admin, "PUT", "/v1/channels/berlin", channel)
        .await
        .is(201);
    host.json(&admin, "PUT", "/v1/queues/far", json!({"home": "berlin"}))
        .await
        .is(201);
    let refusal = host.call(&made[0], "DELETE", "/v1/queues/far").await;
    let problem = refusal.problem(403, "not-permitted");
    let detail = problem["detail"].as_str().expect("a detail");
    assert!(detail.contains("has a \"home\""), "{detail}");
    host.call(&made[0], "DELETE", "/v1/queues/a").await.is(204);
    host.call(&admin, "DELETE", "/v1/queues/far").await.is(204);
}
