//! Routes that put, browse, show, remove and release messages.

use axum::Json;
use axum::extract::{Request, State};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use oncue_api_types::{MessageJson, PageJson, PutAnswerJson};
use oncue_core::code::Code;
use oncue_core::definition::Fault;
use oncue_core::names::QueueName;
use oncue_core::search::SearchText;
use oncue_core::unit_of_work::PutAnswer;
use oncue_manager::api::{Repeatable, SWITCH_WAIT, Search, SearchPage};
use oncue_manager::contract::port::{PutOptions, PutRequest};
use oncue_service::{Operation, Session};
use utoipa_axum::routes;

use crate::app::App;
use crate::error::Problem;
use crate::extract::{IdPath, NoQuery, Payload, Query, QueuePath, require_length, without_bom};
use crate::openapi::{Absent, Common, Conflict, Full, WithBody};
use crate::reply::RouteResult;
use crate::routing::Routes;
use crate::wire::cloud_event::{self, BATCH, STRUCTURED, is_type};
use crate::wire::fields::{boolean, integer, text};
use crate::wire::message::{MessageContext, listed};
use crate::wire::{header as names, put};
use crate::{content, parsing};

/// The default number of messages in a page.
pub(super) const DEFAULT_PAGE: usize = 100;

/// The maximum number of messages in a page.
const MAX_PAGE: u64 = 1_000;

pub(super) fn routes() -> Routes {
    Routes::default()
        .api(Operation::PutMessage, routes!(put_message))
        .api(Operation::BrowseMessages, routes!(browse_messages))
        .api(Operation::ShowMessage, routes!(show_message))
        .api(Operation::RemoveMessage, routes!(remove_message))
        .api(Operation::ReleaseMessage, routes!(release_message))
}

/// Puts a message.
///
/// The request body is the message's body, and the headers are its fields. The response is sent
/// once the message is durable. A retry with the same idempotency key returns `200` and the
/// original id.
///
/// CloudEvents 1.0 are accepted in binary mode (`ce-` headers) and in structured mode
/// (`application/cloudevents+json`). The data becomes the body, `datacontenttype` becomes the
/// content type, and every other attribute becomes the property `ce-NAME`. The source and id form
/// the idempotency key, unless the request has its own.
#[utoipa::path(
    post, path = "/v1/queues/{queue}/messages", tag = "messages",
    params(
        ("queue" = String, Path, description = "The queue; `QUEUE@MANAGER` for another manager's"),
        ("oncue-correlation-id" = Option<String>, Header,
            description = "An id that links a reply to its request"),
        ("oncue-reply-to" = Option<String>, Header, description = "The queue for a reply"),
        ("oncue-group" = Option<String>, Header,
            description = "The message group. Messages in the same group are handled one at a \
                time"),
        ("oncue-group-sequence" = Option<u32>, Header,
            description = "A sequence number within the group, chosen by the producer"),
        ("oncue-priority" = Option<u8>, Header, description = "0 to 9; higher is delivered first"),
        ("oncue-persistence" = Option<String>, Header,
            description = "`persistent` or `non-persistent`"),
        ("oncue-expiry" = Option<String>, Header,
            description = "The message's lifetime, such as `10m`, or `never`"),
        ("oncue-delay" = Option<String>, Header,
            description = "The delay before the message can be delivered, such as `5s`"),
        ("idempotency-key" = Option<String>, Header,
            description = "A key that prevents a retry from creating a duplicate"),
        ("traceparent" = Option<String>, Header,
            description = "The W3C trace context that the message belongs to; an invalid \
                           value is ignored"),
        ("tracestate" = Option<String>, Header,
            description = "The W3C trace state that accompanies `traceparent`"),
        ("oncue-properties" = Option<String>, Header,
            description = "Several properties in one header, encoded like a query string"),
        ("oncue-property-NAME" = Option<String>, Header,
            description = "Sets the property NAME. Send one such header for each property")
    ),
    request_body(content = Vec<u8>, content_type = "application/octet-stream",
        description = "The message's body. Any other content type is accepted too, and is stored \
                       with the message"),
    responses(
        (status = 201, description = "The message is durable", body = PutAnswerJson,
            headers(("location" = String, description = "The message's path"))),
        (status = 200, description = "Nothing new was stored, because an earlier put with this \
            idempotency key created the message",
            body = PutAnswerJson,
            headers(("location" = String, description = "The message's path"))),
        Common, Absent, Conflict, Full, WithBody
    )
)]
async fn put_message(
    State(app): State<App>,
    session: Session,
    QueuePath(queue): QueuePath,
    query: Query,
    request: Request,
) -> RouteResult<Response> {
    query.refuse_message_fields()?;
    query.nothing()?;
    put_to(&app, &session, &queue, request).await
}

/// Returns the target queue if the request is a simple put, with no query string and no escapes in
/// the queue name. Such a put bypasses the router, whose allocations cost about as much as the put
/// itself.
pub(crate) fn queue_of_plain_put(request: &Request) -> Option<QueueName> {
    if request.method() != Method::POST || request.uri().query().is_some() {
        return None;
    }
    let rest = request.uri().path().strip_prefix("/v1/queues/")?;
    QueueName::new(rest.strip_suffix("/messages")?).ok()
}

/// Handles a put request that has already been authenticated and authorised.
pub(crate) async fn put_to(
    app: &App,
    session: &Session,
    queue: &QueueName,
    request: Request,
) -> RouteResult<Response> {
    let (parts, body) = request.into_parts();
    require_length(&parts)?;
    let mut payload = Payload::read(app, session.holder(), &parts, body).await?;
    // A plain put bypasses the router, so `parts` has no session for the body reader to check.
    if payload.was_delayed {
        session.check_credentials()?;
    }
    if app.service.has_homes() {
        return Box::pin(put_or_forward(app, session, queue, &parts, &payload)).await;
    }
    let (options, body) = if is_structured(&parts.headers)? {
        // Boxed, so that the future of a plain put stays small.
        Box::pin(parse_put(session, &parts.headers, &payload)).await?
    } else {
        read_put(&parts.headers, std::mem::take(&mut payload.bytes), false)?
    };
    let repeatable = parts.extensions.get::<Repeatable>().copied();
    // Return the header buffer to the connection while the put waits for the disk.
    drop(parts);
    let puts = single_put(queue, options, body);
    let answers = session.messages().put_here(puts, repeatable).await?;
    single_response(queue, &answers).ok_or_else(Problem::internal)
}

/// Handles a put to a queue that another queue manager may store.
async fn put_or_forward(
    app: &App,
    session: &Session,
    queue: &QueueName,
    parts: &Parts,
    payload: &Payload,
) -> RouteResult<Response> {
    let deadline = session.now().after(SWITCH_WAIT.as_millis() as u64);
    let (repeatable, mut may_retry) = (parts.extensions.get::<Repeatable>().copied(), true);
    loop {
        if let Some(answer) = crate::homes::put(app, session, queue, parts, payload).await? {
            return Ok(answer);
        }
        let (options, body) = parse_put(session, &parts.headers, payload).await?;
        let puts = single_put(queue, options, body);
        may_retry &= session.now() < deadline;
        match session.messages().put_here(puts, repeatable).await {
            // The switch began after the put was routed, so the put has not waited for it yet.
            Err(error) if error.code == Code::QueueMoving && may_retry => may_retry = false,
            answers => return single_response(queue, &answers?).ok_or_else(Problem::internal),
        }
    }
}

/// Reads a put's options and body without consuming `payload`.
async fn parse_put(
    session: &Session,
    headers: &HeaderMap,
    payload: &Payload,
) -> RouteResult<(PutOptions, Bytes)> {
    let bytes = payload.bytes.clone();
    if !is_structured(headers)? {
        return read_put(headers, bytes, false);
    }
    let headers = headers.clone();
    let read = move || read_put(&headers, bytes, true);
    parsing::run(session.limits(), payload, read).await?
}

#[inline]
fn single_put(queue: &QueueName, options: PutOptions, body: Bytes) -> Vec<PutRequest> {
    vec![PutRequest {
        queue: queue.clone(),
        body,
        options,
    }]
}

/// Returns [`put_response`] for the only result in `answers`.
#[inline]
fn single_response(queue: &QueueName, answers: &[PutAnswer]) -> Option<Response> {
    let [answer] = answers else {
        tracing::error!(
            "internal error: a single put returned {} results instead of one; report this as a \
             bug",
            answers.len()
        );
        return None;
    };
    put_response(queue, answer)
}

/// Builds the HTTP response to a put. The caller should treat `None` as an internal error, because
/// queue names and message ids are always valid header values.
fn put_response(queue: &QueueName, answer: &PutAnswer) -> Option<Response> {
    let (id, repeated) = (answer.id.to_string(), answer.repeated);
    let location = ["/v1/queues/", queue.as_str(), "/messages/", &id].concat();
    let mut headers = HeaderMap::new();
    headers.insert(
        header::CONTENT_TYPE,
        const { HeaderValue::from_static("application/json") },
    );
    headers.insert(header::LOCATION, location.try_into().ok()?);
    headers.insert(
        const { HeaderName::from_static(names::ID) },
        id.as_str().try_into().ok()?,
    );
    let json = serde_json::to_vec(&PutAnswerJson { id, repeated }).ok()?;
    let mut response = Response::new(json.into());
    *response.headers_mut() = headers;
    if !repeated {
        *response.status_mut() = StatusCode::CREATED;
    }
    Some(response)
}

/// Returns whether the body is a CloudEvent in structured mode. A batch of events is rejected.
pub(crate) fn is_structured(headers: &HeaderMap) -> RouteResult<bool> {
    let content_type = headers.get(header::CONTENT_TYPE).map(HeaderValue::as_bytes);
    let content_type = content_type.unwrap_or_default();
    if is_type(content_type, BATCH) {
        let detail = format!(
            "content-type is \"{BATCH}\", but batches of CloudEvents are not supported; \
                send events one by one, or use POST /v1/units"
        );
        return Err(Problem::new(Code::UnsupportedMediaType, detail));
    }
    Ok(is_type(content_type, STRUCTURED))
}

/// Parses a plain put or a CloudEvent, reporting all validation errors at once.
pub(crate) fn read_put(
    headers: &HeaderMap,
    body: Bytes,
    is_structured: bool,
) -> RouteResult<(PutOptions, Bytes)> {
    let (mut options, mut faults) = match put::from_headers(headers) {
        Ok(options) => (options, Vec::new()),
        Err(faults) => (PutOptions::default(), faults),
    };
    let mut code = put_code(&faults);
    let mut body = body;
    if is_structured {
        let event = serde_json::from_slice(without_bom(&body)).map_err(|error| {
            Problem::new(
                Code::InvalidEvent,
                format!("the body is not a JSON CloudEvent: {error}"),
            )
        })?;
        match cloud_event::from_structured(event, &mut options) {
            Ok(data) => body = data,
            Err(more) => {
                faults.extend(more);
                code = Code::InvalidEvent;
            }
        }
    }
    if faults.is_empty() {
        Ok((options, body))
    } else {
        Err(Problem::with_faults(code, faults))
    }
}

/// Returns `invalid-event` if all errors are in CloudEvent headers, and otherwise
/// `invalid-message`.
fn put_code(faults: &[Fault]) -> Code {
    let of_event = |fault: &Fault| {
        fault
            .path
            .first()
            .is_some_and(|name| name.starts_with(names::EVENT_PREFIX))
    };
    if faults.iter().all(of_event) {
        Code::InvalidEvent
    } else {
        Code::InvalidMessage
    }
}

/// Lists a queue's messages without their bodies, leaving them on the queue.
///
/// A page ends at 4 MiB of properties and dead-letter records, and one request reads no more than
/// 10 000 messages or 32 MiB of bodies. A page may therefore be short or empty and still have a
/// `next` cursor.
#[utoipa::path(
    get, path = "/v1/queues/{queue}/messages", tag = "messages",
    params(
        ("queue" = String, Path, description = "The queue"),
        ("cursor" = Option<String>, Query, description = "The previous page's `next` cursor"),
        ("max" = Option<u32>, Query, description = "Page size, 1 to 1000; default 100"),
        ("search" = Option<String>, Query,
            description = "Only messages with this text in their body, metadata (such as the id or \
                group), properties or dead-letter record, ignoring case. A search also turns on \
                the `preview` parameter"),
        ("preview" = Option<bool>, Query,
            description = "Adds a one-line excerpt of each text body"),
        ("ready" = Option<bool>, Query,
            description = "Only messages that are available for delivery")
    ),
    responses((status = 200, description = "A page", body = PageJson), Common, Absent)
)]
async fn browse_messages(
    session: Session,
    QueuePath(queue): QueuePath,
    query: Query,
    headers: HeaderMap,
) -> RouteResult<Response> {
    let mut search = Search {
        text: None,
        cursor: None,
        max: DEFAULT_PAGE,
        ready_only: false,
    };
    let mut preview = false;
    let known = ["cursor", "max", "ready", "search", "preview"];
    query.read(&known, |name, value| {
        match name {
            "cursor" => search.cursor = Some(text(value)?.to_owned()),
            "max" => search.max = integer(value, 1, MAX_PAGE)?,
            "search" => search.text = Some(SearchText::new(text(value)?)?),
            "preview" => preview = boolean(value)?,
            _ => search.ready_only = boolean(value)?,
        }
        Ok(())
    })?;
    if let Some(wanted) = &mut search.text
        && crate::homes::is_forwarded(&headers)
    {
        wanted.skip_queue_names();
    }
    let reads_bodies = preview || search.text.is_some();
    let (reader, name) = (session.clone(), queue.clone());
    let encode = move |page: SearchPage| {
        let is_forwarded = crate::homes::is_forwarded(&headers);
        let messages = page.messages.into_iter().map(|(mut browsed, preview)| {
            crate::homes::adapt_message(&reader, &headers, &mut browsed.message);
            let error = reader
                .messages()
                .last_error(&browsed.message, browsed.state, is_forwarded);
            listed(&name, &browsed, preview).with_last_error(error)
        });
        let page = PageJson {
            messages: messages.collect(),
            scanned: reads_bodies.then_some(page.scanned),
            damaged: (page.damaged > 0).then_some(page.damaged),
            next: page.next,
        };
        Json(page).into_response()
    };
    Ok(session
        .messages()
        .browse(&queue, search, reads_bodies, encode)
        .await?)
}

/// Returns one message, leaving it on the queue.
///
/// The response body is the message's body, and its fields are headers. With `accept:
/// application/json`, the whole message is JSON.
#[utoipa::path(
    get, path = "/v1/queues/{queue}/messages/{id}", tag = "messages",
    params(
        ("queue" = String, Path, description = "The queue"),
        ("id" = String, Path, description = "The message"),
        ("accept" = Option<String>, Header,
            description = "The response format. `application/json` returns the message's fields \
                and body as JSON. By default, the response is the raw message body, which may \
                itself be JSON")
    ),
    responses(
        (status = 200, description = "The message", content(
            (Vec<u8> = "*/*"),
            (MessageJson = "application/json")
        )),
        Common, Absent
    )
)]
async fn show_message(
    session: Session,
    QueuePath(queue): QueuePath,
    IdPath(id): IdPath,
    _: NoQuery,
    headers: HeaderMap,
) -> RouteResult<Response> {
    let mut browsed = session.messages().show(&queue, id).await?;
    crate::homes::adapt_message(&session, &headers, &mut browsed.message);
    let context = MessageContext {
        queue: &queue,
        state: Some(browsed.state),
        lease: None,
        names_queue: false,
    };
    content::one(&session, &browsed.message, context, &headers).await
}

/// Deletes a message permanently.
///
/// The request fails while a task or consumer holds the message.
#[utoipa::path(
    delete, path = "/v1/queues/{queue}/messages/{id}", tag = "messages",
    params(
        ("queue" = String, Path, description = "The queue"),
        ("id" = String, Path, description = "The message")
    ),
    responses((status = 204, description = "Removed"), Common, Absent, Conflict)
)]
async fn remove_message(
    session: Session,
    QueuePath(queue): QueuePath,
    IdPath(id): IdPath,
    _: NoQuery,
) -> RouteResult<StatusCode> {
    session.messages().remove(&queue, id).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Makes a waiting or parked message available for delivery immediately.
///
/// A message waits if it is delayed, deferred or awaiting a retry. A failed message is parked on
/// its own queue if no backout or dead-letter queue could accept it.
#[utoipa::path(
    post, path = "/v1/queues/{queue}/messages/{id}/release", tag = "messages",
    params(
        ("queue" = String, Path, description = "The queue"),
        ("id" = String, Path, description = "The message")
    ),
    responses((status = 204, description = "Released"), Common, Absent, Conflict)
)]
async fn release_message(
    session: Session,
    QueuePath(queue): QueuePath,
    IdPath(id): IdPath,
    _: NoQuery,
) -> RouteResult<StatusCode> {
    session.messages().release(&queue, id).await?;
    Ok(StatusCode::NO_CONTENT)
}
