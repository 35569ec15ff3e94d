//! Forwards one request to a queue's home. The request is sent at most once, so the client learns
//! whether it may have been carried out.

use std::fmt::Display;
use std::pin::Pin;
use std::sync::LazyLock;
use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, header};
use axum::response::Response;
use bytes::Bytes;
use oncue_access::throttle::Throttle;
use oncue_core::code::{Class, Code};
use oncue_core::definition::Fault;
use oncue_core::quantity::format_millis;
use oncue_core::time::Millis;
use oncue_core::unit_of_work::PutAnswer;
use oncue_manager::ApiError;
use oncue_manager::api::SWITCH_WAIT;
use oncue_manager::contract::link::LinkError;
use oncue_manager::contract::port::PutRequest;
use oncue_net::client::{Peer, Peers};
use oncue_service::{Home, HomeLink, NEEDS_OBSERVE};
use serde::Deserialize;

use super::abandoned::report_if_abandoned;
use super::addressee::{STORE, TO, store_of};
use crate::error::Problem;
use crate::reply::{RouteResult, protect};
use crate::watched::Watched;
use crate::wire::header::{EVENT_PREFIX, PREFIX, REPEAT_ONLY};

/// Sends a message from the web console to the remote queue manager that stores the destination
/// queue.
///
/// An API request can be proxied unchanged, but a console form cannot, so this type builds the
/// equivalent API request.
pub(crate) struct Relay(pub(crate) Option<Peers>);

impl HomeLink for Relay {
    fn put(
        &self,
        home: Home,
        put: PutRequest,
    ) -> Pin<Box<dyn Future<Output = Result<PutAnswer, ApiError>> + Send + '_>> {
        Box::pin(async move {
            let request = Request::post(format!("/v1/queues/{}/messages", home.queue)).body(());
            let (mut parts, ()) = request.map_err(|_| Problem::internal())?.into_parts();
            parts.headers = crate::wire::put::to_headers(&put.options);
            let response = Forward::new(self.0.as_ref(), &home, &parts)
                .send(&put.body, 0)
                .await?;
            let id = response.headers().get(crate::wire::header::ID);
            let id = id
                .and_then(|id| id.to_str().ok()?.parse().ok())
                .ok_or_else(|| {
                    Forward::new(None, &home, &parts).unknown("its response has no message id")
                })?;
            Ok(PutAnswer {
                id,
                repeated: response.status() == StatusCode::OK,
            })
        })
    }
}

/// The header that lists each queue manager that has forwarded the request.
pub(super) const VIA: HeaderName = HeaderName::from_static("x-oncue-via");

/// The maximum number of queue managers that may forward one request.
const MAX_HOPS: usize = 8;

const MAX_PROBLEM_BYTES: usize = 256 << 10;

/// Rate-limits the warnings about failed requests to another queue manager. A warning is logged
/// when the client may not see the cause, so that the operator still can.
static HIDDEN_CAUSES: LazyLock<Throttle> = LazyLock::new(Throttle::default);

/// The HTTP headers that are copied when a request is forwarded to another queue manager, apart
/// from the headers that describe the message. A client's token and cookies are never forwarded.
const PASSED: [&str; 7] = [
    "accept",
    "content-type",
    "content-encoding",
    "idempotency-key",
    "traceparent",
    "tracestate",
    "x-oncue-via",
];

/// The response headers that are copied to the client from the remote queue manager that stores the
/// queue. Headers that carry message fields are copied too.
const RETURNED: [&str; 4] = [
    "content-type",
    "content-length",
    "traceparent",
    "tracestate",
];

/// Returns the headers to send to the client with a response from the remote queue manager that
/// stores the queue.
///
/// A browser sees the response as coming from this host, where an administrator may be logged in to
/// the console. The remote manager must not be able to exploit that. Headers that a browser would
/// act on are therefore dropped, and the body is always sandboxed.
fn returned_headers(theirs: &HeaderMap) -> HeaderMap {
    let is_returned = |name: &str, value: &HeaderValue| {
        name.starts_with(PREFIX)
            || name.starts_with(EVENT_PREFIX)
            || RETURNED.contains(&name)
            || (name == "location" && value.as_bytes().starts_with(b"/v1/queues/"))
    };
    let mut headers: HeaderMap = theirs
        .iter()
        .filter(|(name, value)| is_returned(name.as_str(), value))
        .map(|(name, value)| (name.clone(), value.clone()))
        .collect();
    let sandbox = HeaderValue::from_static("sandbox");
    headers.insert(header::CONTENT_SECURITY_POLICY, sandbox);
    protect(&mut headers);
    headers
}

#[derive(Deserialize)]
struct Refusal {
    code: Code,
    detail: String,
    faults: Vec<RefusalFault>,
}

impl Refusal {
    /// Returns the id of the store that has refused a request meant for another store.
    fn other_store(&self) -> Option<u32> {
        let fault = self.faults.iter().find(|it| it.path == STORE.as_str())?;
        // A client can cause a fault with any path, by sending an unknown query parameter.
        (fault.message.parse().ok()).filter(|_| self.code == Code::HomeDisputed)
    }
}

#[derive(Deserialize)]
struct RefusalFault {
    path: String,
    message: String,
}

/// Returns whether an error from a queue's home is about the managers, and not about the request or
/// the queue's own limits.
fn is_outage(code: Code) -> bool {
    match code.class() {
        // A move has its own alarm.
        Class::Unavailable => code != Code::QueueMoving,
        Class::Corrupt | Class::Internal => true,
        _ => matches!(code, Code::UnknownQueue | Code::HomeDisputed),
    }
}

pub(super) struct Forward<'a> {
    peers: Option<&'a Peers>,
    to: &'a Home,
    parts: &'a Parts,
    pub(super) headers: HeaderMap,
}

impl<'a> Forward<'a> {
    pub(super) fn new(peers: Option<&'a Peers>, to: &'a Home, parts: &'a Parts) -> Self {
        let passes = |name: &str| {
            name.starts_with(PREFIX) || name.starts_with(EVENT_PREFIX) || PASSED.contains(&name)
        };
        let passed = parts
            .headers
            .iter()
            .filter(|(name, _)| passes(name.as_str()));
        let mut headers: HeaderMap = passed
            .map(|(name, value)| (name.clone(), value.clone()))
            .collect();
        if to.is_repeat_only {
            headers.insert(REPEAT_ONLY, HeaderValue::from(1));
        }
        Self {
            peers,
            to,
            parts,
            headers,
        }
    }

    /// Sends the request to the queue manager that stores the queue, and returns its response.
    /// `wait` is how long a get may wait for a message.
    pub(super) async fn send(mut self, body: &Bytes, wait: Millis) -> RouteResult<Response> {
        self.add_hop()?;
        let channel = self.to.channel.as_ref().map_err(|why| self.not_done(why))?;
        if let Some(store) = self.to.reporter.sending() {
            self.headers.insert(STORE, HeaderValue::from(store));
        }
        let peers = self.peers.ok_or_else(|| {
            self.not_done(
                "the forwarding host was started without support for connections to other queue \
                 managers",
            )
        })?;
        let reach = peers
            .reach(&self.to.manager, channel)
            .await
            .map_err(|why| self.not_done(why))?;
        if let Some(token) = &reach.token {
            let value = HeaderValue::try_from(format!("Bearer {}", token.trim()));
            let value = value.map_err(|_| {
                self.not_done(
                    "the token for the local channel to that queue manager \
                    must be a single line of text",
                )
            })?;
            self.headers.insert(header::AUTHORIZATION, value);
        }
        let this = &self;
        let stall = Duration::from_millis(channel.timeout) + SWITCH_WAIT;
        let answer = async {
            match reach
                .ask(|peer: Peer| async move { peer.send(this.request(body)).await })
                .await
            {
                Ok(answer) => this.read(answer).await,
                Err(LinkError::NotSent(why)) => Err(this.not_done(why)),
                Err(why) => Err(this.unknown(why)),
            }
        };
        let answer = report_if_abandoned(answer, wait, &this.to.reporter);
        let limit = Duration::from_millis(channel.timeout + wait) + SWITCH_WAIT;
        let response = tokio::time::timeout(limit, answer)
            .await
            .unwrap_or_else(|_late| {
                Err(this.unknown(format!(
                    "it did not respond in time (the channel's timeout is {timeout})",
                    timeout = format_millis(channel.timeout)
                )))
            })?;
        // The home can also stop responding after it has sent the headers.
        Ok(response.map(|body| Watched::finite(body, stall, || ())))
    }

    fn add_hop(&mut self) -> Result<(), Problem> {
        let own = self.to.own_name.as_str();
        let lines = self
            .parts
            .headers
            .get_all(VIA)
            .iter()
            .filter_map(|it| it.to_str().ok());
        // A proxy may have joined the lines.
        let via: Vec<_> = lines
            .flat_map(|it| it.split(','))
            .map(str::trim)
            .take(MAX_HOPS)
            .collect();
        if via.contains(&own) || via.len() == MAX_HOPS {
            let (queue, way) = (&self.to.queue, via.join(" -> "));
            let detail = format!(
                "the request was forwarded ({way} -> {own}) but not delivered, because the queue \
                 managers disagree about which of them stores queue \"{queue}\". Choose one as the \
                 queue's home. Then run \"oncue queue move {queue} --to HOME --force\" on each \
                 queue manager"
            );
            return Err(Problem::new(Code::HomeDisputed, detail));
        }
        let own = HeaderValue::from_str(own).map_err(|why| self.not_done(why))?;
        self.headers.append(VIA, own);
        let home = HeaderValue::from_str(self.to.manager.as_str());
        let home = home.map_err(|why| self.not_done(why))?;
        self.headers.insert(TO, home);
        Ok(())
    }

    fn request(&self, body: &Bytes) -> Request {
        let mut request = Request::new(Body::from(body.clone()));
        // HEAD is sent as GET, because an error response to HEAD has no body to explain it.
        if self.parts.method != Method::HEAD {
            *request.method_mut() = self.parts.method.clone();
        }
        *request.uri_mut() = self.parts.uri.clone();
        *request.headers_mut() = self.headers.clone();
        request
    }

    async fn read(&self, mut answer: Response) -> RouteResult<Response> {
        let status = answer.status();
        if status.is_success()
            && answer
                .headers()
                .contains_key(crate::wire::header::REQUEST_ID)
        {
            if let Some(store) = store_of(answer.headers()) {
                let recorded = self.to.reporter.executed_by(store).await;
                // Withholding the response to a get would only make its leases expire.
                let is_put = self.parts.method == Method::POST
                    && self.parts.uri.path().ends_with("/messages");
                if let Err(error) = recorded
                    && is_put
                {
                    let cause = error.message;
                    return Err(self.unknown(format!("its store's id was not recorded: {cause}")));
                }
            }
            self.to.reporter.succeeded();
            *answer.headers_mut() = returned_headers(answer.headers());
            return Ok(answer);
        }
        if status == StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE {
            let detail = format!(
                "the request has too many headers to be forwarded to \"{manager}\"; send all \
                 properties in a single oncue-properties header",
                manager = self.to.manager
            );
            return Err(Problem::new(Code::InvalidMessage, detail));
        }
        let body = to_bytes(answer.into_body(), MAX_PROBLEM_BYTES)
            .await
            .unwrap_or_default();
        Err(match serde_json::from_slice(&body) {
            Ok(refusal) => match Refusal::other_store(&refusal) {
                Some(store) => self.refused_by(store).await,
                None => self.translate(refusal),
            },
            Err(_) => self.unknown(format!(
                "it, or a proxy in front of it, returned status {status}"
            )),
        })
    }

    /// Stops the channel, because `store` is not the store that it knows.
    async fn refused_by(&self, store: u32) -> Problem {
        self.to.reporter.refused_by(store).await;
        self.not_done(format!(
            "its store was restored or replaced, or the channel's URL leads to a copy; see \"oncue \
             channel show {home}\", and start the channel first if an operator has stopped it",
            home = self.to.manager
        ))
    }

    /// Reports an error from the queue's home to the alarm `forwarding-failing`.
    fn report_refusal(&self, code: Code, detail: &str) {
        match code {
            // The outage may have outlasted the lease, so that no retry of the ack can succeed.
            Code::UnknownLease => self.to.reporter.succeeded(),
            // A client can fake a loop with this header. The first manager reports a real one.
            Code::HomeDisputed if self.parts.headers.contains_key(VIA) => {}
            _ if is_outage(code) => self.to.reporter.failed(&format!("it replied: {detail}")),
            _ => {}
        }
    }

    /// Converts an error from the remote queue manager that stores the queue into the error for
    /// this host's client.
    fn translate(&self, refusal: Refusal) -> Problem {
        let Refusal {
            code,
            detail,
            faults,
        } = refusal;
        let (queue, home) = (&self.to.queue, &self.to.manager);
        self.report_refusal(code, &detail);
        match code {
            _ if self.to.is_repeat_only && faults.iter().any(|it| it.path == REPEAT_ONLY) => {
                Problem::new(
                    Code::CommitUnknown,
                    format!(
                        "an earlier attempt may already have stored the message. Queue manager \
                     \"{home}\" stores queue \"{queue}\", but runs an older release that cannot \
                     check for a duplicate while put is disabled. Enable put on the queue, then \
                     retry"
                    ),
                )
            }
            Code::HomeDisputed if faults.iter().any(|it| it.path == TO.as_str()) => {
                self.not_done(format!(
                    "an address of channel \"{home}\" leads to a queue manager with another name; \
                 find it with \"oncue channel ping {home}\""
                ))
            }
            // Unchanged, these errors would seem to be about the client or this host.
            Code::NotAuthorized | Code::NotPermitted | Code::ForeignOrigin => {
                self.not_done(format!("it refused the channel and replied: {detail}"))
            }
            Code::StoreMoved | Code::Draining | Code::Starting => self.not_done(detail),
            Code::HomeUnreachable if !self.to.shows_cause => self.not_done(detail),
            Code::TooManyRequests | Code::RateLimited | Code::BodyTooLarge => {
                // A rate limit's message names the channel's token.
                let why = match code {
                    Code::RateLimited => self.cause(detail, "a rate limit was exceeded"),
                    _ => detail,
                };
                let detail = format!(
                    "the request was forwarded to queue manager \"{home}\", which stores \
                        the queue, and was rejected there: {why}"
                );
                Problem::new(code, detail)
            }
            Code::UnknownQueue => Problem::new(
                Code::HomeDisputed,
                format!(
                    "the definition of queue \"{queue}\" says that queue manager \"{home}\" stores \
                     it, but the queue is not defined there; define it there"
                ),
            ),
            _ => Problem::from(
                self.to.redact(ApiError {
                    faults: faults
                        .into_iter()
                        .map(|it| Fault::new(&it.path, it.message))
                        .collect(),
                    ..ApiError::verbatim(code, detail)
                }),
            ),
        }
    }

    /// Returns the error text to show to the client: the detailed `why` if the client may see it,
    /// and otherwise `summary`. In the second case `why` is logged, so that an operator can still
    /// find it.
    fn cause(&self, why: impl Display, summary: &str) -> String {
        let cause = why.to_string();
        if self.to.shows_cause {
            return cause;
        }
        if HIDDEN_CAUSES.is_due() {
            let (queue, home) = (&self.to.queue, &self.to.manager);
            tracing::warn!(%queue, %home, ?cause, "a request to the queue manager that stores the \
                queue (its home) failed");
        }
        format!("{summary} ({NEEDS_OBSERVE})")
    }

    fn not_done(&self, why: impl Display) -> Problem {
        self.to.reporter.unreachable(&why.to_string());
        let why = self.cause(why, "it is unreachable or unavailable; try again later");
        let (queue, home) = (&self.to.queue, &self.to.manager);
        let detail = format!(
            "queue \"{queue}\" is stored on queue manager \"{home}\", which did not carry out the \
             request: {why}"
        );
        Problem::new(Code::HomeUnreachable, detail)
    }

    fn unknown(&self, why: impl Display) -> Problem {
        if self.parts.method != Method::POST {
            return self.not_done(why);
        }
        self.to.reporter.unreachable(&why.to_string());
        let why = self.cause(why, "no valid response arrived");
        let (queue, home) = (&self.to.queue, &self.to.manager);
        let detail = format!(
            "the request for queue \"{queue}\" may or may not have succeeded. Queue manager \
             \"{home}\", which stores the queue, did not confirm it: {why}. Retrying a put may \
             create a duplicate, unless both attempts use the same idempotency key"
        );
        Problem::new(Code::CommitUnknown, detail)
    }
}
