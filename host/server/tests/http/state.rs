//! Reading and editing a plugin's state.

use serde_json::{Value, json};

use crate::harness::Server;

const STATE: &str = "/v1/plugins/p/state";

async fn server() -> Server {
    let server = Server::start().await;
    server
        .json("PUT", "/v1/processes/p", json!({}))
        .await
        .is(201);
    server
}

#[tokio::test]
async fn keys_are_listed_by_prefix_across_pages_without_the_expired_ones() {
    let server = server().await;
    for (key, ttl) in [
        ("a", "1h"),
        ("b", "never"),
        ("b%2F1", "0s"),
        ("b%2F2", "1h"),
        ("c", "1h"),
    ] {
        let body = json!({"value": "x", "ttl": ttl});
        server
            .json("PUT", &format!("{STATE}/{key}"), body)
            .await
            .is(200);
    }
    let (mut keys, mut query) = (Vec::new(), String::new());
    loop {
        let page = server.get(&format!("{STATE}?prefix=b&max=1{query}")).await;
        let page = page.is(200).json();
        let entries = page["keys"].as_array().expect("keys").iter();
        keys.extend(entries.map(|it| json!([it["key"], it["size"], it["expires"].is_u64()])));
        let Some(next) = page["next"].as_str() else {
            break;
        };
        query = format!("&cursor={next}");
    }
    assert_eq!(
        Value::from(keys),
        json!([["b", 1, false], ["b/2", 1, true]])
    );
    server
        .get(&format!("{STATE}/b%2F1"))
        .await
        .problem(404, "unknown-state-key");
    server
        .get("/v1/plugins/q/state")
        .await
        .problem(404, "unknown-plugin");
}

#[tokio::test]
async fn a_process_that_runs_another_plugin_has_no_state_of_its_own() {
    let server = server().await;
    let definition = json!({"component": "p.wasm"});
    server
        .json("PUT", "/v1/processes/alias", definition)
        .await
        .is(201);
    server
        .json("PUT", "/v1/plugins/alias/state/k", json!({"value": "x"}))
        .await
        .problem(404, "unknown-plugin");
}

#[tokio::test]
async fn a_key_is_changed_only_by_a_valid_request_with_the_right_revision() {
    let (server, key) = (server().await, format!("{STATE}/k"));
    for body in [
        json!({}),
        json!({"value": "x", "value-base64": "eA=="}),
        json!({"value-base64": "?"}),
        json!({"value": "x", "ttl": "soon"}),
    ] {
        server
            .json("PUT", &key, body)
            .await
            .problem(400, "invalid-json");
    }
    let body = json!({"value-base64": "/wA=", "if-revision": 0});
    let long = format!("{STATE}/{}", "k".repeat(1_018));
    server
        .json("PUT", &long, body.clone())
        .await
        .problem(400, "invalid-parameter");
    server.json("PUT", &key, body.clone()).await.is(200);
    server
        .json("PUT", &key, body)
        .await
        .problem(409, "state-conflict");
    let entry = server.get(&key).await.is(200).json();
    assert_eq!(entry["value-base64"], "/wA=");
    let revision = entry["revision"].as_u64().expect("a revision");
    let delete = async |revision| {
        server
            .delete(&format!("{key}?if-revision={revision}"))
            .await
    };
    delete(revision + 1).await.problem(409, "state-conflict");
    delete(revision).await.is(204);
    delete(revision).await.problem(404, "unknown-state-key");
}
