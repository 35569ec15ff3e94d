//! Routes that workers call to exchange results for work and to download components.

use axum::Json;
use axum::body::Bytes;
use axum::extract::{Request, State};
use axum::http::header;
use axum::response::IntoResponse;
use oncue_manager::contract::link::MEDIA_TYPE;
use oncue_service::{Operation, Session};
use utoipa_axum::routes;

use crate::app::App;
use crate::extract::{DigestPath, NoQuery, Query};
use crate::openapi::{Absent, Common, Conflict, WithBody};
use crate::reply::RouteResult;
use crate::routing::Routes;
use crate::wire::fields::integer;
use crate::workers::PIECE_BYTES;

pub(super) fn routes() -> Routes {
    Routes::default()
        .api(Operation::Exchange, routes!(exchange))
        .api(Operation::ReadComponent, routes!(read_component))
        .api(Operation::ReadSignatures, routes!(read_signatures))
}

/// Accepts a worker's results and returns new work, waiting briefly if there is none.
///
/// Both bodies are `application/vnd.oncue.link`, which only `oncue worker` uses.
#[utoipa::path(
    post, path = "/v1/workers/exchange", tag = "host",
    responses(
        (status = 200, description = "Work", content((Vec<u8> = "application/vnd.oncue.link"))),
        Common, Absent, Conflict, WithBody
    )
)]
async fn exchange(
    State(app): State<App>,
    session: Session,
    query: Query,
    request: Request,
) -> RouteResult<impl IntoResponse> {
    query.nothing()?;
    let (parts, body) = request.into_parts();
    let mut body = body.into_data_stream();
    let body = app
        .exchanges
        .read(session.holder(), &parts, &mut body)
        .await?;
    let answer = session.workers().exchange(&body.bytes).await?;
    Ok(([(header::CONTENT_TYPE, MEDIA_TYPE)], answer))
}

/// Reads a chunk of a plugin's original file.
///
/// Append chunks until one is empty.
#[utoipa::path(
    get, path = "/v1/components/{digest}", tag = "host",
    params(
        ("digest" = String, Path, description = "The file's full SHA-256 digest"),
        ("offset" = Option<u64>, Query, description = "Bytes received so far; default 0")
    ),
    responses(
        (status = 200, description = "A chunk", content((Vec<u8> = "application/octet-stream"))),
        Common, Absent
    )
)]
async fn read_component(
    session: Session,
    DigestPath(digest): DigestPath,
    query: Query,
) -> RouteResult<Bytes> {
    let offset = query.single("offset", |value| integer(value, 0, u64::MAX))?;
    let offset = offset.unwrap_or(0);
    let piece = session
        .workers()
        .component(digest, offset, PIECE_BYTES as u64);
    Ok(piece.await?.into())
}

/// Returns the minisign signatures that the host has for a plugin's file.
#[utoipa::path(
    get, path = "/v1/components/{digest}/signatures", tag = "host",
    params(("digest" = String, Path, description = "The file's full SHA-256 digest")),
    responses((status = 200, description = "The signatures", body = Vec<String>), Common, Absent)
)]
async fn read_signatures(
    session: Session,
    DigestPath(digest): DigestPath,
    _: NoQuery,
) -> RouteResult<Json<Vec<String>>> {
    Ok(Json(session.workers().signatures(digest).await?))
}
