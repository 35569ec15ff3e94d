//! Returning and rejecting leased messages, and settling many leases together with puts.

use serde_json::json;

use crate::harness::Server;

/// Puts a message to `queue` and leases it. Returns its id and its lease.
async fn leased(server: &Server, queue: &str) -> (String, String) {
    let id = server.put(queue, &[], "order").await;
    let path = format!("/v1/queues/{queue}/get?id={id}");
    let got = server.post(&path).await.is(200);
    (id, got.header("oncue-lease").to_owned())
}

#[tokio::test]
async fn a_returned_message_keeps_its_place_and_a_rejected_one_is_a_dead_letter() {
    let server = Server::start().await;
    server.queue("q").await;
    let (id, mut lease) = leased(&server, "q").await;
    let later = server.put("q", &[], "later").await;
    // More returns than the default backout threshold allows failures.
    for _ in 0..10 {
        let path = format!("/v1/leases/{lease}/return");
        server.post(&path).await.is(204);
        server.post(&path).await.problem(404, "unknown-lease");
        let got = server.post("/v1/queues/q/get").await.is(200);
        assert_eq!(got.header("oncue-id"), id);
        lease = got.header("oncue-lease").to_owned();
    }
    let path = format!("/v1/leases/{lease}/return");
    let delayed = server.json("POST", &path, json!({ "delay": "1h" })).await;
    delayed.problem(400, "invalid-parameter");
    let path = format!("/v1/leases/{lease}/reject?reason=no-amount");
    server.post(&path).await.is(204);
    assert_eq!(server.ids("q").await, [later]);
    let dead = server.get("/v1/queues/oncue.dead-letter/messages").await;
    let record = &dead.json()["messages"][0]["dead-letter"];
    assert_eq!(record["reason"], "rejected");
    assert_eq!(record["detail"], "no-amount");
    assert_eq!(record["attempts"], 1);
}

#[tokio::test]
async fn a_settlement_with_puts_is_all_or_nothing() {
    let server = Server::start().await;
    for queue in ["a", "b", "out"] {
        server.queue(queue).await;
    }
    let (_, acked) = leased(&server, "a").await;
    let (returned_id, returned) = leased(&server, "b").await;
    let (rejected_id, rejected) = leased(&server, "b").await;
    let settle = async |ack: &[&str], queue: &str| {
        let puts = [json!({ "queue": "out" }), json!({ "queue": queue })];
        let body = json!({ "ack": ack, "return": [returned], "reject": [rejected], "puts": puts });
        server.json("POST", "/v1/leases/settle", body).await
    };
    let ended = "0".repeat(32);
    let refused = settle(&[&acked, &ended], "out").await;
    refused.problem(404, "unknown-lease");
    let refused = settle(&[&acked], "missing").await;
    refused.problem(404, "unknown-queue");
    let refused = settle(&[&acked, &acked], "out").await;
    refused.problem(400, "invalid-parameter");
    assert_eq!(server.ids("out").await.len(), 0);
    assert_eq!(server.ids("b").await.len(), 2);

    let answer = settle(&[&acked], "out").await.is(200).json();
    let repeated = settle(&[&acked], "out").await;
    repeated.problem(404, "unknown-lease");
    let put = [0, 1].map(|place| answer["puts"][place]["id"].as_str().expect("an id"));
    assert_eq!(server.ids("out").await, put);
    assert_eq!(server.ids("a").await.len(), 0);
    assert_eq!(server.ids("b").await, [returned_id]);
    assert_eq!(server.ids("oncue.dead-letter").await, [rejected_id]);
}

#[tokio::test]
async fn the_idempotency_key_of_a_settlement_applies_to_its_puts() {
    let server = Server::start().await;
    for queue in ["in", "out"] {
        server.queue(queue).await;
    }
    let headers = [
        ("content-type", "application/json"),
        ("idempotency-key", "order-17"),
    ];
    for _ in 0..2 {
        let (_, lease) = leased(&server, "in").await;
        let body = json!({ "ack": [lease], "puts": [{ "queue": "out" }] }).to_string();
        let answer = server.call("POST", "/v1/leases/settle", &headers, body);
        answer.await.is(200);
    }
    assert_eq!(server.ids("in").await.len(), 0);
    assert_eq!(server.ids("out").await.len(), 1);
}

#[tokio::test]
async fn a_malformed_settlement_is_refused() {
    let server = Server::start().await;
    let too_many = vec!["0".repeat(32); 1001];
    for body in [
        json!({}),
        json!({ "puts": [{ "queue": "q" }] }),
        json!({ "ack": "one" }),
        json!({ "ack": ["not a lease"] }),
        json!({ "ack": too_many }),
    ] {
        let answer = server.json("POST", "/v1/leases/settle", body).await;
        answer.problem(400, "invalid-json");
    }
}

#[tokio::test]
async fn a_rejection_makes_a_dead_letter_on_a_declared_queue_that_has_no_exchange_for_it() {
    let server = Server::start().await;
    let set = json!({ "declared": { "q": { "x-queue-type": "classic" } } });
    server.json("POST", "/v1/definitions", set).await.is(200);
    let (id, lease) = leased(&server, "q").await;
    let path = format!("/v1/leases/{lease}/reject");
    server.post(&path).await.is(204);
    assert_eq!(server.ids("oncue.dead-letter").await, [id]);
}
