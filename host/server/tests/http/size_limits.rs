//! Size limits on scheduled messages, on pages of queues and on unread responses.

use std::time::Duration;

use axum::body::Body;
use axum::http::{Request, StatusCode};
use oncue_server::ServerOptions;
use serde_json::json;
use tower::Service as _;

use crate::harness::Server;

#[tokio::test]
async fn a_schedule_is_refused_if_its_properties_exceed_the_limit_of_a_message() {
    let server = Server::start().await;
    server.queue("a").await;
    let schedule = |length: usize| {
        let properties = json!({"p": "x".repeat(length)});
        json!({"schedule": {"cron": "@yearly", "properties": properties}})
    };
    // This size exceeds the limit only with the properties that the scheduler adds.
    let refused = server.json("PATCH", "/v1/queues/a", schedule(65_530)).await;
    assert!(refused.json().to_string().contains("65536"));
    let accepted = server.json("PATCH", "/v1/queues/a", schedule(65_446)).await;
    accepted.is(200);
    server.post("/v1/schedules/a/run").await.is(200);
    let refused = server.json("PATCH", "/v1/queues/a", schedule(65_447)).await;
    assert!(refused.json()["code"].is_string());
}

#[tokio::test]
async fn a_page_of_queues_ends_at_the_byte_limit_with_a_cursor() {
    let server = Server::start().await;
    for number in 10..30 {
        let name = format!("big{number}");
        server.queue(&name).await;
        let patch = json!({"schedule": {"cron": "@yearly", "body": "x".repeat(64 << 10)}});
        let path = format!("/v1/queues/{name}");
        server.json("PATCH", &path, patch).await.is(200);
    }
    let first = server.get("/v1/queues?search=big").await.is(200).json();
    assert_eq!(first["queues"].as_array().map(Vec::len), Some(16));
    let next = first["next"].as_str().expect("a cursor");
    let path = format!("/v1/queues?search=big&cursor={next}");
    let rest = server.get(&path).await.is(200).json();
    assert_eq!(rest["queues"].as_array().map(Vec::len), Some(4));
    assert_eq!(rest["queues"][0]["name"], "big26");
    assert!(rest["next"].is_null());
}

#[tokio::test]
async fn a_get_waits_for_response_memory_only_within_its_lease() {
    let server = Server::with(ServerOptions {
        body_limit: 1 << 20,
        body_memory: 4 << 20,
        // Only the lease can end the wait.
        body_wait: Duration::from_secs(86_400),
        ..ServerOptions::default()
    })
    .await;
    server.queue("a").await;
    let mut unread = Vec::new();
    let refused = loop {
        assert!(unread.len() < 16, "the memory for responses has no limit");
        let id = server.put("a", &[], &"x".repeat(512 << 10)).await;
        let request = Request::post("/v1/queues/a/get?lease=100ms")
            .header("host", "localhost")
            .header("accept", "application/json")
            .body(Body::empty());
        let call = server.router.clone().call(request.expect("a request"));
        let response = call.await.expect("a response");
        if response.status() == StatusCode::SERVICE_UNAVAILABLE {
            break id;
        }
        assert_eq!(response.status(), StatusCode::OK);
        unread.push(response);
    };
    drop(unread);
    let path = format!("/v1/queues/a/get?id={refused}&wait=60s");
    let accept = [("accept", "application/json")];
    let again = server.call("POST", &path, &accept, Vec::<u8>::new()).await;
    assert_eq!(again.is(200).json()["backout-count"], 0);
}
