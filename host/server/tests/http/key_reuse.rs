//! The limit on guesses at a body lasts exactly as long as the idempotency key.

use oncue_access::identity::Role;
use serde_json::json;

use crate::guarded::{Guarded, grants};

async fn put(host: &Guarded, token: &str, pin: u32, status: u16) {
    let put = json!({"queue": "a", "body": format!("pin {pin}"), "idempotency-key": "k"});
    let unit = json!({"puts": [put]});
    host.json(token, "POST", "/v1/units", unit).await.is(status);
}

async fn set_window(host: &Guarded, admin: &str, window: &str) {
    let change = json!({"idempotency-window": window});
    host.json(admin, "PATCH", "/v1/queues/a", change)
        .await
        .is(200);
}

#[tokio::test]
async fn a_lowered_window_does_not_reset_the_count_of_guesses() {
    let sender = ("sender", Role::Application, grants(&["a"], &[], &[]));
    let (host, admin, made) = Guarded::with(&[sender]).await;
    set_window(&host, &admin, "1d").await;
    put(&host, &admin, 7, 201).await;
    set_window(&host, &admin, "1m").await;
    for pin in 1..=3 {
        put(&host, &made[0], pin, 409).await;
    }
    host.server.clock.advance(3_600_000);
    put(&host, &made[0], 7, 403).await;
}

#[tokio::test]
async fn the_count_of_guesses_ends_with_the_key() {
    let sender = ("sender", Role::Application, grants(&["a"], &[], &[]));
    let (host, admin, made) = Guarded::with(&[sender]).await;
    set_window(&host, &admin, "1m").await;
    put(&host, &admin, 7, 201).await;
    for pin in 1..=3 {
        put(&host, &made[0], pin, 409).await;
    }
    host.server.clock.advance(61_000);
    put(&host, &made[0], 8, 201).await;
    put(&host, &made[0], 9, 409).await;
}

#[tokio::test]
async fn a_grant_to_read_a_remote_name_does_not_lift_the_limit_on_guesses() {
    let rights = grants(&["*@berlin"], &["*@berlin"], &["*@berlin"]);
    let (host, admin, made) = Guarded::with(&[("sender", Role::Application, rights)]).await;
    let channel = json!({"url": "https://berlin.example", "token-secret": "key"});
    let path = "/v1/channels/berlin";
    host.json(&admin, "PUT", path, channel).await.is(201);
    let put = async |token, pin: u32| {
        let put = json!({"queue": "a@berlin", "body": format!("{pin}"), "idempotency-key": "k"});
        host.json(token, "POST", "/v1/units", json!({"puts": [put]}))
            .await
    };
    put(&admin, 7).await.is(201);
    for pin in 1..=3 {
        put(&made[0], pin).await.is(409);
    }
    put(&made[0], 7).await.is(403);
}
