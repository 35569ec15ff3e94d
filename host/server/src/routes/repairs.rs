//! What an operator does after a failure: retry now, send an edited copy, import dead letters.

use axum::extract::State;
use axum::http::{HeaderMap, StatusCode};
use axum::{Extension, Json};
use oncue_access::identity::Right;
use oncue_access::quota::Holder;
pub(crate) use oncue_api_types::Resent;
use oncue_api_types::{Imported, Retried};
use oncue_core::code::Code;
use oncue_core::message::MessageId;
use oncue_core::names::QueueName;
use oncue_manager::api::{Edit, resend_target};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::RouteResult;
use crate::app::App;
use crate::asked::AuditDetail;
use crate::auth::Who;
use crate::content::off_the_loop;
use crate::error::Problem;
use crate::extract::{Fields, IdPath, NoBody, Query, QueuePath, refuse_headers};
use crate::openapi::{Absent, Common, Conflict, Full, WithBody};
use crate::wire::fields::boolean;
use crate::wire::import::{self, ImportSchema};
use crate::wire::put;
use crate::wire::resend::{self, EditSchema};

pub(super) fn routes() -> OpenApiRouter<App> {
    OpenApiRouter::default()
        .routes(routes!(retry_messages))
        .routes(routes!(resend_message))
        .routes(routes!(import_messages))
}

/// Ends the delay of every message that waits for a retry. Backout counts stay, and delayed,
/// deferred and parked messages are left alone.
#[utoipa::path(
    post, path = "/v1/queues/{queue}/retry", tag = "messages",
    params(("queue" = String, Path, description = "The queue")),
    responses((status = 200, description = "Done", body = Retried), Common, Absent, WithBody)
)]
async fn retry_messages(
    State(app): State<App>,
    QueuePath(queue): QueuePath,
    query: Query,
    _body: NoBody,
) -> RouteResult<(Extension<AuditDetail>, Json<Retried>)> {
    query.nothing()?;
    let retried = app.handle.retry_now(&queue).await?;
    Ok((
        Extension(AuditDetail::messages(retried)),
        Json(Retried { retried }),
    ))
}

/// Tells the audit log where the copy went.
pub(crate) fn audit_detail(copy: &Resent) -> AuditDetail {
    AuditDetail {
        copy: Some(format!("{}/{}", copy.queue, copy.id)),
        ..AuditDetail::default()
    }
}

/// Puts an edited copy of a message. The copy names the original in the property
/// `oncue-resent-from`. A dead letter stays and is marked as `resent`, so that a redrive skips it.
/// Also needs the right `put` on the copy's queue.
#[utoipa::path(
    post, path = "/v1/queues/{queue}/messages/{id}/resend", tag = "messages",
    params(
        ("queue" = String, Path, description = "The queue of the original"),
        ("id" = String, Path, description = "The original"),
        ("remove" = Option<bool>, Query,
            description = "Removes the original in the same commit; needs the right `operate`"),
        ("idempotency-key" = Option<String>, Header, description = "Makes a repeat harmless")
    ),
    request_body(content = Option<EditSchema>, description = "May be empty: an unchanged copy"),
    responses(
        (status = 201, description = "The copy is durable", body = Resent),
        (status = 200, description = "An earlier put with this key had made it", body = Resent),
        Common, Absent, Conflict, Full, WithBody
    )
)]
async fn resend_message(
    State(app): State<App>,
    QueuePath(queue): QueuePath,
    IdPath(id): IdPath,
    who: Who,
    query: Query,
    headers: HeaderMap,
    fields: Fields,
) -> RouteResult<(StatusCode, Extension<AuditDetail>, Json<Resent>)> {
    let mut remove = false;
    query.read(&["remove"], |_, value| {
        remove = boolean(value)?;
        Ok(())
    })?;
    refuse_headers(&headers, |_| true, "give it as a field of the JSON")?;
    let invalid = |faults| Problem::with_faults(Code::InvalidMessage, faults);
    let key = put::from_headers(&headers)
        .map_err(invalid)?
        .idempotency_key;
    let mut edit = fields
        .parse(move |raw| resend::read(&raw).map_err(invalid))
        .await?;
    edit.options.idempotency_key = edit.options.idempotency_key.or(key);
    edit.remove = remove;
    let resent = send_copy(&app, &who, &queue, id, edit).await?;
    let status = if resent.repeated {
        StatusCode::OK
    } else {
        StatusCode::CREATED
    };
    Ok((status, Extension(audit_detail(&resent)), Json(resent)))
}

/// Resends a message for somebody who may browse it. The console does it here too.
pub(crate) async fn send_copy(
    app: &App,
    who: &Who,
    queue: &QueueName,
    id: MessageId,
    edit: Edit,
) -> RouteResult<Resent> {
    let remove = edit.remove;
    if remove {
        who.must(Right::Operate, queue)?;
    }
    let (handle, name) = (app.handle.clone(), queue.clone());
    let original = off_the_loop(move || handle.message(&name, id))
        .await??
        .message;
    who.must(
        Right::Put,
        edit.to.as_ref().unwrap_or(resend_target(queue, &original)),
    )?;
    // A body that is read from the store takes memory as one that is sent does.
    let mut memory = app.bodies.share(Holder::of(&who.0));
    if edit.body.is_none() {
        let size = original.body.len().min(app.options.body_limit as u64) as usize;
        memory.grow(size, size, app.options.body_wait).await?;
    }
    let (handle, name, source) = (app.handle.clone(), queue.clone(), original.clone());
    let copy = off_the_loop(move || handle.copy_of(&name, &source, edit)).await??;
    let to = copy.queue.to_string();
    let answer = app
        .handle
        .resend(queue, &original, copy, remove, who.putter())
        .await?;
    Ok(Resent {
        id: answer.id.to_string(),
        queue: to,
        repeated: answer.repeated,
    })
}

/// Brings exported dead letters back, with their records, in one unit of work. A repeat doubles
/// none. Each gets a new id, and the old one as the property `oncue-imported-from`. Also needs the
/// right `put` on this queue and on those to which a redrive would move them.
#[utoipa::path(
    post, path = "/v1/queues/{queue}/import", tag = "messages",
    params(("queue" = String, Path, description = "A dead-letter or backout queue")),
    request_body = ImportSchema,
    responses(
        (status = 200, description = "They are durable", body = Imported),
        Common, Absent, Conflict, Full, WithBody
    )
)]
async fn import_messages(
    State(app): State<App>,
    QueuePath(queue): QueuePath,
    who: Who,
    query: Query,
    fields: Fields,
) -> RouteResult<(Extension<AuditDetail>, Json<Imported>)> {
    query.nothing()?;
    let read = fields.parse(|raw| {
        import::read(&raw).map_err(|faults| Problem::with_faults(Code::InvalidMessage, faults))
    });
    let (letters, label) = read.await?;
    who.must(Right::Put, &queue)?;
    for letter in &letters {
        who.must(Right::Put, &letter.record.queue)?;
    }
    let done = app
        .handle
        .import(&queue, letters, &label, who.putter(), &who.browsable())
        .await?;
    let answer = Imported {
        imported: done.imported,
        present: done.present,
        repeated: done.repeated,
        expired: done.expired,
    };
    Ok((
        Extension(AuditDetail::messages(done.imported)),
        Json(answer),
    ))
}
