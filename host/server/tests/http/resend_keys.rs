//! A caller who may not remove a message cannot take the idempotency key of a resend that does.

use oncue_access::identity::Role;
use serde_json::json;

use crate::guarded::{Guarded, grants};

/// Starts a host with one message on `a`. Returns the host, an administrator's token, a token that
/// may browse `a` and put to `b`, and the message's id.
async fn with_a_message() -> (Guarded, String, String, String) {
    let sender = ("sender", Role::Application, grants(&["b"], &[], &["a"]));
    let (host, admin, mut made) = Guarded::with(&[sender]).await;
    let puts = json!({"puts": [{"queue": "a", "body": "pay"}]});
    host.json(&admin, "POST", "/v1/units", puts).await.is(201);
    let page = host.call(&admin, "GET", "/v1/queues/a/messages").await;
    let id = page.json()["messages"][0]["id"].take();
    let id = id.as_str().expect("an id").to_owned();
    (host, admin, made.remove(0), id)
}

#[tokio::test]
async fn a_put_cannot_take_the_key_of_a_resend() {
    let (host, admin, sender, id) = with_a_message().await;
    let put = json!({"queue": "b", "body": "pay", "idempotency-key": format!("resend:{id}:k")});
    let unit = json!({"puts": [put]});
    host.json(&sender, "POST", "/v1/units", unit).await.is(201);
    let path = format!("/v1/queues/a/messages/{id}/resend?remove=true");
    let edit = json!({"to": "b", "idempotency-key": "k"});
    host.json(&admin, "POST", &path, edit).await.is(201);
}

#[tokio::test]
async fn a_resend_without_the_right_to_operate_cannot_take_an_operators_key() {
    let (host, admin, sender, id) = with_a_message().await;
    let keep = format!("/v1/queues/a/messages/{id}/resend");
    for (token, path, status) in [
        (&sender, &keep, 201),
        (&sender, &keep, 200),
        (&admin, &keep, 201),
        (&admin, &keep, 200),
    ] {
        let edit = json!({"to": "b", "idempotency-key": "k"});
        host.json(token, "POST", path, edit).await.is(status);
    }
}

#[tokio::test]
async fn a_used_key_does_not_remove_a_message_that_is_not_marked_as_resent() {
    let (host, admin, _, id) = with_a_message().await;
    let keep = format!("/v1/queues/a/messages/{id}/resend");
    let edit = || json!({"to": "b", "idempotency-key": "k"});
    host.json(&admin, "POST", &keep, edit()).await.is(201);
    let remove = format!("{keep}?remove=true");
    host.json(&admin, "POST", &remove, edit()).await.is(409);
    let page = host.call(&admin, "GET", "/v1/queues/a/messages").await;
    assert_eq!(page.json()["messages"][0]["id"], id);
}

#[tokio::test]
async fn a_conflict_between_resends_quotes_the_callers_key() {
    let (host, admin, _, id) = with_a_message().await;
    let path = format!("/v1/queues/a/messages/{id}/resend");
    let edit = |body: &str| json!({"to": "b", "body": body, "idempotency-key": "fix-1"});
    host.json(&admin, "POST", &path, edit("one")).await.is(201);
    let refused = host.json(&admin, "POST", &path, edit("two")).await;
    let problem = refused.is(409).json();
    let detail = problem["detail"].as_str().expect("a detail");
    assert!(detail.contains("key \"fix-1\""), "{detail}");
}
