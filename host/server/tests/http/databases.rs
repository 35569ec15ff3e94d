//! Who may define and see databases. These servers have no pools, so nothing leaves them.

use oncue_access::identity::{Grants, Role};
use serde_json::{Value, json};

use crate::guarded::{Guarded, patterns};

const LEDGER: &str = "/v1/databases/ledger";

fn attributes() -> Value {
    json!({"url": "postgres://app@127.0.0.1:1/ledger", "password-secret": "key"})
}

#[tokio::test]
async fn only_an_administrator_says_where_a_password_is_sent() {
    let binds = Grants {
        bind: patterns(&["*"]),
        ..Grants::default()
    };
    let (host, admin, made) = Guarded::with(&[("ops", Role::Operator, binds)]).await;
    host.json(&admin, "PUT", LEDGER, attributes()).await.is(201);
    let set = json!({"database": {"reports": attributes()}});
    for (method, path, body) in [
        ("PUT", LEDGER, attributes()),
        ("PATCH", LEDGER, attributes()),
        ("POST", "/v1/definitions/changes", set.clone()),
        ("POST", "/v1/definitions", set),
    ] {
        let refused = host.json(&made[0], method, path, body.clone()).await;
        refused.problem(403, "not-permitted");
        host.json(&admin, method, path, body).await.is(200);
    }
    let is_noted = |it: &Value| it["action"] == "database-define" && it["object"] == "reports";
    assert!(host.audited(&admin).await.iter().any(is_noted));
    host.page(&made[0], "/databases").await.has("d-reports");
    let metrics = host.call(&made[0], "GET", "/metrics").await;
    let metrics = String::from_utf8_lossy(&metrics.body);
    assert!(metrics.contains("oncue_handler_database_pool_size{database=\"ledger\"} 8"));
}

#[tokio::test]
async fn a_password_is_refused_and_a_database_in_use_is_deleted_only_by_force() {
    let (host, admin) = Guarded::start().await;
    let url = json!({"url": "postgres://app:hunter2@127.0.0.1:1/ledger"});
    let refused = host.json(&admin, "PUT", LEDGER, url).await;
    assert!(!refused.json().to_string().contains("hunter2"));
    refused.problem(422, "invalid-definition");
    let missing = host.json(&admin, "PATCH", LEDGER, attributes()).await;
    missing.problem(404, "unknown-database");
    host.json(&admin, "PUT", LEDGER, attributes()).await.is(201);
    let process = json!({"grants": {"database": "ledger"}});
    host.json(&admin, "PUT", "/v1/processes/p", process)
        .await
        .is(201);
    let view = host.call(&admin, "GET", LEDGER).await.is(200).json();
    assert_eq!(view["used-by"], json!(["p"]));
    host.call(&admin, "DELETE", LEDGER)
        .await
        .problem(409, "database-in-use");
    host.call(&admin, "DELETE", &format!("{LEDGER}?force=true"))
        .await
        .is(204);
    host.call(&admin, "GET", LEDGER)
        .await
        .problem(404, "unknown-database");
}

#[tokio::test]
async fn the_console_refuses_a_url_with_a_password_and_does_not_echo_it() {
    let (host, admin) = Guarded::start().await;
    host.json(&admin, "PUT", LEDGER, attributes()).await.is(201);
    let url = "url=postgres://app:hunter2@127.0.0.1:1/ledger&description=kept-input";
    let form = format!("name=reports&{url}");
    for path in [
        "/databases/define/preview",
        "/databases/define",
        "/databases/ledger/alter/preview",
        "/databases/ledger/alter",
    ] {
        let page = host.form(&admin, "/databases", path, &form).await.is(422);
        page.has("contains a password")
            .has("kept-input")
            .has_not("hunter2");
    }
    // The URL is also withheld if the form is refused for another reason first.
    let form = format!("name=ledger&{url}");
    let page = host.form(&admin, "/databases", "/databases/define", &form);
    page.await.has("already in use").has_not("hunter2");
    let all = host.call(&admin, "GET", "/v1/databases").await.json();
    assert_eq!(all["databases"].as_array().map(Vec::len), Some(1));
    assert_eq!(
        all["databases"][0]["attributes"]["url"],
        attributes()["url"]
    );
    let audited = host.audited(&admin).await;
    assert!(audited.iter().all(|it| !it.to_string().contains("hunter2")));
}
