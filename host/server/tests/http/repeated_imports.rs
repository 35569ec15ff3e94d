//! An import warns if a caller without the browse right has already imported the same dead letter.

use oncue_access::identity::{Grants, Role};
use serde_json::{Value, json};

use crate::dead_letters::DEAD;
use crate::guarded::{Guarded, grants, patterns};

fn export(label: &str, body: &str) -> Value {
    let record = json!({"reason": "rejected", "queue": "a"});
    let letter = json!({"id": "1".repeat(24), "body": body, "dead-letter": record});
    json!({"label": label, "messages": [letter]})
}

#[tokio::test]
async fn repeating_an_import_of_a_caller_without_browse_is_counted_as_unchecked() {
    let rights = Grants {
        operate: patterns(&["a"]),
        ..grants(&["a"], &[], &[])
    };
    let tokens = ["team", "other"].map(|name| (name, Role::Application, rights.clone()));
    let (host, admin, made) = Guarded::with(&tokens).await;
    let (direct, dead) = ("/v1/queues/a/import", format!("{DEAD}/import"));
    for (token, path, label, body, counted, unchecked) in [
        (&made[0], direct, "same", "pay", "imported", Some(1)),
        (&admin, direct, "same", "pay", "imported", Some(1)),
        (&admin, direct, "same", "pay", "repeated", None),
        // Neither earlier import is visible to another caller without the right.
        (&made[1], direct, "same", "pay", "imported", Some(1)),
        (&made[0], direct, "moved", "pay", "imported", Some(1)),
        (&admin, dead.as_str(), "moved", "pay", "imported", Some(1)),
        // Another label or body is not a repeat.
        (&admin, direct, "move", "pay", "imported", None),
        (&admin, direct, "same", "refund", "imported", None),
    ] {
        let answer = host.json(token, "POST", path, export(label, body)).await;
        let counts = answer.is(200).json();
        assert_eq!(counts[counted], 1, "{label}: {counts}");
        assert_eq!(counts["unchecked"].as_u64(), unchecked, "{label}: {counts}");
    }
}
