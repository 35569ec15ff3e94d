//! What a request says is obeyed or refused, never passed over.

use serde_json::json;

use crate::harness::Server;

const JSON: (&str, &str) = ("content-type", "application/json");
const PUT: &str = "/v1/queues/q/messages";
const GET: &str = "/v1/queues/q/get";

async fn started() -> Server {
    let server = Server::start().await;
    server.queue("q").await;
    server
}

#[tokio::test]
async fn a_unit_repeated_under_its_key_is_put_once() {
    let server = started().await;
    let send = async |header, body: &str| {
        let unit = json!({"puts": vec![json!({"queue": "q", "body": body}); 2]});
        server
            .call("POST", "/v1/units", &[JSON, header], unit.to_string())
            .await
    };
    let key = ("idempotency-key", "first");
    let first = send(key, "a").await.is(201).json();
    let again = send(key, "a").await.is(201).json();
    assert_eq!(again["puts"][1]["id"], first["puts"][1]["id"]);
    send(key, "b").await.problem(409, "duplicate-key");
    send(("idempotency-key", ""), "a").await.is(400);
    send(("oncue-delay", "1h"), "a").await.is(400);
    assert_eq!(server.ids("q").await.len(), 2);
    send(("idempotency-key", "second"), "a").await.is(201);
    send(("oncue-request-id", "mine"), "a").await.is(201);
    assert_eq!(server.ids("q").await.len(), 6);
}

#[tokio::test]
async fn a_get_or_clear_refuses_parameters_outside_the_query() {
    let server = started().await;
    let clear = "/v1/queues/q/clear";
    for nothing in ["", "{ }\n", "null"] {
        server.call("POST", GET, &[], nothing).await.is(204);
        server.call("POST", clear, &[], nothing).await.is(200);
    }
    server.put("q", &[], "a").await;
    for path in [GET, clear] {
        server.call("POST", path, &[], "max=1").await.is(400);
        server.json("POST", path, json!({"max": 1})).await.is(400);
    }
    server
        .call("POST", GET, &[("oncue-correlation-id", "mine")], "")
        .await
        .is(400);
    // A client may send the headers of its puts with every request.
    server
        .call("POST", GET, &[("oncue-priority", "4")], "")
        .await
        .is(200);
}

#[tokio::test]
async fn a_lease_is_kept_if_its_settlement_has_misplaced_parameters() {
    let server = started().await;
    server.put("q", &[], "a").await;
    let got = server.post(GET).await.is(200);
    let token = got.header("oncue-lease");
    let puts = r#"{"puts": [{"queue": "q"}]}"#;
    for (verb, header, body) in [
        ("ack", JSON, puts),
        ("ack", JSON, r#"[{"queue": "q"}]"#),
        ("nack", ("oncue-delay", "1h"), ""),
        ("return", ("oncue-delay", "1h"), ""),
        ("reject", ("oncue-reason", "bad"), ""),
        ("extend", ("oncue-lease", "1h"), ""),
    ] {
        let path = format!("/v1/leases/{token}/{verb}");
        let refused = server.call("POST", &path, &[header], body).await;
        refused.problem(400, "invalid-parameter");
    }
    let headers = [JSON, ("oncue-lease", token), ("oncue-priority", "4")];
    // A client of an earlier release may send back what it has received.
    let echo = json!({"lease": token, "id": "1", "note": "n".repeat(20_000)}).to_string();
    for (verb, body, status) in [("extend", "{}".to_owned(), 200), ("ack", echo, 204)] {
        let path = format!("/v1/leases/{token}/{verb}");
        server.call("POST", &path, &headers, body).await.is(status);
    }
}

#[tokio::test]
async fn an_echoed_message_or_a_redundant_parameter_is_accepted() {
    let server = started().await;
    for body in [r#"{"to": "bob"}"#, r#"[{"id": "1", "queue": "q"}]"#] {
        server.put("q", &[], "a").await;
        let got = server.post(GET).await.is(200);
        let path = format!("/v1/leases/{}/ack", got.header("oncue-lease"));
        for misplaced in [r#"{"requeue": true}"#, r#"{"put": [{"queue": "q"}]}"#] {
            let refused = server.call("POST", &path, &[JSON], misplaced).await;
            refused.problem(400, "invalid-parameter");
        }
        server.call("POST", &path, &[JSON], body).await.is(204);
    }
    for (query, force) in [("", false), ("?force=true", true)] {
        server.json("PUT", "/v1/queues/r", json!({})).await.is(201);
        let path = format!("/v1/queues/r{query}");
        let deleted = server.json("DELETE", &path, json!({"force": force})).await;
        deleted.is(204);
    }
}

#[tokio::test]
async fn a_bulk_change_refuses_unknown_fields_and_unquoted_json() {
    let server = started().await;
    for verb in ["get", "clear", "retry"] {
        for body in ["{id:1}", r#"{"message-id": "1"}"#] {
            let path = format!("/v1/queues/q/{verb}");
            let refused = server.call("POST", &path, &[JSON], body).await;
            refused.problem(400, "invalid-parameter");
        }
    }
}

#[tokio::test]
async fn a_clear_refuses_a_form_or_a_list_instead_of_removing_every_message() {
    let server = started().await;
    server.put("q", &[], "a").await;
    let clear = "/v1/queues/q/clear";
    let multipart = "--b\r\nContent-Disposition: form-data; name=\"id\"\r\n\r\n1\r\n--b--";
    for body in ["message-id=1", r#"["1"]"#, multipart] {
        let refused = server.call("POST", clear, &[], body).await;
        refused.problem(400, "invalid-parameter");
    }
    assert_eq!(server.ids("q").await.len(), 1);
    server.call("POST", clear, &[], "[ ]").await.is(200);
}

#[tokio::test]
async fn no_change_ignores_a_body_or_a_query_parameter_sent_as_a_header() {
    let server = started().await;
    let document = server.get("/openapi.json").await.is(200).json();
    let mut refusals = 0;
    for (template, item) in document["paths"].as_object().expect("paths") {
        // Only hosts and workers call these, and their bodies are binary.
        if ["/v1/transfers", "/v1/workers/exchange"].contains(&template.as_str()) {
            continue;
        }
        let path = template.replace(['{', '}'], "");
        for method in ["POST", "PUT", "PATCH", "DELETE"] {
            let Some(operation) = item.get(method.to_lowercase()) else {
                continue;
            };
            let mut answers = Vec::new();
            if operation["requestBody"].is_null() {
                answers.push(server.json(method, &path, json!({"force": true})).await);
            }
            let parameters = operation["parameters"].as_array().into_iter().flatten();
            for parameter in parameters.filter(|it| it["in"] == "query") {
                let name = format!("oncue-{}", parameter["name"].as_str().expect("a name"));
                let headers = [(name.as_str(), "1")];
                answers.push(server.call(method, &path, &headers, "").await);
            }
            for answer in answers {
                let problem = answer.problem(400, "invalid-parameter").to_string();
                assert!(problem.contains("this request"), "{path}: {problem}");
                refusals += 1;
            }
        }
    }
    assert!(refusals > 40, "{refusals}");
}

#[tokio::test]
async fn a_field_in_the_query_of_a_put_is_refused_with_the_name_of_its_header() {
    let server = started().await;
    let refused = server.post(&format!("{PUT}?delay=5s")).await;
    let problem = refused.problem(400, "invalid-parameter").to_string();
    assert!(problem.contains("oncue-delay"), "{problem}");
}

#[tokio::test]
async fn a_queue_that_remembers_no_idempotency_keys_has_a_warning() {
    let server = started().await;
    for (window, is_warned) in [("0s", true), ("1m", false)] {
        let patch = json!({"idempotency-window": window});
        let view = server.json("PATCH", "/v1/queues/q", patch).await;
        let warnings = view.is(200).json()["warnings"].to_string();
        assert_eq!(warnings.contains("idempotency-window"), is_warned);
    }
}

#[tokio::test]
async fn a_consumer_learns_how_a_body_is_compressed() {
    let server = started().await;
    server
        .call("POST", PUT, &[("transfer-encoding", "gzip, chunked")], "a")
        .await
        .is(415);
    let headers = [("content-encoding", "br"), ("transfer-encoding", "chunked")];
    server.put("q", &headers, "a").await;
    let got = server.post(GET).await.is(200);
    assert_eq!(got.header("oncue-property-content-encoding"), "br");
}

#[tokio::test]
async fn events_with_long_numbers_as_ids_stay_apart() {
    let server = started().await;
    for id in [u128::MAX - 1, u128::MAX] {
        let event = format!(r#"{{"specversion":"1.0","source":"s","type":"t","id": {id} }}"#);
        server
            .put(
                "q",
                &[("content-type", "application/cloudevents+json")],
                &event,
            )
            .await;
        assert_eq!(server.post(GET).await.header("ce-id"), id.to_string());
    }
}

#[tokio::test]
async fn a_message_that_would_expire_during_its_delay_is_refused() {
    let server = started().await;
    server
        .json("PATCH", "/v1/queues/q", json!({"default-expiry": "1d"}))
        .await
        .is(200);
    let delay = ("oncue-delay", "2d");
    let refused = server.call("POST", PUT, &[delay], "a").await;
    let problem = refused.problem(400, "invalid-message").to_string();
    assert!(problem.contains("default-expiry"), "{problem}");
    for (expiry, status) in [("2d", 400), ("3d", 201), ("never", 201)] {
        server
            .call("POST", PUT, &[delay, ("oncue-expiry", expiry)], "a")
            .await
            .is(status);
    }
}

#[tokio::test]
async fn a_get_by_id_and_correlation_id_needs_both_to_match() {
    let server = started().await;
    let id = server
        .put("q", &[("oncue-correlation-id", "mine")], "a")
        .await;
    for (correlation, status) in [("other", 204), ("mine", 200)] {
        server
            .post(&format!("{GET}?id={id}&correlation-id={correlation}"))
            .await
            .is(status);
    }
}
