//! An export and an import keep the delay of a dead letter, but never its idempotency key.

use serde_json::{Value, json};

use crate::dead_letters::{DEAD, started};

fn export(pending: &Value) -> Value {
    let record = json!({"reason": "hop-limit", "queue": "q", "pending": pending});
    json!({"messages": [{"id": "1".repeat(24), "body": "a", "dead-letter": record}]})
}

#[tokio::test]
async fn an_import_keeps_the_delay_and_warns_once_about_the_key() {
    let server = started().await;
    let mut letters = export(&json!({"due": 5, "had-idempotency-key": true}));
    let path = format!("{DEAD}/import");
    for (index, label) in ["first", "second"].into_iter().enumerate() {
        letters["label"] = json!(label);
        server.json("POST", &path, letters.clone()).await.is(200);
        let page = server.get(&format!("{DEAD}/messages")).await.is(200).json();
        let record = &page["messages"][index]["dead-letter"];
        assert_eq!(record["pending"], json!({"due": 5}));
        let detail = record["detail"].as_str().expect("a detail");
        assert_eq!(detail.matches("key was removed").count(), 1, "{detail}");
        letters["messages"][0]["dead-letter"]["detail"] = json!(detail);
    }
}

#[tokio::test]
async fn an_import_refuses_a_delay_or_key_that_it_cannot_keep() {
    let server = started().await;
    let (direct, dead) = ("/v1/queues/q/import", format!("{DEAD}/import"));
    let keyed = json!({"had-idempotency-key": true});
    for pending in [json!({"due": 1_u64 << 50}), keyed] {
        let answer = server.json("POST", direct, export(&pending)).await;
        answer.problem(400, "invalid-parameter");
    }
    for pending in [
        json!({"idempotency-key": "k"}),
        json!({"put-digest": "0f".repeat(32)}),
    ] {
        server.json("POST", &dead, export(&pending)).await.is(400);
    }
    let overdue = export(&json!({"due": 0}));
    server.json("POST", direct, overdue).await.is(200);
}

#[tokio::test]
async fn a_discard_keeps_a_message_that_was_imported_to_the_queue_where_it_failed() {
    let server = started().await;
    let import = export(&json!({}));
    server
        .json("POST", "/v1/queues/q/import", import)
        .await
        .is(200);
    server.post("/v1/queues/q/discard").await.is(200);
    assert_eq!(server.ids("q").await.len(), 1);
}

#[tokio::test]
async fn a_dead_letter_that_a_channel_could_not_send_is_refused_with_a_safe_fix() {
    let server = started().await;
    let mut import = export(&json!({}));
    import["messages"][0]["properties"] = json!({"oncue-transmit-to": "orders@berlin"});
    let refused = server.json("POST", &format!("{DEAD}/import"), import).await;
    let text = refused.is(400).json().to_string();
    assert!(
        text.contains("put its body") && !text.contains("remove it"),
        "{text}"
    );
}

#[tokio::test]
async fn an_imported_request_is_correlated_by_its_old_id() {
    let server = started().await;
    let mut import = export(&json!({}));
    import["messages"][0]["reply-to"] = json!("r");
    server
        .json("POST", &format!("{DEAD}/import"), import)
        .await
        .is(200);
    let page = server.get(&format!("{DEAD}/messages")).await.json();
    assert_eq!(page["messages"][0]["correlation-id"], "1".repeat(24));
}
