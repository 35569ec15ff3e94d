//! Requests for the messages of a queue whose home is another manager. The caller's rights have
//! been checked here; the home sees the channel's token.

use std::pin::Pin;
use std::time::Duration;

use axum::Router;
use axum::body::to_bytes;
use axum::extract::{FromRequestParts as _, Request};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode};
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use oncue_access::WaitingCaller;
use oncue_access::identity::{Identity, Right};
use oncue_access::quota::Holder;
use oncue_core::code::Code;
use oncue_core::message::{Header, MessageId};
use oncue_core::names::{ManagerName, QueueName};
use oncue_core::unit_of_work::LeaseToken;
use oncue_manager::api::Repeatable;
use oncue_manager::contract::status::Explanation;
use serde_json::Value;
use tower::ServiceExt as _;

use self::forward::{Forward, VIA};
use crate::app::App;
use crate::auth::{Who, rights, sight};
use crate::console::PageError;
use crate::error::Problem;
use crate::extract::Payload;
use crate::front::wait_of;
use crate::guard::is_get;
use crate::routes::{RouteResult, json};
use crate::wire::lease;

mod forward;

/// Set by a forwarding manager whose client may read a handler's text.
const CAUSE: &str = "x-oncue-cause";

/// Bytes of a home's explanation.
const MAX_EXPLANATION: usize = 256 << 10;

/// How long it is waited for: longer than connecting takes, and well within a client's patience.
const EXPLAIN_TIME: Duration = Duration::from_secs(8);

/// Whether another manager asks for a client, whose rights are not known here. Anybody may claim
/// it, since it only narrows what is answered.
pub(crate) fn is_forwarded(headers: &HeaderMap) -> bool {
    headers.contains_key(VIA)
}

/// Names a message's reply-to as the client of a forwarded request must: it replies at the manager
/// that it asked.
pub(crate) fn name_reply_for(app: &App, request: &HeaderMap, header: &mut Header) {
    if let Some(queue) = &mut header.reply_to
        && let Some(Ok(via)) = request.get(VIA).map(HeaderValue::to_str)
    {
        let (abroad, asked) = (app.handle.name_abroad(queue), via.split(',').next());
        let is_there = abroad
            .manager()
            .is_some_and(|it| Some(it.as_str()) == asked);
        *queue = if is_there { abroad.local() } else { abroad };
    }
}

enum Way {
    /// With the lease that it is about.
    Forward(QueueName, ManagerName, Option<LeaseToken>),
    /// An operator's work, or a page: done at the home, under the operator's own name.
    Refuse(Response),
}

/// `None` for what the routes answer. Those for puts and explanations forward by themselves.
fn way_of(app: &App, request: &Request) -> Option<Way> {
    let (method, path) = (request.method(), request.uri().path());
    let found = rights::find(method, path)?;
    let object = found.object.as_deref()?;
    let forward = |queue: QueueName, lease| {
        let home = app.handle.home_elsewhere(&queue)?;
        Some(Way::Forward(queue, home, lease))
    };
    // No free text goes into a path under the channel's token: a proxy may resolve its dots.
    if let Some(id) = &found.message {
        id.parse::<MessageId>().ok()?;
    }
    if found.rule.bears_a_token() && !found.is_page {
        return forward(lease::queue_of(object)?, Some(lease::read(object).ok()?));
    }
    let (_, rest) = path.split_once("/queues/")?;
    let (queue, what) = (QueueName::new(object).ok()?, rest.split('/').nth(1)?);
    match what {
        "messages" if method == Method::POST && found.message.is_none() => None,
        "get" if app.handle.queue_with_home(&queue).is_some_and(|it| !it.get) => None,
        "messages" | "get" if !found.is_page && found.rule.action.is_none() => forward(queue, None),
        "messages" | "clear" | "retry" | "redrive" | "discard" => {
            let problem = Problem::from(app.handle.check_held_here(&queue).err()?);
            Some(Way::Refuse(match found.is_page {
                true => PageError::from(problem).into_response(),
                false => problem.into_response(),
            }))
        }
        _ => None,
    }
}

/// Stands before the routes, once some queue has a home.
pub(crate) fn route(
    app: &App,
    routes: Router,
    request: Request,
) -> Pin<Box<impl Future<Output = Response>>> {
    Box::pin(async move {
        match way_of(app, &request) {
            None => routes.oneshot(request).await.into_response(),
            Some(Way::Refuse(response)) => response,
            Some(Way::Forward(queue, home, lease)) => {
                if let Some(lease) = lease
                    && app.handle.holds_lease(&queue, lease).await
                {
                    return routes.oneshot(request).await.into_response();
                }
                pass_on(app, &queue, &home, request).await.into_response()
            }
        }
    })
}

async fn pass_on(
    app: &App,
    queue: &QueueName,
    home: &ManagerName,
    request: Request,
) -> RouteResult<Response> {
    let (mut parts, body) = request.into_parts();
    let who = Who::from_request_parts(&mut parts, app).await?;
    if parts.method == Method::POST {
        who.must(Right::Get, queue)?;
    }
    let Ok(caller) = WaitingCaller::from_request_parts(&mut parts, app).await;
    let payload = Payload::read(app, &parts, body).await?;
    let forward = Forward::new(app, queue, home, &parts);
    let wait = wait_of(&parts.uri).filter(|wait| *wait > 0 && is_get(parts.uri.path()));
    let Some(wait) = wait else {
        return forward.send(&payload.bytes, 0).await;
    };
    // Two places: at the home all clients share the channel's, and one must not fill them.
    let place = || app.waiting.take_one(Holder::of(&who.0));
    let _places = (place()?, place()?);
    tokio::select! {
        biased;
        answer = forward.send(&payload.bytes, wait) => answer,
        () = app.stopped() => Ok(StatusCode::NO_CONTENT.into_response()),
        () = caller.lost() => Err(WaitingCaller::error().into()),
    }
}

/// The home's answer to a put, or `None` if it is to be made here. Asked once the body is whole,
/// since the home may change while that arrives.
pub(crate) async fn put(
    app: &App,
    queue: &QueueName,
    parts: &Parts,
    body: &Bytes,
) -> Option<RouteResult<Response>> {
    if app.handle.home_elsewhere(queue).is_none() {
        app.handle
            .wait_for_switch(std::slice::from_ref(queue))
            .await;
    }
    let home = app.handle.home_elsewhere(queue)?;
    // One that is disabled here is refused here.
    app.handle.queue_with_home(queue).filter(|it| it.put)?;
    let is_repeat = parts
        .extensions
        .get::<Repeatable>()
        .is_some_and(|it| it.in_doubt_for.is_some());
    if is_repeat && !parts.headers.contains_key("idempotency-key") {
        let detail =
            format!("the last owner of the store may have forwarded the put to \"{home}\"");
        return Some(Err(Problem::new(Code::CommitUnknown, detail)));
    }
    let mut forward = Forward::new(app, queue, &home, parts);
    if let Some(value) = forward.headers.get_mut("oncue-reply-to")
        && let Ok(Ok(reply_to)) = value.to_str().map(QueueName::new)
        && let Ok(abroad) = HeaderValue::from_str(app.handle.name_abroad(&reply_to).as_str())
    {
        *value = abroad;
    }
    Some(forward.send(body, 0).await)
}

/// Returns whether an explanation may include a handler's text. A forwarding manager has to ask for
/// it, because an older one passes on whatever it does not recognise.
pub(crate) fn wants_cause(headers: &HeaderMap) -> bool {
    !is_forwarded(headers) || headers.contains_key(CAUSE)
}

/// The home's explanation, after a line on the way there; or `own`, with why the home gave none.
pub(crate) async fn explain(
    app: &App,
    reader: &Identity,
    mut own: Explanation,
    parts: &Parts,
) -> RouteResult<axum::Json<Value>> {
    let Some(home) = app.handle.home_elsewhere(&own.queue) else {
        return json(&own);
    };
    let asked = async {
        let mut forward = Forward::new(app, &own.queue, &home, parts);
        if wants_cause(&parts.headers) && reader.may_on(Right::Browse, &own.queue) {
            forward.headers.insert(CAUSE, HeaderValue::from(1));
        }
        let answer = forward.send(&Bytes::new(), 0).await;
        let body = answer
            .map_err(|problem| problem.detail().to_owned())?
            .into_body();
        Ok(to_bytes(body, MAX_EXPLANATION).await.unwrap_or_default())
    };
    let answer = tokio::time::timeout(EXPLAIN_TIME, asked).await;
    let silent = |_late| {
        Err(format!(
            "queue \"{}\": its home \"{home}\" does not answer",
            own.queue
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
    let reason = theirs["reason"].as_str().map(str::to_owned);
    let Some(Value::String(sentence)) = theirs.get_mut("sentence") else {
        return json(&own);
    };
    sight::remote_explanation(reader, &own.queue, reason.as_deref(), sentence);
    sentence.insert_str(0, &format!("at \"{home}\", "));
    if let (Some(Value::Array(conditions)), Some(way)) =
        (theirs.get_mut("conditions"), own.conditions.first_mut())
    {
        (way.name, way.holds, way.decides) = ("home-answers".to_owned(), true, false);
        conditions.insert(0, json(way)?.0);
    }
    Ok(axum::Json(theirs))
}
