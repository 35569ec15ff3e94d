//! Relays requests to a queue's home, when the service has decided that they belong there.

use std::time::Duration;

use axum::body::to_bytes;
use axum::extract::Request;
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, StatusCode, Uri};
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use oncue_access::identity::Right;
use oncue_core::code::Code;
use oncue_core::message::{Header, Message, MessageId};
use oncue_core::names::QueueName;
use oncue_manager::ApiError;
use oncue_manager::api::Repeatable;
use oncue_manager::contract::status::Explanation;
use oncue_service::{Effect, Home, Session};
use serde_json::Value;

use self::forward::{Forward, VIA};
use crate::app::App;
use crate::endpoints::{Endpoint, wait_of};
use crate::extract::Payload;
use crate::reply::{RouteResult, json};
use crate::routes::messages::{is_structured, read_put};
use crate::wire::{lease, text};

mod abandoned;
pub(crate) mod addressee;
pub(crate) mod forward;

/// The header that asks another queue manager to include handler error messages in its response to
/// an `explain` request. It is sent only if the client may read those errors.
const CAUSE: &str = "x-oncue-cause";

/// The maximum size of a remote queue manager's response to an `explain` request, in bytes.
const MAX_EXPLANATION: usize = 256 << 10;

/// The timeout for an `explain` request to the remote queue manager that stores the queue. It is
/// longer than the connect timeout and shorter than a client's timeout.
const EXPLAIN_TIME: Duration = Duration::from_secs(8);

/// Returns whether another queue manager forwarded the request, as indicated by the `x-oncue-via`
/// header.
///
/// The header is not authenticated. Forging it gains a client nothing, because a forwarded request
/// gets a more heavily redacted response than a direct one.
pub(crate) fn is_forwarded(headers: &HeaderMap) -> bool {
    headers.contains_key(VIA)
}

/// Adjusts an outgoing message if `request` was forwarded by another queue manager.
///
/// Rewrites `reply-to` so that it is valid on that manager. Also redacts exchange and queue names
/// in a dead letter's failure record.
pub(crate) fn adapt_message(session: &Session, request: &HeaderMap, message: &mut Message) {
    // This host does not know the permissions of the other manager's client, so only the name of
    // the queue where the message failed is kept.
    name_reply_for(session, request, &mut message.header);
    if let Some(record) = &mut message.dead_letter
        && is_forwarded(request)
    {
        record.hide_queues(&|_| false);
        record.hide_exchanges(&|_| false);
    }
}

/// Rewrites the `reply-to` queue in `header` so that it is valid on the queue manager that
/// forwarded `request`. Does nothing if `request` was not forwarded.
fn name_reply_for(session: &Session, request: &HeaderMap, header: &mut Header) {
    // The consumer is connected to that manager, and will send its reply there.
    if let Some(queue) = &mut header.reply_to
        && let Some(Ok(via)) = request.get(VIA).map(HeaderValue::to_str)
    {
        let (abroad, asked) = (session.name_abroad(queue), via.split(',').next());
        let is_there = abroad
            .manager()
            .is_some_and(|it| Some(it.as_str()) == asked);
        *queue = if is_there { abroad.local() } else { abroad };
    }
}

/// Returns whether the response to an `explain` request may include a handler's error message.
///
/// A request forwarded by another queue manager must opt in with the `x-oncue-cause` header.
pub(crate) fn wants_cause(headers: &HeaderMap) -> bool {
    // Older queue managers would pass the message to their clients unredacted. They never send the
    // header, so they never get the message.
    !is_forwarded(headers) || headers.contains_key(CAUSE)
}

/// Returns the remote queue manager that stores the request's queue, or `None` if the request
/// should be handled locally.
pub(crate) async fn route(
    session: &Session,
    endpoint: Endpoint,
    uri: Uri,
) -> Result<Option<Home>, ApiError> {
    let (operation, [object, message]) = (endpoint.operation, endpoint.names(uri.path()));
    // Unvalidated text must not be forwarded with the channel's token, as a proxy may resolve `..`.
    let is_malformed = message.is_some_and(|id| id.parse::<MessageId>().is_err());
    let Some(object) = object.filter(|_| !is_malformed) else {
        return Ok(None);
    };
    let (queue, lease) = match (operation.effect(), lease::read(&object)) {
        (Effect::Settle, Ok(lease)) => (lease::queue_of(&object), Some(lease)),
        (Effect::Settle, Err(_)) => (None, None),
        _ => (QueueName::new(&object).ok(), None),
    };
    match queue {
        None => Ok(None),
        Some(queue) if endpoint.is_page => session.route_locally(operation, &queue).map(|()| None),
        Some(queue) => session.route(operation, &queue, lease).await,
    }
}

/// Forwards a request unchanged to the remote queue manager that stores the queue, and returns that
/// manager's response.
pub(crate) async fn pass_on(
    app: &App,
    session: &Session,
    endpoint: Endpoint,
    home: Home,
    request: Request,
) -> RouteResult<Response> {
    let (parts, body) = request.into_parts();
    let payload = Payload::read(app, session.holder(), &parts, body).await?;
    let forward = Forward::new(app.options.peers.as_ref(), &home, &parts);
    let is_get = endpoint.operation.effect() == Effect::Get;
    let Some(wait) = wait_of(&parts.uri).filter(|wait| *wait > 0 && is_get) else {
        return forward.send(&payload.bytes, 0).await;
    };
    let answer = session
        .wait_at_home(forward.send(&payload.bytes, wait))
        .await?;
    answer.unwrap_or_else(|| Ok(StatusCode::NO_CONTENT.into_response()))
}

/// Forwards a put to the remote queue manager that stores the queue, and returns the response.
/// Returns `None` if this manager must store the message itself.
pub(crate) async fn put(
    app: &App,
    session: &Session,
    queue: &QueueName,
    parts: &Parts,
    payload: &Payload,
) -> RouteResult<Option<Response>> {
    let is_structured = is_structured(&parts.headers)?;
    // The id of a CloudEvent serves as its key.
    let has_key = is_structured
        || parts.headers.contains_key("idempotency-key")
        || parts.headers.contains_key("ce-id");
    let repeatable = parts.extensions.get::<Repeatable>().copied();
    let Some(home) = session.route_put(queue, has_key, repeatable).await? else {
        return Ok(None);
    };
    let mut forward = Forward::new(app.options.peers.as_ref(), &home, parts);
    // The header must be decoded as the home decodes it. The home refuses an invalid name.
    if let Some(value) = forward.headers.get_mut("oncue-reply-to")
        && let Ok(decoded) = text::decode(value.as_bytes())
        && let Ok(reply_to) = decoded.parse::<QueueName>()
    {
        session.check_reply_to(&reply_to)?;
        *value = text::encode(session.name_abroad(&reply_to).as_str());
    }
    let answer = forward.send(&payload.bytes, 0).await;
    let is_same = match &answer {
        Ok(response) => (response.status() == StatusCode::OK).then_some(true),
        // The first attempt may still be on the transmission queue.
        Err(problem) if home.is_repeat_only && problem.code() == Code::PutDisabled => {
            return Ok(None);
        }
        Err(problem) => (problem.code() == Code::DuplicateKey).then_some(false),
    };
    if let Some(is_same) = is_same {
        let (headers, bytes) = (parts.headers.clone(), payload.bytes.clone());
        let read = move || read_put(&headers, bytes, is_structured);
        let (options, _) = crate::parsing::run(session.limits(), payload, read).await??;
        let key = options.idempotency_key.unwrap_or_default();
        session.check_key_reuse(queue, &key, is_same)?;
    }
    answer.map(Some)
}

/// Forwards an `explain` request to `home`, the queue manager that stores the queue, and returns
/// its explanation.
///
/// If `home` does not answer, returns the local explanation `own` with the error as its summary.
pub(crate) async fn explain(
    app: &App,
    session: &Session,
    mut own: Explanation,
    home: &Home,
    parts: &Parts,
) -> RouteResult<axum::Json<Value>> {
    // A successful response is extended with a note that `home` is reachable.
    let asked = async {
        let mut forward = Forward::new(app.options.peers.as_ref(), home, parts);
        if wants_cause(&parts.headers) && session.identity().may_on(Right::Browse, &own.queue) {
            forward.headers.insert(CAUSE, HeaderValue::from(1));
        }
        let answer = forward.send(&Bytes::new(), 0).await;
        let body = answer
            .map_err(|problem| problem.detail().to_owned())?
            .into_body();
        Ok(to_bytes(body, MAX_EXPLANATION).await.unwrap_or_default())
    };
    let answer = tokio::time::timeout(EXPLAIN_TIME, asked).await;
    let home = &home.manager;
    let silent = |_late| {
        Err(format!(
            "queue \"{queue}\" is stored on queue manager \"{home}\", which does not respond; \
             check that it is running and reachable",
            queue = own.queue
        ))
    };
    let body = match answer.unwrap_or_else(silent) {
        Ok(body) => body,
        Err(why) => {
            own.sentence = why;
            return json(&own);
        }
    };
    let mut theirs: Value = serde_json::from_slice(&body).unwrap_or_default();
    // The home lists consumers according to the rights of the channel's token.
    if !session.identity().may(Right::Observe)
        && let Some(fields) = theirs.as_object_mut()
    {
        fields.remove("consumers");
    }
    let reason = theirs["reason"].as_str().map(str::to_owned);
    let Some(Value::String(sentence)) = theirs.get_mut("sentence") else {
        return json(&own);
    };
    session
        .queues()
        .redact_verdict(&own.queue, reason.as_deref(), sentence);
    sentence.insert_str(0, &format!("at \"{home}\", "));
    if let (Some(Value::Array(conditions)), Some(way)) =
        (theirs.get_mut("conditions"), own.conditions.first_mut())
    {
        for condition in conditions.iter_mut() {
            let name = condition["name"].as_str().unwrap_or_default().to_owned();
            let is_met = condition["holds"] == true;
            let reason = reason.as_deref().filter(|_| condition["decides"] == true);
            if let Some(Value::String(value)) = condition.get_mut("value") {
                session
                    .queues()
                    .redact_condition(&name, is_met, reason, value);
            }
        }
        (way.name, way.holds, way.decides) = ("home-answers".to_owned(), true, false);
        conditions.insert(0, json(way)?.0);
    }
    Ok(axum::Json(theirs))
}
