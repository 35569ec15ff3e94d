//! What stands before and behind every route: who may ask, how many, request ids, panics, problems.
//!
//! Without tokens the listener is on loopback, and any program of this machine is trusted; but a
//! web page that is open in a browser here is not. [`crate::origin`] tells them apart.
//! With tokens, each request names who asks ([`crate::auth`]), and is held to the rights that its
//! route needs.

use std::any::Any;
use std::convert::Infallible;
use std::panic::AssertUnwindSafe;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};

use axum::Router;
use axum::body::HttpBody as _;
use axum::extract::Request;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, Uri, header};
use axum::response::{IntoResponse, Redirect, Response};
use oncue_access::identity::Right;
use oncue_access::quota::{Holder, Share};
use oncue_core::code::Code;
use oncue_net::listener::Activity;
use tower::{Service, ServiceExt as _};

use crate::app::App;
use crate::asked::{AuditDetail, AuditedRequest, note};
use crate::auth::rights::{self, MatchedRule};
use crate::auth::{login, not_permitted};
use crate::console::{self, LIVE_PATH, PageError, Viewer};
use crate::error::Problem;
use crate::request_span::RequestSpan;
use crate::routes::messages;
use crate::security::Peer;
use crate::wire::header as names;
use crate::{bulk, homes, origin, response_memory, stream};

/// As text it would be parsed at each use.
const REQUEST_ID: HeaderName = HeaderName::from_static(names::REQUEST_ID);

/// Longest request id that is taken from a client, in bytes.
const MAX_REQUEST_ID: usize = 128;

/// Routes that answer whatever the load.
pub(crate) const ALWAYS: [&str; 3] = ["/livez", "/readyz", "/startupz"];

/// The event stream.
pub(crate) const EVENTS: &str = "/v1/events";

/// Everything under `/v1` and the host's own paths, with all bounds: one service around the routes,
/// because each layer around a route is copied and boxed for each request.
#[derive(Clone)]
pub struct Api {
    app: App,
    routes: Router,
    connection: Option<Arc<Activity>>,
    peer: Option<Peer>,
}

impl std::fmt::Debug for Api {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Api").finish_non_exhaustive()
    }
}

impl Api {
    pub(crate) fn new(app: App, routes: Router) -> Self {
        Self {
            app,
            routes,
            connection: None,
            peer: None,
        }
    }

    /// The same for one connection, whose requests are counted as work.
    pub(crate) fn on(&self, connection: Arc<Activity>, peer: Peer) -> Self {
        Self {
            connection: Some(connection),
            peer: Some(peer),
            ..self.clone()
        }
    }
}

impl Service<Request> for Api {
    type Response = Response;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Response, Infallible>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, mut request: Request) -> Self::Future {
        let api = self.clone();
        let is_bulk = bulk::is_bulk(request.method(), request.uri().path());
        let client = is_bulk.then(|| bulk::watch_client(&mut request));
        let answered = Box::pin(async move {
            let connection = api.connection.as_deref();
            // A login that never ends is as good as silence: anybody may send one.
            let counted = connection.filter(|_| request.uri().path() != login::LOGIN);
            let _working = counted.map(Activity::work);
            Ok(answer(&api.app, api.routes, api.peer, connection, request).await)
        });
        if let Some(client) = client {
            return Box::pin(bulk::detached(client, answered));
        }
        answered
    }
}

/// Noted by whoever reads a request's body to its end.
#[derive(Clone)]
pub(crate) struct BodyRead(pub(crate) Arc<AtomicBool>);

/// Names the request, asks the route, and writes the problem that comes back.
async fn answer(
    app: &App,
    routes: Router,
    peer: Option<Peer>,
    connection: Option<&Activity>,
    mut request: Request,
) -> Response {
    let id = request_id(request.headers()).unwrap_or_else(|| app.new_request_id());
    let put = messages::queue_of_plain_put(&request);
    let span = RequestSpan::new(&id, &request, put.as_ref());
    // What is left of a body that nobody read stands where the next request would; it may be long,
    // or never come. So the connection ends with the answer, and the answer says so.
    let read = (!request.body().is_end_stream()).then(|| Arc::new(AtomicBool::new(false)));
    if let Some(read) = &read {
        request.extensions_mut().insert(BodyRead(Arc::clone(read)));
    }
    let (asked, admitted) = admit(app, &mut request, peer);
    let viewer =
        (!rights::is_api(request.uri().path())).then(|| Viewer::of(app, request.extensions()));
    let occupy = |place| {
        let lasts = connection.is_some() && may_last(&request);
        let occupied = lasts.then(|| app.connections.take_one(asked.holder()));
        Ok((place, occupied.transpose()?))
    };
    let mut response = match admitted.and_then(occupy) {
        Ok((_place, occupied)) => {
            let mut response = match &put {
                Some(queue) => contained(pin!(messages::put_to(app, queue, request)), &span).await,
                None => routed(app, routes, request, &asked, &span).await,
            };
            if let Some((connection, occupied)) = connection.zip(occupied) {
                stream::keep_connection(&mut response, connection, occupied);
            }
            response
        }
        Err(problem) => refusal(&request, problem),
    };
    let problem = response.extensions_mut().remove::<Problem>();
    let audit_detail = response.extensions_mut().remove::<AuditDetail>();
    let code = problem.as_ref().map(Problem::code);
    let code = code.or_else(|| console::failure_of(&response));
    note(app, &asked, code, audit_detail, &response, &id);
    if let Some(viewer) = viewer {
        response = console::as_error_page(&viewer, response);
    }
    if let Some(problem) = problem {
        response = write_problem(problem, &response, &asked, &span.opened(), &id);
    }
    let status = response.status();
    let headers = response.headers_mut();
    if status == StatusCode::OK || status.is_client_error() {
        protect(headers);
    }
    let id = HeaderValue::try_from(id).expect("request ids are visible ASCII");
    headers.insert(REQUEST_ID, id);
    let is_unread = read.is_some_and(|read| !read.load(Ordering::SeqCst));
    if is_unread || connection.is_some_and(Activity::should_give_way) {
        headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
        if let Some(connection) = connection.filter(|_| is_unread) {
            connection.leave_body_unread();
        }
    }
    response
}

/// Passes a request to the router, and counts the memory of a large response to a read.
async fn routed(
    app: &App,
    routes: Router,
    request: Request,
    asked: &AuditedRequest,
    span: &RequestSpan<'_>,
) -> Response {
    // What needs no token is static, and anonymous clients must not be able to fill the memory.
    let is_counted = request.method() == Method::GET
        && asked
            .rule
            .is_some_and(|rule| rule.need != rights::Need::Nothing);
    let response = if app.handle.has_homes() {
        contained(homes::route(app, routes, request).as_mut(), span).await
    } else {
        contained(Box::pin(routes.oneshot(request)).as_mut(), span).await
    };
    if is_counted {
        return response_memory::count(&app.answers, asked.holder(), response);
    }
    response
}

/// Logs a problem, and writes it as whoever asked may read it.
fn write_problem(
    mut problem: Problem,
    response: &Response,
    asked: &AuditedRequest,
    span: &tracing::Span,
    id: &str,
) -> Response {
    if problem.is_ours() {
        tracing::error!(parent: span, code = %problem.code(), "{}", problem.detail());
    } else {
        tracing::debug!(parent: span, code = %problem.code(), "{}", problem.detail());
    }
    problem.reveal_to(asked.identity.as_deref());
    let mut written = problem.write(id);
    written.extensions_mut().insert(problem.code());
    // Says which methods the path has, where the method was wrong.
    if let Some(allow) = response.headers().get(header::ALLOW) {
        written.headers_mut().insert(header::ALLOW, allow.clone());
    }
    written
}

/// The answer to a request that was not admitted. A page that needs an identity leads to where one
/// is given, and one that needs more rights says so as a page.
fn refusal(request: &Request, problem: Problem) -> Response {
    let path = request.uri().path();
    let found = rights::find(request.method(), path);
    if !found.is_some_and(|found| found.is_page) {
        return problem.into_response();
    }
    if problem.code() != Code::NotAuthorized || *request.method() != Method::GET {
        return PageError::from(problem).into_response();
    }
    let login = format!("/login?next={}", login::encode(path));
    Redirect::to(&login).into_response()
}

/// Says that nobody keeps an answer or guesses what it is, where the route says nothing else.
pub(crate) fn protect(headers: &mut HeaderMap) {
    let nosniff = HeaderValue::from_static("nosniff");
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, nosniff);
    let no_store = || HeaderValue::from_static("no-store");
    headers
        .entry(header::CACHE_CONTROL)
        .or_insert_with(no_store);
}

/// Whether the request may go to its route, and a place among those that are worked on.
fn admit(
    app: &App,
    request: &mut Request,
    peer: Option<Peer>,
) -> (AuditedRequest, Result<Option<Share>, Problem>) {
    let found = rights::find(request.method(), request.uri().path());
    let is_logged = app.options.security.audit.is_some();
    let mut asked = AuditedRequest::of(found.as_ref(), request, peer, is_logged);
    let named = origin::check(&app.options, request)
        .and_then(|()| identify(app, request, &mut asked, found.as_ref()));
    let is_work = asked.is_work();
    if let Some(peer) = peer.filter(|_| is_work || !rights::is_api(request.uri().path())) {
        request.extensions_mut().insert(peer);
    }
    // Also for one who is refused: the page that says so is for that one.
    if let Some(principal) = asked.caller.take() {
        let waits = is_work || waits(request.uri());
        if waits {
            request.extensions_mut().insert(principal.clone());
        }
        request.extensions_mut().insert(principal.identity);
        if let Some(csrf) = principal.csrf {
            request.extensions_mut().insert(crate::auth::Csrf(csrf));
        }
    }
    let admitted = named.and_then(|()| match is_work {
        true => Ok(Some(app.workers.places.take_one(asked.holder())?)),
        false => place(app, request, asked.holder()),
    });
    (asked, admitted)
}

/// Finds out who asks, where somebody must, and whether that one may.
fn identify(
    app: &App,
    request: &Request,
    asked: &mut AuditedRequest,
    found: Option<&MatchedRule<'_>>,
) -> Result<(), Problem> {
    let security = &app.options.security;
    let access = &security.access;
    if !access.is_enforced() {
        if asked.rule.is_none_or(|rule| rule.action.is_some()) {
            asked.identity = Some(access.local().identity);
        }
        if asked.is_work() {
            return Ok(());
        }
        // A busy application must not use up what the probes need.
        return match access.check_rate(&access.local().identity) {
            Err(_) if ALWAYS.contains(&request.uri().path()) => Ok(()),
            rate => Ok(rate?),
        };
    }
    security.look_at_tokens(false);
    if found.is_some_and(|found| found.rule.need == rights::Need::Nothing) {
        return Ok(());
    }
    let address = asked.peer.map(|peer| peer.0.ip());
    let needs_csrf = !matches!(*request.method(), Method::GET | Method::HEAD)
        && rights::is_api(request.uri().path());
    let credential =
        crate::credentials::credential(request.headers(), needs_csrf, security.is_secure());
    let caller = access.authenticate(credential, address)?;
    let identity = Arc::clone(&caller.identity);
    asked.identity = Some(Arc::clone(&identity));
    asked.caller = Some(caller);
    if !(asked.is_work() && identity.may_somewhere(Right::Work)) {
        access.check_rate(&identity)?;
    }
    let held = match found {
        Some(found) => found.check(&identity),
        None => rights::unlisted(&identity),
    };
    held.map_err(|missing| not_permitted(&identity, &missing))
}

/// Runs a route; its panic is answered, and logged here only.
async fn contained(
    mut route: Pin<&mut impl Future<Output: IntoResponse>>,
    span: &RequestSpan<'_>,
) -> Response {
    std::future::poll_fn(|context| {
        let poll = || {
            route
                .as_mut()
                .poll(context)
                .map(IntoResponse::into_response)
        };
        let polled = span.in_scope(|| std::panic::catch_unwind(AssertUnwindSafe(poll)));
        polled.unwrap_or_else(|panic| Poll::Ready(span.opened().in_scope(|| panicked(&*panic))))
    })
    .await
}

/// The id that the client gave, if it can stand in a header and a log line.
pub(crate) fn request_id(headers: &HeaderMap) -> Option<String> {
    let id = headers.get(REQUEST_ID)?.to_str().ok()?;
    let plain =
        |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.' | b':');
    let fits = !id.is_empty() && id.len() <= MAX_REQUEST_ID && id.bytes().all(plain);
    fits.then(|| id.to_owned())
}

/// A place among those that are worked on, for what needs one.
fn place(app: &App, request: &Request, holder: Holder) -> Result<Option<Share>, Problem> {
    let path = request.uri().path();
    // Anybody may begin a login and never finish it, so it must hold nothing that others need.
    if ALWAYS.contains(&path) || waits(request.uri()) || path == login::LOGIN {
        return Ok(None);
    }
    let looks = matches!(*request.method(), Method::GET | Method::HEAD);
    let pool = if looks { &app.requests } else { &app.changes };
    Ok(Some(pool.take_one(holder)?))
}

/// Whether the request may occupy its connection for long: it waits for its body, for the disk, or
/// for messages, events or plugins.
fn may_last(request: &Request) -> bool {
    let path = request.uri().path();
    match *request.method() {
        Method::GET | Method::HEAD => waits(request.uri()),
        _ => path != login::LOGIN,
    }
}

/// Whether an answer of the path may last long: such a route counts itself among those who wait,
/// and looks whether whoever waits still may.
fn waits(uri: &Uri) -> bool {
    let path = uri.path();
    path == EVENTS || path == LIVE_PATH || is_get(path) || is_plugin_wait(uri)
}

/// Whether plugins are asked for with `wait`.
fn is_plugin_wait(uri: &Uri) -> bool {
    uri.query().is_some_and(|query| {
        let mut pairs = query.split('&').filter_map(|pair| pair.split_once('='));
        uri.path().starts_with("/v1/plugins")
            && pairs.any(|(name, _)| percent_encoding::percent_decode_str(name).eq(*b"wait"))
    })
}

/// Whether the path is a queue's `get`.
pub(crate) fn is_get(path: &str) -> bool {
    let queue = path.strip_prefix("/v1/queues/");
    let queue = queue.and_then(|rest| rest.strip_suffix("/get"));
    queue.is_some_and(|queue| !queue.contains('/'))
}

/// The answer after a panic. The panic's message goes to the log only.
fn panicked(panic: &(dyn Any + Send)) -> Response {
    let text = panic.downcast_ref::<&str>().copied();
    let text = text.or_else(|| panic.downcast_ref::<String>().map(String::as_str));
    tracing::error!("a route panicked: {}", text.unwrap_or("no message"));
    Problem::internal().into_response()
}

/// No such path.
pub(crate) async fn not_found(request: Request) -> Response {
    if let Some(page) = console::not_found(&request) {
        return page;
    }
    let path: String = request.uri().path().chars().take(200).collect();
    let detail = format!(
        "path \"{}\" does not exist; see /openapi.json",
        path.escape_debug()
    );
    Problem::new(Code::NotFound, detail).into_response()
}

/// The path exists, the method does not.
pub(crate) async fn method_not_allowed(request: Request) -> Problem {
    let (method, path) = (request.method(), request.uri().path());
    let path: String = path.chars().take(200).collect();
    let detail = format!(
        "path \"{}\" has no method {method}; see the allow header or /openapi.json",
        path.escape_debug()
    );
    Problem::new(Code::MethodNotAllowed, detail)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_queues_own_get_waits() {
        for (path, waits) in [
            ("/v1/queues/orders/get", true),
            ("/v1/queues/get", false),
            ("/v1/queues/get/messages", false),
            ("/v1/queues/a/messages/get", false),
        ] {
            assert_eq!(is_get(path), waits, "{path}");
        }
    }

    #[test]
    fn only_plain_request_ids_are_taken() {
        let id = |value: &str| {
            let mut headers = HeaderMap::new();
            headers.insert(REQUEST_ID, value.parse().expect("a value"));
            request_id(&headers)
        };
        assert_eq!(id("trace-1.a_b:c").as_deref(), Some("trace-1.a_b:c"));
        assert_eq!(id("a b"), None);
        assert_eq!(id(""), None);
        assert_eq!(id(&"x".repeat(129)), None);
    }
}
