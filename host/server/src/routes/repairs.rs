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

/// Retries a queue's failed messages immediately.
///
/// Backout counts are kept. Delayed, deferred and parked messages are not affected.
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
/// The copy names the original in the property `oncue-resent-from`. An original that is a dead
/// letter stays on its queue. If the caller has the right `operate`, the original is marked as
/// `resent` and a redrive skips it. Also needs the right `put` on the copy's queue.
#[utoipa::path(
    post, path = "/v1/queues/{queue}/messages/{id}/resend", tag = "messages",
    params(
        ("queue" = String, Path, description = "The queue of the original"),
        ("id" = String, Path, description = "The original"),
        ("remove" = Option<bool>, Query,
            description = "Removes the original in the same commit; requires the `operate` right"),
        ("idempotency-key" = Option<String>, Header,
            description = "A key that prevents a retry from creating a duplicate")
    ),
    request_body(content = Option<EditSchema>,
        description = "An empty body sends an unchanged copy"),
    responses(
        (status = 201, description = "The copy is durable", body = Resent),
        (status = 200,
            description = "The copy already exists, because an earlier request used the same \
                idempotency key", body = Resent),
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
        id: answer.id.to_string(),
        queue: to.to_string(),
        repeated: answer.repeated,
    };
    let status = if resent.repeated {
        StatusCode::OK
    } else {
        StatusCode::CREATED
    };
    Ok((status, Json(resent)))
}

/// Imports exported dead letters with their records, in one unit of work.
///
/// Messages that were already imported, or whose original is still on the host, are skipped. A
/// message that was handled since the export is imported again.
///
/// Each message gets a new id, and keeps the old one in
/// the property `oncue-imported-from`. Also needs the right `put` on this queue and on the queues
/// to which a redrive would move the messages, and `publish` on the exchanges that they name.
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
