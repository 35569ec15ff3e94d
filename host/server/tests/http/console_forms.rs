//! Queues, schedules and tokens are defined in the console, after a dry run.

use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::http::Request;
use oncue_access::identity::{Grants, Role};
use oncue_access::tokens::Tokens;
use serde_json::{Value, json};
use tower::ServiceExt as _;

use crate::console::HtmlPage;
use crate::guarded::{Guarded, patterns};

impl Guarded {
    async fn submit(&self, token: &str, path: &str, form: &str) -> HtmlPage {
        self.form(token, "/define", path, form).await
    }

    /// The form as "Apply" sends it after a preview.
    async fn agreed(&self, token: &str, path: &str, form: &str) -> String {
        let page = self
            .submit(token, &format!("{path}/preview"), form)
            .await
            .is(200);
        format!(
            "{form}&agreed={}",
            page.between("name=\"agreed\" value=\"", '"')
        )
    }

    async fn apply(&self, token: &str, path: &str, form: &str) -> HtmlPage {
        self.submit(token, path, &self.agreed(token, path, form).await)
            .await
    }

    async fn attribute(&self, token: &str, name: &str) -> Value {
        self.call(token, "GET", "/v1/queues/a").await.json()["attributes"][name].clone()
    }
}

#[tokio::test]
async fn only_the_changes_that_were_shown_are_applied() {
    let (host, admin) = Guarded::start().await;
    let form = "name=a&max-tasks=4&trigger=";
    host.submit(&admin, "/define", form).await.is(409);
    let agreed = host.agreed(&admin, "/define", form).await;
    assert_eq!(host.attribute(&admin, "max-tasks").await, 1);
    host.json(
        &admin,
        "PATCH",
        "/v1/queues/a",
        json!({"max-tasks": 2, "hop-limit": 3}),
    )
    .await
    .is(200);
    host.submit(&admin, "/define", &agreed)
        .await
        .is(409)
        .has("<del>2</del> → <ins>4</ins>");
    host.apply(&admin, "/define", form).await.is(303);
    assert_eq!(host.attribute(&admin, "max-tasks").await, 4);
    assert_eq!(host.attribute(&admin, "trigger").await, "first");
    assert_eq!(host.attribute(&admin, "hop-limit").await, 3);
    let entry = host.audited(&admin).await.pop().expect("an entry");
    assert_eq!(
        [&entry["action"], &entry["object"], &entry["result"]],
        ["queue-define", "a", "done"]
    );
}

#[tokio::test]
async fn a_form_with_faults_comes_back_as_it_was_typed() {
    let (host, admin) = Guarded::start().await;
    for (form, shown) in [
        (
            "name=a&max-tasks=0&hop-limit=%3Cx",
            "aria-invalid=\"true\" value=\"&#60;x\"",
        ),
        ("name=a&new=1", "is already in use"),
        ("name=a+b&new=1&description=kept", "value=\"kept\""),
        (
            "name=a&part=schedule&cron=@daily&zone=Mars",
            "aria-invalid=\"true\" value=\"Mars\"",
        ),
        (
            "name=a&part=schedule&cron=@daily&properties=x",
            "write NAME=VALUE",
        ),
    ] {
        host.submit(&admin, "/define/preview", form)
            .await
            .has("Nothing was changed")
            .has(shown)
            .has_not(">Apply<");
    }
}

#[tokio::test]
async fn a_schedule_is_set_and_turned_off_and_other_attributes_stay() {
    let (host, admin) = Guarded::start().await;
    host.apply(
        &admin,
        "/define",
        "name=a&part=schedule&cron=@daily&body=1%0D%0A2&properties=k%3Dv",
    )
    .await
    .is(303);
    host.apply(&admin, "/define", "name=a&max-tasks=2")
        .await
        .is(303);
    assert_eq!(
        host.attribute(&admin, "schedule").await,
        json!({"cron": "@daily", "body": "1\n2", "properties": {"k": "v"}})
    );
    host.apply(&admin, "/define", "name=a&part=schedule&cron=")
        .await
        .is(303);
    assert_eq!(host.attribute(&admin, "schedule").await, "");
    assert_eq!(host.attribute(&admin, "max-tasks").await, 2);
}

#[tokio::test]
async fn the_form_of_a_queue_asks_for_the_rights_that_the_api_does() {
    let defines = Grants {
        define: patterns(&["a"]),
        ..Grants::default()
    };
    let (host, _, made) = Guarded::with(&[("team", Role::Application, defines)]).await;
    host.page(&made[0], "/define?name=b").await.is(403);
    for form in [
        "name=b&new=1",
        "name=a&process=p",
        "name=a&backout-queue=b",
        "name=a&part=schedule&cron=@daily",
    ] {
        host.submit(&made[0], "/define", form)
            .await
            .is(403)
            .has("lacks the right");
    }
    host.apply(&made[0], "/define", "name=a&max-tasks=2")
        .await
        .is(303);
}

#[tokio::test]
async fn a_token_is_shown_once_and_loses_its_streams_when_altered_and_all_when_revoked() {
    let (host, admin) = Guarded::start().await;
    let made = host
        .apply(
            &admin,
            "/tokens/define",
            "name=shop&role=application&put=a&expires=1d",
        )
        .await;
    let shop = made.between("id=\"secret\">", '<');
    host.page(&admin, "/tokens").await.has("shop").has_not(shop);
    host.call(shop, "POST", "/v1/queues/a/messages")
        .await
        .is(201);
    let events = Request::get("/v1/events").header("authorization", format!("Bearer {shop}"));
    let events = host
        .server
        .router
        .clone()
        .oneshot(events.body(Body::empty()).expect("a request"));
    let events = to_bytes(events.await.expect("a stream").into_body(), usize::MAX);

    host.apply(&admin, "/tokens/define", "name=shop&put=b")
        .await
        .is(303);
    assert!(
        tokio::time::timeout(Duration::from_secs(30), events)
            .await
            .is_ok()
    );
    host.call(shop, "POST", "/v1/queues/a/messages")
        .await
        .is(403);
    host.submit(&admin, "/tokens/revoke", "name=shop&confirm=sho")
        .await;
    host.call(shop, "POST", "/v1/queues/b/messages")
        .await
        .is(201);
    host.submit(&admin, "/tokens/revoke", "name=shop&confirm=shop")
        .await;
    host.call(shop, "POST", "/v1/queues/b/messages")
        .await
        .is(401);
    let log = json!(host.audited(&admin).await).to_string();
    assert!(log.contains("token-define") && log.contains("token-revoke") && !log.contains(shop));
}

#[tokio::test]
async fn tokens_are_for_administrators_whose_own_the_console_cannot_touch() {
    let (host, admin, made) = Guarded::with(&[("ops", Role::Operator, Grants::default())]).await;
    host.page(&made[0], "/tokens").await.is(403);
    for path in ["/tokens/define", "/tokens/define/preview", "/tokens/revoke"] {
        host.submit(&made[0], path, "name=x&role=observer")
            .await
            .is(403)
            .has("lacks the right");
    }
    for form in [
        "name=x&role=admin",
        "name=ops&role=admin",
        "name=admin&role=observer",
    ] {
        host.submit(&admin, "/tokens/define", form)
            .await
            .is(403)
            .has("cannot be managed through the API; run");
    }
    host.submit(&admin, "/tokens/revoke", "name=admin&confirm=admin")
        .await;
    host.page(&admin, "/tokens").await.is(200);
}

#[tokio::test]
async fn a_form_keeps_what_others_changed_while_it_was_open() {
    let (host, admin) = Guarded::start().await;
    let page = host.page(&admin, "/define?name=a").await;
    let was = page.between("name=\"was.put\" value=\"", '"');
    host.json(&admin, "PATCH", "/v1/queues/a", json!({"put": "disabled"}))
        .await
        .is(200);
    let form = format!("name=a&max-tasks=2&put=&was.put={was}");
    host.apply(&admin, "/define", &form).await.is(303);
    assert_eq!(host.attribute(&admin, "max-tasks").await, 2);
    assert_eq!(host.attribute(&admin, "put").await, "disabled");
}

#[tokio::test]
async fn the_console_grants_work_and_transfer_but_neither_adds_nor_drops_a_secret() {
    let mut grants = Grants {
        secrets: patterns(&["db-*"]),
        ..Grants::default()
    };
    let (host, admin, _) = Guarded::with(&[("farm", Role::Application, grants.clone())]).await;
    for (name, status) in [("farm", 303), ("new", 200)] {
        let form = format!("name={name}&role=application&work=a&transfer=b&secrets=*");
        host.apply(&admin, "/tokens/define", &form).await.is(status);
    }
    host.page(&admin, "/tokens")
        .await
        .has("secrets</span> db-*");
    let tokens = Tokens::read(&Tokens::path(host.folder.path()));
    let tokens = tokens.expect("readable").expect("a file");
    (grants.work, grants.transfer) = (patterns(&["a"]), patterns(&["b"]));
    assert_eq!(tokens.all()[1].identity.grants, grants);
    grants.secrets.clear();
    assert_eq!(tokens.all()[2].identity.grants, grants);
}

#[tokio::test]
async fn direction_characters_are_visible_on_every_page_and_survive_an_edit() {
    let (host, admin) = Guarded::start().await;
    let text = "pay \u{202e}001 \u{1b}";
    let schedule = json!({"cron": "@yearly", "body": text});
    let attributes = json!({"description": text, "trigger-data": text, "schedule": schedule});
    host.json(&admin, "PATCH", "/v1/queues/a", attributes)
        .await
        .is(200);
    let record = json!({"reason": "rejected", "queue": "a", "process": text});
    let letters = json!({"messages": [{"id": "1".repeat(24), "body": "x", "dead-letter": record}]});
    let dead = "/queues/oncue.dead-letter";
    host.json(&admin, "POST", &format!("/v1{dead}/import"), letters)
        .await
        .is(200);
    let listed = host
        .call(&admin, "GET", &format!("/v1{dead}/messages"))
        .await
        .json();
    let id = listed["messages"][0]["id"].as_str().expect("an id");
    let message = format!("{dead}/messages/{id}");
    for path in ["/queues/a", "/dead-letters", "/define?name=a", &message] {
        let page = host.call(&admin, "GET", path).await.is(200);
        let page = String::from_utf8_lossy(&page.body);
        assert!(!page.contains(['\u{202e}', '\u{1b}']), "{path}");
        assert!(page.contains("pay ⟨U+202E⟩001"), "{path}");
    }
    host.apply(&admin, "/define", "name=a&description=now+⟨U%2B202E⟩002")
        .await
        .is(303);
    assert_eq!(
        host.attribute(&admin, "description").await,
        "now \u{202e}002"
    );
}
