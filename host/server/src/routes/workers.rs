//! Workers as operators see them: the list, and taking a machine out.

use std::collections::BTreeMap;

use axum::Json;
use axum::extract::State;
use oncue_manager::contract::worker::WorkersView;
use serde::Serialize;
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::RouteResult;
use crate::app::App;
use crate::extract::{MachinePath, NoBody, Query};
use crate::openapi::{Absent, Common, WithBody};
use crate::wire::schema::ResourcesSchema;

pub(super) fn routes() -> OpenApiRouter<App> {
    OpenApiRouter::default()
        .routes(routes!(list_workers))
        .routes(routes!(drain_machine, undo_drain))
}

/// The machines that run tasks.
#[derive(ToSchema)]
#[serde(rename_all = "kebab-case")]
#[schema(as = Workers)]
#[expect(dead_code, reason = "only describes; the view is the manager's")]
struct WorkersSchema {
    /// The host itself, named `host`; then workers by name, with those that are drained or went
    /// within the hour.
    workers: Vec<WorkerSchema>,
    /// Hosts of a shared store that are drained.
    drained_hosts: Vec<String>,
}

/// A machine that runs tasks.
#[derive(ToSchema)]
#[serde(rename_all = "kebab-case")]
#[schema(as = Worker)]
#[expect(dead_code, reason = "only describes; the view is the manager's")]
struct WorkerSchema {
    /// Its name.
    name: String,
    /// `ready`, `draining`, `drained`, `left` or `lost`.
    state: String,
    /// Whether it is there now.
    connected: bool,
    /// Of its program.
    version: Option<String>,
    /// Whose token it uses.
    identity: Option<String>,
    /// Without the built-in ones.
    labels: Vec<String>,
    /// Tasks that it runs at the same time; more of them take turns.
    threads: u32,
    /// All that it has for tasks.
    capacity: ResourcesSchema,
    /// What its tasks hold.
    reserved: ResourcesSchema,
    /// Tasks in process.
    running: u64,
    /// The same by process.
    processes: BTreeMap<String, u64>,
    /// What it was told to load.
    components: Vec<ComponentSchema>,
    /// Why it was lost, what it could not load, and starts that fail; up to 20 sentences.
    troubles: Vec<String>,
    /// Its requests since it joined.
    exchanges: u64,
    /// Calls of handlers that it has reported since it joined.
    messages: u64,
    /// Milliseconds since it was heard.
    heard_age: Option<u64>,
}

/// A version of a plugin on a worker.
#[derive(ToSchema)]
#[schema(as = WorkerComponent)]
#[expect(dead_code, reason = "only describes; the view is the manager's")]
struct ComponentSchema {
    /// The plugin.
    plugin: String,
    /// SHA-256 of the component.
    digest: String,
    /// `loading`, `ready` or `refused`.
    state: String,
}

/// An operator's word on a machine, which is durable.
#[derive(Serialize, ToSchema)]
struct Drain {
    /// Its name.
    machine: String,
    /// Whether it is taken out.
    drain: bool,
}

/// The host and its workers: their room, their versions, and what they run.
#[utoipa::path(
    get, path = "/v1/workers", tag = "host",
    responses((status = 200, description = "The machines", body = WorkersSchema), Common)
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
