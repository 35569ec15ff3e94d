//! Every operation, through `/v1` and through the console: the same caller gets the same decision
//! and the same audit entry.

use axum::body::Body;
use axum::http::Request;
use oncue_access::identity::{ExchangeRight, Grants, Identity, Right, Role};
use oncue_core::exchange::ExchangeName;
use oncue_core::names::QueueName;
use oncue_service::{Need, Operation};
use serde_json::{Value, json};
use tower::ServiceExt as _;

use crate::guarded::{Guarded, patterns};

/// Operations for one pair of hosts, so that no caller reaches the limit on audited refusals.
const BATCH: usize = 8;

/// Returns the request of `/v1` and that of the console as `METHOD PATH [BODY]`, or an empty text
/// where a front end lacks the operation. A new operation does not compile until it is listed.
fn requests(operation: Operation) -> [&'static str; 2] {
    use Operation::*;
    match operation {
        PutMessage => ["POST /v1/queues/a/messages x", "POST /queues/a/put body=x"],
        PreparePut => ["", "GET /queues/a/put"],
        PutUnit => [r#"POST /v1/units {"puts":[{"queue":"a","body":"x"}]}"#, ""],
        GetMessages => ["POST /v1/queues/a/get", ""],
        AckLease => ["POST /v1/leases/LEASE/ack", ""],
        NackLease => ["POST /v1/leases/LEASE/nack", ""],
        ReturnLease => ["POST /v1/leases/LEASE/return", ""],
        RejectLease => ["POST /v1/leases/LEASE/reject", ""],
        SettleLeases => [r#"POST /v1/leases/settle {"ack":["LEASE"]}"#, ""],
        ExtendLease => ["POST /v1/leases/LEASE/extend", ""],
        ListConsumers => ["GET /v1/consumers", ""],
        CancelConsumer => ["DELETE /v1/consumers/1", "POST /consumers/1/cancel"],
        ListConnections => ["GET /v1/connections", "GET /clients"],
        CloseConnection => ["DELETE /v1/connections/1", "POST /connections/1/close"],
        BrowseMessages => ["GET /v1/queues/a/messages", "GET /queues/a/messages"],
        ShowMessage => ["GET /v1/queues/a/messages/ID", "GET /queues/a/messages/ID"],
        RemoveMessage => [
            "DELETE /v1/queues/a/messages/ID",
            "POST /queues/a/messages/ID/remove confirm=remove",
        ],
        ReleaseMessage => [
            "POST /v1/queues/a/messages/ID/release",
            "POST /queues/a/messages/ID/release",
        ],
        ResendMessage => [
            "POST /v1/queues/a/messages/ID/resend",
            "POST /queues/a/messages/ID/resend",
        ],
        RetryMessages => ["POST /v1/queues/a/retry", "POST /queues/a/retry"],
        SearchMessages => ["GET /v1/messages", "GET /messages"],
        FindMessage => ["GET /v1/messages/ID", ""],
        ShowLineage => ["GET /v1/messages/ID/lineage", "GET /messages/ID"],
        ShowDeadLetters => ["GET /v1/dead-letters", ""],
        BrowseDeadLetters => ["", "GET /dead-letters"],
        RedriveMessages => [
            "POST /v1/queues/a/redrive",
            "POST /dead-letters/redrive scope=all&queue=a",
        ],
        DiscardMessages => [
            "POST /v1/queues/a/discard",
            "POST /dead-letters/discard scope=all&queue=a&confirm=discard",
        ],
        ImportMessages => ["POST /v1/queues/a/import?x", ""],
        ListQueues => ["GET /v1/queues", "GET /queues"],
        ListSchedules => ["GET /v1/schedules", "GET /schedules"],
        ShowQueue => ["GET /v1/queues/a", "GET /queues/a"],
        DefineQueue => [
            r#"PUT /v1/queues/a {"description":"WHO"}"#,
            "POST /define name=a&description=WHO",
        ],
        AlterQueue => [
            r#"PATCH /v1/queues/a {"get":"enabled"}"#,
            "POST /queues/a/enable get=true",
        ],
        DeleteQueue => ["DELETE /v1/queues/a", ""],
        DeclareQueue | DeclarePrivateQueue | PurgeQueue => ["", ""],
        ClearQueue => ["POST /v1/queues/a/clear", "POST /queues/a/clear confirm=a"],
        ExplainQueue => ["GET /v1/queues/a/explain", "GET /queues/a"],
        TriggerQueue => [
            "POST /v1/queues/a/trigger?on=false",
            "POST /queues/a/trigger on=false",
        ],
        PauseQueue => [
            "POST /v1/queues/a/pause",
            "POST /queues/a/pause paused=true",
        ],
        ResumeQueue => ["POST /v1/queues/a/resume", "POST /queues/a/resume"],
        ShowHome => ["GET /v1/queues/a/home", "GET /queues/a"],
        MoveQueue => ["POST /v1/queues/a/move?to=n", "POST /queues/a/move to=n"],
        RunSchedule => ["POST /v1/schedules/a/run", "POST /schedules/a/run"],
        PrepareDefinition => ["", "GET /define?name=a"],
        LookAtDefinitions => [
            r#"POST /v1/definitions/changes {"queue":{"a":{}}}"#,
            "POST /define/preview name=a",
        ],
        ApplyDefinitions => ["POST /v1/definitions", ""],
        PublishMessage => [
            "POST /v1/exchanges/a/messages x",
            "POST /exchanges/publish name=a&body=x",
        ],
        ListExchanges => ["GET /v1/exchanges", "GET /exchanges"],
        ShowExchange => ["GET /v1/exchanges/a", "GET /exchanges/show?name=a"],
        ListBindings => ["GET /v1/bindings", "GET /exchanges"],
        TraceRoute => [
            "GET /v1/exchanges/a/route",
            "GET /exchanges/show?name=a&try=1",
        ],
        DefineExchange => [
            r#"PUT /v1/exchanges/a {"subscribers":["WHO"]}"#,
            "POST /exchanges/define name=a&type=fanout&subscribers=WHO",
        ],
        DeleteExchange => [
            "DELETE /v1/exchanges/a-old?force=true",
            "POST /exchanges/delete name=a-old&confirm=delete",
        ],
        AddBinding => [
            r#"POST /v1/bindings {"exchange":"a","queue":"a","key":"WHO"}"#,
            "POST /exchanges/bind name=a&destination=a&key=WHO",
        ],
        RemoveBinding => [
            r#"POST /v1/bindings/remove {"exchange":"a","queue":"a"}"#,
            r#"POST /exchanges/unbind binding={"exchange":"a","queue":"a"}"#,
        ],
        ListProcesses => ["GET /v1/processes", "GET /plugins"],
        ShowProcess => ["GET /v1/processes/n", "GET /plugins/n"],
        DefineProcess => ["PUT /v1/processes/p", ""],
        AlterProcess => ["PATCH /v1/processes/n", ""],
        DeleteProcess => ["DELETE /v1/processes/n", ""],
        PauseProcess => [
            "POST /v1/processes/n/pause",
            "POST /processes/n/pause paused=true",
        ],
        ResumeProcess => ["POST /v1/processes/n/resume", "POST /processes/n/resume"],
        ListPlugins => ["GET /v1/plugins", "GET /plugins"],
        ShowPlugin => ["GET /v1/plugins/n", "GET /plugins/n"],
        AwaitPlugins => ["GET /v1/plugins?wait=0s", ""],
        RollBackPlugin => ["POST /v1/plugins/n/rollback", "POST /plugins/n/rollback"],
        PromotePlugin => ["POST /v1/plugins/n/promote", "POST /plugins/n/promote"],
        ListState => ["GET /v1/plugins/n/state", ""],
        ShowState => ["GET /v1/plugins/n/state/k", ""],
        SetState => [r#"PUT /v1/plugins/n/state/k {"value":"1"}"#, ""],
        DeleteState => ["DELETE /v1/plugins/n/state/k", ""],
        ListTasks => ["GET /v1/tasks", "GET /tasks"],
        ShowTask => ["GET /v1/tasks/1", "GET /tasks/1"],
        ShowCase => ["GET /v1/tasks/1/case", "GET /tasks/1"],
        ShowRecording => ["GET /v1/tasks/1/recording", ""],
        ReceiveBatch => ["POST /v1/transfers", ""],
        ListChannels => ["GET /v1/channels", "GET /channels"],
        ShowChannel => ["GET /v1/channels/n", ""],
        DefineChannel => ["PUT /v1/channels/n", ""],
        AlterChannel => ["PATCH /v1/channels/n", ""],
        DeleteChannel => ["DELETE /v1/channels/n", ""],
        StopChannel => ["POST /v1/channels/n/stop", "POST /channels/n/stop"],
        StartChannel => ["POST /v1/channels/n/start", "POST /channels/n/start"],
        ResetChannel => ["POST /v1/channels/n/reset?choice=resend", ""],
        PingChannel => ["POST /v1/channels/n/ping", "POST /channels/n/ping"],
        ReleaseSender => ["POST /v1/senders/n/release", ""],
        ListDatabases => ["GET /v1/databases", "GET /databases"],
        ShowDatabase => ["GET /v1/databases/d", "GET /databases/d/alter"],
        DefineDatabase => [
            r#"PUT /v1/databases/e {"url":"postgres://app@127.0.0.1:1/e"}"#,
            "POST /databases/define name=e&url=postgres://app@127.0.0.1:1/e",
        ],
        AlterDatabase => [
            r#"PATCH /v1/databases/d {"description":"WHO"}"#,
            "POST /databases/d/alter description=WHO",
        ],
        DeleteDatabase => [
            "DELETE /v1/databases/d",
            "POST /databases/d/delete confirm=d",
        ],
        PingDatabase => ["POST /v1/databases/n/ping", "POST /databases/n/ping"],
        ListTargets => ["GET /v1/targets", "GET /ledger"],
        ProbeTarget => ["POST /v1/targets/n/probe", "POST /targets/n/probe"],
        CloseTarget => ["POST /v1/targets/n/close", "POST /targets/n/close"],
        ListWorkers => ["GET /v1/workers", "GET /workers"],
        DrainMachine => ["POST /v1/machines/n/drain", ""],
        UndoDrain => ["DELETE /v1/machines/n/drain", ""],
        Exchange => ["POST /v1/workers/exchange", ""],
        ReadComponent => ["GET /v1/components/0", ""],
        ReadSignatures => ["GET /v1/components/0/signatures", ""],
        PauseHost => ["POST /v1/pause", "POST /host/pause paused=true"],
        ResumeHost => ["POST /v1/resume", "POST /host/resume"],
        HandOver => ["POST /v1/handover", ""],
        ShowStatus => ["GET /v1/status", ""],
        ShowAlarms => ["GET /v1/alarms", ""],
        HealthCheck => ["GET /v1/health/checks/disk", ""],
        ShowLedger => ["GET /v1/ledger", "GET /ledger"],
        ListHosts => ["GET /v1/hosts", "GET /hosts"],
        AskDoctor => ["GET /v1/doctor", ""],
        Metrics => ["GET /metrics", ""],
        MetricsDetailed => ["GET /metrics/detailed", ""],
        WatchEvents => ["GET /v1/events", "GET /live"],
        ReadAudit => ["GET /v1/audit", "GET /audit"],
        BeginBackup => ["POST /v1/backups", ""],
        ListBackups => ["GET /v1/backups", ""],
        ReadBackup => ["GET /v1/backups/n", ""],
        EndBackup => ["DELETE /v1/backups/n", ""],
        ListTokens => ["", "GET /tokens"],
        CheckToken => ["", "POST /tokens/define/preview name=n&role=observer"],
        DefineToken => ["", "POST /tokens/define name=n&role=observer"],
        RevokeToken => ["", "POST /tokens/revoke name=n&confirm=n"],
        PrepareLogin => ["", "GET /login"],
        Login => ["", "POST /login"],
        Logout => ["", "POST /logout"],
        ShowSession => ["", "GET /session"],
        Livez => ["GET /livez", ""],
        Readyz => ["GET /readyz", ""],
        Startupz => ["GET /startupz", ""],
        ReadDocument => ["GET /openapi.json", ""],
        ReadAsset => ["", "GET /assets/0/console.css"],
        UnknownRead => ["GET /v1/nowhere", "GET /nowhere"],
        UnknownChange => ["POST /v1/nowhere", "POST /nowhere"],
    }
}

fn callers() -> Vec<(&'static str, Role, Grants)> {
    let all_on = |queue| {
        let all = || patterns(&[queue]);
        Grants {
            put: all(),
            get: all(),
            browse: all(),
            define: all(),
            operate: all(),
            bind: all(),
            work: all(),
            transfer: all(),
            publish: all(),
            subscribe: all(),
            define_exchange: patterns(&[&format!("{queue}*")]),
            ..Grants::default()
        }
    };
    let putter = Grants {
        put: patterns(&["a"]),
        ..Grants::default()
    };
    vec![
        ("nobody", Role::Application, Grants::default()),
        ("putter", Role::Application, putter),
        ("neighbour", Role::Application, all_on("b")),
        ("owner", Role::Application, all_on("a")),
        ("observer", Role::Observer, Grants::default()),
        ("operator", Role::Operator, Grants::default()),
        ("root", Role::Admin, Grants::default()),
    ]
}

/// Returns whether the operation's rule lets the caller make the request in [`requests`].
fn is_permitted(operation: Operation, caller: &Identity) -> bool {
    let queue = QueueName::new("a").expect("a name");
    let names_the_queue = matches!(operation, Operation::PutUnit | Operation::LookAtDefinitions);
    let exchange = ExchangeName::new("a").expect("a name");
    match operation.need() {
        _ if operation == Operation::PublishMessage => {
            caller.may_on_exchange(ExchangeRight::Publish, &exchange)
        }
        _ if matches!(operation, Operation::ShowExchange | Operation::TraceRoute) => {
            caller.sees_exchange(&exchange)
        }
        Need::Nothing | Need::Identity => true,
        Need::Everywhere(right) => caller.may(right),
        Need::Somewhere(right) if !names_the_queue => caller.may_somewhere(right),
        Need::Somewhere(right) | Need::OnQueue(right) => caller.may_on(right, &queue),
        Need::SomeExchange(right) => caller.may_on_exchange(right, &exchange),
        Need::SeesQueue => Right::ALL.iter().any(|it| caller.may_on(*it, &queue)),
    }
}

struct Host {
    guarded: Guarded,
    admin: String,
    tokens: Vec<String>,
    csrf: String,
}

fn field(page: &str, name: &str) -> String {
    let (_, rest) = page
        .split_once(&format!("name=\"{name}\" value=\""))
        .expect(name);
    rest.split('"').next().expect("a value").to_owned()
}

impl Host {
    async fn start() -> Self {
        let (guarded, admin, tokens) = Guarded::with(&callers()).await;
        // Something to clear, which also keeps the queue from being deleted.
        guarded
            .call(&admin, "POST", "/v1/queues/a/messages")
            .await
            .is(201);
        let database = json!({"url": "postgres://app@127.0.0.1:1/d"});
        let defined = guarded.json(&admin, "PUT", "/v1/databases/d", database);
        defined.await.is(201);
        let topology = json!({
            "exchange": {"a": {"type": "fanout"}, "a-old": {"type": "fanout"}},
            "binding": [{"exchange": "a", "queue": "a"}],
        });
        let applied = guarded.json(&admin, "POST", "/v1/definitions", topology);
        applied.await.is(200);
        let csrf = field(&guarded.page(&admin, "/queues/a").await.text, "csrf");
        Self {
            guarded,
            admin,
            tokens,
            csrf,
        }
    }

    fn log(&self) -> Vec<Value> {
        let log = std::fs::read_to_string(self.guarded.folder.path().join("audit/audit.jsonl"));
        let log = log.expect("the audit log");
        log.lines()
            .map(|line| serde_json::from_str(line).expect("an entry"))
            .collect()
    }

    /// Sends a request as the caller with this index, and returns its audit entry, if it has one.
    async fn send(&self, caller: usize, request: &str, is_form: bool) -> Option<Value> {
        let request = request
            .replace("ID", &"0".repeat(24))
            .replace("LEASE", &"0".repeat(32))
            .replace("WHO", callers()[caller].0);
        let mut words = request.split(' ');
        let [method, path, body] = [(); 3].map(|()| words.next().unwrap_or_default());
        let mut body = body.to_owned();
        let is_previewed = matches!(path, "/define" | "/databases/define" | "/databases/d/alter");
        if is_previewed && method == "POST" {
            let preview_path = format!("{path}/preview");
            let preview = self
                .guarded
                .form(&self.admin, "/queues/a", &preview_path, &body);
            body = format!("{body}&agreed={}", field(&preview.await.text, "agreed"));
        }
        let mut content_type = "application/json";
        if is_form && method == "POST" {
            content_type = "application/x-www-form-urlencoded";
            body = format!("{body}&csrf={}", self.csrf);
        }
        let request = Request::builder()
            .method(method)
            .uri(path)
            .header("authorization", format!("Bearer {}", self.tokens[caller]))
            .header("content-type", content_type)
            .body(Body::from(body));
        let before = self.log().len();
        // The body is not read, because an event stream has no end.
        let router = self.guarded.server.router.clone();
        let response = router
            .oneshot(request.expect("a request"))
            .await
            .expect("infallible");
        assert_ne!(response.status(), 500, "{method} {path}");
        let mut written = self.log().split_off(before);
        written.retain(|entry| entry["request-id"].is_string());
        assert!(written.len() <= 1, "{method} {path}: {written:?}");
        written.pop()
    }
}

#[tokio::test]
async fn every_operation_is_decided_and_audited_alike_in_the_api_and_the_console() {
    for batch in Operation::ALL.chunks(BATCH) {
        let (for_api, for_console) = (Host::start().await, Host::start().await);
        for &operation in batch {
            let [api, console] = requests(operation);
            if api.is_empty() && console.is_empty() {
                // Only AMQP has this operation.
                continue;
            }
            for (index, (name, role, grants)) in callers().into_iter().enumerate() {
                let caller = Identity {
                    name: name.to_owned(),
                    role,
                    grants,
                };
                // If only one front end has the operation, both hosts get it and so stay alike.
                let first = match api {
                    "" => for_api.send(index, console, true).await,
                    _ => for_api.send(index, api, false).await,
                };
                let second = match console {
                    "" => for_console.send(index, api, false).await,
                    _ => for_console.send(index, console, true).await,
                };
                check(operation, &caller, [first, second]);
            }
        }
    }
}

fn check(operation: Operation, caller: &Identity, entries: [Option<Value>; 2]) {
    let context = format!("{operation:?} by {}: {entries:?}", caller.name);
    let is_refused = !is_permitted(operation, caller);
    let [api, console] = entries.map(Option::unwrap_or_default);
    for entry in [&api, &console] {
        assert_eq!(entry["result"] == "not-permitted", is_refused, "{context}");
        if let Some(action) = operation.action() {
            assert_eq!(entry["action"], action, "{context}");
        }
        let is_audited = is_refused || operation.action().is_some();
        assert_eq!(entry["identity"] == *caller.name, is_audited, "{context}");
    }
    // Some forms name their queue in the body, which is not read if the caller is refused early.
    let path = requests(operation)[1].split(' ').nth(1).unwrap_or_default();
    let is_unnamed = is_refused && !path.contains("/a") && console["object"].is_null();
    for name in ["object", "message", "messages", "copy", "result"] {
        assert!(
            api[name] == console[name] || (name == "object" && is_unnamed),
            "{name} of {context}"
        );
    }
}
