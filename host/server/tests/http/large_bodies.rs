//! Bodies that are made to cost the host far more than they cost their sender.

use std::time::Duration;

use axum::body::Body;
use axum::http::Request;
use oncue_access::identity::Role;
use oncue_server::ServerOptions;
use serde_json::{Value, json};
use tower::ServiceExt as _;

use crate::guarded::{Guarded, grants};
use crate::harness::Server;

#[tokio::test]
async fn a_body_full_of_faults_gets_a_short_answer() {
    let server = Server::start().await;
    server.queue("q").await;
    let junk: Value = (0..5_000).map(|n| (format!("junk{n}"), 0)).collect();
    let long = "n".repeat(1 << 20);
    let with = |values: Value| json!({"puts": [{"queue": "q", "properties": {&long: values}}]});
    for (method, path, body, said) in [
        ("POST", "/v1/units", junk.clone(), "correct these first"),
        ("PUT", "/v1/queues/q", junk.clone(), "correct these first"),
        (
            "POST",
            "/v1/queues/q/redrive",
            junk.clone(),
            "correct these first",
        ),
        (
            "POST",
            "/v1/definitions",
            junk.clone(),
            "correct these first",
        ),
        (
            "POST",
            "/v1/definitions",
            json!({"queue": junk}),
            "correct these first",
        ),
        (
            "POST",
            "/v1/definitions",
            json!({"queue": {&long: junk}}),
            "correct these first",
        ),
        ("POST", "/v1/units", with(json!([1, 2])), "use a string"),
        (
            "POST",
            "/v1/units",
            with(json!(vec![""; 200])),
            "exceed the size limit for one request",
        ),
    ] {
        let answered = server.json(method, path, body).await;
        assert!(answered.status.is_client_error(), "{path}");
        assert!(
            answered.body.len() < 64 << 10,
            "{path}: {} bytes",
            answered.body.len()
        );
        assert!(answered.json().to_string().contains(said), "{path}: {said}");
    }
}

#[tokio::test]
async fn a_large_unit_is_put_with_or_without_a_byte_order_mark() {
    let server = Server::start().await;
    server.queue("q").await;
    let unit = json!({"puts": [{"queue": "q", "body": "x".repeat(100_000)}]});
    for mark in ["", "\u{feff}"] {
        let headers = [("content-type", "application/json")];
        server
            .call("POST", "/v1/units", &headers, format!("{mark}{unit}"))
            .await
            .is(201);
    }
}

#[tokio::test]
async fn unread_answers_are_bounded_and_a_get_past_the_bound_keeps_no_lease() {
    let options = ServerOptions {
        body_memory: 150_000,
        body_wait: Duration::ZERO,
        ..ServerOptions::default()
    };
    let server = Server::with(options).await;
    server.queue("q").await;
    let (get, body) = ("/v1/queues/q/get?max=2&wait=30s", "x".repeat(100_000));
    server.put("q", &[], &body).await;
    let request = Request::post(get).body(Body::empty()).expect("a request");
    let unread = server.router.clone().oneshot(request).await;
    server.put("q", &[], &body).await;
    server.post(get).await.problem(503, "too-many-requests");
    drop(unread);
    assert_eq!(server.post(get).await.is(200).json()[0]["backout-count"], 0);
}

#[test]
fn a_large_answer_is_encoded_off_the_async_workers() {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_all().max_blocking_threads(1).build();
    runtime.expect("a runtime").block_on(async {
        let server = Server::start().await;
        server.queue("q").await;
        let (free, occupied) = tokio::sync::oneshot::channel::<()>();
        tokio::task::spawn_blocking(move || occupied.blocking_recv());
        server.put("q", &[], "small").await;
        server.post("/v1/queues/q/get?max=2").await.is(200);
        server.put("q", &[], &"x".repeat(40_000)).await;
        let mut large = Box::pin(server.post("/v1/queues/q/get?max=2"));
        tokio::select! {
            biased;
            _ = &mut large => panic!("it was encoded while the only other thread was occupied"),
            live = server.get("/livez") => live.is(200),
        };
        drop(free);
        large.await.is(200);
    });
}

#[tokio::test]
async fn a_consumer_that_cannot_browse_leases_only_bodies_that_fit_its_answer() {
    let worker = ("worker", Role::Application, grants(&["a"], &["a"], &[]));
    let (guarded, _, tokens) = Guarded::with(&[worker]).await;
    let bearer = format!("Bearer {}", tokens[0]);
    for length in [1, 1, 16 << 20, 1] {
        guarded
            .server
            .put("a", &[("authorization", &bearer)], &"x".repeat(length))
            .await;
    }
    let list = guarded
        .call(&tokens[0], "POST", "/v1/queues/a/get?max=9")
        .await;
    assert_eq!(list.json().as_array().map(Vec::len), Some(2));
    let next = guarded.call(&tokens[0], "POST", "/v1/queues/a/get").await;
    assert_eq!(next.body.len(), 16 << 20);
    assert_eq!(next.header("oncue-backout-count"), "0");
}

/// Puts messages whose properties are 60 kB each.
async fn put_with_large_properties(server: &Server, count: usize) {
    let put = json!({"queue": "q", "body": "x", "properties": {"p": "v".repeat(60_000)}});
    let unit = json!({"puts": vec![put; count]});
    server.json("POST", "/v1/units", unit).await.is(201);
}

#[tokio::test]
async fn pages_and_gets_end_at_a_byte_limit_and_miss_no_message() {
    let server = Server::start().await;
    server.queue("q").await;
    put_with_large_properties(&server, 150).await;
    for query in ["max=1000", "max=1000&preview=true"] {
        let (mut seen, mut cursor) = (0, String::new());
        loop {
            let page = server
                .get(&format!("/v1/queues/q/messages?{query}{cursor}"))
                .await;
            assert!(page.body.len() < 8 << 20, "{query}: {}", page.body.len());
            let page = page.is(200).json();
            seen += page["messages"].as_array().expect("messages").len();
            let Some(next) = page["next"].as_str() else {
                break;
            };
            cursor = format!("&cursor={next}");
        }
        assert_eq!(seen, 150, "{query}");
    }
    let mut lists = Vec::new();
    for _ in 0..3 {
        let list = server
            .post("/v1/queues/q/get?max=1000")
            .await
            .is(200)
            .json();
        lists.push(list.as_array().expect("a list").len());
    }
    assert_eq!(lists, [70, 70, 10]);
}

#[tokio::test]
async fn unread_pages_count_against_the_memory_for_responses() {
    let options = ServerOptions {
        body_memory: 1 << 20,
        ..ServerOptions::default()
    };
    let server = Server::with(options).await;
    server.queue("q").await;
    put_with_large_properties(&server, 10).await;
    let browse = "/v1/queues/q/messages";
    let request = Request::get(browse).body(Body::empty()).expect("a request");
    let unread = server.router.clone().oneshot(request).await;
    server.get(browse).await.problem(503, "too-many-requests");
    server.get(&format!("{browse}?max=1")).await.is(200);
    drop(unread);
    server.get(browse).await.is(200);
}
