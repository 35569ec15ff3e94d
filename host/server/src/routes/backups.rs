//! Backups: hold a moment, read its file piece by piece, let it go.

use axum::Json;
use axum::body::Bytes;
use axum::extract::State;
use axum::http::StatusCode;
use oncue_api_types::{Backup, Backups};
use oncue_store::backup::Summary;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::RouteResult;
use crate::app::App;
use crate::content::off_the_loop;
use crate::extract::{BackupPath, Query};
use crate::openapi::{Absent, Common, Conflict, Unprocessable};
use crate::wire::fields::integer;

pub(super) fn routes() -> OpenApiRouter<App> {
    OpenApiRouter::default()
        .routes(routes!(list_backups, begin_backup))
        .routes(routes!(read_backup, end_backup))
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

/// Lists the backups that were begun and have not ended.
#[utoipa::path(
    get, path = "/v1/backups", tag = "host",
    responses((status = 200, description = "The backups", body = Backups), Common)
)]
async fn list_backups(State(app): State<App>, query: Query) -> RouteResult<Json<Backups>> {
    query.nothing()?;
    let held = app.handle.backups().into_iter();
    let backups = held
        .map(|(summary, idle)| describe(summary, idle))
        .collect();
    Ok(Json(Backups { backups }))
}

/// Begins a backup of everything that is durable now. The host goes on working. It holds two
/// backups at most, each until it is ended or was not read for ten minutes.
#[utoipa::path(
    post, path = "/v1/backups", tag = "host",
    responses(
        (status = 201, description = "The backup", body = Backup), Common, Conflict, Unprocessable
    )
)]
async fn begin_backup(
    State(app): State<App>,
    query: Query,
) -> RouteResult<(StatusCode, Json<Backup>)> {
    query.nothing()?;
    let summary = off_the_loop(move || app.handle.begin_backup()).await??;
    Ok((StatusCode::CREATED, Json(describe(summary, 0))))
}

/// The next piece of a backup's file, about 2 MiB. Append pieces until one is empty. The same
/// offset gives the same bytes again.
#[utoipa::path(
    get, path = "/v1/backups/{backup}", tag = "host",
    params(
        ("backup" = String, Path, description = "The backup's id"),
        ("offset" = Option<u64>, Query, description = "Bytes received so far; 0 if left out")
    ),
    responses(
        (status = 200, description = "A piece", content((Vec<u8> = "application/octet-stream"))),
        Common, Absent
    )
)]
async fn read_backup(
    State(app): State<App>,
    BackupPath(id): BackupPath,
    query: Query,
) -> RouteResult<Bytes> {
    let mut offset = 0;
    query.read(&["offset"], |_, value| {
        offset = integer(value, 0, u64::MAX)?;
        Ok(())
    })?;
    Ok(off_the_loop(move || app.handle.read_backup(&id, offset)).await??)
}

/// Ends a backup, so that the space of what was removed since it began can be used again.
#[utoipa::path(
    delete, path = "/v1/backups/{backup}", tag = "host",
    params(("backup" = String, Path, description = "The backup's id")),
    responses((status = 204, description = "It has ended"), Common, Absent)
)]
async fn end_backup(
    State(app): State<App>,
    BackupPath(id): BackupPath,
    query: Query,
) -> RouteResult<StatusCode> {
    query.nothing()?;
    off_the_loop(move || app.handle.end_backup(&id)).await??;
    Ok(StatusCode::NO_CONTENT)
}
