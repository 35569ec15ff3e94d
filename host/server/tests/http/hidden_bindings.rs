//! Deleting a queue or an exchange removes no binding that the caller may not see.

use oncue_access::identity::{Grants, Role};
use serde_json::json;

use crate::guarded::{Guarded, patterns};

#[tokio::test]
async fn a_deletion_that_would_remove_a_hidden_binding_is_refused() {
    let grants = Grants {
        define: patterns(&["own*"]),
        define_exchange: patterns(&["own*"]),
        ..Grants::default()
    };
    let (guarded, admin, tokens) = Guarded::with(&[("app", Role::Application, grants)]).await;
    let fanout = json!({"type": "fanout"});
    let set = json!({
        "queue": {"own1": {}, "own2": {}, "payroll": {}},
        "exchange": {
            "payroll": fanout, "own1": fanout, "own2": fanout, "own3": fanout, "own4": fanout,
        },
        "binding": [
            {"exchange": "payroll", "queue": "own1"},
            {"exchange": "payroll", "to-exchange": "own1"},
            {"exchange": "own2", "queue": "payroll"},
            {"exchange": "own3", "to-exchange": "payroll"},
            {"exchange": "own4", "queue": "own2"},
            {"exchange": "own4", "queue": "own1"},
        ],
    });
    let applied = guarded.json(&admin, "POST", "/v1/definitions", set).await;
    applied.is(200);
    for path in ["/v1/queues/own2", "/v1/exchanges/own4?force=true"] {
        guarded.call(&tokens[0], "DELETE", path).await.is(204);
    }
    for path in [
        "/v1/queues/own1",
        "/v1/exchanges/own1?force=true",
        "/v1/exchanges/own2?force=true",
        "/v1/exchanges/own3?force=true",
    ] {
        let refused = guarded.call(&tokens[0], "DELETE", path).await;
        let text = refused.json().to_string();
        assert!(!text.contains("payroll"), "{text}");
        refused.problem(403, "not-permitted");
        guarded.call(&admin, "DELETE", path).await.is(204);
    }
}
