//! Delivers a request to the store's owner. The request waits while there is no owner, and is
//! retried where that is safe.

use std::sync::Arc;
use std::time::Duration;

use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response};
use oncue_access::quota::Share;
use oncue_core::code::Code;
use oncue_core::quantity::format_millis;
use oncue_manager::api::Repeatable;
use oncue_service::Effect;
use oncue_store::cluster::Role;
use tokio::time::Instant;

use super::request::{Buffered, millis};
use super::{Front, RETRY, body, proof, service};
use crate::error::Problem;

/// The longest pause between two attempts to deliver a request to the store's owner.
const MAX_PAUSE: Duration = Duration::from_millis(250);

/// The length of the deduplication window for forwarded puts, as a multiple of the failover
/// timeout. Retrying a put within this window creates no duplicate.
const DEDUP_WINDOW_FACTOR: u32 = 6;

/// The outcome of one attempt to deliver a client's request to the host that owns the shared store.
pub(super) enum Outcome {
    /// The owner responded. An error response has its [`Code`] in the extensions.
    Answered(Response),
    /// The request was definitely not carried out, for the given reason.
    NotDone(String),
    /// A get request's wait for a message was cut short, because the host is stopping or no longer
    /// owns the store.
    Interrupted,
    /// The request was sent but no response arrived, so it may have been carried out.
    InDoubt(String),
}

/// The retry state of one HTTP request that this host is trying to deliver to the active host.
#[derive(Default)]
struct Attempts {
    id: Option<u128>,
    /// The start time of the first attempt whose outcome is unknown, if any. If this is set, the
    /// request's messages may already be stored.
    doubt: Option<Instant>,
    deadline: Option<Instant>,
    count: u32,
    /// The reason why the latest attempt failed, to report to the client if this host gives up.
    ///
    /// A retry that ends after the deadline updates this only if some attempt has an unknown
    /// outcome.
    why: String,
}

impl Attempts {
    fn puts(&mut self, owner_timeout: Duration) -> Repeatable {
        Repeatable {
            id: *self.id.get_or_insert_with(proof::unique),
            window: millis(owner_timeout * DEDUP_WINDOW_FACTOR),
            in_doubt_for: self.doubt.map(|since| millis(since.elapsed())),
        }
    }
}

impl Front {
    pub(super) async fn deliver(
        self: &Arc<Self>,
        request: &Buffered,
        mut permit: Option<Share>,
    ) -> Result<Response, Problem> {
        let mut route = self.route.subscribe();
        let mut attempts = Attempts::default();
        loop {
            let began = Instant::now();
            let (outcome, has_key) = self.try_once(request, &mut attempts, &mut permit).await?;
            let why = match outcome {
                Outcome::Answered(response)
                    if attempts.doubt.is_some() && lacks_lease(&response) =>
                {
                    return Err(unknown(
                        "the store's owner did not respond, and the message's lease has since been \
                         either ended by this request or lost to expiry",
                    ));
                }
                Outcome::Answered(response) if has_key && leaves_doubt(&response, &attempts) => {
                    attempts.doubt.get_or_insert(began);
                    "the store's owner could not determine whether the request was carried out"
                        .to_owned()
                }
                Outcome::Answered(response)
                    if attempts.doubt.is_some() && is_rejected_before_key_check(&response) =>
                {
                    let status = response.status();
                    return Err(unknown(&format!(
                        "the store's owner did not confirm it, and rejected this host's automatic \
                         resend with {status}"
                    )));
                }
                Outcome::Answered(response) => return Ok(occupying(response, request, permit)),
                Outcome::Interrupted => {
                    attempts = Attempts::default();
                    "the owner is changing".to_owned()
                }
                Outcome::NotDone(why) => why,
                Outcome::InDoubt(why) if request.effect() == Effect::Read => why,
                Outcome::InDoubt(why) if has_key => {
                    attempts.doubt.get_or_insert(began);
                    why
                }
                Outcome::InDoubt(why) => return Err(unknown(&why)),
            };
            let is_stopping = self.route.borrow().is_stopping;
            if is_stopping && request.is_waiting_get() {
                return Ok(StatusCode::NO_CONTENT.into_response());
            }
            let deadline = *attempts
                .deadline
                .get_or_insert_with(|| self.deadline(request.arrived));
            if attempts.count == 0 || attempts.doubt.is_some() || Instant::now() < deadline {
                attempts.why = why;
            }
            attempts.count += 1;
            let next = Instant::now() + MAX_PAUSE.min(RETRY * attempts.count);
            // A host that is stopping will not learn about a new owner.
            if next >= deadline || (is_stopping && self.poll_owner().await.is_none()) {
                return Err(self.give_up(&attempts, is_stopping));
            }
            let _ = tokio::time::timeout_at(next, route.changed()).await;
        }
    }

    /// Makes one attempt to deliver a request to the host that owns the store, which may be this
    /// host.
    ///
    /// Returns the outcome, and whether the request is safe to retry. A retry is safe if an
    /// idempotency key or lease token keeps the request from taking effect twice.
    async fn try_once(
        self: &Arc<Self>,
        request: &Buffered,
        attempts: &mut Attempts,
        permit: &mut Option<Share>,
    ) -> Result<(Outcome, bool), Problem> {
        if let Some(admitted) = self.admit(request.effect()) {
            // A local response cannot be lost, so a first attempt need not store a key.
            let puts = attempts
                .doubt
                .is_some()
                .then(|| attempts.puts(self.owner_timeout()));
            admitted.report_wait(request, self.waited(request));
            let outcome = self.answer_here(admitted, request, puts).await;
            return Ok((outcome, attempts.doubt.is_some()));
        }
        if permit.is_none() {
            *permit = Some(self.permits.take_one(request.holder)?);
        }
        let Some(owner) = self.other_owner() else {
            return Ok((Outcome::NotDone(self.why_unserved()), false));
        };
        let deadline = attempts
            .deadline
            .unwrap_or_else(|| self.deadline(request.arrived));
        let puts = || attempts.puts(self.owner_timeout());
        let outcome = Box::pin(self.forward(owner, request, deadline, puts)).await;
        Ok((
            outcome,
            matches!(request.effect(), Effect::Put | Effect::Settle),
        ))
    }

    /// Returns how long `request` may have waited at this host, in milliseconds.
    pub(super) fn waited(&self, request: &Buffered) -> u64 {
        let now = Instant::now();
        millis(now - self.suspension.earliest_sending(request.arrived, now))
    }

    /// Returns whether this host neither owns the store nor has an owner to forward requests to.
    fn knows_no_owner(&self) -> bool {
        let role = self.member.role().borrow().clone();
        matches!(role, Role::Waiting(_)) && self.other_owner().is_none()
    }

    fn give_up(&self, attempts: &Attempts, is_stopping: bool) -> Problem {
        let why = &attempts.why;
        if attempts.doubt.is_some() {
            return unknown(why);
        }
        if is_stopping {
            return Problem::new(Code::Draining, "this host is stopping; try another host");
        }
        // A host that knows no owner has already given its own trouble as the reason.
        let why = match self.member.unreachable() {
            Some(error) if !self.knows_no_owner() => format!("{why}; from here, {error}"),
            _ => why.clone(),
        };
        let waited = format_millis(millis(self.owner_timeout()));
        let detail = format!(
            "the request was not processed because it did not reach the store's owner within \
             {waited}. Cause: {why}. Check the hosts with \"oncue hosts\", then try again"
        );
        Problem::new(Code::StoreMoved, detail)
    }
}

/// Returns whether the outcome of a put is still unknown after `response` and the earlier
/// `attempts`.
fn leaves_doubt(response: &Response, attempts: &Attempts) -> bool {
    // An error response does not always prove that the put failed. For example, an overloaded host
    // may reject a retry without checking whether an earlier, unanswered attempt succeeded.
    let status = response.status();
    match response.extensions().get::<Code>() {
        Some(Code::CommitUnknown) => true,
        Some(Code::QueueFull) => false,
        _ => {
            let is_turned_away =
                status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS;
            attempts.doubt.is_some() && is_turned_away
        }
    }
}

/// Returns whether the response rejects a put before the check for duplicates (status 401, 403, 404
/// or 413).
///
/// Such a response to a retry does not prove that the first attempt failed. For example, the first
/// attempt may have succeeded just before the caller's token was revoked or the queue was deleted.
fn is_rejected_before_key_check(response: &Response) -> bool {
    [
        StatusCode::UNAUTHORIZED,
        StatusCode::FORBIDDEN,
        StatusCode::NOT_FOUND,
        StatusCode::PAYLOAD_TOO_LARGE,
    ]
    .contains(&response.status())
}

pub(super) fn unknown(why: &str) -> Problem {
    let detail = format!(
        "the request may or may not have succeeded: {why}. If the request has an idempotency key, \
         a retry is safe. Otherwise, check whether it took effect before you retry"
    );
    Problem::new(Code::CommitUnknown, detail)
}

/// Returns whether the response is an `unknown-lease` error. On a retried ack or nack this is
/// ambiguous: either the message's lease expired, or the first attempt succeeded and ended the
/// lease.
fn lacks_lease(response: &Response) -> bool {
    response.extensions().get::<Code>() == Some(&Code::UnknownLease)
}

/// Releases the request's concurrency `permit` and returns `response`.
///
/// If the response is an event stream, the permit is instead held until the connection closes.
fn occupying(response: Response, request: &Buffered, permit: Option<Share>) -> Response {
    match permit.filter(|_| body::is_event_stream(request, &response)) {
        Some(permit) => {
            request.connection.carry_stream(permit);
            service::closing(response)
        }
        None => response,
    }
}
