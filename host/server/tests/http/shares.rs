//! One client takes all that it can get, and the others are still served.

use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use axum::body::Body;
use axum::http::Request;
use bytes::Bytes;
use oncue_access::identity::{Grants, Role};
use oncue_server::{Api, ServerOptions};
use serde_json::json;
use tower::Service;

use crate::guarded::{Guarded, grants};

const PUT: &str = "/v1/queues/a/messages";

/// The longest body, in bytes; the memory holds eight.
const LIMIT: usize = 16 << 10;

/// The beginning of a body whose end never comes.
struct Stalled(Option<Bytes>);

impl futures_core::Stream for Stalled {
    type Item = Result<Bytes, Infallible>;

    fn poll_next(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0
            .take()
            .map_or(Poll::Pending, |part| Poll::Ready(Some(Ok(part))))
    }
}

/// A small host, the token of an administrator, and that of a greedy application.
async fn small_host() -> (Guarded, String, String) {
    let bounds = ServerOptions {
        body_limit: LIMIT,
        body_memory: 8 * LIMIT,
        body_wait: Duration::ZERO,
        max_changes: 32,
        max_waiting: 8,
        ..ServerOptions::default()
    };
    let greedy = (
        "greedy",
        Role::Application,
        grants(&["a"], &["a", "b"], &[]),
    );
    let (guarded, admin, mut made) = Guarded::bounded(&[greedy], bounds).await;
    (guarded, admin, made.remove(0))
}

/// Begins `count` requests that send a part of what they declare; returns the unanswered ones.
fn begin(
    guarded: &Guarded,
    token: &str,
    path: &str,
    count: usize,
    (sent, declared): (usize, usize),
) -> Vec<<Api as Service<Request<Body>>>::Future> {
    let begin_one = |_| {
        let request = Request::post(path)
            .header("authorization", format!("Bearer {token}"))
            .header("content-length", declared)
            .body(Body::from_stream(Stalled(Some(vec![b'x'; sent].into()))));
        let mut answer = guarded
            .server
            .router
            .clone()
            .call(request.expect("a request"));
        let polled = answer
            .as_mut()
            .poll(&mut Context::from_waker(Waker::noop()));
        polled.is_pending().then_some(answer)
    };
    (0..count).filter_map(begin_one).collect()
}

async fn put_largest(guarded: &Guarded, token: &str) -> crate::harness::Answered {
    guarded
        .json(token, "POST", PUT, json!("x".repeat(LIMIT - 2)))
        .await
}

#[tokio::test]
async fn a_declared_length_reserves_no_memory() {
    let (guarded, _, greedy) = small_host().await;
    let open = begin(&guarded, &greedy, PUT, 16, (10, LIMIT));
    assert_eq!(open.len(), 16);
    put_largest(&guarded, &greedy).await.is(201);
}

#[tokio::test]
async fn unfinished_logins_are_small_and_take_no_place_of_a_put() {
    let (guarded, admin, _) = small_host().await;
    let long = guarded
        .server
        .call("POST", "/login", &[], vec![b'x'; 5 << 10])
        .await;
    long.problem(413, "body-too-large");
    let open = begin(&guarded, "", "/login", 64, (4_000, 4_001));
    assert_eq!(open.len(), 64);
    put_largest(&guarded, &admin).await.is(201);
}

#[tokio::test]
async fn unfinished_puts_of_one_token_leave_memory_and_places_for_others() {
    let (guarded, admin, greedy) = small_host().await;
    for (count, sent) in [(16, LIMIT - 1), (64, 1)] {
        let open = begin(&guarded, &greedy, PUT, count, (sent, LIMIT));
        let refused = put_largest(&guarded, &greedy)
            .await
            .problem(503, "too-many-requests");
        assert!(
            refused
                .to_string()
                .contains("has reached the per-token limit"),
            "{refused}"
        );
        put_largest(&guarded, &admin).await.is(201);
        drop(open);
        put_largest(&guarded, &greedy).await.is(201);
    }
}

#[tokio::test]
async fn waiting_gets_of_one_token_hold_up_no_other_get() {
    let (guarded, admin, greedy) = small_host().await;
    let open = begin(&guarded, &greedy, "/v1/queues/b/get?wait=60s", 16, (0, 0));
    assert_eq!(open.len(), 6);
    let waits = "/v1/queues/a/get?wait=1ms";
    guarded.call(&admin, "POST", waits).await.is(204);
    guarded
        .call(&greedy, "POST", waits)
        .await
        .problem(503, "too-many-requests");
    // Its own gets pass too when they need not wait.
    guarded
        .call(&greedy, "POST", "/v1/queues/a/get")
        .await
        .is(204);
    guarded.call(&admin, "POST", PUT).await.is(201);
    guarded.call(&greedy, "POST", waits).await.is(200);
}

#[tokio::test]
async fn a_token_that_defines_all_the_queues_it_can_leaves_room_for_others() {
    let team = |name, queues| {
        let define = crate::guarded::patterns(&[queues]);
        (
            name,
            Role::Application,
            Grants {
                define,
                ..Grants::default()
            },
        )
    };
    let bounds = ServerOptions {
        shared_queues: 20,
        ..ServerOptions::default()
    };
    let (guarded, admin, made) =
        Guarded::bounded(&[team("x", "x.*"), team("y", "y.*")], bounds).await;
    let mut defined = 0;
    while guarded
        .call(&made[0], "PUT", &format!("/v1/queues/x.{defined}"))
        .await
        .status
        == 201
    {
        defined += 1;
        assert!(defined <= 15, "three quarters at most");
    }
    assert!(defined >= 10, "{defined}");
    let refused = guarded.call(&made[0], "PUT", "/v1/queues/x.more").await;
    refused.problem(403, "too-many-definitions");
    let set = json!({"queue": {"x.more": {}}});
    let refused = guarded.json(&made[0], "POST", "/v1/definitions", set).await;
    refused.problem(403, "too-many-definitions");
    guarded
        .call(&made[0], "PUT", "/v1/queues/x.0")
        .await
        .is(200);
    guarded
        .call(&made[1], "PUT", "/v1/queues/y.0")
        .await
        .is(201);
    guarded
        .call(&admin, "PUT", "/v1/queues/x.more")
        .await
        .is(201);
}
