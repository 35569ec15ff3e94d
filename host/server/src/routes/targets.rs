//! Targets: list them, probe or close a circuit.

use axum::Json;
use axum::extract::State;
use oncue_api_types::{TargetView, TargetsView};
use oncue_manager::contract::target::CircuitAction;
use serde_json::Value;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::{RouteResult, json};
use crate::app::App;
use crate::auth::Who;
use crate::extract::{Query, TargetPath};
use crate::openapi::{Absent, Common};

pub(super) fn routes() -> OpenApiRouter<App> {
    OpenApiRouter::default()
        .routes(routes!(list_targets))
        .routes(routes!(probe_target))
        .routes(routes!(close_target))
}

/// The targets that queues name, with their limits and circuits.
#[utoipa::path(
    get, path = "/v1/targets", tag = "triggering",
    responses((status = 200, description = "The targets", body = TargetsView), Common)
)]
async fn list_targets(State(app): State<App>, query: Query) -> RouteResult<Json<Value>> {
    query.nothing()?;
    json(&app.handle.targets().await?)
}

/// Ends the pause of an open circuit: the next message that is due probes the target.
#[utoipa::path(
    post, path = "/v1/targets/{target}/probe", tag = "triggering",
    params(("target" = String, Path, description = "The target")),
    responses((status = 200, description = "The target now", body = TargetView), Common, Absent)
)]
async fn probe_target(
    State(app): State<App>,
    who: Who,
    target: TargetPath,
    query: Query,
) -> RouteResult<Json<Value>> {
    act(CircuitAction::Probe, app, who, target, query).await
}

/// Closes a circuit without a probe. It opens again if messages go on failing.
#[utoipa::path(
    post, path = "/v1/targets/{target}/close", tag = "triggering",
    params(("target" = String, Path, description = "The target")),
    responses((status = 200, description = "The target now", body = TargetView), Common, Absent)
)]
async fn close_target(
    State(app): State<App>,
    who: Who,
    target: TargetPath,
    query: Query,
) -> RouteResult<Json<Value>> {
    act(CircuitAction::Close, app, who, target, query).await
}

/// Acts on a circuit, and answers its target with the queues that the caller may see.
async fn act(
    action: CircuitAction,
    app: App,
    Who(identity): Who,
    TargetPath(target): TargetPath,
    query: Query,
) -> RouteResult<Json<Value>> {
    query.nothing()?;
    let mut view = app.handle.circuit(target, action).await?;
    view.queues.retain(|queue| identity.sees(queue));
    json(&view)
}
