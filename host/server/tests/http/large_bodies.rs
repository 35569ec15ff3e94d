//! Bodies that are made to cost the host far more than they cost their sender.

use serde_json::{Value, json};

use crate::harness::Server;

#[tokio::test]
async fn a_body_full_of_faults_gets_a_short_answer() {
    let server = Server::start().await;
    server.queue("q").await;
    let junk: Value = (0..5_000).map(|n| (format!("junk{n}"), 0)).collect();
    let long = "n".repeat(1 << 20);
    let with = |values: Value| json!({"puts": [{"queue": "q", "properties": {&long: values}}]});
    for (method, path, body, said) in [
        ("POST", "/v1/units", junk.clone(), "more faults"),
        ("PUT", "/v1/queues/q", junk.clone(), "more faults"),
        ("POST", "/v1/queues/q/redrive", junk.clone(), "more faults"),
        ("POST", "/v1/definitions", junk.clone(), "more faults"),
        (
            "POST",
            "/v1/definitions",
            json!({"queue": junk}),
            "more faults",
        ),
        (
            "POST",
            "/v1/definitions",
            json!({"queue": {&long: junk}}),
            "more faults",
        ),
        ("POST", "/v1/units", with(json!([1, 2])), "use a text"),
        (
            "POST",
            "/v1/units",
            with(json!(vec![""; 200])),
            "too many for one request",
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
