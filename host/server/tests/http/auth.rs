//! A host with tokens: who is refused what.

use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll};

use axum::body::Body;
use axum::http::StatusCode;
use bytes::Bytes;
use oncue_access::identity::{Grants, Role};
use oncue_access::tokens::Tokens;
use oncue_access::{Access, Mode, tokens};
use oncue_manager::contract::status::HostEvent;
use oncue_server::{Security, ServerOptions};
use serde_json::{Value, json};

use crate::document::{ROUTES, filled};
use crate::guarded::{Guarded, grants, make, patterns};
use crate::harness::{Answered, Server};

/// Routes that need no token.
const OPEN: [&str; 4] = ["/livez", "/readyz", "/startupz", "/openapi.json"];

#[tokio::test]
async fn without_a_token_every_route_but_health_is_refused() {
    let (guarded, _) = Guarded::start().await;
    for route in ROUTES {
        let (method, template) = route.split_once(' ').expect("a method and a path");
        let answered = guarded
            .server
            .call(method, &filled(template), &[], "")
            .await;
        if OPEN.contains(&template) {
            answered.is(200);
            continue;
        }
        assert_eq!(
            answered.header("www-authenticate"),
            "Bearer realm=\"oncue\"",
            "{route}"
        );
        answered.problem(401, "not-authorized");
    }
    // What is no route is not told either.
    guarded
        .server
        .get("/v1/nothing")
        .await
        .problem(401, "not-authorized");
}

#[tokio::test]
async fn expired_revoked_malformed_and_unknown_tokens_are_refused() {
    let folder = tempfile::tempdir().expect("a directory");
    let old = make(&folder, "old", Role::Admin, Grants::default(), Some(1));
    let access = Access::load(folder.path(), Mode::Auto, None).expect("tokens");
    let security = Security {
        access,
        ..Security::default()
    };
    let server = Server::with(ServerOptions {
        security,
        ..ServerOptions::default()
    })
    .await;
    for (authorization, told) in [
        (format!("Bearer {old}"), "token \"old\" has expired"),
        (
            "Bearer oncue_unknown".to_owned(),
            "is not known to this host",
        ),
        ("Basic b25jdWU6b25jdWU=".to_owned(), "header is invalid"),
        ("Bearer".to_owned(), "header is invalid"),
        (format!("Bearer {}", "x".repeat(5_000)), "header is invalid"),
    ] {
        let headers = [("authorization", authorization.as_str())];
        let answered = server.call("GET", "/v1/status", &headers, "").await;
        let problem = answered.problem(401, "not-authorized");
        let detail = problem["detail"].as_str().expect("a detail");
        assert!(detail.contains(told), "{detail}");
        assert!(
            !detail.contains(&old) && !detail.contains("oncue_"),
            "{detail}"
        );
    }
}

/// What an identity may not do, route by route.
#[tokio::test]
async fn each_role_is_refused_what_it_has_no_right_to() {
    let roles = [
        ("operator", Role::Operator, Grants::default()),
        ("observer", Role::Observer, Grants::default()),
        ("application", Role::Application, Grants::default()),
    ];
    let (guarded, admin, made) = Guarded::with(&roles).await;
    let mut refused = std::collections::BTreeMap::new();
    for (who, token) in [("admin", &admin)].into_iter().chain(
        ["operator", "observer", "application"]
            .into_iter()
            .zip(&made),
    ) {
        let mut count = 0;
        for route in ROUTES {
            let (method, template) = route.split_once(' ').expect("a method and a path");
            if template == "/v1/events" {
                continue;
            }
            let answered = guarded.call(token, method, &filled(template)).await;
            assert_ne!(answered.status, StatusCode::UNAUTHORIZED, "{who} {route}");
            if answered.status == StatusCode::FORBIDDEN {
                let problem = answered.problem(403, "not-permitted");
                let detail = problem["detail"].as_str().expect("a detail").to_owned();
                assert!(detail.starts_with(&format!("token \"{who}\"")), "{detail}");
                let reasons = ["lacks the right \"", "has no right on exchange"];
                assert!(reasons.iter().any(|it| detail.contains(it)), "{detail}");
                count += 1;
            }
        }
        refused.insert(who, count);
    }
    assert_eq!(refused["admin"], 0);
    // Puts, gets and leases, units; binding; the audit log; backups; channels; databases; work.
    let (settlements, exchanges) = (3, 5);
    assert_eq!(
        refused["operator"],
        2 + 3 + 1 + 3 + 1 + 4 + 5 + 3 + 3 + settlements + exchanges
    );
    // What is left are looks: at the host, at queues, tasks, processes and plugins.
    let (backups, components, state) = (2, 2, 2);
    let looks = ROUTES
        .iter()
        .filter(|route| route.starts_with("GET "))
        .count();
    let messages_and_audit = 7;
    assert_eq!(
        refused["observer"],
        ROUTES.len() - looks + messages_and_audit + backups + components + state
    );
    // Its own lists are empty, and a task that is not there is not there.
    let own_lists = [
        "/v1/schedules",
        "/v1/exchanges",
        "/v1/bindings",
        "/v1/queues",
        "/v1/tasks",
        "/v1/tasks/{task}",
        "/v1/tasks/{task}/case",
    ];
    let open = OPEN.len() + own_lists.len() + 1;
    assert_eq!(refused["application"], ROUTES.len() - open);
}

#[tokio::test]
async fn an_application_does_what_it_is_granted_and_sees_nothing_else() {
    let shop = ("shop", Role::Application, grants(&["a"], &["a"], &["a"]));
    let (guarded, admin, made) = Guarded::with(&[shop]).await;
    let shop = &made[0];
    let id = guarded
        .call(shop, "POST", "/v1/queues/a/messages")
        .await
        .is(201);
    let id = id.json()["id"].as_str().expect("an id").to_owned();
    let path = format!("/v1/queues/a/messages/{id}");
    let message = guarded.call(shop, "GET", &path).await.is(200);
    assert_eq!(message.header("oncue-put-by"), "shop");
    let put = guarded.call(shop, "POST", "/v1/queues/b/messages").await;
    let problem = put.problem(403, "not-permitted");
    assert_eq!(
        problem["detail"],
        "token \"shop\" (role: application) lacks the right \"put\" on queue \"b\"; ask an \
         administrator for a token that has it [not-permitted]"
    );
    let typo = guarded.call(shop, "GET", "/v1/queus").await;
    let detail = typo.problem(403, "not-permitted")["detail"].to_string();
    assert!(detail.contains("check the path and method"), "{detail}");
    // A queue that is not there and one that is not granted look the same.
    guarded
        .call(shop, "GET", "/v1/queues/nowhere")
        .await
        .problem(403, "not-permitted");
    let unit = |queue: &str| json!({"puts": [{"queue": "a"}, {"queue": queue}]});
    let both = guarded.json(shop, "POST", "/v1/units", unit("b")).await;
    both.problem(403, "not-permitted");
    guarded
        .json(shop, "POST", "/v1/units", unit("a"))
        .await
        .is(201);
    let got = guarded.call(shop, "POST", "/v1/queues/a/get").await.is(200);
    let ack = format!("/v1/leases/{}/ack", got.header("oncue-lease"));
    guarded.call(shop, "POST", &ack).await.is(204);
    let names = |answered: Answered| -> Vec<String> {
        let list = answered.is(200).json();
        let names = list["queues"].as_array().expect("a list").iter();
        assert_eq!(
            (&list["matching"], &list["defined"]),
            (&json!(names.len()), &json!(names.len()))
        );
        names
            .map(|it| it["name"].as_str().expect("a name").to_owned())
            .collect()
    };
    assert_eq!(names(guarded.call(shop, "GET", "/v1/queues").await), ["a"]);
    let all = names(guarded.call(&admin, "GET", "/v1/queues").await);
    assert!(all.contains(&"b".to_owned()) && all.contains(&"oncue.dead-letter".to_owned()));
}

#[tokio::test]
async fn tasks_are_told_to_those_who_see_their_queue_and_words_to_those_who_browse() {
    let tokens = [
        ("putter", Role::Application, grants(&["work"], &[], &[])),
        ("reader", Role::Application, grants(&[], &[], &["work"])),
        ("other", Role::Application, grants(&["a"], &[], &[])),
        ("observer", Role::Observer, Grants::default()),
    ];
    let (guarded, admin, made) = Guarded::with(&tokens).await;
    crate::tasks::plugin(&guarded.server).await;
    let mut events = guarded.server.handle.events();
    let bearer = format!("Bearer {admin}");
    let headers = [
        ("authorization", bearer.as_str()),
        ("content-type", "test/trap"),
    ];
    let put = guarded
        .server
        .call("POST", "/v1/queues/work/messages", &headers, "boom")
        .await;
    put.is(201);
    while !matches!(
        events.recv().await.expect("an event"),
        HostEvent::TaskEnded { .. }
    ) {}
    let told = async |token: &str| -> Vec<bool> {
        let tasks = guarded.call(token, "GET", "/v1/tasks").await.is(200).json();
        let tasks = tasks.as_array().expect("tasks").clone();
        for task in &tasks {
            let path = format!("/v1/tasks/{}", task["id"]);
            let one = guarded.call(token, "GET", &path).await.is(200).json();
            assert_eq!(one["backtrace"], task["backtrace"]);
        }
        tasks
            .iter()
            .map(|task| task["backtrace"].is_string())
            .collect()
    };
    let [putter, reader, other, observer] = &made[..] else {
        panic!("four tokens");
    };
    assert_eq!(told(reader).await, [true]);
    assert_eq!(told(putter).await, [false]);
    assert_eq!(told(observer).await, [false]);
    assert_eq!(told(other).await, Vec::<bool>::new());
    let all = guarded.call(reader, "GET", "/v1/tasks").await.json();
    let path = format!("/v1/tasks/{}", all[0]["id"]);
    guarded
        .call(other, "GET", &path)
        .await
        .problem(404, "unknown-task");
    let hidden = guarded.call(other, "GET", &path).await.json();
    let missing = guarded.call(other, "GET", "/v1/tasks/4711").await.json();
    let missing = missing["detail"].as_str().expect("a detail");
    let id = all[0]["id"].to_string();
    assert_eq!(hidden["detail"], missing.replace("4711", &id));
    assert!(missing.contains("deleted") && missing.contains("no right"));
    let case = format!("{path}/case");
    guarded.call(reader, "GET", &case).await.is(200);
    guarded
        .call(putter, "GET", &case)
        .await
        .problem(403, "not-permitted");
    guarded
        .call(other, "GET", &case)
        .await
        .problem(404, "unknown-task");
}

#[tokio::test]
async fn binding_is_a_right_of_its_own() {
    let define = |bind: &[&str]| Grants {
        define: patterns(&["a", "a.*"]),
        bind: patterns(bind),
        ..Grants::default()
    };
    let tokens = [
        ("definer", Role::Application, define(&[])),
        ("binder", Role::Application, define(&["a"])),
        ("operator", Role::Operator, Grants::default()),
    ];
    let (guarded, _, made) = Guarded::with(&tokens).await;
    let bind = json!({"process": "p"});
    let patch = async |token: &str, body: &Value| {
        guarded
            .json(token, "PATCH", "/v1/queues/a", body.clone())
            .await
    };
    for token in [&made[0], &made[2]] {
        let problem = patch(token, &bind).await.problem(403, "not-permitted");
        let detail = problem["detail"].as_str().expect("a detail");
        assert!(
            detail.contains("lacks the right \"bind\" on queue \"a\""),
            "{detail}"
        );
        patch(token, &json!({"process": null}))
            .await
            .problem(403, "not-permitted");
        patch(token, &json!({"max-tasks": 2})).await.is(200);
    }
    patch(&made[1], &bind).await.is(200);
    // Messages that fail go nowhere that the definer could not reach.
    let elsewhere = json!({"backout-queue": "b"});
    patch(&made[0], &elsewhere)
        .await
        .problem(403, "not-permitted");
    patch(&made[0], &json!({"backout-queue": "a.failed"}))
        .await
        .is(200);
    let process = guarded
        .json(&made[2], "PUT", "/v1/processes/p", json!({}))
        .await;
    process.problem(403, "not-permitted");
}

#[tokio::test]
async fn a_sender_may_repeat_a_backout_queue_that_it_may_not_set() {
    let grants = Grants {
        define: patterns(&["a", "b"]),
        put: patterns(&["upstream"]),
        ..Grants::default()
    };
    let (guarded, admin, made) = Guarded::with(&[("sender", Role::Application, grants)]).await;
    let (path, body) = ("/v1/queues/a", json!({"backout-queue": "b"}));
    let refused = guarded.json(&made[0], "PUT", path, body.clone()).await;
    let problem = refused.problem(403, "not-permitted");
    let detail = problem["detail"].as_str().expect("a detail");
    assert!(detail.contains("\"define\" is not enough"), "{detail}");
    for (token, method) in [(&admin, "PUT"), (&made[0], "PUT"), (&made[0], "PATCH")] {
        let answer = guarded.json(token, method, path, body.clone()).await;
        answer.is(200);
    }
}

#[tokio::test]
async fn removing_a_backout_queue_reveals_no_failed_messages() {
    let definer = |name, browse: &[&str]| {
        let grants = Grants {
            define: patterns(&["a"]),
            browse: patterns(browse),
            ..Grants::default()
        };
        (name, Role::Application, grants)
    };
    let tokens = [
        definer("support", &["oncue.dead-letter"]),
        definer("owner", &["oncue.dead-letter", "a"]),
        definer("repairer", &["oncue.dead-letter", "b"]),
        definer("definer", &[]),
    ];
    let (guarded, admin, made) = Guarded::with(&tokens).await;
    for (token, status) in made.iter().zip([403, 200, 403, 200]) {
        for none in [json!(""), Value::Null] {
            let body = json!({"backout-queue": "b"});
            let answer = guarded.json(&admin, "PATCH", "/v1/queues/a", body).await;
            answer.is(200);
            let body = json!({"backout-queue": none});
            let answer = guarded.json(token, "PATCH", "/v1/queues/a", body).await;
            answer.is(status);
        }
    }
}

#[tokio::test]
async fn a_definer_cannot_make_failed_messages_fall_back_to_the_dead_letter_queue() {
    let definer = |name, browse: &[&str]| {
        let grants = Grants {
            define: patterns(&["*"]),
            browse: patterns(browse),
            ..Grants::default()
        };
        (name, Role::Application, grants)
    };
    let mut worker = definer("worker", &[]);
    worker.2.work = patterns(&["oncue.dead-letter"]);
    let tokens = [
        definer("support", &["oncue.dead-letter"]),
        definer("owner", &["oncue.dead-letter", "a"]),
        worker,
    ];
    let (guarded, admin, made) = Guarded::with(&tokens).await;
    let (source, backout) = ("/v1/queues/a", "/v1/queues/b");
    let to_b = json!({"backout-queue": "b"});
    let answer = guarded.json(&admin, "PATCH", source, to_b.clone()).await;
    answer.is(200);
    for (path, body, status) in [
        (source, json!({"backout-queue": "missing"}), 403),
        (source, json!({"default-expiry": "1s"}), 403),
        (backout, json!({"put": "disabled"}), 403),
        (backout, json!({"max-depth": 1}), 403),
        (source, to_b, 200),
        (source, json!({"max-depth": 1}), 403),
        (backout, json!({"max-depth": 2_000_000}), 200),
    ] {
        guarded.json(&made[0], "PATCH", path, body).await.is(status);
    }
    for (token, path) in [(0, source), (0, backout), (2, source)] {
        let answer = guarded.call(&made[token], "DELETE", path).await;
        answer.problem(403, "not-permitted");
    }
    guarded.call(&made[1], "DELETE", source).await.is(204);
    // A handler or a channel could also fail to put to a queue that has no known sources.
    guarded.call(&made[1], "DELETE", backout).await.is(403);
}

#[tokio::test]
async fn with_tokens_any_name_of_the_host_will_do_and_no_page_of_another() {
    let (guarded, admin) = Guarded::start().await;
    let bearer = format!("Bearer {admin}");
    let ask = async |host: &str, origin: Option<&str>| {
        let mut headers = vec![("authorization", bearer.as_str()), ("host", host)];
        headers.extend(origin.map(|origin| ("origin", origin)));
        guarded.server.call("GET", "/v1/status", &headers, "").await
    };
    ask("queues.example:7373", None).await.is(200);
    let own = Some("https://queues.example:7373");
    ask("queues.example:7373", own).await.is(200);
    let foreign = Some("https://evil.example");
    ask("queues.example:7373", foreign)
        .await
        .problem(403, "foreign-origin");
    ask("queues.example:7373", Some("null"))
        .await
        .problem(403, "foreign-origin");
}

#[tokio::test]
async fn a_revoked_token_is_refused_from_the_next_request_on() {
    let shop = ("shop", Role::Application, grants(&["a"], &[], &[]));
    let (guarded, admin, made) = Guarded::with(&[shop]).await;
    let put = async |token: &str| {
        let path = "/v1/queues/a/messages";
        guarded.call(token, "POST", path).await
    };
    put(&made[0]).await.is(201);
    tokens::revoke(&Tokens::path(guarded.folder.path()), "shop").expect("revoked");
    put(&made[0]).await.problem(401, "not-authorized");
    let rights = grants(&["a"], &[], &[]);
    let next = make(&guarded.folder, "next", Role::Application, rights, None);
    put(&next).await.is(201);
    let entries = guarded.audited(&admin).await;
    let read = entries
        .iter()
        .filter(|entry| entry["action"] == "tokens-read");
    assert_eq!(read.count(), 2);
}

/// An empty body that runs an action while the server waits for it.
struct Delayed(Option<Box<dyn FnOnce() + Send>>);

impl futures_core::Stream for Delayed {
    type Item = Result<Bytes, Infallible>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let Some(action) = self.0.take() else {
            return Poll::Ready(None);
        };
        action();
        cx.waker().wake_by_ref();
        Poll::Pending
    }
}

#[tokio::test]
async fn a_token_that_is_revoked_while_the_body_arrives_is_refused() {
    let requests = [
        ("plain", "POST", "/v1/queues/a/messages"),
        ("unit", "POST", "/v1/units"),
        ("alter", "PATCH", "/v1/queues/a"),
        ("clear", "POST", "/v1/queues/a/clear"),
    ];
    let admins = requests.map(|(name, _, _)| (name, Role::Admin, Grants::default()));
    let (guarded, admin, made) = Guarded::with(&admins).await;
    let send = async |token: &str, method: &str, path: &str, body: Delayed| {
        let bearer = format!("Bearer {token}");
        let headers = [("authorization", bearer.as_str())];
        let body = Body::from_stream(body);
        guarded.server.call(method, path, &headers, body).await
    };
    for ((name, method, path), token) in requests.into_iter().zip(&made) {
        let file = Tokens::path(guarded.folder.path());
        let access = guarded.security.access.clone();
        let body = Delayed(Some(Box::new(move || {
            tokens::revoke(&file, name).expect("revoked");
            access.refresh(None, true);
        })));
        let answer = send(token, method, path, body).await;
        answer.problem(401, "not-authorized");
    }
    let body = Delayed(Some(Box::new(|| {})));
    let answer = send(&admin, "POST", "/v1/queues/a/messages", body).await;
    answer.is(201);
}
