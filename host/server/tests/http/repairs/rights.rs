//! Tests of the rights that resends, imports and filters on dead letters need.

use super::*;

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
