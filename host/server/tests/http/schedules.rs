//! The list of schedules.

use oncue_access::identity::Role;
use serde_json::json;

use crate::guarded::{Guarded, grants};

#[tokio::test]
async fn schedules_are_listed_in_their_zone_page_by_page_to_who_sees_their_queue() {
    let (guarded, admin, made) =
        Guarded::with(&[("shop", Role::Application, grants(&["b"], &[], &[]))]).await;
    for path in ["/v1/queues/a", "/v1/queues/b"] {
        guarded
            .json(
                &admin,
                "PATCH",
                path,
                json!({"schedule": "0 6 1 * * Europe/Berlin"}),
            )
            .await
            .is(200);
    }
    let first = guarded
        .call(&admin, "GET", "/v1/schedules?max=1")
        .await
        .is(200)
        .json();
    let runs = &first["schedules"][0]["runs"];
    assert_eq!(
        runs[0],
        json!({"time": 1_801_458_000_000_u64, "local": "Mon 2027-02-01 06:00:00 CET"})
    );
    assert_eq!(runs[2]["local"], "Thu 2027-04-01 06:00:00 CEST");
    let rest = format!(
        "/v1/schedules?max=1&cursor={}",
        first["next"].as_str().expect("a cursor")
    );
    let rest = guarded.call(&admin, "GET", &rest).await.is(200).json();
    assert_eq!(rest["schedules"][0]["queue"], "b");
    assert_eq!(
        guarded.call(&made[0], "GET", "/v1/schedules").await.json(),
        rest
    );
    guarded
        .page(&made[0], "/schedules")
        .await
        .has("/queues/b")
        .has_not("/queues/a")
        .has_not("/define");
}

#[tokio::test]
async fn a_schedule_is_run_by_hand_with_the_right_to_operate() {
    let (guarded, admin, made) =
        Guarded::with(&[("shop", Role::Application, grants(&["a"], &[], &[]))]).await;
    let patch = json!({"schedule": "@yearly"});
    guarded
        .json(&admin, "PATCH", "/v1/queues/a", patch)
        .await
        .is(200);
    for (token, status) in [(&made[0], 403), (&admin, 200)] {
        guarded
            .call(token, "POST", "/v1/schedules/a/run")
            .await
            .is(status);
    }
    guarded
        .page(&made[0], "/schedules")
        .await
        .has_not("Run now");
    guarded
        .page(&admin, "/schedules")
        .await
        .has("/schedules/a/run");
    guarded
        .form(&admin, "/schedules", "/schedules/a/run", "")
        .await;
    let view = guarded.call(&admin, "GET", "/v1/queues/a").await.json();
    assert_eq!(view["depth"], 2);
}
