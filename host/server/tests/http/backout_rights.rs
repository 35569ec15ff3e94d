//! Setting a backout queue gives a token no way to write or read that it lacked before.

use oncue_access::identity::{Grants, Role};
use serde_json::json;

use crate::diversion::{SETS, definer, start, to_queue};
use crate::guarded::{Guarded, patterns};

type Grant = fn(&mut Grants);

/// Checks the status with which each token may make `b` the backout queue of `a`. Every token may
/// define both queues, and may put on the queues in `put`.
async fn assert_statuses(put: &[&str], cases: &[(&'static str, Grant, u16)]) {
    let definer = |(name, grant, _): &(&'static str, Grant, u16)| {
        let mut grants = Grants {
            define: patterns(&["a", "b"]),
            put: patterns(put),
            ..Grants::default()
        };
        grant(&mut grants);
        (*name, Role::Application, grants)
    };
    let tokens = Vec::from_iter(cases.iter().map(definer));
    let (guarded, _, made) = Guarded::with(&tokens).await;
    for (token, (_, _, status)) in made.iter().zip(cases) {
        let body = json!({"backout-queue": "b"});
        let answer = guarded.json(token, "PATCH", "/v1/queues/a", body).await;
        answer.is(*status);
    }
}

// The accepted tokens come last, because any token may repeat the current backout queue.

#[tokio::test]
async fn a_backout_queue_widens_no_indirect_right() {
    let cases: [(&str, Grant, u16); 7] = [
        ("sender", |it| it.transfer = patterns(&["a"]), 403),
        ("publisher", |it| it.publish = patterns(&["x"]), 403),
        ("by-alias", |it| it.put = patterns(&["a@*"]), 403),
        ("by-handler", |it| it.put = patterns(&["upstream"]), 403),
        ("worker", |it| it.work = patterns(&["upstream"]), 403),
        ("binder", |it| it.bind = patterns(&["upstream"]), 403),
        ("deployer", |it| it.bind = patterns(&["*"]), 200),
    ];
    assert_statuses(&[], &cases).await;
}

#[tokio::test]
async fn a_backout_queue_gives_a_worker_or_binder_no_new_messages() {
    let cases: [(&str, Grant, u16); 3] = [
        ("worker", |it| it.work = patterns(&["b"]), 403),
        ("binder", |it| it.bind = patterns(&["b"]), 403),
        ("worker-of-both", |it| it.work = patterns(&["a", "b"]), 200),
    ];
    assert_statuses(&["b"], &cases).await;
}

#[tokio::test]
async fn a_dead_letter_key_that_names_no_queue_counts_as_the_dead_letter_queue() {
    let grants = [&["oncue.dead-letter"][..], &["b"], &[]].map(|browse| definer(browse, &[]));
    let (guarded, made) = start(json!({}), grants).await;
    let set = || json!({"declared": {"cards": to_queue("")}});
    guarded.json(&made[0], "POST", SETS, set()).await.is(403);
    guarded.json(&made[1], "POST", SETS, set()).await.is(200);
}
