//! What readers with few rights learn of a handler that reaches further than they do.

use oncue_access::identity::{Grants, Role};
use oncue_core::names::QueueName;
use oncue_manager::contract::port::{GetOptions, PutOptions, PutRequest};
use oncue_manager::contract::status::HostEvent;
use oncue_manager::contract::task::Delivered;
use oncue_manager::tasks::TaskSession;
use serde_json::json;

use crate::guarded::{Guarded, grants, patterns};

const SECRET: &str = "tr0ub4dor-and-3";

/// What the scripted handler does for a message of the group `payday`.
pub(crate) async fn act(session: &TaskSession, message: &Delivered) {
    if message.message.header.group.as_deref() != Some("payday") {
        return;
    }
    session.hide(vec![("bank".to_owned(), SECRET.to_owned())]);
    let queue = |name: &str| QueueName::new(name).expect("a name");
    let get = GetOptions {
        queue: Some(queue("salaries")),
        ..GetOptions::default()
    };
    session.get(get).await.expect("granted");
    session.state_get("", "sum").expect("read");
    session
        .state_set("", "sum", format!("year to date {SECRET}").into())
        .expect("written");
    let put = |name: &str| {
        let properties = vec![("key".to_owned(), SECRET.to_owned())];
        session.put(PutRequest {
            queue: queue(name),
            body: format!("payslip {SECRET}").into(),
            options: PutOptions {
                properties,
                ..PutOptions::default()
            },
        })
    };
    put("salaries").expect("granted");
    put("salaries.board").expect_err("not granted");
}

/// A host on which that handler has committed once and failed once: with the tokens of an
/// administrator and of a clerk, and the path of the failed task.
async fn after_payday(clerk: Grants) -> (Guarded, String, String, String) {
    let (guarded, admin, mut made) = Guarded::with(&[("clerk", Role::Application, clerk)]).await;
    crate::tasks::plugin(&guarded.server).await;
    let grants = json!({"put": ["salaries"], "get": ["salaries"]});
    let set = json!({
        "queue": {"salaries": {"trigger": "none"}},
        "process": {"p": {"grants": grants, "config": {"account": "house bank"}}},
    });
    guarded
        .json(&admin, "POST", "/v1/definitions", set)
        .await
        .is(200);
    let mut events = guarded.server.handle.events();
    let mut last = String::new();
    for kind in ["text/plain", "test/trap"] {
        let put =
            json!({"queue": "work", "body": "march", "group": "payday", "content-type": kind});
        guarded
            .json(&admin, "POST", "/v1/units", json!({"puts": [put]}))
            .await
            .is(201);
        last = loop {
            if let HostEvent::TaskEnded { task, .. } = events.recv().await.expect("an event") {
                break format!("/tasks/{task}");
            }
        };
    }
    (guarded, admin, made.remove(0), last)
}

async fn read(guarded: &Guarded, token: &str, path: &str) -> String {
    String::from_utf8_lossy(&guarded.call(token, "GET", path).await.body).into_owned()
}

#[tokio::test]
async fn a_case_shows_what_its_reader_may_browse_and_no_secret() {
    let (guarded, admin, clerk, task) = after_payday(grants(&[], &[], &["work"])).await;
    let case = format!("/v1{task}/case");
    for (path, kept) in [
        (
            &case,
            &["payslip [secret bank]", "year to date", "house bank"][..],
        ),
        (&task, &["payslip [secret bank]"][..]),
    ] {
        let (all, some) = (
            read(&guarded, &admin, path).await,
            read(&guarded, &clerk, path).await,
        );
        assert!(!all.contains(SECRET), "{all}");
        assert!(some.contains("march"), "{some}");
        for text in kept {
            assert!(all.contains(text), "{text}: {all}");
            assert!(!some.contains(text), "{text}: {some}");
        }
    }
    assert_eq!(
        read(&guarded, &clerk, &case)
            .await
            .matches(" omitted, because reading ")
            .count(),
        3
    );
}

#[tokio::test]
async fn tasks_name_no_queue_that_their_reader_does_not_see() {
    let (guarded, admin, clerk, task) = after_payday(grants(&[], &[], &["work"])).await;
    for path in [
        "/v1/tasks",
        &task,
        &format!("/v1{task}"),
        &format!("/v1{task}/case"),
    ] {
        assert!(
            read(&guarded, &admin, path).await.contains("salaries"),
            "{path}"
        );
        let shown = read(&guarded, &clerk, path).await;
        assert!(
            shown.contains("work") && !shown.contains("salaries"),
            "{shown}"
        );
    }
}

#[tokio::test]
async fn errors_bring_up_no_queue_that_their_reader_does_not_see() {
    let clerk = Grants {
        define: patterns(&["a", "b", "salarie"]),
        ..Grants::default()
    };
    let (guarded, admin, clerk, _) = after_payday(clerk).await;
    let chain = json!({"b": {"backout-queue": "salaries"}, "salaries": {"backout-queue": "a"}});
    guarded
        .json(&admin, "POST", "/v1/definitions", json!({"queue": chain}))
        .await
        .is(200);
    for (token, sees) in [(&admin, true), (&clerk, false)] {
        for path in ["/v1/queues/salarie", "/queues/salarie"] {
            assert_eq!(
                read(&guarded, token, path).await.contains("salaries"),
                sees,
                "{path}"
            );
        }
        let circle = guarded.json(
            token,
            "PATCH",
            "/v1/queues/a",
            json!({"backout-queue": "b"}),
        );
        // The error names only the queue that the request gave, whoever reads it.
        let problem = circle.await.is(422).json();
        let detail = problem["detail"].as_str().expect("a detail");
        assert!(detail.contains("\"b\""), "{detail}");
        assert!(!problem.to_string().contains("salaries"), "{problem}");
    }
}

#[tokio::test]
async fn pausing_a_process_does_not_reveal_its_configuration() {
    let clerk = Grants {
        operate: patterns(&["*"]),
        ..Grants::default()
    };
    let (guarded, admin, clerk, _) = after_payday(clerk).await;
    let patch = json!({"path": "/hook?key=7", "description": "payroll", "max-puts": 7});
    let altered = guarded.json(&admin, "PATCH", "/v1/processes/p", patch.clone());
    altered.await.is(200);
    for (token, sees) in [(&admin, true), (&clerk, false)] {
        for path in ["/v1/processes/p/pause", "/v1/processes/p/resume"] {
            let answer = guarded.call(token, "POST", path).await.is(200).json();
            assert_eq!(answer.to_string().contains("house bank"), sees, "{path}");
            for key in ["path", "description", "max-puts"] {
                let value = answer["attributes"].get(key).expect("the field is present");
                assert_eq!(*value == patch[key], sees, "{path}: {key}");
            }
            let digest = answer.get("digest").expect("the field is present");
            assert!(sees || digest.is_null(), "{path}");
        }
    }
}

#[tokio::test]
async fn a_recording_needs_the_rights_to_all_that_is_in_it_and_reading_it_is_audited() {
    for (browse, lacks) in [(&["work", "salaries"][..], "browse"), (&["*"], "observe")] {
        let (guarded, admin, clerk, task) = after_payday(grants(&[], &[], browse)).await;
        let path = format!("/v1{task}/recording");
        let refusal = guarded
            .call(&clerk, "GET", &path)
            .await
            .problem(403, "not-permitted");
        assert!(refusal["detail"].to_string().contains(lacks), "{refusal}");
        let recording = read(&guarded, &admin, &path).await;
        for kept in [
            "march",
            "year to date oncue-secret-bank",
            "payslip oncue-secret-bank",
        ] {
            assert!(recording.contains(kept), "{kept}: {recording}");
        }
        assert!(!recording.contains(SECRET), "{recording}");
        let audit = read(&guarded, &admin, "/v1/audit?action=task-recording").await;
        assert!(audit.contains("\"done\""), "{audit}");
    }
}
