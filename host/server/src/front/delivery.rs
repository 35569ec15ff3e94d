//! Brings a request to the owner: holds it while there is none, repeats it where that is safe.

use std::sync::Arc;
use std::time::Duration;

use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response};
use oncue_access::quota::Share;
use oncue_core::code::Code;
use oncue_core::quantity::format_millis;
use oncue_manager::api::Repeatable;
use oncue_service::Effect;
use tokio::time::Instant;

use super::request::{Buffered, millis};
use super::{Front, RETRY, body, proof, service};
use crate::error::Problem;

/// The longest pause between two tries.
const MAX_PAUSE: Duration = Duration::from_millis(250);

/// A forwarded put is remembered so many times as long as it may wait.
const REMEMBERED: u32 = 6;

/// What became of one try.
pub(super) enum Outcome {
    /// Its [`Code`], if it is a refusal, is among the extensions.
    Answered(Response),
    /// Surely not carried out, for this reason.
    NotDone(String),
    /// A get has waited, with no message, until the owner's turn ended.
    Interrupted,
    /// It was sent, and no answer came.
    InDoubt(String),
}

/// What the tries so far mean for the next.
#[derive(Default)]
struct Tries {
    id: Option<u128>,
    /// When the first try began that may have made the puts.
    doubt: Option<Instant>,
    deadline: Option<Instant>,
    count: u32,
    /// Why the last try failed that had its full time.
    why: String,
}

impl Tries {
    fn puts(&mut self, patience: Duration) -> Repeatable {
        Repeatable {
            id: *self.id.get_or_insert_with(proof::unique),
            window: millis(patience * REMEMBERED),
            in_doubt_for: self.doubt.map(|since| millis(since.elapsed())),
        }
    }
}

impl Front {
    pub(super) async fn deliver(
        self: &Arc<Self>,
        request: &Buffered,
        mut place: Option<Share>,
    ) -> Result<Response, Problem> {
        let mut route = self.route.subscribe();
        let mut tries = Tries::default();
        loop {
            let began = Instant::now();
            let (outcome, has_key) = self.try_once(request, &mut tries, &mut place).await?;
            let why = match outcome {
                Outcome::Answered(response) if tries.doubt.is_some() && lacks_lease(&response) => {
                    return Err(unknown(
                        "its answer was lost, and the lease has ended since",
                    ));
                }
                Outcome::Answered(response) if has_key && leaves_doubt(&response, &tries) => {
                    tries.doubt.get_or_insert(began);
                    "the owner could not tell whether it was done".to_owned()
                }
                Outcome::Answered(response) if tries.doubt.is_some() && is_shut_out(&response) => {
                    let status = response.status();
                    return Err(unknown(&format!("its repeat was refused with {status}")));
                }
                Outcome::Answered(response) => return Ok(occupying(response, request, place)),
                Outcome::Interrupted => {
                    tries = Tries::default();
                    "the owner is changing".to_owned()
                }
                Outcome::NotDone(why) => why,
                Outcome::InDoubt(why) if request.effect() == Effect::Read => why,
                Outcome::InDoubt(why) if has_key => {
                    tries.doubt.get_or_insert(began);
                    why
                }
                Outcome::InDoubt(why) => return Err(unknown(&why)),
            };
            let is_stopping = self.route.borrow().is_stopping;
            if is_stopping && request.is_waiting_get() {
                return Ok(StatusCode::NO_CONTENT.into_response());
            }
            let deadline = *tries
                .deadline
                .get_or_insert_with(|| self.deadline(request.arrived));
            if tries.count == 0 || tries.doubt.is_some() || Instant::now() < deadline {
                tries.why = why;
            }
            tries.count += 1;
            let next = Instant::now() + MAX_PAUSE.min(RETRY * tries.count);
            // A host that stops learns of no new owner.
            if next >= deadline || (is_stopping && self.look_at_owner().await.is_none()) {
                return Err(self.give_up(&tries, is_stopping));
            }
            let _ = tokio::time::timeout_at(next, route.changed()).await;
        }
    }

    /// The outcome, and whether the try was under a key: a put's, or a lease's token.
    async fn try_once(
        self: &Arc<Self>,
        request: &Buffered,
        tries: &mut Tries,
        place: &mut Option<Share>,
    ) -> Result<(Outcome, bool), Problem> {
        if let Some(admitted) = self.admit(request.effect()) {
            // No answer is lost within a process, so a first try here saves the key's rows.
            let puts = tries.doubt.is_some().then(|| tries.puts(self.patience()));
            let outcome = self.answer_here(admitted, request, puts).await;
            return Ok((outcome, tries.doubt.is_some()));
        }
        if place.is_none() {
            *place = Some(self.places.take_one(request.holder)?);
        }
        let Some(owner) = self.other_owner() else {
            return Ok((Outcome::NotDone(self.why_unserved()), false));
        };
        let deadline = tries
            .deadline
            .unwrap_or_else(|| self.deadline(request.arrived));
        let puts = || tries.puts(self.patience());
        let outcome = Box::pin(self.forward(owner, request, deadline, puts)).await;
        Ok((
            outcome,
            matches!(request.effect(), Effect::Put | Effect::Settle),
        ))
    }

    fn give_up(&self, tries: &Tries, is_stopping: bool) -> Problem {
        let why = &tries.why;
        if tries.doubt.is_some() {
            return unknown(why);
        }
        if is_stopping {
            return Problem::new(Code::Draining, "this host is stopping; ask another");
        }
        let why = match self.member.unreachable() {
            Some(error) if !why.contains(&error) => format!("{why}; from here, {error}"),
            _ => why.clone(),
        };
        let waited = format_millis(millis(self.patience()));
        let detail = format!(
            "no owner of the store has taken the request within {waited}: {why}; nothing was \
             done, so try again, and see \"oncue hosts\""
        );
        Problem::new(Code::StoreMoved, detail)
    }
}

/// Whether it is still open after this answer if a put was made. A host that is too busy for a
/// repeat has not looked at its key.
fn leaves_doubt(response: &Response, tries: &Tries) -> bool {
    let status = response.status();
    match response.extensions().get::<Code>() {
        Some(Code::CommitUnknown) => true,
        Some(Code::QueueFull) => false,
        _ => {
            let is_turned_away =
                status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS;
            tries.doubt.is_some() && is_turned_away
        }
    }
}

/// Whether a put was refused before its key was looked at, for something that may have changed
/// since an earlier try: its token, its queue, the owner's `body-limit`.
fn is_shut_out(response: &Response) -> bool {
    [
        StatusCode::UNAUTHORIZED,
        StatusCode::FORBIDDEN,
        StatusCode::NOT_FOUND,
        StatusCode::PAYLOAD_TOO_LARGE,
    ]
    .contains(&response.status())
}

fn unknown(why: &str) -> Problem {
    let detail = format!(
        "it is not known whether the request was carried out: {why}; look before you repeat it, \
         unless it has an idempotency key"
    );
    Problem::new(Code::CommitUnknown, detail)
}

/// An earlier try may have ended the lease, or its time.
fn lacks_lease(response: &Response) -> bool {
    response.extensions().get::<Code>() == Some(&Code::UnknownLease)
}

/// An event stream keeps its place for as long as its connection lasts.
fn occupying(response: Response, request: &Buffered, place: Option<Share>) -> Response {
    match place.filter(|_| body::is_event_stream(request, &response)) {
        Some(place) => {
            request.connection.carry_stream(place);
            service::closing(response)
        }
        None => response,
    }
}
