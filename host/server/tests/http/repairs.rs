//! Retrying now, sending an edited copy, importing dead letters.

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
async fn copies_and_imports_need_the_right_to_put_wherever_they_may_arrive() {
    let (guarded, admin, made) =
        Guarded::with(&[("ops", Role::Operator, grants(&["a"], &[], &[]))]).await;
    let id = guarded
        .call(&admin, "POST", "/v1/queues/b/messages")
        .await
        .json()["id"]
        .take();
    let path = format!(
        "/v1/queues/b/messages/{}/resend",
        id.as_str().expect("an id")
    );
    guarded.call(&made[0], "POST", &path).await.is(403);
    guarded
        .json(&made[0], "POST", &path, json!({"to": "a"}))
        .await
        .is(201);
    for (holder, origin, status) in [("a", "b", 403), ("b", "a", 403), ("a", "a", 200)] {
        let record = json!({"reason": "rejected", "queue": origin});
        let body = json!({"messages": [{"id": id, "body": "x", "dead-letter": record}]});
        guarded
            .json(
                &made[0],
                "POST",
                &format!("/v1/queues/{holder}/import"),
                body,
            )
            .await
            .is(status);
    }
    let last = guarded.audited(&admin).await.pop().expect("an entry");
    assert_eq!(
        json!([last["action"], last["messages"]]),
        json!(["queue-import", 1])
    );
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

/// A host with one imported dead letter from `b`, its id, the token of a team that has every right
/// on `a`, and that of an operator of the dead-letter queue who may not browse.
async fn with_a_secret_dead_letter() -> (Guarded, Value, Vec<String>) {
    let team = Grants {
        operate: patterns(&["a"]),
        ..grants(&["a"], &["a"], &["a"])
    };
    let blind = Grants {
        operate: patterns(&["oncue.dead-letter", "*"]),
        ..grants(&["b", "oncue.dead-letter"], &[], &[])
    };
    let wide = Grants {
        operate: patterns(&["a"]),
        ..grants(&["a"], &[], &["*"])
    };
    let tokens = [
        ("team", Role::Application, team),
        ("blind", Role::Application, blind),
        ("wide", Role::Application, wide),
    ];
    let (host, admin, made) = Guarded::with(&tokens).await;
    let exported = letter(&json!("1".repeat(24)), "b", "secret");
    host.json(&admin, "POST", &format!("{DEAD}/import"), exported)
        .await
        .is(200);
    let page = host.call(&admin, "GET", &format!("{DEAD}/messages")).await;
    (host, page.json()["messages"][0]["id"].take(), made)
}

#[tokio::test]
async fn a_reader_who_copies_a_dead_letter_does_not_keep_it_from_redrives() {
    let reader = grants(&["a", "b"], &[], &["oncue.dead-letter"]);
    let (host, admin, made) = Guarded::with(&[("reader", Role::Application, reader)]).await;
    for (number, token, to, is_marked) in [
        ("1", &made[0], "a", false),
        ("2", &made[0], "b", false),
        ("3", &admin, "a", true),
    ] {
        let exported = letter(&json!(number.repeat(24)), "b", "payment");
        let (import, list) = (format!("{DEAD}/import"), format!("{DEAD}/messages"));
        host.json(&admin, "POST", &import, exported).await.is(200);
        let first = async || host.call(&admin, "GET", &list).await.json()["messages"][0].take();
        let id = first().await["id"].take();
        let resend = format!("{list}/{}/resend", id.as_str().expect("an id"));
        let copy = host.json(token, "POST", &resend, json!({"to": to})).await;
        copy.is(201);
        let mark = first().await["dead-letter"]["resent"].take();
        assert_eq!(mark == true, is_marked, "{number}");
        let discard = format!("{DEAD}/discard");
        host.call(&admin, "POST", &discard).await.is(200);
    }
}

#[tokio::test]
async fn an_import_names_an_exchange_only_with_the_right_to_publish_to_it() {
    let importer = Grants {
        operate: patterns(&["oncue.dead-letter"]),
        publish: patterns(&["shop"]),
        ..grants(&["b", "oncue.dead-letter"], &[], &[])
    };
    let (host, _, made) = Guarded::with(&[("importer", Role::Application, importer)]).await;
    let import = format!("{DEAD}/import");
    for (publication, status) in [("%04bank%01k", 403), ("%04shop%01k", 200)] {
        let mut exported = letter(&json!("1".repeat(24)), "b", "payment");
        exported["messages"][0]["amqp"] = json!(publication);
        let answer = host.json(&made[0], "POST", &import, exported).await;
        answer.is(status);
    }
}

#[tokio::test]
async fn an_application_edits_a_published_message_only_with_the_right_to_publish() {
    let support = |publish: &[&str]| Grants {
        put: patterns(&["b"]),
        browse: patterns(&["b"]),
        publish: patterns(publish),
        ..Grants::default()
    };
    let tokens = [
        ("support", Role::Application, support(&[])),
        ("shop", Role::Application, support(&["amq.fanout"])),
        ("ops", Role::Operator, grants(&["b"], &[], &[])),
    ];
    let (host, admin, made) = Guarded::with(&tokens).await;
    let binding = json!({"exchange": "amq.fanout", "queue": "b"});
    let bound = host.json(&admin, "POST", "/v1/bindings", binding).await;
    bound.is(200);
    let publish = "/v1/exchanges/amq.fanout/messages";
    host.call(&admin, "POST", publish).await.is(201);
    let page = host.call(&admin, "GET", "/v1/queues/b/messages").await;
    let id = page.json()["messages"][0]["id"].take();
    let id = id.as_str().expect("an id");
    let path = format!("/v1/queues/b/messages/{id}/resend");
    for (token, edit, status) in [
        (&made[0], json!({"body": "forged"}), 403),
        (&made[0], json!({"properties": {"amount": "9"}}), 403),
        (&made[0], json!({}), 201),
        (&made[1], json!({"body": "corrected"}), 201),
        (&made[2], json!({"body": "repaired"}), 201),
    ] {
        host.json(token, "POST", &path, edit).await.is(status);
    }
}

fn letter(id: &Value, origin: &str, body: &str) -> Value {
    let record = json!({"reason": "rejected", "queue": origin, "detail": "card 4711 is blocked"});
    json!({"messages": [{"id": id, "body": body, "dead-letter": record}]})
}

#[tokio::test]
async fn the_counts_of_an_import_confirm_no_guess_at_a_body_that_may_not_be_read() {
    let (host, id, made) = with_a_secret_dead_letter().await;
    let (exported_id, dead) = (json!("1".repeat(24)), format!("{DEAD}/import"));
    for (token, path, id, origin, counted) in [
        (&made[0], "/v1/queues/a/import", &id, "a", "imported"),
        (&made[1], dead.as_str(), &id, "b", "present"),
        (&made[1], dead.as_str(), &exported_id, "b", "imported"),
    ] {
        for guess in ["secret", "wrong!"] {
            let counts = host
                .json(token, "POST", path, letter(id, origin, guess))
                .await;
            let counts = counts.is(200).json();
            assert_eq!(counts[counted], 1, "{path}: {guess}");
            let unchecked = (counted == "imported").then_some(1);
            assert_eq!(counts["unchecked"].as_u64(), unchecked, "{path}: {guess}");
        }
    }
    let again = host
        .json(&made[1], "POST", &dead, letter(&exported_id, "b", "secret"))
        .await;
    assert_eq!(again.json()["repeated"], 1);
    let put = json!({"queue": "oncue.dead-letter", "body": "", "idempotency-key": "oncue-import:"});
    host.json(&made[1], "POST", "/v1/units", json!({"puts": [put]}))
        .await
        .problem(400, "invalid-message");
}

#[tokio::test]
async fn resends_count_against_the_limit_on_guesses_at_a_body() {
    let reader = grants(&["a", "b"], &[], &["a"]);
    let tokens = ["reader", "other"].map(|name| (name, Role::Application, reader.clone()));
    let (host, admin, made) = Guarded::with(&tokens).await;
    let puts = json!({"puts": [{"queue": "a", "body": "own"}]});
    host.json(&admin, "POST", "/v1/units", puts).await.is(201);
    let page = host.call(&admin, "GET", "/v1/queues/a/messages").await;
    let id = page.json()["messages"][0]["id"].take();
    let id = id.as_str().expect("an id");
    let resend = format!("/v1/queues/a/messages/{id}/resend");
    let secret = json!({"to": "b", "body": "pin 7", "idempotency-key": "k"});
    host.json(&made[1], "POST", &resend, secret).await.is(201);
    for (pin, status) in [(1, 409), (2, 409), (3, 409), (4, 403), (7, 403)] {
        let edit = json!({"to": "b", "body": format!("pin {pin}"), "idempotency-key": "k"});
        host.json(&made[0], "POST", &resend, edit).await.is(status);
    }
    // A retry of a refused message must not be reported as stored.
    let retry = json!({"to": "b", "body": "pin 1", "idempotency-key": "k"});
    let refused = host.json(&made[0], "POST", &resend, retry).await;
    let problem = refused.is(403).json().to_string();
    assert!(problem.contains("this put stored nothing"), "{problem}");
}

#[tokio::test]
async fn filtering_dead_letters_by_their_error_text_needs_the_right_to_browse() {
    let (host, _, made) = with_a_secret_dead_letter().await;
    for action in ["redrive", "discard"] {
        let path = format!("{DEAD}/{action}");
        host.json(&made[1], "POST", &path, json!({"detail": "4711"}))
            .await
            .problem(403, "not-permitted");
    }
    let form = "scope=all&detail=4711&confirm=discard";
    host.form(&made[1], "/queues/a", "/dead-letters/discard", form)
        .await
        .is(303);
    let rest = host
        .call(&made[1], "POST", &format!("{DEAD}/discard"))
        .await;
    assert_eq!(rest.is(200).json()["discarded"], 1);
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

#[tokio::test]
async fn a_filter_on_dead_letters_does_not_match_a_hidden_name() {
    let team = Grants {
        operate: patterns(&["a"]),
        ..grants(&[], &[], &["a"])
    };
    let tokens = [
        ("team", Role::Application, team),
        ("reader", Role::Application, grants(&[], &[], &["*"])),
    ];
    let (host, admin, made) = Guarded::with(&tokens).await;
    let source = json!({"backout-queue": "a"});
    host.json(&admin, "PUT", "/v1/queues/source", source)
        .await
        .is(201);
    let mut exported = letter(&json!("1".repeat(24)), "source", "body");
    exported["messages"][0]["dead-letter"]["detail"] =
        json!("queue \"audit\" of exchange \"payroll\" is full");
    host.json(&admin, "POST", "/v1/queues/a/import", exported)
        .await
        .is(200);
    let page = host.page(&made[1], "/dead-letters?queue=a").await;
    assert!(page.text.contains("(hidden)") && !page.text.contains("payroll"));
    for (action, counted, detail, wanted) in [
        ("redrive", "redriven", "audit", 0),
        ("discard", "discarded", "audit", 0),
        ("discard", "discarded", "payroll", 0),
        ("discard", "discarded", "(hidden) is full", 1),
    ] {
        let path = format!("/v1/queues/a/{action}");
        let done = host
            .json(&made[0], "POST", &path, json!({"detail": detail}))
            .await;
        assert_eq!(done.is(200).json()[counted], wanted, "{action} {detail}");
    }
}

#[tokio::test]
async fn browsing_all_ordinary_queues_confirms_no_guess_at_a_dead_letter() {
    let (host, id, made) = with_a_secret_dead_letter().await;
    let (path, guess) = ("/v1/queues/a/import", letter(&id, "a", "secret"));
    let counts = host.json(&made[2], "POST", path, guess).await;
    assert_eq!(counts.is(200).json()["imported"], 1);
}

#[tokio::test]
async fn copies_and_imports_need_the_right_to_put_where_their_routing_keys_lead() {
    let (guarded, admin, made) =
        Guarded::with(&[("ops", Role::Operator, grants(&["a", "retry"], &[], &[]))]).await;
    let set = json!({"declared": {"retry": {"x-dead-letter-exchange": ""}}});
    guarded
        .json(&admin, "POST", "/v1/definitions", set)
        .await
        .is(200);
    for (index, (key, imported, resent)) in
        [("b", 403, 403), ("a", 200, 201)].into_iter().enumerate()
    {
        let record = json!({"reason": "rejected", "queue": "a"});
        let (id, amqp) = (
            format!("00c0ffee000000000000004{index}"),
            format!("%00%01{key}%00%00"),
        );
        let body =
            json!({"messages": [{"id": id, "body": "x", "amqp": amqp, "dead-letter": record}]});
        for (token, status) in [(&made[0], imported), (&admin, 200)] {
            guarded
                .json(token, "POST", "/v1/queues/a/import", body.clone())
                .await
                .is(status);
        }
        let page = guarded
            .call(&admin, "GET", "/v1/queues/a/messages")
            .await
            .json();
        let id = page["messages"][index]["id"].as_str().expect("an id");
        let path = format!("/v1/queues/a/messages/{id}/resend");
        let edit = json!({"to": "retry", "body": "edited"});
        guarded.json(&made[0], "POST", &path, edit).await.is(resent);
    }
}
