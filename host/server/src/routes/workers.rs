//! Workers as operators see them: the list, and taking a machine out.

use axum::Json;
use axum::extract::State;
use oncue_api_types::Drain;
use oncue_manager::contract::worker::WorkersView;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::RouteResult;
use crate::app::App;
use crate::extract::{MachinePath, NoBody, Query};
use crate::openapi::{Absent, Common, WithBody};

pub(super) fn routes() -> OpenApiRouter<App> {
    OpenApiRouter::default()
        .routes(routes!(list_workers))
        .routes(routes!(drain_machine, undo_drain))
}

/// The host and its workers: their room, their versions, and what they run.
#[utoipa::path(
    get, path = "/v1/workers", tag = "host",
    responses((status = 200, description = "The machines", body = WorkersView), Common)
)]
async fn list_workers(State(app): State<App>, query: Query) -> RouteResult<Json<WorkersView>> {
    query.nothing()?;
    Ok(Json(app.handle.workers().await?))
}

/// Takes a machine out, also over restarts. Its tasks end at their next boundary; the owner of a
/// shared store hands over. Does not wait for that: `/v1/workers` and `/v1/hosts` show it.
#[utoipa::path(
    post, path = "/v1/machines/{machine}/drain", tag = "host",
    params(("machine" = String, Path,
        description = "A worker, a host of a shared store, or `host` for the host's own tasks")),
    responses((status = 200, description = "It has begun", body = Drain), Common, Absent, WithBody)
)]
async fn drain_machine(
    State(app): State<App>,
    MachinePath(machine): MachinePath,
    query: Query,
    _: NoBody,
) -> RouteResult<Json<Drain>> {
    query.nothing()?;
    set_drain(&app, machine, true).await
}

/// Takes a machine back in.
#[utoipa::path(
    delete, path = "/v1/machines/{machine}/drain", tag = "host",
    params(("machine" = String, Path, description = "The machine")),
    responses((status = 200, description = "It is not drained", body = Drain), Common, Absent)
)]
async fn undo_drain(
    State(app): State<App>,
    MachinePath(machine): MachinePath,
    query: Query,
) -> RouteResult<Json<Drain>> {
    query.nothing()?;
    set_drain(&app, machine, false).await
}

async fn set_drain(app: &App, machine: String, drain: bool) -> RouteResult<Json<Drain>> {
    app.handle.drain_machine(machine.clone(), drain).await?;
    Ok(Json(Drain { machine, drain }))
}
