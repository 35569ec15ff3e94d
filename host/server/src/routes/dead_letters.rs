//! Routes that summarise, redrive and discard dead letters.

use axum::{Extension, Json};
use oncue_api_types::{DeadLettersView, Discarded, FilterRequest, Redriven};
use oncue_core::definition::{Raw, nearest};
use oncue_core::message::{DeadLetterReason, MessageId};
use oncue_core::names::QueueName;
use oncue_core::time::Timestamp;
use oncue_manager::api::{DeadLetterFilter, MAX_REDRIVE};
use oncue_service::{Operation, Session};
use serde_json::Value;
use utoipa_axum::routes;

use crate::bulk::Client;
use crate::extract::{Fields, Query, QueuePath};
use crate::openapi::{Absent, Common, Conflict, Unprocessable, WithBody};
use crate::reply::{RouteResult, json};
use crate::routing::Routes;
use crate::wire::fields::{boolean, integer, shown, text};
use crate::wire::put;

/// The maximum number of message ids in a filter.
const MAX_IDS: usize = 10_000;

pub(super) fn routes() -> Routes {
    Routes::default()
        .api(Operation::ShowDeadLetters, routes!(show_dead_letters))
        .api(Operation::RedriveMessages, routes!(redrive_messages))
        .api(Operation::DiscardMessages, routes!(discard_messages))
}

/// Summarises dead letters by origin queue, reason and process.
///
/// At most 10 000 messages are scanned. Handlers' error messages are empty unless the caller may
/// browse the queue.
#[utoipa::path(
    get, path = "/v1/dead-letters", tag = "messages",
    params(("queue" = Option<String>, Query,
        description = "A dead-letter or backout queue; default `oncue.dead-letter`")),
    responses((status = 200, description = "The groups", body = DeadLettersView), Common, Absent)
)]
async fn show_dead_letters(session: Session, query: Query) -> RouteResult<Json<Value>> {
    let queue = query.single("queue", put::queue_name)?;
    let queue = queue.unwrap_or_else(QueueName::dead_letter);
    json(&session.dead_letters().summary(queue).await?)
}

/// Moves dead letters back to their original queues and resets their attempt counts.
///
/// If a new version of a plugin for those queues is still loading, the request first waits until
/// that version is active or rejected. After 5 minutes, it fails with `plugin-loading`. Nothing is
/// moved after a timeout, or if the client disconnects during the wait.
#[utoipa::path(
    post, path = "/v1/queues/{queue}/redrive", tag = "messages",
    params(("queue" = String, Path, description = "A dead-letter or backout queue")),
    request_body(content = Option<FilterRequest>, description = "May be empty"),
    responses(
        (status = 200, description = "Done", body = Redriven),
        Common, Absent, Conflict, Unprocessable, WithBody
    )
)]
async fn redrive_messages(
    session: Session,
    client: Option<Extension<Client>>,
    QueuePath(queue): QueuePath,
    query: Query,
    fields: Fields,
) -> RouteResult<Json<Redriven>> {
    let filter = filter(&fields, query).await?;
    let client = client.map(|Extension(client)| client.0);
    let done = session
        .dead_letters()
        .redrive(&queue, &filter, client)
        .await?;
    let reasons = done.skips_by_reason().into_iter();
    let reasons = reasons.map(|(reason, count)| (reason.as_str().to_owned(), count));
    let redriven = Redriven {
        redriven: done.done,
        started: Some(done.started),
        stayed: done.stayed,
        stayed_reasons: reasons.collect(),
        held_back: Some(done.held_back).filter(|count| *count > 0),
        skipped_expired: Some(done.expired).filter(|count| *count > 0),
        skipped_resent: Some(done.resent).filter(|count| *count > 0),
        compiling: done.compiling,
        quarantined: done.quarantined,
    };
    Ok(Json(redriven))
}

/// Deletes dead letters permanently.
///
/// Messages without a dead-letter record are not affected.
#[utoipa::path(
    post, path = "/v1/queues/{queue}/discard", tag = "messages",
    params(("queue" = String, Path, description = "A dead-letter or backout queue")),
    request_body(content = Option<FilterRequest>,
        description = "An empty body selects all dead letters"),
    responses(
        (status = 200, description = "Done", body = Discarded),
        Common, Absent, Conflict, Unprocessable, WithBody
    )
)]
async fn discard_messages(
    session: Session,
    QueuePath(queue): QueuePath,
    query: Query,
    fields: Fields,
) -> RouteResult<Json<Discarded>> {
    let filter = filter(&fields, query).await?;
    let done = session.dead_letters().discard(&queue, &filter).await?;
    let discarded = Discarded {
        discarded: done.done,
        stayed: done.stayed,
    };
    Ok(Json(discarded))
}

/// The largest time in a filter, in milliseconds. JSON numbers above it lose precision.
const MAX_TIME: u64 = 1 << 53;

async fn filter(fields: &Fields, query: Query) -> RouteResult<DeadLetterFilter> {
    let read = fields.read(
        query,
        &[
            "ids",
            "from",
            "reason",
            "detail",
            "failed-before",
            "max",
            "include-expired",
            "include-resent",
            "include-unchecked",
        ],
        |filter: &mut DeadLetterFilter, name, value| {
            match name {
                "ids" => filter.ids = ids(value)?,
                "from" => filter.from = Some(put::queue_name(value)?),
                "reason" => filter.reason = Some(reason(value)?),
                "detail" => filter.detail = Some(detail(value)?),
                "failed-before" => {
                    filter.failed_before = Some(Timestamp(integer(value, 0, MAX_TIME)?));
                }
                "include-expired" => filter.include_expired = boolean(value)?,
                "include-resent" => filter.include_resent = boolean(value)?,
                "include-unchecked" => filter.include_unchecked = boolean(value)?,
                _ => filter.max = integer(value, 1, MAX_REDRIVE as u64)?,
            }
            Ok(())
        },
    );
    read.await
}

fn ids(raw: &Raw) -> Result<Vec<MessageId>, String> {
    let list = match raw {
        Raw::List(list) => list.as_slice(),
        one => std::slice::from_ref(one),
    };
    if list.is_empty() {
        return Err("is empty; list message ids, or omit it to select all".to_owned());
    }
    if list.len() > MAX_IDS {
        return Err(format!(
            "has {count} ids; send at most {MAX_IDS} per request",
            count = list.len()
        ));
    }
    let read = |raw: &Raw| {
        let id = text(raw)?.parse();
        id.map_err(|_error| format!("has {value}, which is not a message id", value = shown(raw)))
    };
    list.iter().map(read).collect()
}

fn detail(raw: &Raw) -> Result<String, String> {
    match text(raw)? {
        "" => Err(
            "is empty; give text to search for in the dead letters' failure details, or omit \
            this filter"
                .to_owned(),
        ),
        detail => Ok(detail.to_owned()),
    }
}

fn reason(raw: &Raw) -> Result<String, String> {
    let word = text(raw)?;
    if DeadLetterReason::every_word().any(|known| known == word) {
        return Ok(word.to_owned());
    }
    let hint = match nearest(word, DeadLetterReason::every_word()) {
        Some(meant) => format!("did you mean \"{meant}\"?"),
        None => {
            let known: Vec<_> = DeadLetterReason::every_word().collect();
            format!("use {}", known.join(", "))
        }
    };
    Err(format!("is {}; {hint}", shown(raw)))
}
