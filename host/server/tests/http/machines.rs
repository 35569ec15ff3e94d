//! Workers as operators see them, and who may drain one.

use std::sync::Arc;

use oncue_access::identity::{Grants, Role};
use oncue_manager::ManagerConfig;
use oncue_manager::contract::worker::{Offer, WorkerRights};
use oncue_manager::tasks::{StartError, TaskHost, TaskSession, WorkerSeat};

use crate::guarded::{Guarded, patterns};
use crate::harness::Server;

struct Refusing;

impl TaskHost for Refusing {
    fn start(&self, _: Arc<TaskSession>) -> Result<(), StartError> {
        Err(StartError("it runs nothing".to_owned()))
    }
}

pub(crate) fn seat(server: &Server, name: &str) -> WorkerSeat {
    let offer = Offer::new(
        name.parse().expect("a name"),
        ManagerConfig::default().capacity,
        4,
    );
    let seat =
        server
            .handle
            .workers()
            .register(offer, WorkerRights::all("farm"), Arc::new(Refusing));
    seat.expect("a seat")
}

#[tokio::test]
async fn workers_and_a_lost_one_are_in_the_list_the_metrics_and_the_console() {
    let server = Server::start().await;
    let busy = seat(&server, "busy");
    busy.count_exchange();
    busy.count_messages(256);
    seat(&server, "gone").close("it was <silent>");
    for (path, wanted) in [
        ("/v1/workers", r#""name":"gone","state":"lost""#),
        ("/v1/workers", r#""exchanges":1,"messages":256"#),
        ("/metrics", r#"oncue_workers{state="ready"} 1"#),
        (
            "/metrics",
            r#"oncue_worker_messages_total{worker="busy"} 256"#,
        ),
        ("/workers", "256 in 1 exchange"),
        ("/workers", "gone: it was &#60;silent"),
        ("/v1/alarms", "worker-lost"),
        ("/", r#"worker-lost</span> <a href="/workers">"#),
    ] {
        let body = server.get(path).await.is(200).body;
        let text = String::from_utf8_lossy(&body);
        assert!(text.contains(wanted), "{path} lacks {wanted}: {text}");
    }
    server.post("/v1/machines/gone/drain").await.is(200);
    assert_eq!(server.get("/v1/alarms").await.json()["active"], 0);
    for (name, status, code) in [
        ("mq:1", 404, "unknown-machine"),
        ("a%0Ab", 400, "invalid-parameter"),
    ] {
        let path = format!("/v1/machines/{name}/drain");
        server.post(&path).await.problem(status, code);
    }
}

#[tokio::test]
async fn a_workers_own_token_neither_lists_nor_drains_and_a_drain_is_audited() {
    let grants = Grants {
        work: patterns(&["*"]),
        operate: patterns(&["a"]),
        ..Grants::default()
    };
    let tokens = [
        ("farm", Role::Application, grants),
        ("ops", Role::Operator, Grants::default()),
    ];
    let (guarded, admin, made) = Guarded::with(&tokens).await;
    let seat = seat(&guarded.server, "w");
    for (token, status) in [(&made[0], 403), (&made[1], 200)] {
        guarded.call(token, "GET", "/v1/workers").await.is(status);
        for method in ["POST", "DELETE"] {
            guarded
                .call(token, method, "/v1/machines/w/drain")
                .await
                .is(status);
            assert_eq!(seat.orders().is_draining, (method, status) == ("POST", 200));
        }
    }
    let mut audited = guarded.audited(&admin).await;
    for action in ["machine-undrain", "machine-drain"] {
        let entry = audited.pop().expect("an entry");
        assert_eq!([&entry["action"], &entry["object"]], [action, "w"]);
    }
}
