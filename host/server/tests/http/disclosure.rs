//! Plants a marker in what only `observe` may read, and searches a narrow token's responses for it.

use oncue_access::identity::{Grants, Role};
use oncue_core::names::PluginName;
use oncue_manager::contract::plugin::{PluginState, PluginUpdate};
use serde_json::json;

use crate::guarded::{Guarded, grants, patterns};

const MARKER: &str = "k4711";

/// Puts the marker into a queue's name, a channel's secret and the cause of a quarantine.
async fn plant(host: &Guarded, admin: &str) {
    let channel = json!({"url": "https://berlin.example", "token-secret": MARKER});
    for (path, body) in [
        ("/v1/queues/k4711", json!({"trigger": "none"})),
        ("/v1/channels/berlin", channel),
        ("/v1/queues/far", json!({"home": "berlin"})),
    ] {
        host.json(admin, "PUT", path, body).await.is(201);
    }
    crate::tasks::plugin(&host.server).await;
    let update = PluginUpdate {
        name: PluginName::new("p").expect("a name"),
        file: "p.wasm".to_owned(),
        state: PluginState::Quarantined {
            reason: format!("\"process.config.pin\" is {MARKER}"),
            serving: None,
        },
        definitions: None,
        previous: Vec::new(),
        facts: Vec::new(),
    };
    let updated = host.server.handle.plugins().update(update).await;
    updated.expect("applied");
}

#[tokio::test]
async fn no_response_to_a_narrow_token_contains_a_planted_marker() {
    let tokens = [
        (
            "shop",
            Role::Application,
            grants(&["work", "far"], &[], &[]),
        ),
        (
            "all",
            Role::Application,
            Grants {
                operate: patterns(&["*"]),
                ..Grants::default()
            },
        ),
    ];
    let (host, admin, made) = Guarded::with(&tokens).await;
    plant(&host, &admin).await;
    let (shop, all) = (made[0].as_str(), made[1].as_str());
    // The last column says whether an administrator's response must contain the marker.
    for (token, method, path, status, is_planted) in [
        (shop, "POST", "/v1/queues/work/messages", 201, false),
        (shop, "GET", "/v1/queues", 200, true),
        (shop, "GET", "/v1/queues/work", 200, true),
        (shop, "GET", "/v1/queues/work/explain", 200, true),
        (shop, "GET", "/v1/tasks", 200, false),
        (shop, "GET", "/v1/schedules", 200, false),
        (shop, "GET", "/queues", 200, false),
        (shop, "GET", "/queues/work", 200, true),
        (shop, "GET", "/v1/queues/far/home", 200, false),
        (shop, "GET", "/v1/queues/far/explain", 200, false),
        (shop, "POST", "/v1/queues/far/messages", 503, false),
        (all, "POST", "/v1/channels/berlin/stop", 200, true),
        (all, "POST", "/v1/processes/p/pause", 200, true),
    ] {
        let narrow = host.call(token, method, path).await.is(status);
        let text = String::from_utf8_lossy(&narrow.body);
        assert!(!text.contains(MARKER), "{path}: {text}");
        // Without a link, the cause of the failure contains no marker.
        assert!(status != 503 || text.contains("observe"), "{path}: {text}");
        if is_planted {
            let whole = host.call(&admin, method, path).await.is(status);
            let text = String::from_utf8_lossy(&whole.body);
            assert!(text.contains(MARKER), "{path}: {text}");
        }
    }
}
