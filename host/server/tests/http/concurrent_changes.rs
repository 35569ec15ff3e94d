//! Concurrent requests of a restricted token achieve nothing that is refused in sequence.

use oncue_access::identity::{Grants, Role};
use oncue_access::tokens::{self, Tokens};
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

/// Polls `future` once, and returns whether it is still pending.
async fn is_pending(future: &mut (impl Future + Unpin)) -> bool {
    tokio::select! {
        biased;
        _ = future => false,
        () = std::future::ready(()) => true,
    }
}

#[tokio::test]
async fn a_change_that_waited_for_another_fails_if_its_token_was_revoked_meanwhile() {
    let tokens = [("team", Role::Application, definer(&[], &[]))];
    let (guarded, admin, made) = Guarded::with(&tokens).await;
    let define = |path| Box::pin(guarded.json(&made[0], "PUT", path, json!({})));
    // A request that is not polled keeps the lock.
    let mut first = define("/v1/queues/first");
    while !is_pending(&mut first).await {
        first = define("/v1/queues/first");
    }
    let mut second = define("/v1/queues/second");
    assert!(is_pending(&mut second).await);
    tokens::revoke(&Tokens::path(guarded.folder.path()), "team").expect("revoked");
    guarded.call(&made[0], "GET", "/v1/queues").await.is(401);
    drop(first);
    second.await.is(401);
    guarded
        .call(&admin, "GET", "/v1/queues/second")
        .await
        .is(404);
}
