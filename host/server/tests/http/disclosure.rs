//! Plants a marker in what only `observe` may read, and searches a narrow token's responses for it.

use std::collections::BTreeSet;

use oncue_access::identity::{Grants, Role};
use oncue_core::names::PluginName;
use oncue_manager::contract::plugin::{PluginState, PluginUpdate};
use serde_json::{Value, json};

use crate::document::{ROUTES, filled};
use crate::guarded::{Guarded, grants, patterns};
use crate::schema::Document;

const MARKER: &str = "k4711";

/// The text fields that a caller without `observe` can receive. Each line has a schema and its
/// fields. Add a field only if it describes nothing but objects that the caller may see, or if
/// `host/service/src/redaction.rs` redacts it.
const REVIEWED: &str = "\
BindingRule arguments exchange key queue to-exchange
BindingsPage next
Build revision target wasmtime
Case detail digest message notes others outcome plugin process
CaseBody base64 text
CaseEnd outcome reason
CaseExpected state
CaseFields content-type correlation-id group properties reply-to
CaseInput config queue state
Channel cause detail name origins state transmission-queue
ChannelPing failing mismatch name
Condition name source value
Consumer identity queue state tag
DatabasePing name version warnings
DeadLetter backtrace detail digest log-tail outcome process queue reason task
Declaration arguments declared-by
DefinitionChange attribute change name what
Exchange alternate name subscribers type
ExchangesPage next
Explanation next-scheduled-local queue reason sentence verdict
FirstFailure outcome process queue reason task
Home home queue sentence
LastError detail reason task
LastFailure cause queue reason
Lease token
Message amqp amqp-check body body-base64 content-type correlation-id group id
Message persistence preview properties put-by queue reply-to state
MessageEvent event reason
MessageOutcome detail id outcome
Move hindrance phase to
PageJson next
Process component component-reason digest name origins queues warnings
PutCount queue
Queue alarms control name next-scheduled-local origins reason reason-text verdict warnings
QueueSchedule cron missed overlap queue warnings zone
QueuesPage next
Redriven compiling quarantined stayed-reasons
Refusal what
Relative detail id now-on queue state
ScheduledRun local
SchedulesPage next
Status hosts name outcomes phase store version
Target circuit detail name queues rate
Task backtrace detail digest outcome plugin process queue trace worker
TaskCost log-tail notes
";

/// The responses to changes that a grant on all queues allows without `observe`.
const OF_CHANGES: [&str; 8] = [
    "Changes",
    "Channel",
    "ChannelPing",
    "DatabasePing",
    "Process",
    "Redriven",
    "Status",
    "Target",
];

/// The console's pages that a token with grants on the queue `work` may open.
const PAGES: [&str; 7] = [
    "/",
    "/exchanges",
    "/messages",
    "/queues/work",
    "/queues/work/messages",
    "/schedules",
    "/tasks",
];

/// Puts the marker into a queue's name, a channel's secret and the cause of a quarantine.
async fn plant(host: &Guarded, admin: &str) {
    let channel = json!({"url": "https://berlin.example", "token-secret": MARKER});
    for (path, body) in [
        ("/v1/queues/k4711", json!({"trigger": "none"})),
        ("/v1/channels/berlin", channel),
        ("/v1/queues/far", json!({"home": "berlin"})),
    ] {
        host.json(admin, "PUT", path, body).await.is(201);
    }
    crate::tasks::plugin(&host.server).await;
    let update = PluginUpdate {
        name: PluginName::new("p").expect("a name"),
        file: "p.wasm".to_owned(),
        state: PluginState::Quarantined {
            reason: format!("\"process.config.pin\" is {MARKER}"),
            serving: None,
        },
        definitions: None,
        previous: Vec::new(),
        facts: Vec::new(),
    };
    let updated = host.server.handle.plugins().update(update).await;
    updated.expect("applied");
}

/// Requests every page and every `GET` route, and returns the schemas of the responses that the
/// token may read.
async fn read_everything(host: &Guarded, token: &str, document: &Value) -> Vec<String> {
    let routes = ROUTES.into_iter().filter_map(|it| it.strip_prefix("GET "));
    let routes = routes.filter(|it| it.starts_with("/v1/") && *it != "/v1/events");
    let mut schemas = Vec::new();
    for template in routes.chain(PAGES) {
        let path = template
            .replace("{queue}", "work")
            .replace("{plugin}", "p")
            .replace("{process}", "p")
            .replace("{channel}", "berlin");
        let answered = host.call(token, "GET", &filled(&path)).await;
        let text = String::from_utf8_lossy(&answered.body);
        assert!(!text.contains(MARKER), "{path}: {text}");
        if answered.status != 403 {
            let response = &document["paths"][template]["get"]["responses"]["200"];
            schemas.extend(references(response));
        }
    }
    schemas
}

/// Returns the names of the schemas to which a part of the OpenAPI document refers.
fn references(part: &Value) -> Vec<String> {
    let text = part.to_string();
    let rests = text.split("#/components/schemas/").skip(1);
    let names = rests.filter_map(|rest| rest.split('"').next());
    names.map(str::to_owned).collect()
}

/// Returns the text fields that are not in [`REVIEWED`], of the given schemas and those inside
/// them. Attributes are skipped, because an operator writes them and the host adds nothing.
fn unreviewed_fields(document: &Value, mut pending: Vec<String>) -> Vec<String> {
    let (mut visited, mut found) = (BTreeSet::new(), Vec::new());
    while let Some(name) = pending.pop() {
        if name.ends_with("Attributes") || !visited.insert(name.clone()) {
            continue;
        }
        let schema = &document["components"]["schemas"][name.as_str()];
        assert!(schema.is_object(), "no schema is named {name}");
        pending.extend(references(schema));
        let lines = REVIEWED.lines().filter_map(|line| line.split_once(' '));
        let own = lines.filter(|(listed, _)| *listed == name);
        let reviewed: Vec<&str> = own.flat_map(|(_, fields)| fields.split(' ')).collect();
        for (field, shape) in schema["properties"].as_object().into_iter().flatten() {
            if shape.to_string().contains("\"string\"") && !reviewed.contains(&field.as_str()) {
                found.push(format!("{name}.{field}"));
            }
        }
    }
    found
}

#[tokio::test]
async fn no_response_to_a_narrow_token_contains_a_planted_marker() {
    let tokens = [
        (
            "shop",
            Role::Application,
            grants(&["work", "far"], &[], &["work"]),
        ),
        (
            "all",
            Role::Application,
            Grants {
                operate: patterns(&["*"]),
                ..Grants::default()
            },
        ),
    ];
    let (host, admin, made) = Guarded::with(&tokens).await;
    plant(&host, &admin).await;
    let (shop, all) = (made[0].as_str(), made[1].as_str());
    // The last column says whether an administrator's response must contain the marker.
    for (token, method, path, status, is_planted) in [
        (shop, "POST", "/v1/queues/work/messages", 201, false),
        (shop, "GET", "/v1/queues", 200, true),
        (shop, "GET", "/v1/queues/work", 200, true),
        (shop, "GET", "/v1/queues/work/explain", 200, true),
        (shop, "GET", "/v1/tasks", 200, false),
        (shop, "GET", "/v1/schedules", 200, false),
        (shop, "GET", "/queues", 200, false),
        (shop, "GET", "/queues/work", 200, true),
        (shop, "GET", "/v1/queues/far/home", 200, false),
        (shop, "GET", "/v1/queues/far/explain", 200, false),
        (shop, "POST", "/v1/queues/far/messages", 503, false),
        (all, "POST", "/v1/channels/berlin/stop", 200, true),
        (all, "POST", "/v1/processes/p/pause", 200, true),
    ] {
        let narrow = host.call(token, method, path).await.is(status);
        let text = String::from_utf8_lossy(&narrow.body);
        assert!(!text.contains(MARKER), "{path}: {text}");
        // Without a link, the cause of the failure contains no marker.
        assert!(status != 503 || text.contains("observe"), "{path}: {text}");
        if is_planted {
            let whole = host.call(&admin, method, path).await.is(status);
            let text = String::from_utf8_lossy(&whole.body);
            assert!(text.contains(MARKER), "{path}: {text}");
        }
    }
    let Document(document) = Document::new();
    let mut schemas = read_everything(&host, shop, document).await;
    schemas.extend(OF_CHANGES.map(str::to_owned));
    let fields = unreviewed_fields(document, schemas);
    assert!(fields.is_empty(), "redact or review {fields:?}");
}
