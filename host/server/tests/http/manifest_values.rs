//! The right `define` is not enough to undo an override of a value in a manifest.

use oncue_access::identity::{Grants, Role};
use oncue_core::definition::{QueuePatch, Style};
use oncue_core::names::{PluginName, QueueName};
use oncue_manager::contract::plugin::{PluginDefinitions, PluginState, PluginUpdate};
use oncue_manager::contract::task::ComponentVersion;
use serde_json::{Value, json};

use crate::guarded::{Guarded, patterns};

const WORK: &str = "/v1/queues/work";

/// Returns the grants to define the queue `work`, and to put on and browse the given queues.
fn definer(put: &[&str], browse: &[&str]) -> Grants {
    Grants {
        define: patterns(&["work"]),
        put: patterns(put),
        browse: patterns(browse),
        ..Grants::default()
    }
}

/// Starts a server with a plugin whose manifest gives the queue `work` the backout queue `b`.
/// Returns the server, an administrator's token and a token for each of `grants`.
async fn start(grants: [Grants; 3]) -> (Guarded, String, Vec<String>) {
    let named = ["first", "second", "third"].into_iter().zip(grants);
    let tokens = Vec::from_iter(named.map(|(name, it)| (name, Role::Application, it)));
    let (guarded, admin, made) = Guarded::with(&tokens).await;
    install(&guarded, json!({"backout-queue": "b"})).await;
    (guarded, admin, made)
}

/// Installs a plugin whose manifest gives these `attributes` to the queue `work`.
async fn install(guarded: &Guarded, attributes: Value) {
    let patch: QueuePatch = serde_json::from_value(attributes).expect("a definition");
    let definitions = PluginDefinitions {
        queues: vec![(QueueName::new("work").expect("a name"), patch)],
        ..PluginDefinitions::default()
    };
    install_manifest(guarded, definitions).await;
}

pub(crate) async fn install_manifest(guarded: &Guarded, definitions: PluginDefinitions) {
    let name = PluginName::new("p").expect("a name");
    let version = ComponentVersion {
        plugin: name.clone(),
        digest: "d".repeat(64),
        style: Style::Message,
    };
    let update = PluginUpdate {
        name,
        file: "p.wasm".to_owned(),
        state: PluginState::Ready(version),
        definitions: Some(definitions),
        previous: Vec::new(),
        facts: Vec::new(),
    };
    let plugins = guarded.server.handle.plugins();
    plugins.update(update).await.expect("applied");
}

#[tokio::test]
async fn a_definer_cannot_restore_a_backout_queue_that_it_may_not_set() {
    let grants = [
        definer(&["b"], &["b"]),
        definer(&[], &[]),
        definer(&["b"], &["b", "work"]),
    ];
    let (guarded, admin, made) = start(grants).await;
    let reset = || json!({"backout-queue": null});
    for other in ["a", ""] {
        let body = json!({"backout-queue": other});
        guarded.json(&admin, "PATCH", WORK, body).await.is(200);
        for token in &made[..2] {
            let set = json!({"queue": {"work": {}}});
            for answer in [
                guarded.json(token, "PATCH", WORK, reset()).await,
                guarded.json(token, "PUT", WORK, reset()).await,
                guarded.json(token, "POST", "/v1/definitions", set).await,
                guarded.call(token, "DELETE", WORK).await,
            ] {
                let problem = answer.problem(403, "not-permitted");
                let detail = problem["detail"].as_str().expect("a detail");
                assert!(!detail.contains("\"b\""), "{detail}");
            }
        }
        guarded.json(&made[2], "PATCH", WORK, reset()).await.is(200);
    }
    // The manifest's value is now in effect, so neither request restores anything.
    guarded.json(&made[0], "PATCH", WORK, reset()).await.is(200);
    guarded.call(&made[1], "DELETE", WORK).await.is(204);
}

#[tokio::test]
async fn deleting_a_queue_whose_process_is_overridden_needs_bind() {
    let (mut binder, mut owner) = (definer(&[], &[]), definer(&[], &[]));
    binder.bind = patterns(&["work"]);
    owner.define = patterns(&["a"]);
    let (guarded, admin, made) = start([definer(&[], &[]), binder, owner]).await;
    for path in [WORK, "/v1/queues/a"] {
        let body = json!({"process": "other"});
        guarded.json(&admin, "PATCH", path, body).await.is(200);
    }
    let answer = guarded.call(&made[0], "DELETE", WORK).await;
    answer.problem(403, "not-permitted");
    guarded.call(&made[1], "DELETE", WORK).await.is(204);
    // No manifest lists this queue, so defining it again would bind no process.
    let answer = guarded.call(&made[2], "DELETE", "/v1/queues/a").await;
    answer.is(204);
}

#[tokio::test]
async fn a_definer_cannot_restore_any_value_that_it_may_not_set() {
    for (name, value, other) in [
        ("schedule", json!("0 0 1 1 *"), json!("")),
        ("receives-alarms", json!("on"), json!("off")),
        ("target", json!({"name": "bank"}), json!({"name": ""})),
    ] {
        let tokens = [
            ("team", Role::Application, definer(&[], &[])),
            ("operator", Role::Operator, Grants::default()),
        ];
        let (guarded, admin, made) = Guarded::with(&tokens).await;
        install(&guarded, json!({name: value})).await;
        let (team, operator) = (&made[0], &made[1]);
        let (change, reset) = (|| json!({name: other}), || json!({name: null}));
        guarded.json(&admin, "PATCH", WORK, change()).await.is(200);
        let set = json!({"queue": {"work": {}}});
        for answer in [
            guarded.json(team, "PATCH", WORK, reset()).await,
            guarded.json(team, "POST", "/v1/definitions", set).await,
            guarded.call(team, "DELETE", WORK).await,
        ] {
            answer.problem(403, "not-permitted");
        }
        guarded.json(operator, "PATCH", WORK, reset()).await.is(200);
        guarded.json(&admin, "PATCH", WORK, change()).await.is(200);
        guarded.call(operator, "DELETE", WORK).await.is(204);
    }
}

#[tokio::test]
async fn a_definer_may_remove_overrides_that_restore_nothing_forbidden() {
    let tokens = [("team", Role::Application, definer(&[], &[]))];
    let (guarded, admin, made) = Guarded::with(&tokens).await;
    install(&guarded, json!({"receives-alarms": "on", "max-tasks": 2})).await;
    let change = || json!({"receives-alarms": "on", "max-tasks": 3});
    guarded.json(&admin, "PATCH", WORK, change()).await.is(200);
    let reset = json!({"receives-alarms": null, "max-tasks": null});
    guarded.json(&made[0], "PATCH", WORK, reset).await.is(200);
    guarded.json(&admin, "PATCH", WORK, change()).await.is(200);
    guarded.call(&made[0], "DELETE", WORK).await.is(204);
}

#[tokio::test]
async fn a_chain_of_backout_queues_continues_past_a_deleted_queue() {
    let grants = [&["b"][..], &["b", "a"], &[]].map(|browse| Grants {
        define: patterns(&["work", "a"]),
        ..definer(&[], browse)
    });
    let (guarded, _, made) = start(grants).await;
    guarded.call(&made[0], "DELETE", WORK).await.is(204);
    let (path, link) = ("/v1/queues/a", || json!({"backout-queue": "work"}));
    let answer = guarded.json(&made[0], "PATCH", path, link()).await;
    answer.problem(403, "not-permitted");
    // One of these tokens may already read `a`, and the other may not read `b`.
    for token in &made[1..] {
        guarded.json(token, "PATCH", path, link()).await.is(200);
    }
}
