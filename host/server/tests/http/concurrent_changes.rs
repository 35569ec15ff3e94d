//! Concurrent requests of a restricted token achieve nothing that is refused in sequence.

use oncue_access::identity::{Grants, Role};
use serde_json::json;

use crate::diversion::{SETS, definer};
use crate::guarded::{Guarded, patterns};

#[tokio::test]
async fn a_queue_that_is_being_declared_cannot_be_restricted() {
    let grants = Grants {
        define: patterns(&["cards"]),
        ..definer(&[], &[])
    };
    let tokens = [("team", Role::Application, grants)];
    let (guarded, admin, made) = Guarded::with(&tokens).await;
    let (team, path) = (&made[0], "/v1/queues/cards");
    for yields in 0..40 {
        let declare = guarded.json(team, "POST", SETS, json!({"declared": {"cards": {}}}));
        let restrict = async {
            for _ in 0..yields % 8 {
                tokio::task::yield_now().await;
            }
            guarded
                .json(team, "PUT", path, json!({"put": "disabled"}))
                .await
        };
        tokio::join!(declare, restrict);
        let view = guarded.call(&admin, "GET", path).await.json();
        let is_restricted = view["attributes"]["put"] == "disabled";
        assert_eq!(view["declaration"].is_null(), is_restricted, "{view}");
        guarded.call(&admin, "DELETE", path).await.is(204);
    }
}
