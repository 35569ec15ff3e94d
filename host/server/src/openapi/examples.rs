//! Examples for the OpenAPI document, looked up by parameter name or by route. They show readers
//! what to send and give generated clients a starting point. A test sends each of them.

use serde_json::{Value, json};
use utoipa::openapi::RefOr;
use utoipa::openapi::path::{Operation, Parameter, ParameterBuilder};
use utoipa::openapi::request_body::RequestBody;

/// Returns the example value for a parameter.
fn of_parameter(name: &str, path: &str) -> Option<Value> {
    Some(match name {
        "queue" if path.ends_with("/import") => json!("oncue.dead-letter"),
        "queue" => json!("orders"),
        "process" | "plugin" => json!("route-orders"),
        "channel" | "sender" => json!("berlin"),
        "exchange" => json!("events"),
        "key" if path.starts_with("/v1/exchanges") => json!("order.paid"),
        "properties" => json!("region=eu"),
        "allow-unroutable" => json!(true),
        "connection" | "consumer" => json!(42),
        "key" => json!("total"),
        "prefix" => json!("customer-"),
        "if-revision" => json!(42),
        "database" => json!("ledger"),
        "accept" => json!("application/json"),
        "choice" => json!("set-aside"),
        "digest" => json!("cc98870281e6"),
        "id" | "message" => json!("00c0ffee0000000000000042"),
        "token" | "backup" => json!("00c0ffee00c0ffee00c0ffee00c0ffee"),
        "machine" => json!("gpu-3"),
        "target" => json!("bank"),
        "to" => json!("mq-2"),
        "role" => json!("any"),
        "offset" => json!(0),
        "task" => json!(42),
        "before" if path == "/v1/tasks" => json!(1042),
        "identity" => json!("ops"),
        "action" => json!("queue-clear"),
        "object" => json!("orders"),
        "check" => json!("store"),
        "max" => json!(10),
        "wait" => json!("100ms"),
        "lease" => json!("30s"),
        "correlation-id" | "oncue-correlation-id" => json!("order-4711"),
        "since" => json!(1_800_000_000_000_u64),
        "refused" | "force" | "ready" | "failed" | "busy" | "verbose" | "hide-empty" => json!(true),
        "preview" => json!(true),
        "remove" => json!(false),
        "search" => json!("order"),
        "sort" => json!("depth"),
        "order" => json!("descending"),
        "outcome" => json!("trapped"),
        "family" => json!("messages,age"),
        "oncue-reply-to" => json!("replies"),
        "oncue-group" => json!("customer-7"),
        "oncue-group-sequence" => json!(3),
        "oncue-priority" => json!(5),
        "oncue-persistence" => json!("persistent"),
        "oncue-expiry" => json!("10m"),
        "oncue-delay" => json!("5s"),
        "idempotency-key" => json!("order-4711-paid"),
        "traceparent" => json!("00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"),
        "tracestate" => json!("vendor=value"),
        "oncue-properties" => json!("region=eu&kind=credit%20note"),
        "oncue-property-NAME" => json!("any text"),
        // Cursors have no example, because only an earlier response can supply a valid one.
        _ => return None,
    })
}

/// Returns the example request body for a route.
fn of_body(method: &str, path: &str) -> Option<Value> {
    Some(match (method, path) {
        ("POST", "/v1/queues/{queue}/messages") => json!("any bytes"),
        ("POST", "/v1/exchanges/{exchange}/messages") => json!("any bytes"),
        ("PUT", "/v1/exchanges/{exchange}") => json!({ "type": "topic", "subscribers": ["bill*"] }),
        ("POST", "/v1/bindings" | "/v1/bindings/remove") => {
            json!({ "exchange": "events", "queue": "orders", "key": "order.*" })
        }
        ("POST", "/v1/units") => json!({ "puts": [
            { "queue": "orders", "body": "{\"order\":4711}", "content-type": "application/json" },
            { "queue": "invoices", "body-base64": "AAEC", "priority": 7 },
        ]}),
        ("PUT", "/v1/queues/{queue}") => json!({
            "description": "Orders of the shop", "trigger": "first", "max-tasks": 4,
            "backout-threshold": 3, "max-depth": 100_000,
        }),
        ("PATCH", "/v1/queues/{queue}") => json!({ "max-tasks": 2, "description": null }),
        ("PUT", "/v1/processes/{process}") => json!({
            "component": "route-orders", "memory": "64MiB", "deadline": "5s",
            "grants": { "put": ["audit.*"] },
        }),
        ("PATCH", "/v1/processes/{process}") => json!({ "memory": "32MiB", "deadline": null }),
        ("PUT", "/v1/channels/{channel}") => {
            json!({ "url": ["https://berlin.example:7373"], "token-secret": "berlin" })
        }
        ("PATCH", "/v1/channels/{channel}") => json!({ "batch": 500, "timeout": null }),
        ("PUT", "/v1/databases/{database}") => {
            let url = "postgres://app@db.example/ledger";
            json!({ "url": url, "password-secret": "ledger", "processes": ["payments"] })
        }
        ("PATCH", "/v1/databases/{database}") => json!({ "pool-size": 16, "max-rows": null }),
        ("POST", "/v1/definitions" | "/v1/definitions/changes") => json!({
            "process": { "route-orders": { "memory": "64MiB" } },
            "queue": { "orders": { "process": "route-orders", "max-tasks": 4 } },
        }),
        ("PUT", "/v1/plugins/{plugin}/state/{key}") => json!({ "value": "1250", "ttl": "1h" }),
        ("POST", "/v1/queues/{queue}/move") => json!({ "to": "oncue" }),
        ("POST", "/v1/queues/{queue}/trigger") => json!({ "on": true }),
        ("POST", "/v1/queues/{queue}/redrive" | "/v1/queues/{queue}/discard") => {
            json!({ "from": "orders", "reason": "trapped", "max": 100 })
        }
        ("POST", "/v1/queues/{queue}/messages/{id}/resend") => {
            json!({ "body": "{\"order\":4711}", "properties": { "region": "eu" } })
        }
        ("POST", "/v1/queues/{queue}/import") => json!({ "messages": [{
            "id": "00c0ffee0000000000000042", "body": "{\"order\":4711}",
            "content-type": "application/json",
            "dead-letter": { "reason": "rejected", "queue": "invoices", "detail": "no amount" },
        }]}),
        ("POST", "/v1/leases/{token}/nack") => {
            json!({ "reason": "the database is down", "delay": "5s" })
        }
        ("POST", "/v1/leases/{token}/reject") => json!({ "reason": "no amount" }),
        ("POST", "/v1/leases/settle") => json!({
            "ack": ["00c0ffee00c0ffee00c0ffee00c0ffee"],
            "puts": [{ "queue": "orders", "body": "{\"order\":4711}" }],
        }),
        ("POST", "/v1/leases/{token}/extend") => json!({ "lease": "1m" }),
        _ => return None,
    })
}

/// Adds examples to an operation's parameters and request body.
pub(super) fn add(operation: &mut Operation, method: &str, path: &str) {
    let parameters = operation.parameters.iter_mut().flatten();
    for parameter in parameters {
        if let RefOr::T(parameter) = parameter
            && let Some(example) = of_parameter(&parameter.name, path)
        {
            give(parameter, example);
        }
    }
    if let (Some(RefOr::T(body)), Some(example)) =
        (&mut operation.request_body, of_body(method, path))
    {
        give_body(body, &example);
    }
}

fn give(parameter: &mut Parameter, example: Value) {
    let given = ParameterBuilder::from(std::mem::take(parameter)).example(Some(example));
    *parameter = given.build();
}

fn give_body(body: &mut RequestBody, example: &Value) {
    for content in body.content.values_mut() {
        if let RefOr::T(content) = content {
            content.example = Some(example.clone());
        }
    }
}
