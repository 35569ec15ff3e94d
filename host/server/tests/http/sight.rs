//! What somebody sees of what handlers said, and of queues that a grant of all does not reach.

use oncue_access::identity::{Grants, Role};
use oncue_manager::contract::status::HostEvent;
use serde_json::json;

use crate::guarded::{Guarded, grants, patterns};

/// What the handler says when it fails.
const WORDS: &str = "unreachable executed";

/// A host on which a handler has failed on a message, which is a dead letter now.
async fn with_dead_letter(
    tokens: &[(&str, Role, Grants)],
) -> (Guarded, String, Vec<String>, String) {
    let (guarded, admin, made) = Guarded::with(tokens).await;
    crate::tasks::plugin(&guarded.server).await;
    let mut events = guarded.server.handle.events();
    let bearer = format!("Bearer {admin}");
    let headers = [
        ("authorization", bearer.as_str()),
        ("content-type", "test/trap"),
    ];
    let put = guarded
        .server
        .call("POST", "/v1/queues/work/messages", &headers, "the body")
        .await;
    put.is(201);
    while !matches!(
        events.recv().await.expect("an event"),
        HostEvent::TaskEnded { .. }
    ) {}
    let tasks = guarded
        .call(&admin, "GET", "/v1/tasks")
        .await
        .is(200)
        .json();
    let task = tasks[0]["id"].to_string();
    (guarded, admin, made, task)
}

#[tokio::test]
async fn words_of_handlers_are_for_those_who_may_browse_on_every_page_and_route() {
    let tokens = [
        ("observer", Role::Observer, Grants::default()),
        ("operator", Role::Operator, Grants::default()),
    ];
    let (guarded, _, made, task) = with_dead_letter(&tokens).await;
    let says = async |token: &str, path: &str| {
        let answered = guarded.call(token, "GET", path).await;
        String::from_utf8_lossy(&answered.is(200).body).contains(WORDS)
    };
    for path in [
        "/",
        "/queues/work",
        "/plugins/p",
        "/tasks",
        &format!("/tasks/{task}"),
        "/v1/tasks",
        &format!("/v1/tasks/{task}"),
        "/v1/dead-letters",
        "/queues",
        "/plugins",
        "/v1/queues",
        "/v1/queues/work",
        "/v1/plugins",
        "/v1/plugins/p",
    ] {
        assert!(!says(&made[0], path).await, "an observer reads {path}");
        assert!(says(&made[1], path).await, "an operator does not: {path}");
    }
    for path in [
        "/ledger",
        "/channels",
        "/databases",
        "/workers",
        "/hosts",
        "/v1/queues/work/explain",
        "/v1/alarms",
        "/v1/status",
        "/metrics",
        "/metrics/detailed",
    ] {
        assert!(!says(&made[0], path).await, "an observer reads {path}");
    }
    for path in ["/dead-letters", "/dead-letters/export"] {
        guarded.call(&made[0], "GET", path).await.is(403);
    }
}

#[tokio::test]
async fn a_last_error_names_no_queue_that_its_reader_does_not_see() {
    let tokens = [("reader", Role::Application, grants(&[], &[], &["a"]))];
    let (guarded, admin, made) = Guarded::with(&tokens).await;
    let (server, list) = (&guarded.server, "/v1/queues/a/messages");
    guarded.call(&admin, "POST", list).await.is(201);
    let got = guarded.call(&admin, "POST", "/v1/queues/a/get").await;
    let got = got.is(200);
    let (id, lease) = (got.header("oncue-id"), got.header("oncue-lease"));
    let nack = format!("/v1/leases/{lease}/nack?reason=queue%20%22payroll%22&delay=1h");
    guarded.call(&admin, "POST", &nack).await.is(204);
    let shown = async |token: &str, path: &str, is_forwarded: bool| {
        let bearer = format!("Bearer {token}");
        let mut headers = vec![("authorization", bearer.as_str())];
        headers.push(("accept", "application/json"));
        headers.extend(is_forwarded.then_some(("x-oncue-via", "paris")));
        let answered = server.call("GET", path, &headers, "").await;
        String::from_utf8_lossy(&answered.is(200).body).into_owned()
    };
    let (one, page) = (format!("{list}/{id}"), format!("/queues/a/messages/{id}"));
    for path in [list, one.as_str(), page.as_str()] {
        assert!(shown(&admin, path, false).await.contains("payroll"));
        let text = shown(&made[0], path, false).await;
        assert!(text.contains("(hidden)") && !text.contains("payroll"));
    }
    for path in [list, one.as_str()] {
        assert!(!shown(&admin, path, true).await.contains("payroll"));
    }
}

#[tokio::test]
async fn a_dead_letters_error_names_no_queue_that_its_reader_does_not_see() {
    let tokens = [("reader", Role::Application, grants(&[], &["b"], &["b"]))];
    let (guarded, admin, made) = Guarded::with(&tokens).await;
    let set = json!({"queue": {"a": {"backout-queue": "b"}}});
    let defined = guarded.json(&admin, "POST", "/v1/definitions", set).await;
    defined.is(200);
    let put = guarded.call(&admin, "POST", "/v1/queues/a/messages").await;
    put.is(201);
    let got = guarded.call(&admin, "POST", "/v1/queues/a/get").await;
    let got = got.is(200);
    let (id, lease) = (got.header("oncue-id"), got.header("oncue-lease"));
    let reject = format!("/v1/leases/{lease}/reject?reason=queue%20%22payroll%22");
    guarded.call(&admin, "POST", &reject).await.is(204);
    let shown = async |token: &str, method: &str, path: &str, is_forwarded: bool| {
        let bearer = format!("Bearer {token}");
        let mut headers = vec![("authorization", bearer.as_str())];
        headers.push(("accept", "application/json"));
        headers.extend(is_forwarded.then_some(("x-oncue-via", "paris")));
        let answered = guarded.server.call(method, path, &headers, "").await;
        String::from_utf8_lossy(&answered.is(200).body).into_owned()
    };
    let is_redacted = |text: String| text.contains("(hidden)") && !text.contains("payroll");
    let list = "/v1/queues/b/messages";
    let (one, guess) = (format!("{list}/{id}"), format!("{list}?search=payroll"));
    for path in [list, one.as_str()] {
        assert!(is_redacted(shown(&made[0], "GET", path, false).await));
        assert!(is_redacted(shown(&admin, "GET", path, true).await));
        assert!(shown(&admin, "GET", path, false).await.contains("payroll"));
    }
    let matches = |text: String| text.contains("dead-letter");
    assert!(matches(shown(&admin, "GET", &guess, false).await));
    assert!(!matches(shown(&made[0], "GET", &guess, false).await));
    let get = "/v1/queues/b/get";
    assert!(is_redacted(shown(&made[0], "POST", get, false).await));
}

#[tokio::test]
async fn a_grant_of_all_queues_opens_no_page_on_the_managers_own() {
    let all = Grants {
        put: patterns(&["*"]),
        get: patterns(&["*"]),
        browse: patterns(&["*"]),
        operate: patterns(&["*"]),
        ..Grants::default()
    };
    let tokens = [
        ("wide", Role::Application, all),
        ("operator", Role::Operator, Grants::default()),
    ];
    let (guarded, _, made, _) = with_dead_letter(&tokens).await;
    let dead = "oncue.dead-letter";
    for path in [
        "/dead-letters".to_owned(),
        "/dead-letters/export".to_owned(),
        format!("/queues/{dead}/messages"),
        format!("/v1/queues/{dead}/messages"),
    ] {
        guarded.call(&made[0], "GET", &path).await.is(403);
        guarded.call(&made[1], "GET", &path).await.is(200);
    }
    // Nor by a form.
    let form = ("content-type", "application/x-www-form-urlencoded");
    let login = format!("token={}", made[0]);
    let entered = guarded.server.call("POST", "/login", &[form], login).await;
    let cookie = entered.is(303).header("set-cookie").to_owned();
    let cookie = ("cookie", cookie.split(';').next().expect("a pair"));
    let page = guarded
        .server
        .call("GET", "/queues/work/messages", &[cookie], "")
        .await
        .is(200);
    let csrf = crate::sessions::csrf_of(&page);
    for (path, more) in [
        ("/dead-letters/redrive", ""),
        ("/dead-letters/discard", "&confirm=discard"),
    ] {
        let body = format!("csrf={csrf}&scope=all{more}");
        let headers = [form, cookie];
        let sent = guarded.server.call("POST", path, &headers, body);
        sent.await.is(303);
        let messages = format!("/v1/queues/{dead}/messages");
        let left = guarded.call(&made[1], "GET", &messages).await.is(200);
        let left = left.json()["messages"].as_array().map(Vec::len);
        assert_eq!(left, Some(1), "{path} has reached it");
    }
}

#[tokio::test]
async fn a_redrive_or_discard_leads_to_a_page_that_the_caller_may_open() {
    let own = Grants {
        browse: patterns(&["work"]),
        operate: patterns(&["work"]),
        ..Grants::default()
    };
    let (guarded, _, made, _) = with_dead_letter(&[("team", Role::Application, own)]).await;
    let server = &guarded.server;
    let form = ("content-type", "application/x-www-form-urlencoded");
    let login = format!("token={}", made[0]);
    let entered = server.call("POST", "/login", &[form], login).await;
    let cookie = entered.is(303).header("set-cookie").to_owned();
    let cookie = ("cookie", cookie.split(';').next().expect("a pair"));
    let page = server.call("GET", "/queues/work", &[cookie], "").await;
    let page = page.is(200);
    let csrf = crate::sessions::csrf_of(&page);
    for path in ["/dead-letters/redrive", "/dead-letters/discard"] {
        for (queue, wanted, is_refused) in [("work", "/queues/work?", false), ("other", "/?", true)]
        {
            let body = format!("csrf={csrf}&scope=all&queue={queue}&confirm=discard");
            let sent = server.call("POST", path, &[form, cookie], body).await;
            let location = sent.is(303).header("location").to_owned();
            assert!(location.starts_with(wanted), "{path}: {location}");
            let shown = server.call("GET", &location, &[cookie], "").await.is(200);
            let text = String::from_utf8_lossy(&shown.body);
            assert_eq!(text.contains("not-permitted"), is_refused, "{path}: {text}");
        }
    }
}

#[tokio::test]
async fn a_schedule_is_a_put() {
    let define = Grants {
        define: patterns(&["a"]),
        ..Grants::default()
    };
    let both = Grants {
        define: patterns(&["a"]),
        ..grants(&["a"], &[], &[])
    };
    let tokens = [
        ("operator", Role::Operator, Grants::default()),
        ("definer", Role::Application, define),
        ("both", Role::Application, both),
    ];
    let (guarded, _, made) = Guarded::with(&tokens).await;
    let schedule = json!({"schedule": {"cron": "* * * * *", "body": "pay it"}});
    for token in &made[..2] {
        for method in ["PUT", "PATCH"] {
            let answered = guarded
                .json(token, method, "/v1/queues/a", schedule.clone())
                .await;
            let problem = answered.problem(403, "not-permitted");
            let detail = problem["detail"].as_str().expect("a detail");
            assert!(
                detail.contains("lacks the right \"put\" on queue \"a\""),
                "{detail}"
            );
        }
        // Taking one away puts nothing.
        let none = json!({"schedule": null});
        guarded
            .json(token, "PATCH", "/v1/queues/a", none)
            .await
            .is(200);
    }
    guarded
        .json(&made[2], "PATCH", "/v1/queues/a", schedule)
        .await
        .is(200);
}

#[tokio::test]
async fn the_message_of_a_schedule_is_hidden_from_a_producer() {
    let tokens = [
        ("producer", Role::Application, grants(&["a"], &[], &[])),
        ("consumer", Role::Application, grants(&[], &["a"], &[])),
        ("observer", Role::Observer, Grants::default()),
    ];
    let (guarded, admin, made) = Guarded::with(&tokens).await;
    let schedule = json!({"cron": "0 3 * * *", "body": "pay it", "properties": {"to": "acme"}});
    let body = json!({"schedule": schedule});
    let answer = guarded.json(&admin, "PATCH", "/v1/queues/a", body).await;
    answer.is(200);
    for (token, is_shown) in made.iter().zip([false, true, true]) {
        for path in ["/v1/queues/a", "/v1/queues"] {
            let view = guarded.call(token, "GET", path).await.is(200).json();
            let text = view.to_string();
            assert!(text.contains("0 3 * * *"), "{text}");
            assert_eq!(text.contains("pay it"), is_shown, "{text}");
            assert_eq!(text.contains("acme"), is_shown, "{text}");
        }
    }
}

#[tokio::test]
async fn events_are_of_the_queues_that_are_seen() {
    let tokens = [
        ("shop", Role::Application, grants(&["a"], &[], &[])),
        ("observer", Role::Observer, Grants::default()),
    ];
    let (guarded, admin, made) = Guarded::with(&tokens).await;
    let watch = async |token: &str| {
        let bearer = format!("Bearer {token}");
        let headers = [("authorization", bearer.as_str())];
        crate::sessions::stream(&guarded.server, "/v1/events", &headers).await
    };
    let (mut shop, mut observer) = (watch(&made[0]).await, watch(&made[1]).await);
    for queue in ["b", "a"] {
        let path = format!("/v1/queues/{queue}");
        let body = json!({"max-tasks": 3});
        guarded.json(&admin, "PATCH", &path, body).await.is(200);
    }
    let told = crate::events::event(&mut shop, "defined").await;
    assert_eq!(told["name"], "a", "the first that it hears of");
    let told = crate::events::event(&mut observer, "defined").await;
    assert_eq!(told["name"], "b");
}

#[tokio::test]
async fn a_grant_on_a_queue_is_no_right_on_the_host() {
    let some = Grants {
        browse: patterns(&["a"]),
        operate: patterns(&["a"]),
        bind: patterns(&["a"]),
        ..Grants::default()
    };
    let (guarded, _, made) = Guarded::with(&[("some", Role::Application, some)]).await;
    for (method, path) in [
        ("POST", "/v1/pause"),
        ("POST", "/v1/processes/p/pause"),
        ("POST", "/v1/plugins/p/promote"),
        ("POST", "/v1/plugins/p/rollback"),
        ("PUT", "/v1/processes/p"),
        ("DELETE", "/v1/processes/p"),
        ("GET", "/dead-letters"),
    ] {
        guarded.call(&made[0], method, path).await.is(403);
    }
    guarded
        .call(&made[0], "POST", "/v1/queues/a/pause")
        .await
        .is(200);
}

#[tokio::test]
async fn pausing_the_host_does_not_reveal_its_status() {
    let all = Grants {
        operate: patterns(&["*"]),
        ..Grants::default()
    };
    let (guarded, admin, made) = Guarded::with(&[("all", Role::Application, all)]).await;
    for (path, paused) in [("/v1/pause", true), ("/v1/resume", false)] {
        let shown = guarded.call(&made[0], "POST", path).await.is(200).json();
        let whole = guarded.call(&admin, "POST", path).await.is(200).json();
        assert_eq!(shown["paused"], paused);
        for field in ["name", "version", "queues", "store", "hosts"] {
            assert!(!shown[field].is_null(), "{field}");
            assert_ne!(shown[field], whole[field], "{field}");
        }
    }
}

#[tokio::test]
async fn an_attribute_needs_the_same_right_on_every_route() {
    let define = Grants {
        define: patterns(&["a"]),
        ..Grants::default()
    };
    let (guarded, admin, made) = Guarded::with(&[("definer", Role::Application, define)]).await;
    for (attributes, status) in [
        (json!({"schedule": "0 3 * * *"}), 403),
        (json!({"schedule": {"cron": "0 3 * * *", "body": "x"}}), 403),
        (json!({"process": "p"}), 403),
        (json!({"backout-queue": "b"}), 403),
        (json!({"schedule": "", "backout-queue": ""}), 200),
    ] {
        let set = json!({"queue": {"a": attributes}});
        for (method, path, body) in [
            ("POST", "/v1/definitions/changes", &set),
            ("POST", "/v1/definitions", &set),
            ("PUT", "/v1/queues/a", &attributes),
            ("PATCH", "/v1/queues/a", &attributes),
        ] {
            guarded
                .json(&made[0], method, path, body.clone())
                .await
                .is(status);
        }
    }
    // A set may repeat the schedule that somebody else gave the queue.
    for (token, depth) in [(&admin, 500), (&made[0], 600)] {
        let set = json!({"queue": {"a": {"schedule": "0 3 * * *", "max-depth": depth}}});
        guarded
            .json(token, "POST", "/v1/definitions", set)
            .await
            .is(200);
    }
}

#[tokio::test]
async fn dead_letters_give_a_definer_no_right_to_put_or_read() {
    let definer = |other: Grants| Grants {
        define: patterns(&["*"]),
        publish: patterns(&["amq.topic"]),
        ..other
    };
    let tokens = [
        (
            "b-only",
            Role::Application,
            definer(grants(&["b"], &["b"], &[])),
        ),
        (
            "all",
            Role::Application,
            definer(grants(&["*"], &["*"], &[])),
        ),
    ];
    let (guarded, _, made) = Guarded::with(&tokens).await;
    let to_b = json!({"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "b"});
    for set in [
        json!({"queue": {"a": {"backout-queue": "b"}}}),
        json!({"queue": {"b": {"backout-queue": "a"}}}),
        json!({"declared": {"new": to_b}}),
        json!({"declared": {"new": {"x-dead-letter-exchange": "amq.topic"}}}),
    ] {
        for (token, status) in [(&made[0], 403), (&made[1], 200)] {
            guarded
                .json(token, "POST", "/v1/definitions/changes", set.clone())
                .await
                .is(status);
        }
    }
}
