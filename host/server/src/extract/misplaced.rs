//! Rejects parameters that a client sends in a place that the route does not read. Ignoring them
//! would make the host do something other than what the client asked for.
//!
//! Every `/v1` request that changes something passes through this module before its route runs,
//! except a put, which validates its own headers. Unrelated headers and placeholder bodies such as
//! `{}` or `null` are accepted, because some clients send them with every request.

use axum::body::{Body, HttpBody as _};
use axum::extract::Request;
use axum::http::{HeaderMap, HeaderValue};
use oncue_core::code::Code;
use oncue_service::Operation;

use super::body::named_length;
use super::{Payload, without_bom};
use crate::app::App;
use crate::endpoints::Endpoint;
use crate::error::Problem;
use crate::wire::fields::Faults;
use crate::wire::header::{PREFIX, PROPERTIES, PROPERTY_PREFIX, REQUEST_ID};
use crate::wire::{lease, put};

/// The maximum number of bytes read from a body that should be empty.
const MAX_BODY: usize = 8 << 10;

/// The parameters with which routes select messages. Some are also fields of a message, so they are
/// refused as headers only where they would select.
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

/// The parameters that say how long a get, a lease or a retry waits.
const TIMES: [&str; 3] = ["wait", "lease", "delay"];

/// The other parameters of routes that change something. No route reads them from a header.
const OPTIONS: [&str; 14] = [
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
    "leave-state",
    "reuse-state",
];

/// Returns the request unchanged, unless it has parameters that its route would ignore.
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
    check_headers(operation, request.headers())?;
    if endpoint.takes_body
        || request.body().is_end_stream()
        || named_length(request.headers()) == Some(0)
    {
        return Ok(request);
    }
    let (parts, body) = request.into_parts();
    // Boxed, so that the future of a request without a body stays small.
    let payload = Box::pin(Payload::read_small(app, &parts, body, MAX_BODY)).await?;
    if !has_parameters(without_bom(&payload.bytes).trim_ascii()) {
        return Ok(Request::from_parts(parts, Body::from(payload.bytes)));
    }
    let hint = match operation {
        Operation::AckLease => {
            "to acknowledge a message and put others, use POST /v1/leases/settle"
        }
        _ => "send any parameters in the query string (see /openapi.json)",
    };
    let detail = format!("this request takes no body; {hint}");
    Err(Problem::new(Code::InvalidParameter, detail))
}

/// Returns whether a body is a non-empty JSON object or list, or a form with a known parameter.
fn has_parameters(body: &[u8]) -> bool {
    let text = String::from_utf8_lossy(body);
    let mut pairs = text.split('&').filter_map(|pair| pair.split_once('='));
    (text.starts_with('{') && text.contains(':'))
        || (text.starts_with('[') && text.contains('"'))
        || pairs.any(|(name, _)| {
            SELECTORS.contains(&name) || TIMES.contains(&name) || OPTIONS.contains(&name)
        })
}

/// Rejects each `oncue-` header that looks like a parameter of the operation.
fn check_headers(operation: Operation, headers: &HeaderMap) -> Result<(), Problem> {
    let mut faults = Faults::default();
    for (name, value) in headers {
        let name = name.as_str();
        if name != REQUEST_ID
            && let Some(hint) = header_hint(operation, name, value)
        {
            let message = format!("is not accepted as a header in this request; {hint}");
            faults.add(name, message);
        }
    }
    faults
        .finish(())
        .map_err(|faults| Problem::with_faults(Code::InvalidParameter, faults))
}

/// Returns the fix for a misplaced header, or `None` if the header is acceptable.
fn header_hint(operation: Operation, name: &str, value: &HeaderValue) -> Option<&'static str> {
    const IN_QUERY: &str = "pass it as a query parameter, without the prefix \"oncue-\"";
    const AS_DOCUMENTED: &str = "see /openapi.json for the parameters that this request takes";
    let field = name.strip_prefix(PREFIX)?;
    let is_delay = field == "delay";
    let (is_misplaced, hint) = match operation {
        Operation::PutUnit | Operation::SettleLeases => {
            (true, "pass it as a JSON field of each put")
        }
        Operation::ResendMessage => (true, "pass it as a field of the JSON body"),
        Operation::ImportMessages => (
            put::FIELDS.contains(&field) || name == PROPERTIES || name.starts_with(PROPERTY_PREFIX),
            "an import keeps the fields that each message has in the JSON body",
        ),
        Operation::GetMessages => (
            matches!(
                field,
                "wait" | "max" | "lease" | "id" | "correlation-id" | "group"
            ),
            "pass wait, max, lease, id and correlation-id as query parameters",
        ),
        Operation::ReturnLease | Operation::RejectLease if is_delay => {
            (true, "only a nack can delay a message, with ?delay=")
        }
        Operation::NackLease | Operation::RejectLease => (is_delay || field == "reason", IN_QUERY),
        // A client may echo the header of the get's response, which holds the lease token.
        Operation::ExtendLease => (field == "lease" && !is_lease_token(value), IN_QUERY),
        Operation::ClearQueue
        | Operation::RetryMessages
        | Operation::RedriveMessages
        | Operation::DiscardMessages => (SELECTORS.contains(&field), AS_DOCUMENTED),
        _ => (false, AS_DOCUMENTED),
    };
    let option_hint = OPTIONS.contains(&field).then_some(AS_DOCUMENTED);
    is_misplaced.then_some(hint).or(option_hint)
}

fn is_lease_token(value: &HeaderValue) -> bool {
    value.to_str().is_ok_and(|text| lease::read(text).is_ok())
}
