//! What workers call: the exchange, and the components of their tasks.

use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::{Request, State};
use axum::http::header;
use axum::response::IntoResponse;
use axum::{Extension, Json};
use oncue_access::WaitingCaller;
use oncue_access::identity::{Identity, Right};
use oncue_access::quota::Holder;
use oncue_core::code::Code;
use oncue_manager::contract::link::MEDIA_TYPE;
use oncue_manager::contract::task::ComponentVersion;
use oncue_manager::contract::worker::WorkerRights;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::RouteResult;
use crate::app::App;
use crate::auth::Who;
use crate::content::off_the_loop;
use crate::error::Problem;
use crate::extract::{DigestPath, Query};
use crate::openapi::{Absent, Common, Conflict, WithBody};
use crate::security::Peer;
use crate::wire::fields::integer;
use crate::workers::{AuditedEntrance, PIECE_BYTES, Supplies};

pub(super) fn routes() -> OpenApiRouter<App> {
    OpenApiRouter::default()
        .routes(routes!(exchange))
        .routes(routes!(read_component))
        .routes(routes!(read_signatures))
}

fn rights(identity: &Identity) -> WorkerRights {
    WorkerRights {
        identity: identity.name.clone(),
        queues: identity.queues(Right::Work),
        secrets: identity.grants.secrets.clone(),
    }
}

/// Takes a worker's results and gives it work; waits a moment if there is none. Both bodies are
/// `application/vnd.oncue.link`, which only `oncue worker` speaks.
#[utoipa::path(
    post, path = "/v1/workers/exchange", tag = "host",
    responses(
        (status = 200, description = "Work", content((Vec<u8> = "application/vnd.oncue.link"))),
        Common, Absent, Conflict, WithBody
    )
)]
async fn exchange(
    State(app): State<App>,
    Who(mut who): Who,
    mut caller: WaitingCaller,
    peer: Option<Extension<Peer>>,
    query: Query,
    request: Request,
) -> RouteResult<impl IntoResponse> {
    query.nothing()?;
    let (parts, body) = request.into_parts();
    let mut body = body.into_data_stream();
    let body = app
        .workers
        .bodies
        .read(Holder::of(&who), &parts, &mut body)
        .await?;
    app.workers.serving.call_once(|| {
        let handle = app.handle.clone();
        tokio::spawn(async move { handle.serve_workers().await });
    });
    let address = peer.map(|Extension(peer)| peer.0.ip());
    let answer = loop {
        let entrance = Arc::new(AuditedEntrance::new(&app, Arc::clone(&who), address));
        let exchange = app
            .handle
            .exchange_by(Some(entrance), rights(&who), body.bytes.clone());
        tokio::select! {
            biased;
            () = caller.lost() => {}
            answer = exchange => break answer?,
            () = app.stopped() => return Err(Problem::new(Code::Draining, "this host is stopping")),
        }
        // An exchange may be repeated, so a token that was only altered costs no task.
        who = caller.renew().ok_or_else(WaitingCaller::error)?;
    };
    Ok(([(header::CONTENT_TYPE, MEDIA_TYPE)], answer))
}

fn supplies(app: &App) -> RouteResult<Supplies> {
    let none = || Problem::new(Code::UnknownPlugin, "there is no plugins directory");
    app.options.supplies.clone().ok_or_else(none)
}

/// Does not tell a version that is not there from one that is another's.
async fn version(app: &App, who: &Identity, digest: String) -> RouteResult<ComponentVersion> {
    let found = app.handle.worker_component(rights(who), digest).await?;
    let detail = "no task that this token may run has a component of that digest";
    found.ok_or_else(|| Problem::new(Code::UnknownPlugin, detail))
}

/// A piece of a plugin's file, as it was dropped. Append pieces until one is empty.
#[utoipa::path(
    get, path = "/v1/components/{digest}", tag = "host",
    params(
        ("digest" = String, Path, description = "The whole SHA-256 of the file"),
        ("offset" = Option<u64>, Query, description = "Bytes received so far; 0 if left out")
    ),
    responses(
        (status = 200, description = "A piece", content((Vec<u8> = "application/octet-stream"))),
        Common, Absent
    )
)]
async fn read_component(
    State(app): State<App>,
    Who(who): Who,
    DigestPath(digest): DigestPath,
    query: Query,
) -> RouteResult<Bytes> {
    let mut offset = 0;
    query.read(&["offset"], |_, value| {
        offset = integer(value, 0, u64::MAX)?;
        Ok(())
    })?;
    let (version, read) = (version(&app, &who, digest).await?, supplies(&app)?.piece);
    let piece = off_the_loop(move || read(&version, offset, PIECE_BYTES as u64)).await?;
    piece.map(Bytes::from).map_err(|error| {
        let detail = format!("the host cannot read its copy ({error}); drop the plugin again");
        Problem::new(Code::UnknownPlugin, detail)
    })
}

/// The minisign signatures that the host has for a plugin's file.
#[utoipa::path(
    get, path = "/v1/components/{digest}/signatures", tag = "host",
    params(("digest" = String, Path, description = "The whole SHA-256 of the file")),
    responses((status = 200, description = "Their texts", body = Vec<String>), Common, Absent)
)]
async fn read_signatures(
    State(app): State<App>,
    Who(who): Who,
    DigestPath(digest): DigestPath,
    query: Query,
) -> RouteResult<Json<Vec<String>>> {
    query.nothing()?;
    let (version, read) = (
        version(&app, &who, digest).await?,
        supplies(&app)?.signatures,
    );
    off_the_loop(move || Json(read(&version))).await
}
