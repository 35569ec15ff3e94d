//! The middleware around every route: assigns request ids, admits requests, catches panics and
//! renders problems.
//!
//! Without tokens the listener is on loopback and every local program is trusted, but a web page in
//! a local browser is not. [`crate::origin`] tells them apart.

use std::any::Any;
use std::convert::Infallible;
use std::panic::AssertUnwindSafe;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};

use axum::body::HttpBody as _;
use axum::extract::Request;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use oncue_access::quota::Share;
use oncue_core::code::Code;
use oncue_core::names::QueueName;
use oncue_net::listener::Activity;
use oncue_service::{Admission, Call, Effect, Need, Reply, Session};
use tower::{Service, ServiceExt as _};

use crate::app::App;
use crate::content::wants_page;
use crate::credentials::credential;
use crate::endpoints::{Endpoint, is_api};
use crate::error::{AsPage, NotDone, Problem};
use crate::extract::{BodyRead, refuse_misplaced};
use crate::homes::addressee::Addressee;
use crate::reply::{RouteResult, protect};
use crate::request_span::RequestSpan;
use crate::routes::messages;
use crate::routing::Site;
use crate::security::Peer;
use crate::wire::header as names;
use crate::{bulk, homes, origin, response_memory, stream};

/// The request id header, parsed at compile time instead of at each use.
const REQUEST_ID: HeaderName = HeaderName::from_static(names::REQUEST_ID);

/// The maximum length of a request id that is accepted from a client, in bytes.
const MAX_REQUEST_ID: usize = 128;

/// The tower service for all HTTP routes, with all limits applied. It is a single service because a
/// stack of layers would be cloned and boxed for each request.
#[derive(Clone)]
pub struct Api {
    app: App,
    site: Arc<Site<()>>,
    connection: Option<Arc<Activity>>,
    peer: Option<Peer>,
}

impl std::fmt::Debug for Api {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Api").finish_non_exhaustive()
    }
}

impl Api {
    pub(crate) fn new(app: App, site: Site<App>) -> Self {
        let router = site
            .router
            .method_not_allowed_fallback(method_not_allowed)
            .fallback(not_found)
            .with_state(app.clone());
        Self {
            app,
            site: Arc::new(Site {
                router,
                endpoints: site.endpoints,
            }),
            connection: None,
            peer: None,
        }
    }

    /// Returns a copy of the service for one connection. The copy marks the connection as busy
    /// while it handles a request.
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
        let (put, uri) = (messages::queue_of_plain_put(&request), request.uri());
        let endpoint = match put {
            Some(_) => Endpoint::PUT,
            None => self
                .site
                .endpoints
                .find(request.method(), uri.path(), uri.query()),
        };
        let is_bulk = endpoint.operation.effect() == Effect::Bulk;
        let client = is_bulk.then(|| bulk::watch_client(&mut request));
        let answered = Box::pin(async move {
            let connection = api.connection.as_deref();
            // Any client can start a login and never finish it, so a login counts as idle time.
            let counted =
                connection.filter(|_| endpoint.operation.admission() != Admission::Unfinished);
            let _working = counted.map(Activity::work);
            Ok(answer(&api, endpoint, put.as_ref(), request).await)
        });
        if let Some(client) = client {
            return Box::pin(bulk::detached(client, answered));
        }
        answered
    }
}

/// Handles one HTTP request, including its authentication, rate limits, audit logging and error
/// rendering.
///
/// `put` is `Some(queue)` if the request qualifies for the fast path that puts a message without
/// going through the router.
async fn answer(
    api: &Api,
    endpoint: Endpoint,
    put: Option<&QueueName>,
    mut request: Request,
) -> Response {
    let (app, connection) = (&api.app, api.connection.as_deref());
    let id = request_id(request.headers()).unwrap_or_else(|| app.new_request_id());
    let span = RequestSpan::new(&id, &request, put);
    // An unread body blocks the next request on the connection, and may be long or never arrive.
    // The response therefore closes the connection if the body was not read.
    let read = (!request.body().is_end_stream()).then(|| Arc::new(AtomicBool::new(false)));
    if let Some(read) = &read {
        request.extensions_mut().insert(BodyRead(Arc::clone(read)));
    }
    // Copied, because holding a slice of the headers makes the connection allocate a new buffer.
    let is_unnamed = app.options.security.audit.is_some() && endpoint.operation.action().is_none();
    let description = is_unnamed.then(|| endpoint.describe(request.method(), request.uri().path()));
    let (call, admitted) = admit(api, endpoint, put, &request);
    let session = call.session();
    let mut response = match admitted {
        Ok((occupied, addressee)) => {
            let mut response = match put {
                Some(queue) => {
                    contained(pin!(messages::put_to(app, session, queue, request)), &span).await
                }
                None => {
                    let mut route = Box::pin(routed(api, endpoint, session, request));
                    contained(route.as_mut(), &span).await
                }
            };
            addressee.identify_store(&app.service, &mut response);
            if let Some((connection, occupied)) = connection.zip(occupied) {
                stream::keep_connection(&mut response, connection, occupied);
            }
            response
        }
        Err(problem) => refusal(app, endpoint, &request, problem),
    };
    let problem = response.extensions_mut().remove::<Problem>();
    let is_change = call.finish(&Reply {
        failure: failure_of(problem.as_ref(), &response),
        status: response.status().as_u16(),
        request_id: &id,
        description: description.as_deref().unwrap_or_default(),
    });
    if is_change {
        session.sync_audit().await;
    }
    if let Some(problem) = problem {
        response = write_problem(app, session, &problem, &response, &span.opened(), &id);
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

/// Returns the error code of a failed request.
#[inline]
fn failure_of(problem: Option<&Problem>, response: &Response) -> Option<Code> {
    let not_done = || response.extensions().get::<NotDone>().map(|it| it.0);
    problem.map(Problem::code).or_else(not_done)
}

/// Dispatches a request to its route. A large response to a `GET` counts against the server's
/// memory budget for responses until it has been sent.
async fn routed(
    api: &Api,
    endpoint: Endpoint,
    session: &Session,
    mut request: Request,
) -> RouteResult<Response> {
    request.extensions_mut().insert(session.clone());
    // Checked before any forwarding, because the queue's home may run an older version.
    let request = refuse_misplaced(&api.app, endpoint, request).await?;
    // Unauthenticated routes are static, and anonymous clients must not fill the memory pool.
    let is_counted = request.method() == Method::GET && endpoint.operation.need() != Need::Nothing;
    let home = match api.app.service.has_homes() {
        true => Box::pin(homes::route(session, endpoint, request.uri().clone())).await,
        false => Ok(None),
    };
    let response = match home {
        Err(error) if endpoint.is_page => return Ok(Problem::from(error).into_page()),
        Err(error) => return Err(error.into()),
        Ok(Some(home)) => {
            Box::pin(homes::pass_on(&api.app, session, endpoint, home, request)).await?
        }
        Ok(None) => api
            .site
            .router
            .clone()
            .oneshot(request)
            .await
            .into_response(),
    };
    if is_counted {
        return Ok(response_memory::count(
            &session.limits().answers,
            session.holder(),
            response,
        ));
    }
    Ok(response)
}

/// Logs a request's error, and renders it as JSON or as an HTML page.
fn write_problem(
    app: &App,
    session: &Session,
    problem: &Problem,
    response: &Response,
    span: &tracing::Span,
    id: &str,
) -> Response {
    if problem.is_internal() {
        tracing::error!(parent: span, code = %problem.code(), "{}", problem.detail());
    } else {
        tracing::debug!(parent: span, code = %problem.code(), "{}", problem.detail());
    }
    if let Some(pages) = &app.options.pages
        && response.extensions().get::<AsPage>().is_some()
    {
        return pages.error_page(session, problem);
    }
    let mut written = problem.write(id);
    written.extensions_mut().insert(problem.code());
    // Keep the list of allowed methods on a 405 response.
    if let Some(allow) = response.headers().get(header::ALLOW) {
        written.headers_mut().insert(header::ALLOW, allow.clone());
    }
    written
}

/// Returns the response to a request that was not admitted. A console page redirects to the login
/// if the caller is not authenticated, and otherwise shows an error page.
fn refusal(app: &App, endpoint: Endpoint, request: &Request, problem: Problem) -> Response {
    match app.options.pages.as_ref().filter(|_| endpoint.is_page) {
        None => problem.into_response(),
        Some(pages) if problem.code() == Code::NotAuthorized && request.method() == Method::GET => {
            pages.login_first(request.uri().path())
        }
        Some(_) => problem.into_page(),
    }
}

/// Checks the request's origin, credentials and permissions. If the request may run for a long
/// time, also acquires and returns a connection permit.
fn admit(
    api: &Api,
    endpoint: Endpoint,
    put: Option<&QueueName>,
    request: &Request,
) -> (Call, RouteResult<(Option<Share>, Addressee)>) {
    let (app, operation, path) = (&api.app, endpoint.operation, request.uri().path());
    let names = match put {
        Some(queue) => [Some(queue.as_str().into()), None],
        None => endpoint.names(path),
    };
    let names = [names[0].as_deref(), names[1].as_deref()];
    let mut call = Call::new(
        &app.service,
        operation,
        names,
        api.peer.map(|peer| peer.0.ip()),
    );
    let admitted = origin::check(&app.options, request).and_then(|()| {
        call.admit(names[0], || {
            // A form carries the CSRF token in a field, which its own route checks.
            let needs_csrf =
                !matches!(*request.method(), Method::GET | Method::HEAD) && is_api(path);
            credential(request.headers(), needs_csrf, app.security().is_secure())
        })?;
        let addressee = Addressee::of(&app.service, operation, request.headers());
        addressee.check()?;
        let lasts = api.connection.is_some() && operation.may_last();
        let occupied = lasts.then(|| app.connections.take_one(call.session().holder()));
        Ok((occupied.transpose()?, addressee))
    });
    (call, admitted)
}

/// Runs a route and turns its panic into an error response. The panic's message is only logged.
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

/// Returns the client's request id, if it is safe to use in a header and a log line.
pub(crate) fn request_id(headers: &HeaderMap) -> Option<String> {
    let id = headers.get(REQUEST_ID)?.to_str().ok()?;
    let plain =
        |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_' | b'.' | b':');
    let fits = !id.is_empty() && id.len() <= MAX_REQUEST_ID && id.bytes().all(plain);
    fits.then(|| id.to_owned())
}

/// Logs a route's panic and returns an internal error that does not reveal the panic's message.
fn panicked(panic: &(dyn Any + Send)) -> Response {
    let text = panic.downcast_ref::<&str>().copied();
    let text = text.or_else(|| panic.downcast_ref::<String>().map(String::as_str));
    tracing::error!("a route panicked: {}", text.unwrap_or("no message"));
    Problem::internal().into_response()
}

/// Responds to a request for an unknown path.
async fn not_found(request: Request) -> Response {
    let path: String = request.uri().path().chars().take(200).collect();
    if wants_page(request.uri().path(), request.headers()) {
        let detail = format!("there is no page \"{}\"", path.escape_debug());
        return Problem::new(Code::NotFound, detail).into_page();
    }
    let detail = format!(
        "path \"{path}\" does not exist; see /openapi.json",
        path = path.escape_debug()
    );
    Problem::new(Code::NotFound, detail).into_response()
}

/// Responds to a request whose method the path does not support.
async fn method_not_allowed(request: Request) -> Problem {
    let (method, path) = (request.method(), request.uri().path());
    let path: String = path.chars().take(200).collect();
    let detail = format!(
        "path \"{path}\" does not support method {method}; see the Allow header or /openapi.json",
        path = path.escape_debug()
    );
    Problem::new(Code::MethodNotAllowed, detail)
}

#[cfg(test)]
mod tests {
    use super::*;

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
