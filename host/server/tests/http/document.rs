//! The OpenAPI document itself.

use serde_json::Value;

use crate::harness::Server;
use crate::schema::Document;

/// Every route of the API. The order is that of the formats' table.
pub(crate) const ROUTES: [&str; 117] = [
    "GET /v1/queues",
    "PUT /v1/queues/{queue}",
    "GET /v1/queues/{queue}",
    "PATCH /v1/queues/{queue}",
    "DELETE /v1/queues/{queue}",
    "POST /v1/queues/{queue}/clear",
    "GET /v1/queues/{queue}/home",
    "POST /v1/queues/{queue}/move",
    "GET /v1/schedules",
    "POST /v1/schedules/{queue}/run",
    "POST /v1/definitions",
    "POST /v1/definitions/changes",
    "POST /v1/queues/{queue}/messages",
    "POST /v1/units",
    "GET /v1/queues/{queue}/messages",
    "GET /v1/queues/{queue}/messages/{id}",
    "DELETE /v1/queues/{queue}/messages/{id}",
    "POST /v1/queues/{queue}/messages/{id}/release",
    "POST /v1/queues/{queue}/messages/{id}/resend",
    "GET /v1/messages",
    "GET /v1/messages/{id}",
    "GET /v1/messages/{id}/lineage",
    "POST /v1/queues/{queue}/retry",
    "POST /v1/queues/{queue}/import",
    "GET /v1/dead-letters",
    "POST /v1/queues/{queue}/redrive",
    "POST /v1/queues/{queue}/discard",
    "POST /v1/queues/{queue}/get",
    "POST /v1/leases/{token}/ack",
    "POST /v1/leases/{token}/nack",
    "POST /v1/leases/{token}/extend",
    "POST /v1/leases/{token}/return",
    "POST /v1/leases/{token}/reject",
    "POST /v1/leases/settle",
    "GET /v1/exchanges",
    "PUT /v1/exchanges/{exchange}",
    "GET /v1/exchanges/{exchange}",
    "DELETE /v1/exchanges/{exchange}",
    "POST /v1/exchanges/{exchange}/messages",
    "GET /v1/exchanges/{exchange}/route",
    "GET /v1/bindings",
    "POST /v1/bindings",
    "POST /v1/bindings/remove",
    "GET /v1/connections",
    "DELETE /v1/connections/{connection}",
    "GET /v1/consumers",
    "DELETE /v1/consumers/{consumer}",
    "POST /v1/transfers",
    "GET /v1/channels",
    "PUT /v1/channels/{channel}",
    "GET /v1/channels/{channel}",
    "PATCH /v1/channels/{channel}",
    "DELETE /v1/channels/{channel}",
    "POST /v1/channels/{channel}/stop",
    "POST /v1/channels/{channel}/start",
    "POST /v1/channels/{channel}/reset",
    "POST /v1/channels/{channel}/ping",
    "POST /v1/senders/{sender}/release",
    "GET /v1/databases",
    "PUT /v1/databases/{database}",
    "GET /v1/databases/{database}",
    "PATCH /v1/databases/{database}",
    "DELETE /v1/databases/{database}",
    "POST /v1/databases/{database}/ping",
    "GET /v1/processes",
    "PUT /v1/processes/{process}",
    "GET /v1/processes/{process}",
    "PATCH /v1/processes/{process}",
    "DELETE /v1/processes/{process}",
    "POST /v1/processes/{process}/pause",
    "POST /v1/processes/{process}/resume",
    "POST /v1/handover",
    "POST /v1/pause",
    "POST /v1/resume",
    "GET /v1/plugins",
    "GET /v1/plugins/{plugin}",
    "POST /v1/plugins/{plugin}/promote",
    "POST /v1/plugins/{plugin}/rollback",
    "GET /v1/plugins/{plugin}/state",
    "GET /v1/plugins/{plugin}/state/{key}",
    "PUT /v1/plugins/{plugin}/state/{key}",
    "DELETE /v1/plugins/{plugin}/state/{key}",
    "GET /v1/queues/{queue}/explain",
    "POST /v1/queues/{queue}/trigger",
    "POST /v1/queues/{queue}/pause",
    "POST /v1/queues/{queue}/resume",
    "GET /v1/tasks",
    "GET /v1/tasks/{task}",
    "GET /v1/tasks/{task}/case",
    "GET /v1/tasks/{task}/recording",
    "GET /v1/alarms",
    "GET /v1/status",
    "GET /v1/ledger",
    "GET /v1/workers",
    "POST /v1/machines/{machine}/drain",
    "DELETE /v1/machines/{machine}/drain",
    "GET /v1/hosts",
    "GET /v1/targets",
    "POST /v1/targets/{target}/probe",
    "POST /v1/targets/{target}/close",
    "GET /v1/events",
    "GET /v1/audit",
    "GET /v1/doctor",
    "GET /v1/backups",
    "POST /v1/backups",
    "GET /v1/backups/{backup}",
    "DELETE /v1/backups/{backup}",
    "POST /v1/workers/exchange",
    "GET /v1/components/{digest}",
    "GET /v1/components/{digest}/signatures",
    "GET /metrics",
    "GET /metrics/detailed",
    "GET /livez",
    "GET /readyz",
    "GET /startupz",
    "GET /v1/health/checks/{check}",
    "GET /openapi.json",
];

/// A path of a template, with names and identities of things that are not there.
pub(crate) fn filled(template: &str) -> String {
    template
        .replace("{queue}", "nowhere")
        .replace("{channel}", "nowhere")
        .replace("{database}", "nowhere")
        .replace("{exchange}", "nowhere")
        .replace("{connection}", "nowhere")
        .replace("{consumer}", "nowhere")
        .replace("{sender}", "nowhere")
        .replace("{process}", "nowhere")
        .replace("{plugin}", "nowhere")
        .replace("{key}", "nowhere")
        .replace("{target}", "nowhere")
        .replace("{id}", &"0".repeat(24))
        .replace("{token}", &"0".repeat(32))
        .replace("{backup}", "nowhere")
        .replace("{machine}", "nowhere")
        .replace("{digest}", &"0".repeat(64))
        .replace("{check}", "store")
        .replace("{task}", "66")
}

pub(crate) fn operations(document: &Value) -> Vec<(String, &Value)> {
    let paths = document["paths"].as_object().expect("paths");
    let each = paths.iter().flat_map(|(path, item)| {
        let methods = item.as_object().expect("methods");
        methods.iter().map(move |(method, operation)| {
            (format!("{} {path}", method.to_uppercase()), operation)
        })
    });
    each.collect()
}

#[test]
fn every_route_is_in_the_document_and_no_other() {
    let Document(document) = Document::new();
    assert_eq!(document["openapi"], "3.1.0");
    let mut documented: Vec<String> = operations(document)
        .into_iter()
        .map(|(route, _)| route)
        .collect();
    let mut wanted = ROUTES.to_vec();
    documented.sort();
    wanted.sort_unstable();
    assert_eq!(documented, wanted);
}

#[test]
fn every_operation_is_described_and_names_its_problems() {
    let Document(document) = Document::new();
    for (route, operation) in operations(document) {
        assert!(operation["summary"].is_string(), "{route} has no summary");
        assert!(operation["operationId"].is_string(), "{route} has no id");
        let responses = operation["responses"].as_object().expect("responses");
        for status in ["400", "401", "403", "429", "500", "503"] {
            assert!(responses.contains_key(status), "{route} lacks {status}");
        }
        if route.contains('{') && !route.starts_with("PUT") {
            assert!(responses.contains_key("404"), "{route} lacks 404");
        }
        if !operation["requestBody"].is_null() {
            for status in ["408", "413", "415"] {
                assert!(responses.contains_key(status), "{route} lacks {status}");
            }
        }
        for (status, response) in responses {
            let here = format!("{route} {status}");
            assert!(
                !response["description"]
                    .as_str()
                    .unwrap_or_default()
                    .is_empty(),
                "{here}"
            );
            assert!(!response["headers"]["oncue-request-id"].is_null(), "{here}");
            if status.as_str() >= "400" {
                let schema = &response["content"]["application/problem+json"]["schema"]["$ref"];
                assert_eq!(schema, "#/components/schemas/Problem", "{here}");
            }
        }
    }
}

#[test]
fn every_reference_has_its_schema() {
    let Document(document) = Document::new();
    let text = document.to_string();
    let mut seen = 0;
    for part in text.split("\"$ref\":\"#").skip(1) {
        let pointer = part.split('"').next().unwrap_or_default();
        assert!(document.pointer(pointer).is_some(), "{pointer} is missing");
        seen += 1;
    }
    assert!(seen > 50, "{seen} references");
}

#[tokio::test]
async fn the_document_is_served() {
    let server = Server::start().await;
    let served = server.get("/openapi.json").await.is(200);
    assert_eq!(served.header("content-type"), "application/json");
    assert_eq!(served.json(), *Document::new().0);
}

/// Routes answer something of their own, not the fallback: each one is really there.
#[tokio::test]
async fn every_documented_route_is_served() {
    let server = Server::start().await;
    for route in ROUTES {
        let (method, template) = route.split_once(' ').expect("a method and a path");
        if template == "/v1/events" {
            continue;
        }
        let path = filled(template);
        let answered = server.call(method, &path, &[], "").await;
        if ["/v1/audit", "/v1/doctor"].contains(&template) {
            // This server has none; `auth` and `host` ask one that does.
            continue;
        }
        let code = if answered.status.as_u16() >= 400 {
            answered.json()["code"]
                .as_str()
                .unwrap_or_default()
                .to_owned()
        } else {
            String::new()
        };
        assert!(
            !["not-found", "method-not-allowed", "internal"].contains(&code.as_str()),
            "{route}"
        );
    }
}

#[test]
fn bytes_are_declared_as_binary_and_a_get_asks_for_json_by_default() {
    let Document(document) = Document::new();
    let put = &document["paths"]["/v1/queues/{queue}/messages"]["post"]["requestBody"];
    assert_eq!(
        put["content"]["application/octet-stream"]["schema"]["format"],
        "binary"
    );
    let mut raw_messages = 0;
    for (route, operation) in operations(document) {
        let content = operation["responses"]["200"]["content"].as_object();
        for (media_type, media) in content.into_iter().flatten() {
            let is_bytes = media["schema"]["items"]["type"] == "integer";
            assert!(media_type.ends_with("json") || !is_bytes, "{route}");
            if media_type == "*/*" {
                let parameters = operation["parameters"].as_array().expect("parameters");
                let accept = parameters.iter().find(|it| it["name"] == "accept");
                assert_eq!(
                    accept.expect(&route)["schema"]["default"],
                    "application/json"
                );
                raw_messages += 1;
            }
        }
    }
    assert_eq!(raw_messages, 2);
}
