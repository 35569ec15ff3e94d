//! Who may use targets, and have alarms sent to a queue.

use oncue_access::identity::{Grants, Role};
use serde_json::json;

use crate::guarded::{Guarded, patterns};

#[tokio::test]
async fn rights_on_one_queue_reach_neither_targets_nor_alarms() {
    let grants = Grants {
        define: patterns(&["a"]),
        operate: patterns(&["a"]),
        ..Grants::default()
    };
    let tokens = [
        ("shop", Role::Application, grants),
        ("ops", Role::Operator, Grants::default()),
    ];
    let (guarded, admin, made) = Guarded::with(&tokens).await;
    for (token, status) in [(&made[0], 403), (&made[1], 200)] {
        for patch in [
            json!({"receives-alarms": "on"}),
            json!({"target": {"name": "bank"}}),
        ] {
            let set = json!({"queue": {"a": patch}});
            guarded
                .json(token, "POST", "/v1/definitions", set)
                .await
                .is(status);
            guarded
                .json(token, "PATCH", "/v1/queues/a", patch)
                .await
                .is(status);
        }
        guarded.call(token, "GET", "/v1/targets").await.is(status);
        for path in ["/v1/targets/bank/probe", "/v1/targets/bank/close"] {
            guarded.call(token, "POST", path).await.is(status);
        }
    }
    let last = guarded.audited(&admin).await.pop().expect("an entry");
    assert_eq!([&last["action"], &last["object"]], ["target-close", "bank"]);
}

#[tokio::test]
async fn rights_on_one_queue_do_not_lift_a_shared_limit_by_deleting_it() {
    let grants = Grants {
        define: patterns(&["a", "b"]),
        ..Grants::default()
    };
    let (guarded, admin, made) = Guarded::with(&[("shop", Role::Application, grants)]).await;
    let limit = json!({"target": {"name": "bank", "rate": "1/s"}});
    guarded
        .json(&admin, "PATCH", "/v1/queues/a", limit)
        .await
        .is(200);
    guarded
        .call(&made[0], "DELETE", "/v1/queues/a")
        .await
        .is(403);
    guarded
        .call(&made[0], "DELETE", "/v1/queues/b")
        .await
        .is(204);
    guarded.call(&admin, "DELETE", "/v1/queues/a").await.is(204);
}
