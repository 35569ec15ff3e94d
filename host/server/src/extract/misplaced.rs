//! Rejects parameters that a client sends in a place that the route does not read. Ignoring them
//! would make the host do something other than what the client asked for.
//!
//! Every `/v1` request that changes something passes through this module before its route runs,
//! except a put, which validates its own headers. Unrelated headers, unrelated fields and bodies
//! such as `{}` or `null` are accepted, because clients of earlier releases may send them.

use std::collections::BTreeMap;

use axum::body::{Body, HttpBody as _};
use axum::extract::Request;
use axum::http::HeaderMap;
use oncue_core::code::Code;
use oncue_service::Operation;
use serde_json::value::RawValue;

use super::body::{holder_of, named_length};
use super::{Payload, without_bom};
use crate::app::App;
use crate::endpoints::Endpoint;
use crate::error::Problem;
use crate::wire::fields::Faults;
use crate::wire::header::{PREFIX, PROPERTIES, PROPERTY_PREFIX, REQUEST_ID};
use crate::wire::{lease, put};

/// The names of the query parameters that filter which messages a request affects.
///
/// A filter sent as an `oncue-` header would be ignored, and the request would affect the wrong
/// messages. Routes that take filters therefore reject such headers. Other routes allow them,
/// because some, such as `oncue-correlation-id`, are also message headers.
const SELECTORS: [&str; 8] = [
    "max",
    "id",
    "ids",
    "correlation-id",
    "group",
    "from",
    "reason",
    "detail",
];

/// The names of query parameters that clients might mistakenly send as headers, such as
/// `oncue-force` for `?force=`. The header would be ignored, so a state-changing request that has
/// one is rejected.
///
/// [`SELECTORS`] lists more such names.
const OPTIONS: [&str; 16] = [
    "to",
    "force",
    "remove",
    "on",
    "ttl",
    "if-revision",
    "digest",
    "choice",
    "key",
    "allow-unroutable",
    "include-expired",
    "include-resent",
    "include-unchecked",
    "leave-state",
    "reuse-state",
    "allow-reorder",
];

/// Rejects a request that has parameters in the wrong place, such as in a header instead of the
/// query string. The route would silently ignore them. Any other request is returned unchanged.
///
/// # Errors
/// Returns `invalid-parameter`, or the error from reading the body.
pub(crate) async fn refuse_misplaced(
    app: &App,
    endpoint: Endpoint,
    request: Request,
) -> Result<Request, Problem> {
    let operation = endpoint.operation;
    // These routes validate their own input, or do not exist.
    let is_exempt = matches!(
        operation,
        Operation::PutMessage
            | Operation::Exchange
            | Operation::ReceiveBatch
            | Operation::UnknownChange
    );
    if is_exempt || endpoint.is_page || request.method().is_safe() {
        return Ok(request);
    }
    let query = request.uri().query().unwrap_or_default();
    check_headers(operation, query, request.headers())?;
    if endpoint.takes_body
        || request.body().is_end_stream()
        || named_length(request.headers()) == Some(0)
    {
        return Ok(request);
    }
    let (parts, body) = request.into_parts();
    // Boxed, so that the future of a request without a body stays small.
    let payload = Box::pin(Payload::read(app, holder_of(&parts), &parts, body)).await?;
    let query = parts.uri.query().unwrap_or_default();
    if !has_parameters(operation, query, without_bom(&payload.bytes).trim_ascii()) {
        return Ok(Request::from_parts(parts, Body::from(payload.bytes)));
    }
    let hint = match operation {
        Operation::AckLease => {
            "an ack only removes the message. To requeue it, use /nack instead of /ack. To also \
             put messages, use POST /v1/leases/settle"
        }
        _ => "send any parameters in the query string (see /openapi.json)",
    };
    let detail = format!("this request takes no body; {hint}");
    Err(Problem::new(Code::InvalidParameter, detail))
}

/// Returns whether `body` appears to contain JSON or form parameters. This detects a client mistake
/// on routes that take no body and would ignore them.
fn has_parameters(operation: Operation, query: &str, body: &[u8]) -> bool {
    let text = String::from_utf8_lossy(body);
    // Any field could be meant to narrow these, even in JSON whose quotes a shell has removed.
    let is_strict = matches!(
        operation,
        Operation::GetMessages
            | Operation::ClearQueue
            | Operation::RetryMessages
            | Operation::ResetChannel
            | Operation::HandOver
            | Operation::DrainMachine
    );
    if is_strict
        && ((text.starts_with('{') && text.contains(':'))
            || pairs(&text).any(|(name, _)| SELECTORS.contains(&name)))
    {
        return true;
    }
    // A clear cannot be undone, so it also refuses a list, for example of ids, and any form field
    // except the console's `confirm`.
    if operation == Operation::ClearQueue {
        let has_field = pairs(&text).any(|(name, _)| name != "confirm");
        let list = text.strip_prefix('[');
        if has_field || list.is_some_and(|items| items.trim_start() != "]") {
            return true;
        }
    }
    // A client may send back the message that it acknowledges, which can have any fields.
    let is_ack = operation == Operation::AckLease;
    let is_parameter = |name: &str, value: &str| {
        name == "puts"
            || (is_ack && name == "requeue" && value == "true")
            || (is_ack && name == "put" && value.starts_with('['))
            || ((!is_ack || name == "force")
                && !is_redundant(query, name, value)
                && parameter_hint(operation, name, value).is_some())
    };
    if let Ok(fields) = serde_json::from_str::<BTreeMap<String, &RawValue>>(&text) {
        let mut fields = fields.iter();
        return fields.any(|(name, it)| is_parameter(name, it.get().trim_matches('"')));
    }
    // A put names its queue and, unlike a received message, has no id.
    let has_objects = match is_ack {
        true => text.contains("\"queue\"") && !text.contains("\"id\""),
        false => text.contains('{'),
    };
    (text.starts_with('[') && has_objects)
        || pairs(&text).any(|(name, value)| is_parameter(name, value))
}

/// Splits a query string or a form into names and values, without decoding them.
fn pairs(text: &str) -> impl Iterator<Item = (&str, &str)> {
    text.split('&').filter_map(|pair| pair.split_once('='))
}

/// Returns whether ignoring a parameter that was mistakenly sent in a header or body would make no
/// difference. This is true in two cases:
///
/// - The query string sets the parameter to the same value.
/// - The parameter is `force=false`, which is the default, and the query string omits `force`.
fn is_redundant(query: &str, name: &str, value: &str) -> bool {
    match pairs(query).find(|(given, _)| *given == name) {
        Some((_, given)) => given == value,
        None => name == "force" && value == "false",
    }
}

/// Rejects parameters that were mistakenly sent as `oncue-` headers, such as `oncue-wait` instead
/// of `?wait=` in a get.
fn check_headers(operation: Operation, query: &str, headers: &HeaderMap) -> Result<(), Problem> {
    let mut faults = Faults::default();
    for (name, value) in headers {
        let (name, value) = (name.as_str(), value.to_str().unwrap_or_default());
        if name != REQUEST_ID
            && let Some(field) = name.strip_prefix(PREFIX)
            && let Some(hint) = parameter_hint(operation, field, value)
            && !is_redundant(query, field, value)
        {
            let message = format!("is not accepted as a header in this request; {hint}");
            faults.add(name, message);
        }
    }
    faults
        .finish(())
        .map_err(|faults| Problem::with_faults(Code::InvalidParameter, faults))
}

/// Checks whether a header or body field named `field` is a misplaced parameter of `operation`. If
/// so, returns advice on where to send it.
fn parameter_hint(operation: Operation, field: &str, value: &str) -> Option<&'static str> {
    const IN_QUERY: &str = "pass the value as a query parameter, without the prefix \"oncue-\"";
    const AS_DOCUMENTED: &str = "see /openapi.json for the parameters that this request takes";
    let is_delay = field == "delay";
    let (is_misplaced, hint) = match operation {
        Operation::PutUnit | Operation::SettleLeases => {
            (true, "pass the value as a JSON field of each put")
        }
        Operation::ResendMessage => (
            true,
            "pass the value as a field of the JSON body, named \
            without the prefix \"oncue-\"",
        ),
        Operation::ImportMessages => (
            put::FIELDS.contains(&field) || is_property(&format!("{PREFIX}{field}")),
            "set the value on each imported message in the JSON body instead",
        ),
        Operation::GetMessages => (
            matches!(
                field,
                "wait" | "max" | "lease" | "id" | "correlation-id" | "group"
            ),
            "pass wait, max, lease, id and correlation-id as query parameters",
        ),
        Operation::ReturnLease | Operation::RejectLease if is_delay => (
            true,
            "a return or reject cannot delay the message, so use /nack with ?delay= instead",
        ),
        Operation::NackLease | Operation::RejectLease => (is_delay || field == "reason", IN_QUERY),
        // A client may echo the header of the get's response, which holds the lease token.
        Operation::ExtendLease => (field == "lease" && lease::read(value).is_err(), IN_QUERY),
        Operation::ClearQueue
        | Operation::RetryMessages
        | Operation::RedriveMessages
        | Operation::DiscardMessages => (SELECTORS.contains(&field), AS_DOCUMENTED),
        _ => (false, AS_DOCUMENTED),
    };
    let option_hint = OPTIONS.contains(&field).then_some(AS_DOCUMENTED);
    is_misplaced.then_some(hint).or(option_hint)
}

fn is_property(header: &str) -> bool {
    header == PROPERTIES || header.starts_with(PROPERTY_PREFIX)
}
