//! An export and an import keep the delay and idempotency key of a dead letter.

use serde_json::{Value, json};

use crate::dead_letters::{DEAD, started};

fn export(pending: &Value) -> Value {
    let record = json!({"reason": "hop-limit", "queue": "q", "pending": pending});
    json!({"messages": [{"id": "1".repeat(24), "body": "a", "dead-letter": record}]})
}

#[tokio::test]
async fn an_imported_delay_and_key_are_exported_again() {
    let server = started().await;
    let pending = json!({"due": 5, "idempotency-key": "k", "put-digest": "0f".repeat(32)});
    let path = format!("{DEAD}/import");
    server.json("POST", &path, export(&pending)).await.is(200);
    let page = server.get(&format!("{DEAD}/messages")).await.is(200).json();
    assert_eq!(page["messages"][0]["dead-letter"]["pending"], pending);
}

#[tokio::test]
async fn an_import_refuses_a_delay_or_key_that_it_cannot_keep() {
    let server = started().await;
    let (direct, dead) = ("/v1/queues/q/import", format!("{DEAD}/import"));
    for pending in [json!({"due": 1_u64 << 50}), json!({"idempotency-key": "k"})] {
        let answer = server.json("POST", direct, export(&pending)).await;
        answer.problem(400, "invalid-parameter");
    }
    for pending in [
        json!({"idempotency-key": "oncue.schedule/1"}),
        json!({"idempotency-key": "k", "put-digest": "0f"}),
    ] {
        server.json("POST", &dead, export(&pending)).await.is(400);
    }
    let overdue = export(&json!({"due": 0}));
    server.json("POST", direct, overdue).await.is(200);
}
