//! Both ends of a request that a follower forwards to the owner. The owner never forwards it again.

use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, HttpBody as _};
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse as _, Response};
use oncue_core::code::Code;
use oncue_manager::api::Repeatable;
use oncue_service::Effect;
use tokio::time::Instant;

use super::Front;
use super::body;
use super::delivery::Outcome;
use super::link::Link;
use super::process::Process;
use super::proof::{FORWARDED, Forwarded, Greeting};
use super::request::{Buffered, remove_hop_headers};
use crate::watched::Watched;

/// The response header that tells a forwarding host how its forwarded request ended. Its value is
/// an error code or a status such as `not-done` or `interrupted`.
const OUTCOME: &str = "oncue-outcome";
const NOT_DONE: &str = "not-done";
const INTERRUPTED: &str = "interrupted";
const IN_DOUBT: &str = "in-doubt";

/// How long to keep waiting for a response from the previous active host after a failover. The
/// response may still be in transit.
const LATE_RESPONSE_GRACE: Duration = Duration::from_secs(1);

/// The size in bytes up to which a response is read completely before it is sent to the client.
const MAX_BUFFERED_RESPONSE: usize = 64 << 10;

impl Front {
    /// Handles a request that a follower (a host that does not own the shared store) has forwarded
    /// to this host.
    pub(super) async fn answer_follower(
        self: &Arc<Self>,
        request: &Buffered,
        Forwarded { puts, waited, .. }: Forwarded,
    ) -> Response {
        let only = |word| (StatusCode::SERVICE_UNAVAILABLE, [(OUTCOME, word)]).into_response();
        let Some(admitted) = self.admit(request.effect()) else {
            return only(NOT_DONE);
        };
        admitted.report_wait(request, waited);
        match self.answer_here(admitted, request, Some(puts)).await {
            Outcome::Answered(mut response) => {
                if let Some(code) = response.extensions().get::<Code>().copied() {
                    response
                        .headers_mut()
                        .insert(OUTCOME, HeaderValue::from_static(code.as_str()));
                }
                response
            }
            Outcome::NotDone(_) => only(NOT_DONE),
            Outcome::Interrupted => only(INTERRUPTED),
            Outcome::InDoubt(_) => only(IN_DOUBT),
        }
    }

    /// Checks that requests can be forwarded to the owner now, and returns the reason if not.
    pub(super) async fn check_owner(&self, owner: &Process) -> Result<(), String> {
        let greeted = self.links.greet(owner).await;
        let is_changing = greeted.as_ref().is_ok_and(|greeting| !greeting.serves);
        let checked = greeted.and_then(|greeting| self.check_greeting(owner, greeting));
        if let Err(why) = &checked
            && !is_changing
            && self.warnings.is_due()
        {
            tracing::warn!("requests cannot be forwarded: {why}");
        }
        checked
    }

    pub(super) fn check_greeting(&self, owner: &Process, greeting: Greeting) -> Result<(), String> {
        if !greeting.serves {
            return Err(not_serving(owner));
        }
        self.check_tokens(owner, greeting)
    }

    /// Fails if this host requires access tokens but the host `owner` has authentication turned
    /// off, according to its handshake `greeting`. Forwarding requests to that host would let
    /// unauthenticated clients in.
    pub(super) fn check_tokens(&self, owner: &Process, greeting: Greeting) -> Result<(), String> {
        if self.options.security.access.is_enforced() && !greeting.has_tokens {
            return Err(format!(
                "this host requires tokens but host \"{owner}\" does not; give all hosts the same \
                 auth setting",
                owner = owner.identity.name
            ));
        }
        Ok(())
    }

    /// Forwards a request to the active host, `owner`. Gives up without sending if no connection is
    /// ready by `deadline`.
    ///
    /// `puts` returns the id that `owner` uses to deduplicate the request's puts if the request is
    /// retried.
    pub(super) async fn forward(
        self: &Arc<Self>,
        owner: Arc<Process>,
        request: &Buffered,
        deadline: Instant,
        puts: impl FnOnce() -> Repeatable,
    ) -> Outcome {
        let silent = || format!("host \"{}\" has not answered", owner.identity.name);
        let accepts = |greeting| self.check_greeting(&owner, greeting).is_ok();
        let link = tokio::select! {
            biased;
            link = self.links.open(&owner, accepts) => link,
            () = self.replaced(&owner) => Err(silent()),
            () = tokio::time::sleep_until(deadline) => Err(silent()),
        };
        let link = match link {
            Ok(link) => link,
            Err(why) => return Outcome::NotDone(why),
        };
        if let Err(why) = self.check_greeting(&owner, link.state.greeting) {
            self.links.pool.keep(link);
            return Outcome::NotDone(why);
        }
        *self.last_served.lock() = Some(link.answered);
        // The old owner responds to a handover only after it has been replaced.
        let grace = if request.effect() == Effect::Handover {
            self.owner_timeout()
        } else {
            LATE_RESPONSE_GRACE
        };
        tokio::select! {
            biased;
            outcome = self.exchange(link, &owner, request, puts()) => outcome,
            () = self.lost(&owner, request.arrived, grace) => Outcome::InDoubt(silent()),
            () = self.stopping(), if request.is_waiting_get() => Outcome::Interrupted,
        }
    }

    async fn exchange(
        self: &Arc<Self>,
        mut link: Link,
        owner: &Arc<Process>,
        request: &Buffered,
        puts: Repeatable,
    ) -> Outcome {
        let broken = || format!("the connection to host \"{}\" broke", owner.identity.name);
        let (mut copy, client) = (request.copy(), request.client.0);
        let signed = (owner.nonce, copy.method(), copy.uri());
        let forwarded = Forwarded {
            client,
            puts,
            waited: self.waited(request),
        };
        let proof = self.secret.forwarded(signed, &forwarded);
        copy.headers_mut().insert(FORWARDED, proof);
        let mut response = match link.sender.try_send_request(copy).await {
            Ok(response) => response.map(Body::new),
            Err(error) if error.message().is_some() => return Outcome::NotDone(broken()),
            Err(_) => return Outcome::InDoubt(broken()),
        };
        link.answered = Instant::now();
        remove_hop_headers(response.headers_mut());
        let word = response.headers_mut().remove(OUTCOME);
        match word.as_ref().and_then(|word| word.to_str().ok()) {
            Some(NOT_DONE) => return Outcome::NotDone(not_serving(owner)),
            Some(INTERRUPTED) => return Outcome::Interrupted,
            Some(IN_DOUBT) => return Outcome::InDoubt(not_serving(owner)),
            Some(word) => {
                if let Some(code) = Code::ALL.iter().find(|code| code.as_str() == word) {
                    response.extensions_mut().insert(*code);
                }
            }
            None => {}
        }
        let length = response.body().size_hint().exact();
        if length.is_none_or(|length| length > MAX_BUFFERED_RESPONSE as u64) {
            return Outcome::Answered(self.streamed(link, owner, request, response));
        }
        let (parts, body) = response.into_parts();
        let Ok(bytes) = axum::body::to_bytes(body, MAX_BUFFERED_RESPONSE).await else {
            return Outcome::InDoubt(broken());
        };
        self.links.pool.keep(link);
        Outcome::Answered(Response::from_parts(parts, bytes.into()))
    }

    /// Relays the response to a forwarded request from the active host to the client, streaming the
    /// body instead of buffering it.
    fn streamed(
        self: &Arc<Self>,
        link: Link,
        owner: &Arc<Process>,
        request: &Buffered,
        response: Response,
    ) -> Response {
        let (front, owner) = (Arc::clone(self), Arc::clone(owner));
        if !body::is_event_stream(request, &response) {
            let at_end = move || front.links.pool.keep(link);
            return response.map(|body| Watched::finite(body, self.owner_timeout(), at_end));
        }
        let end = async move {
            tokio::select! {
                () = front.lost(&owner, link.answered, Duration::ZERO) => {}
                () = front.stopping() => {}
            }
            drop(link);
        };
        response.map(|body| Watched::until(body, end))
    }

    async fn stopping(&self) {
        self.until(|route| route.is_stopping).await;
    }

    pub(super) async fn replaced(&self, owner: &Process) {
        self.until(|route| route.owner.as_deref() != Some(owner))
            .await;
    }

    /// Resolves when this host should stop waiting for `owner` to answer a forwarded request.
    /// `since` is the request's arrival time.
    ///
    /// This normally happens when the request times out. If a failover replaces `owner` first, it
    /// happens after a further delay of `grace`.
    pub(super) async fn lost(&self, owner: &Process, since: Instant, grace: Duration) {
        tokio::select! {
            () = self.replaced(owner) => tokio::time::sleep(grace).await,
            () = self.deadline_passed(since) => {}
        }
    }
}

fn not_serving(owner: &Process) -> String {
    format!(
        "host \"{owner}\" is changing its role, or has lost its database connection",
        owner = owner.identity.name
    )
}
