//! Routes for recovering from failures: retry immediately, resend an edited copy, and import dead
//! letters.

use axum::Json;
use axum::http::{HeaderMap, StatusCode};
use oncue_api_types::{Imported, Resent, Retried};
use oncue_core::code::Code;
use oncue_service::{Operation, Session};
use utoipa_axum::routes;

use crate::error::Problem;
use crate::extract::{Fields, IdPath, Query, QueuePath};
use crate::openapi::{Absent, Common, Conflict, Full, WithBody};
use crate::reply::RouteResult;
use crate::routing::Routes;
use crate::wire::fields::boolean;
use crate::wire::import::{self, ImportSchema};
use crate::wire::put;
use crate::wire::resend::{self, EditSchema};

pub(super) fn routes() -> Routes {
    Routes::default()
        .api(Operation::RetryMessages, routes!(retry_messages))
        .api(Operation::ResendMessage, routes!(resend_message))
        .api(Operation::ImportMessages, routes!(import_messages))
}

/// Retries a queue's failed messages now, without waiting for their retry delays.
///
/// Their backout counts (the numbers of failed attempts) are kept. Messages that wait for other
/// reasons, because they are delayed, deferred or parked, are not affected.
#[utoipa::path(
    post, path = "/v1/queues/{queue}/retry", tag = "messages",
    params(("queue" = String, Path, description = "The queue")),
    responses((status = 200, description = "Done", body = Retried), Common, Absent, WithBody)
)]
async fn retry_messages(
    session: Session,
    QueuePath(queue): QueuePath,
    query: Query,
) -> RouteResult<Json<Retried>> {
    query.nothing()?;
    let retried = session.messages().retry(&queue).await?;
    Ok(Json(Retried { retried }))
}

/// Puts an edited copy of a message.
///
/// The copy's property `oncue-resent-from` identifies the original. The caller also needs the right
/// `put` on the copy's queue.
///
/// If the original is a dead letter, it stays on its queue by default. If the caller has the right
/// `operate`, the dead letter is marked as `resent`, so that a later redrive does not send it
/// again.
#[utoipa::path(
    post, path = "/v1/queues/{queue}/messages/{id}/resend", tag = "messages",
    params(
        ("queue" = String, Path, description = "The queue of the original"),
        ("id" = String, Path, description = "The original"),
        ("remove" = Option<bool>, Query,
            description = "Removes the original message in the same commit that puts the copy; \
                requires the `operate` right"),
        ("idempotency-key" = Option<String>, Header,
            description = "A key that prevents a retry from creating a duplicate")
    ),
    request_body(content = Option<EditSchema>,
        description = "If the request body is empty, an unchanged copy of the message is sent"),
    responses(
        (status = 201, description = "The copy is durable", body = Resent),
        (status = 200,
            description = "Nothing new was stored, because an earlier request with the same \
                idempotency key already resent the message", body = Resent),
        Common, Absent, Conflict, Full, WithBody
    )
)]
async fn resend_message(
    session: Session,
    QueuePath(queue): QueuePath,
    IdPath(id): IdPath,
    query: Query,
    headers: HeaderMap,
    fields: Fields,
) -> RouteResult<(StatusCode, Json<Resent>)> {
    let remove = query.single("remove", boolean)?.unwrap_or(false);
    let invalid = |faults| Problem::with_faults(Code::InvalidMessage, faults);
    let key = put::from_headers(&headers)
        .map_err(invalid)?
        .idempotency_key;
    let mut edit = fields
        .parse(move |raw| resend::read(&raw).map_err(invalid))
        .await?;
    edit.options.idempotency_key = edit.options.idempotency_key.or(key);
    edit.remove = remove;
    let (to, answer) = session.messages().resend(&queue, id, edit).await?;
    let resent = Resent {
        id: answer.put.id.to_string(),
        queue: to.to_string(),
        repeated: answer.put.repeated,
        already_resent: answer.is_additional.then_some(true),
    };
    let status = if resent.repeated {
        StatusCode::OK
    } else {
        StatusCode::CREATED
    };
    Ok((status, Json(resent)))
}

/// Imports previously exported dead letters, with their failure records, atomically.
///
/// A message is skipped if it was already imported, or if its original is still on the host. A
/// message whose original was handled after the export is not skipped. Each imported message gets a
/// new id, and keeps the old one in the property `oncue-imported-from`.
///
/// The caller also needs the right `put` on this queue and on the messages' original queues, to
/// which a redrive would return them. If the messages name exchanges, it needs `publish` on those
/// too.
#[utoipa::path(
    post, path = "/v1/queues/{queue}/import", tag = "messages",
    params(("queue" = String, Path, description = "A dead-letter or backout queue")),
    request_body = ImportSchema,
    responses(
        (status = 200, description = "The imported messages are durable", body = Imported),
        Common, Absent, Conflict, Full, WithBody
    )
)]
async fn import_messages(
    session: Session,
    QueuePath(queue): QueuePath,
    query: Query,
    fields: Fields,
) -> RouteResult<Json<Imported>> {
    query.nothing()?;
    let read = fields.parse(|raw| {
        import::read(&raw).map_err(|faults| Problem::with_faults(Code::InvalidMessage, faults))
    });
    let (letters, label) = read.await?;
    let done = session
        .dead_letters()
        .import(&queue, letters, &label)
        .await?;
    let answer = Imported {
        imported: done.imported,
        present: done.present,
        repeated: done.repeated,
        expired: done.expired,
        unchecked: (done.unchecked > 0).then_some(done.unchecked),
    };
    Ok(Json(answer))
}
