//! Retrying now, sending an edited copy, importing dead letters.

mod rights;

use oncue_access::identity::{Grants, Role};
use serde_json::{Value, json};

use crate::console;
use crate::dead_letters::{DEAD, dead, started};
use crate::guarded::{Guarded, grants, patterns};
use crate::harness::Server;
use crate::lineage::lineage;
use crate::search::{column, put_many};

/// The first message of a queue, with its body.
async fn first(server: &Server, queue: &str) -> Value {
    let path = format!("/v1/queues/{queue}/messages/{}", server.ids(queue).await[0]);
    server
        .call("GET", &path, &[("accept", "application/json")], "")
        .await
        .json()
}

#[tokio::test]
async fn retry_ends_retry_delays_only_and_keeps_backout_counts() {
    let server = Server::start().await;
    server.queue("q").await;
    let id = dead(&server, "q", "down").await;
    server.put("q", &[("oncue-delay", "1h")], "later").await;
    put_many(&server, "q", "ready", 300).await;
    server
        .json("POST", "/v1/queues/q/retry", json!({"ids": [id]}))
        .await
        .is(400);
    assert_eq!(
        server.post("/v1/queues/q/retry").await.json(),
        json!({"retried": 1})
    );
    assert_eq!(first(&server, "q").await["backout-count"], 1);
    dead(&server, "q", "down").await;
    console::get(&server, "/queues/q")
        .await
        .has("Retry all now");
    console::act(&server, "/queues/q/retry", "")
        .await
        .has("1 message released");
    let failed = &lineage(&server, &id).await["messages"][0];
    assert_eq!(column(&failed["events"], "count"), json!([2]));
    assert_eq!(failed["state"], "ready");
}

#[tokio::test]
async fn an_edited_copy_goes_where_the_original_failed_and_the_original_stays() {
    let server = started().await;
    let headers = [("oncue-group", "g"), ("oncue-properties", "a=1&b=2&c=3")];
    let id = server.put("q", &headers, "wrong").await;
    let got = server.post("/v1/queues/q/get").await;
    server
        .post(&format!("/v1/leases/{}/nack", got.header("oncue-lease")))
        .await
        .is(204);
    let mut original = first(&server, "oncue.dead-letter").await;
    original["dead-letter"]["resent"] = json!(true);
    let path = format!("{DEAD}/messages/{id}/resend");
    let edit = json!({"body": "right", "properties": {"b": "9", "c": []}, "idempotency-key": "k"});
    for status in [201, 200] {
        server.json("POST", &path, edit.clone()).await.is(status);
    }
    server
        .json("POST", &path, json!({"bdy": ""}))
        .await
        .problem(400, "invalid-message");
    let copy = first(&server, "q").await;
    assert_eq!([&copy["body"], &copy["group"]], ["right", "g"]);
    assert_eq!(
        copy["properties"],
        json!({"a": "1", "b": "9", "oncue-resent-from": id})
    );
    assert_eq!(first(&server, "oncue.dead-letter").await, original);
    assert_eq!(
        column(&lineage(&server, &id).await["messages"], "id"),
        json!([id, copy["id"]])
    );
}

#[tokio::test]
async fn the_form_for_a_copy_keeps_line_ends_and_what_was_typed_and_sends_once() {
    let server = started().await;
    let path = format!(
        "/queues/q/messages/{}/resend",
        server.put("q", &[], "one\ntwo").await
    );
    console::get(&server, &path)
        .await
        .has("one\ntwo</textarea>");
    let refused = format!(
        "to=nowhere&body=typed&csrf={}",
        console::token(&server).await
    );
    console::post(&server, &path, &refused)
        .await
        .is(404)
        .has("typed</textarea>");
    for _click in 0..2 {
        console::act(&server, &path, "to=r&key=k&body=one%0D%0Athree")
            .await
            .has("The copy");
    }
    assert_eq!(server.ids("r").await.len(), 1);
    assert_eq!(first(&server, "r").await["body"], "one\nthree");
}

#[tokio::test]
async fn an_import_restores_the_record_and_doubles_nothing_even_after_a_redrive() {
    let server = started().await;
    let id = dead(&server, "q", "broken").await;
    let mut exported = first(&server, "oncue.dead-letter").await;
    let import = async |letter: &Value, label: &str| {
        let body = json!({"messages": [letter], "label": label});
        server
            .json("POST", &format!("{DEAD}/import"), body)
            .await
            .is(200)
            .json()
    };
    assert_eq!(import(&exported, "").await["present"], 1);
    server.post(&format!("{DEAD}/redrive")).await.is(200);
    assert_eq!(import(&exported, "").await["present"], 1);
    server.post("/v1/queues/q/clear").await.is(200);
    server.clock.advance(3_600_000);
    assert_eq!(import(&exported, "").await["imported"], 1);
    let back = first(&server, "oncue.dead-letter").await;
    for field in ["body", "put-time", "dead-letter"] {
        assert_eq!(back[field], exported[field], "{field}");
    }
    assert_eq!(back["properties"]["oncue-imported-from"], id);
    assert_eq!(
        server.post(&format!("{DEAD}/redrive")).await.json()["redriven"],
        1
    );
    server.post("/v1/queues/q/clear").await.is(200);
    server.clock.advance(3_600_000);
    assert_eq!(import(&exported, "").await["repeated"], 1);
    let direct = json!({"messages": [exported]});
    let counts = server.json("POST", "/v1/queues/q/import", direct).await;
    assert_eq!(counts.is(200).json()["repeated"], 1);
    assert_eq!(import(&exported, "again").await["imported"], 1);
    exported["expires"] = json!(1);
    assert_eq!(import(&exported, "late").await["expired"], 1);
}

#[tokio::test]
async fn a_form_that_has_sent_its_copy_says_that_it_sends_no_other() {
    let server = started().await;
    let id = server.put("q", &[], "x").await;
    let path = format!("/queues/q/messages/{id}/resend");
    console::act(&server, &path, "to=r&key=k")
        .await
        .has_not("No new copy was sent");
    console::act(&server, &path, "to=r&key=k&properties=a%3D2")
        .await
        .has("No new copy was sent");
    let form = format!("to=r&key=k&body=y&csrf={}", console::token(&server).await);
    console::post(&server, &path, &form)
        .await
        .is(409)
        .has("was already submitted");
}

#[tokio::test]
async fn the_console_warns_of_a_dead_letters_second_copy() {
    let server = started().await;
    let id = dead(&server, "q", "broken").await;
    let path = format!("/queues/oncue.dead-letter/messages/{id}/resend");
    let first = console::act(&server, &path, "to=r&key=first").await;
    first.has_not("may now be handled twice");
    let second = console::act(&server, &path, "to=r&key=second").await;
    second.has("may now be handled twice");
}

#[tokio::test]
async fn the_audit_log_says_where_a_copy_went() {
    let (guarded, admin) = Guarded::start().await;
    let id_of = |answer: Value| answer["id"].as_str().expect("an id").to_owned();
    let put = guarded.call(&admin, "POST", "/v1/queues/b/messages").await;
    let path = format!("/v1/queues/b/messages/{}/resend", id_of(put.json()));
    let copy = guarded
        .json(&admin, "POST", &path, json!({"to": "a"}))
        .await;
    let last = guarded.audited(&admin).await.pop().expect("an entry");
    assert_eq!(last["copy"], format!("a/{}", id_of(copy.json())));
}

#[tokio::test]
async fn the_texts_of_an_imported_record_are_bounded() {
    let server = started().await;
    let long = "ü".repeat(40_000);
    let record = json!({"reason": "rejected", "queue": "q", "detail": long, "log-tail": long});
    let letter = json!({"id": "00c0ffee0000000000000042", "body": "x", "dead-letter": record});
    let path = format!("{DEAD}/import");
    server
        .json("POST", &path, json!({"messages": [letter]}))
        .await
        .is(200);
    let kept = first(&server, "oncue.dead-letter").await;
    for (field, bytes) in [("detail", 8 << 10), ("log-tail", 64 << 10)] {
        assert_eq!(
            kept["dead-letter"][field].as_str().map(str::len),
            Some(bytes)
        );
    }
}

#[tokio::test]
async fn a_redrive_skips_a_resent_dead_letter_unless_asked() {
    let server = started().await;
    let (resent, other) = (dead(&server, "q", "a").await, dead(&server, "r", "b").await);
    let resend = format!("{DEAD}/messages/{resent}/resend");
    server.post(&resend).await.is(201);
    let redrive = async |filter: Value| {
        let answer = server
            .json("POST", &format!("{DEAD}/redrive"), filter)
            .await;
        let answer = answer.is(200).json();
        json!([answer["redriven"], answer["skipped-resent"]])
    };
    assert_eq!(redrive(json!({"ids": [resent]})).await, json!([0, 1]));
    assert_eq!(redrive(json!({"max": 1})).await, json!([1, 1]));
    assert_eq!(server.ids("r").await, [other]);
    assert_eq!(server.ids("q").await.len(), 1);

    let exported = first(&server, "oncue.dead-letter").await;
    server.post(&format!("{DEAD}/discard")).await.is(200);
    let import = json!({"messages": [exported]});
    let path = format!("{DEAD}/import");
    server.json("POST", &path, import).await.is(200);
    assert_eq!(redrive(json!({})).await, json!([0, 1]));
    let asked = json!({"include-resent": true});
    assert_eq!(redrive(asked).await, json!([1, null]));
}

#[tokio::test]
async fn resend_and_remove_does_both_or_neither() {
    let server = started().await;
    let id = dead(&server, "q", "a").await;
    let path = format!("{DEAD}/messages/{id}/resend?remove=true");
    let refused = server.json("POST", &path, json!({"to": "nowhere"})).await;
    refused.problem(404, "unknown-queue");
    let kept = first(&server, "oncue.dead-letter").await;
    assert_eq!(kept["state"], "ready");
    assert_eq!(kept["dead-letter"]["resent"], Value::Null);

    let got = server.post(&format!("{DEAD}/get")).await.is(200);
    server.post(&path).await.problem(409, "message-in-use");
    // When a retry delay ends, the scheduler briefly locks the message. This one never ends.
    let release = format!("/v1/leases/{}/nack?delay=1h", got.header("oncue-lease"));
    server.post(&release).await.is(204);

    server.post(&path).await.is(201);
    assert!(server.ids("oncue.dead-letter").await.is_empty());
    assert_eq!(server.ids("q").await.len(), 1);
}

#[tokio::test]
async fn a_resend_with_the_key_of_another_put_still_puts_its_copy() {
    let server = started().await;
    let mut id = server.put("q", &[("idempotency-key", "k")], "pay").await;
    // The second round reuses the key of the first round's resend.
    for _round in 0..2 {
        let path = format!("/v1/queues/q/messages/{id}/resend?remove=true");
        let edit = json!({"idempotency-key": "k"});
        server.json("POST", &path, edit).await.is(201);
        let mut left = server.ids("q").await;
        assert_eq!(left.len(), 1);
        assert_ne!(left[0], id);
        id = left.remove(0);
    }
}

#[tokio::test]
async fn the_form_for_a_copy_shows_direction_characters_and_keeps_them() {
    let server = started().await;
    let id = server.put("q", &[], "pay \u{202e}001").await;
    let path = format!("/queues/q/messages/{id}/resend");
    console::get(&server, &path)
        .await
        .has("pay ⟨U+202E⟩001</textarea>");
    console::act(&server, &path, "to=r&key=k&body=pay+⟨U%2B202E⟩002")
        .await
        .has("The copy");
    assert_eq!(first(&server, "r").await["body"], "pay \u{202e}002");
}

#[tokio::test]
async fn a_retrying_message_shows_its_own_last_error() {
    let server = Server::start().await;
    server.queue("q").await;
    let id = server.put("q", &[], "a").await;
    server.put("q", &[], "b").await;
    for reason in ["timeout", "declined"] {
        let got = server.post("/v1/queues/q/get").await.is(200);
        let lease = got.header("oncue-lease");
        let nack = format!("/v1/leases/{lease}/nack?reason={reason}&delay=1h");
        server.post(&nack).await.is(204);
    }
    let page = server.get("/v1/queues/q/messages").await.json();
    let errors = column(&page["messages"], "last-error");
    assert_eq!(column(&errors, "detail"), json!(["timeout", "declined"]));
    assert_eq!(first(&server, "q").await["last-error"], errors[0]);
    let shown = console::get(&server, &format!("/queues/q/messages/{id}")).await;
    shown.has("Last error").has("timeout");
}
