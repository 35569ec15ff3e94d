//! Routes that begin a backup, read it in chunks and end it.

use axum::Json;
use axum::body::Bytes;
use axum::http::StatusCode;
use oncue_api_types::{Backup, Backups};
use oncue_service::{Operation, Session};
use oncue_store::backup::Summary;
use utoipa_axum::routes;

use crate::extract::{BackupPath, NoQuery, Query};
use crate::openapi::{Absent, Common, Conflict, Unprocessable};
use crate::reply::RouteResult;
use crate::routing::Routes;
use crate::wire::fields::integer;

pub(super) fn routes() -> Routes {
    Routes::default()
        .api(Operation::ListBackups, routes!(list_backups))
        .api(Operation::BeginBackup, routes!(begin_backup))
        .api(Operation::ReadBackup, routes!(read_backup))
        .api(Operation::EndBackup, routes!(end_backup))
}

fn describe(summary: Summary, idle: u64) -> Backup {
    Backup {
        id: summary.id,
        time: summary.time.0,
        queues: summary.contents.queues,
        messages: summary.contents.messages,
        body_bytes: summary.contents.body_bytes,
        idle,
    }
}

/// Lists the backups in progress.
#[utoipa::path(
    get, path = "/v1/backups", tag = "host",
    responses((status = 200, description = "The backups", body = Backups), Common)
)]
async fn list_backups(session: Session, _: NoQuery) -> RouteResult<Json<Backups>> {
    let held = session.backups().list().await?.into_iter();
    let backups = held
        .map(|(summary, idle)| describe(summary, idle))
        .collect();
    Ok(Json(Backups { backups }))
}

/// Begins a backup of all data that is durable now.
///
/// The host keeps working. At most two backups can be open at a time. A backup stays open until it
/// is ended, or until it has not been read for ten minutes.
#[utoipa::path(
    post, path = "/v1/backups", tag = "host",
    responses(
        (status = 201, description = "The backup", body = Backup), Common, Conflict, Unprocessable
    )
)]
async fn begin_backup(session: Session, _: NoQuery) -> RouteResult<(StatusCode, Json<Backup>)> {
    let summary = session.backups().begin().await?;
    Ok((StatusCode::CREATED, Json(describe(summary, 0))))
}

/// Reads the next chunk of a backup file.
///
/// A chunk is about 2 MiB. Append chunks until one is empty. The same offset always returns the
/// same bytes.
#[utoipa::path(
    get, path = "/v1/backups/{backup}", tag = "host",
    params(
        ("backup" = String, Path, description = "The backup's id"),
        ("offset" = Option<u64>, Query, description = "Bytes received so far; default 0")
    ),
    responses(
        (status = 200, description = "A chunk", content((Vec<u8> = "application/octet-stream"))),
        Common, Absent
    )
)]
async fn read_backup(
    session: Session,
    BackupPath(id): BackupPath,
    query: Query,
) -> RouteResult<Bytes> {
    let offset = query.single("offset", |value| integer(value, 0, u64::MAX))?;
    let offset = offset.unwrap_or(0);
    Ok(session.backups().read(id, offset).await?)
}

/// Ends a backup.
///
/// This frees the disk space of messages that were removed since the backup began.
#[utoipa::path(
    delete, path = "/v1/backups/{backup}", tag = "host",
    params(("backup" = String, Path, description = "The backup's id")),
    responses((status = 204, description = "The backup has ended"), Common, Absent)
)]
async fn end_backup(
    session: Session,
    BackupPath(id): BackupPath,
    _: NoQuery,
) -> RouteResult<StatusCode> {
    session.backups().end(&id).await?;
    Ok(StatusCode::NO_CONTENT)
}
