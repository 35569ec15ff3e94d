//! Accepts a request: identifies the sender, reads the body within the limits, and decides which
//! host responds.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use axum::body::{Body, BodyDataStream};
use axum::extract::Request;
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use http_body_util::BodyExt as _;
use oncue_access::identity::{Identity, Right};
use oncue_access::quota::{Holder, Share};
use oncue_core::code::Code;
use oncue_net::listener::Activity;
use oncue_service::{Admission, Effect, Operation};
use tokio::time::Instant;
use tower::Service;

use super::Front;
use super::proof::{FORWARDED, Forwarded, Greeting, HELLO};
use super::request::Buffered;
use crate::content::wants_page;
use crate::credentials::{IDENTITY_HEADER, SESSION};
use crate::error::Problem;
use crate::extract::{LargeBatches, Payload};
use crate::guard;
use crate::reply::protect;
use crate::security::Peer;
use crate::wire::header::REQUEST_ID;

/// A tower service that passes the requests of one connection to the [`Front`], which routes them
/// to the host that owns the shared store.
#[derive(Clone)]
pub(super) struct FrontService {
    pub(super) front: Arc<Front>,
    pub(super) connection: Arc<Activity>,
    pub(super) peer: Peer,
}

impl Service<Request> for FrontService {
    type Response = Response;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Response, Infallible>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request) -> Self::Future {
        let service = self.clone();
        Box::pin(async move { Ok(service.answer(request).await) })
    }
}

impl FrontService {
    async fn answer(&self, request: Request) -> Response {
        let front = &self.front;
        let (mut parts, body) = request.into_parts();
        if let Some(greeting) = self.greet(&mut parts) {
            return (StatusCode::NO_CONTENT, [(HELLO, greeting)]).into_response();
        }
        if let Some(response) = front.accept_tunnel(&mut parts, &self.connection) {
            return response;
        }
        let forwarded = self.forwarded(&mut parts);
        let endpoint =
            front
                .site
                .endpoints
                .find(&parts.method, parts.uri.path(), parts.uri.query());
        let identity = front
            .options
            .security
            .access
            .peek(crate::credentials::bearer(&parts.headers));
        let known = identity.as_deref().map(Holder::of);
        let mut body = body.into_data_stream();
        let client = forwarded.as_ref().map_or(self.peer, |it| Peer(it.client));
        let received = self
            .receive(&parts, &mut body, endpoint.operation, known, client)
            .await;
        let (payload, permit) = match received {
            Ok(received) => received,
            Err(problem) => {
                if forwarded.is_some() {
                    // Drain the body, because a follower reads the error only after it has sent it
                    // all.
                    let rest = async { while let Some(Ok(_)) = body.frame().await {} };
                    let _ = tokio::time::timeout(front.options.body_time, rest).await;
                }
                self.connection.leave_body_unread();
                return closing(front.finish(&parts.headers, Err(problem)));
            }
        };
        let _working = self.connection.work();
        front.await_tokens(endpoint.operation).await;
        if known.is_some()
            && forwarded.is_none()
            && let Some(problem) = front.await_files(endpoint, &parts).await
        {
            return front.finish(&parts.headers, Err(problem));
        }
        let request = Buffered {
            parts,
            payload,
            endpoint,
            arrived: Instant::now(),
            client,
            holder: known.unwrap_or(Holder::UNKNOWN),
            connection: Arc::clone(&self.connection),
        };
        let answer = match forwarded {
            Some(forwarded) => Ok(front.answer_follower(&request, forwarded).await),
            None if super::own::is_own(&request) => Box::pin(front.answer_own(&request)).await,
            None => front.deliver(&request, permit).await,
        };
        let answer = answer.or_else(|problem| front.refuse(&request, identity.as_deref(), problem));
        let response = front.finish(&request.parts.headers, answer);
        if self.connection.should_give_way() {
            closing(response)
        } else {
            response
        }
    }

    /// Answers another host's authentication handshake. Returns the `oncue-hello` response header,
    /// which contains this host's status and is signed with the hosts' shared secret.
    ///
    /// Returns `None` if the request is not a valid handshake.
    fn greet(&self, parts: &mut Parts) -> Option<HeaderValue> {
        let (front, hello) = (&self.front, parts.headers.remove(HELLO)?);
        let greeting = Greeting {
            serves: front.serves(),
            has_tokens: front.options.security.access.is_enforced(),
            is_leaving: front.is_leaving(),
        };
        let answer = front
            .secret
            .answer_hello(front.member.nonce(), &hello, greeting)?;
        // A host forwards for many clients, and has already applied the limit to each of them.
        self.connection.exempt_from_address_limit();
        Some(answer)
    }

    /// Removes the `oncue-forwarded` header from a request and returns its contents. Returns `None`
    /// if the header is missing or its MAC is invalid.
    fn forwarded(&self, parts: &mut Parts) -> Option<Forwarded> {
        let header = parts.headers.remove(FORWARDED)?;
        let request = (self.front.member.nonce(), &parts.method, &parts.uri);
        self.front.secret.read_forwarded(request, &header)
    }

    /// Reads a request's body. For an authenticated request that is not read-only, also acquires
    /// and returns a concurrency permit.
    ///
    /// `known` is the authenticated client, if any. The body counts against that client's memory
    /// quota.
    async fn receive(
        &self,
        parts: &Parts,
        body: &mut BodyDataStream,
        operation: Operation,
        known: Option<Holder>,
        client: Peer,
    ) -> Result<(Payload, Option<Share>), Problem> {
        // An unauthenticated client's connection counts as idle during the upload, so the idle
        // timeout still applies to it.
        let front = &self.front;
        let kind = operation.effect();
        let occupant = known.filter(|_| kind != Effect::Read);
        // A forwarded request always has a length, so the owner cannot make this check.
        if matches!(operation, Operation::PutMessage | Operation::PublishMessage) {
            crate::extract::require_length(parts)?;
        }
        let permit = occupant
            .map(|holder| front.permits.take_one(holder))
            .transpose()?;
        let _working = occupant.map(|_| self.connection.work());
        if let Some(holder) = known.filter(|_| {
            operation == Operation::ReceiveBatch && LargeBatches::takes(&front.options, parts)
        }) {
            let read = front
                .large_batches
                .read(&front.options, holder, parts, body);
            return Ok((Box::pin(read).await?, permit));
        }
        let share = match known {
            Some(holder) if operation == Operation::Exchange => {
                return Ok((
                    Box::pin(front.exchanges.read(holder, parts, body)).await?,
                    permit,
                ));
            }
            Some(holder) => front.bodies.share(holder),
            None => match Box::pin(self.session_holder(parts, kind, client)).await {
                Some(holder) => front.bodies.share(holder),
                None => front
                    .unknown_bodies
                    .share(Holder::of_address(client.0.ip())),
            },
        };
        Ok((
            Payload::buffer(&front.options, share, parts, body).await?,
            permit,
        ))
    }

    /// Identifies the logged-in user who is submitting a large form in the web console. Returns
    /// `None` for any other request.
    ///
    /// The form can then count against that user's memory quota, instead of the quota shared by all
    /// unauthenticated requests.
    async fn session_holder(&self, parts: &Parts, kind: Effect, client: Peer) -> Option<Holder> {
        // Ask the active host, because only that host knows the login sessions.
        let is_form = kind != Effect::Read && !parts.headers.contains_key(header::AUTHORIZATION);
        if !is_form || Payload::is_short(parts) || !parts.headers.contains_key(header::COOKIE) {
            return None;
        }
        let (mut probe, ()) = axum::http::Request::get(SESSION)
            .body(())
            .ok()?
            .into_parts();
        for name in [header::HOST, header::COOKIE] {
            for value in parts.headers.get_all(&name) {
                probe.headers.append(&name, value.clone());
            }
        }
        let front = &self.front;
        let share = front.unknown_bodies.share(Holder::default());
        let mut empty = Body::empty().into_data_stream();
        let payload = Payload::buffer(&front.options, share, &probe, &mut empty).await;
        let request = Buffered {
            parts: probe,
            payload: payload.ok()?,
            endpoint: front.site.endpoints.find(&Method::GET, SESSION, None),
            arrived: Instant::now(),
            client,
            holder: Holder::UNKNOWN,
            connection: Arc::clone(&self.connection),
        };
        let _working = self.connection.work();
        let response = front.deliver(&request, None).await.ok()?;
        let name = response.headers().get(IDENTITY_HEADER)?;
        name.to_str().ok().map(Holder::named)
    }
}

impl Front {
    /// Waits briefly for this host to refresh its cached access tokens if they may be stale,
    /// because another host may have revoked one. Health probes do not wait.
    async fn await_tokens(&self, operation: Operation) {
        if operation.admission() != Admission::Probe {
            self.options.security.access.wait_until_synchronized().await;
        }
    }

    /// Builds the error report for a request that could not be delivered to the active host. Hides
    /// host names and addresses unless the client has the `observe` permission.
    ///
    /// An HTML error page for a browser is returned as `Ok`. Any other report is returned as `Err`,
    /// for the caller to render as JSON.
    fn refuse(
        &self,
        request: &Buffered,
        identity: Option<&Identity>,
        mut problem: Problem,
    ) -> Result<Response, Problem> {
        let shows_cause = identity.is_some_and(|it| it.may(Right::Observe));
        if problem.code() == Code::CommitUnknown && !shows_cause {
            let why = "the host that owns the store did not confirm the request";
            return Err(super::delivery::unknown(why));
        }
        if problem.code() != Code::StoreMoved
            || request.endpoint.operation.admission() == Admission::Probe
        {
            return Err(problem);
        }
        if !shows_cause {
            let database_or_owner = match self.member.unreachable() {
                Some(_) => "the database",
                None => "the host that owns the store",
            };
            let detail = format!(
                "this host cannot reach {database_or_owner}. The request was not processed. Try \
                 again. If the error persists, check the hosts with \"oncue hosts\""
            );
            problem = Problem::new(Code::StoreMoved, detail);
        }
        let Parts { uri, headers, .. } = &request.parts;
        let pages = self
            .options
            .pages
            .as_ref()
            .filter(|_| wants_page(uri.path(), headers));
        pages
            .and_then(|pages| pages.outage_page(&problem))
            .ok_or(problem)
    }

    /// Adds the request id and security headers to a response that bypassed the middleware that
    /// normally adds them.
    fn finish(&self, asked: &HeaderMap, answer: Result<Response, Problem>) -> Response {
        let answer = match answer {
            Ok(response) if response.headers().contains_key(REQUEST_ID) => return response,
            answer => answer,
        };
        let id = guard::request_id(asked).unwrap_or_else(|| self.ids.next());
        let mut response = answer.unwrap_or_else(|problem| problem.write(&id));
        protect(response.headers_mut());
        let id = HeaderValue::try_from(id).expect("request ids are visible ASCII");
        response.headers_mut().insert(REQUEST_ID, id);
        response
    }
}

pub(super) fn closing(mut response: Response) -> Response {
    response
        .headers_mut()
        .insert(header::CONNECTION, HeaderValue::from_static("close"));
    response
}
