//! Targets: list them, probe or close a circuit.

use axum::Json;
use axum::extract::State;
use oncue_manager::contract::target::CircuitAction;
use serde_json::Value;
use utoipa::ToSchema;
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

/// All targets.
#[derive(ToSchema)]
#[schema(as = Targets)]
#[expect(dead_code, reason = "only describes; the view is the manager's")]
pub(super) struct TargetsSchema {
    /// How many there are, those included that are not listed.
    defined: u64,
    /// Open circuits first, then by name; up to 1 000.
    targets: Vec<TargetSchema>,
}

/// What the handlers of some queues call, with the strictest of their limits.
#[derive(ToSchema)]
#[serde(rename_all = "kebab-case")]
#[schema(as = Target)]
#[expect(dead_code, reason = "only describes; the view is the manager's")]
pub(super) struct TargetSchema {
    /// Its name.
    name: String,
    /// Its queues, up to 100.
    queues: Vec<String>,
    /// Tasks in process.
    running: u64,
    /// The limit on them, if there is one.
    max_tasks: Option<u32>,
    /// The limit on messages, such as `100/s`, if there is one.
    rate: Option<String>,
    /// Queues that wait to start a task.
    waiting: u64,
    /// `off`, `closed`, `open` or `probing`.
    circuit: String,
    /// The circuit in words, unless it is off.
    detail: Option<String>,
    /// How often it has opened since the host started.
    opened: u64,
    /// From when on the next probe may start, while it is open.
    next_probe: Option<u64>,
}

/// The targets that queues name, with their limits and circuits.
#[utoipa::path(
    get, path = "/v1/targets", tag = "triggering",
    responses((status = 200, description = "The targets", body = TargetsSchema), Common)
)]
async fn list_targets(State(app): State<App>, query: Query) -> RouteResult<Json<Value>> {
    query.nothing()?;
    json(&app.handle.targets().await?)
}

/// Ends the pause of an open circuit: the next message that is due probes the target.
#[utoipa::path(
    post, path = "/v1/targets/{target}/probe", tag = "triggering",
    params(("target" = String, Path, description = "The target")),
    responses((status = 200, description = "The target now", body = TargetSchema), Common, Absent)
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
    responses((status = 200, description = "The target now", body = TargetSchema), Common, Absent)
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
