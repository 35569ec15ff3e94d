//! Routes that list, define, show, alter, delete, pause and resume process definitions.

use axum::Json;
use axum::http::StatusCode;
use axum::response::Response;
use oncue_api_types::{ProcessAttributesJson, ProcessView, ProcessesPage};
use oncue_core::definition::ProcessPatch;
use oncue_core::names::ProcessName;
use oncue_service::{Operation, Session};
use serde_json::Value;
use utoipa_axum::routes;

use crate::extract::{Fields, IfUnchanged, NoQuery, ProcessPath, Query};
use crate::openapi::{Absent, Common, Conflict, Unprocessable, WithBody};
use crate::reply::{RouteResult, defined, json};
use crate::routing::Routes;
use crate::wire::page::{Paging, cut};

pub(super) fn routes() -> Routes {
    Routes::default()
        .api(Operation::ListProcesses, routes!(list_processes))
        .api(Operation::DefineProcess, routes!(define_process))
        .api(Operation::ShowProcess, routes!(show_process))
        .api(Operation::AlterProcess, routes!(alter_process))
        .api(Operation::DeleteProcess, routes!(delete_process))
        .api(Operation::PauseProcess, routes!(pause_process))
        .api(Operation::ResumeProcess, routes!(resume_process))
}

/// The name of this list, embedded in its pagination cursors so that cursors of other lists are
/// rejected.
const LIST: [&str; 1] = ["processes"];

/// Lists process definitions, sorted by name.
#[utoipa::path(
    get, path = "/v1/processes", tag = "processes",
    params(
        ("cursor" = Option<String>, Query, description = "The previous page's `next` cursor"),
        ("max" = Option<u32>, Query, description = "Page size, 1 to 1000; default 100")
    ),
    responses((status = 200, description = "A page", body = ProcessesPage), Common)
)]
async fn list_processes(session: Session, query: Query) -> RouteResult<Json<Value>> {
    let mut page = Paging::default();
    query.read(&["cursor", "max"], |name, value| page.read(name, value))?;
    let after = page.after(&LIST, |name| ProcessName::new(name).ok())?;
    let mut processes = session.processes().list(after, page.max + 1).await?;
    let next = cut(&mut processes, page.max, &LIST, |last| {
        last.name.to_string()
    });
    json(&ProcessesPage { processes, next })
}

/// Creates a process definition, or updates the given attributes of an existing one.
///
/// The request is idempotent.
#[utoipa::path(
    put, path = "/v1/processes/{process}", tag = "processes",
    params(("process" = String, Path, description = "The process definition")),
    request_body(content = Option<ProcessAttributesJson>, description = "May be empty"),
    responses(
        (status = 200, description = "The definition already existed", body = ProcessView),
        (status = 201, description = "The definition was created", body = ProcessView,
            headers(("location" = String, description = "The definition's path"))),
        Common, WithBody, Conflict, Unprocessable
    )
)]
async fn define_process(
    session: Session,
    ProcessPath(process): ProcessPath,
    query: Query,
    precondition: IfUnchanged,
    fields: Fields,
) -> RouteResult<Response> {
    query.nothing()?;
    let location = format!("/v1/processes/{process}");
    let patch = precondition.guard(fields.definition(ProcessPatch::parse).await?);
    let (view, made) = session.processes().define(&process, patch).await?;
    defined(json(&view)?, made, &location)
}

/// Returns one process definition.
#[utoipa::path(
    get, path = "/v1/processes/{process}", tag = "processes",
    params(("process" = String, Path, description = "The process definition")),
    responses((status = 200, description = "The definition", body = ProcessView), Common, Absent)
)]
async fn show_process(
    session: Session,
    ProcessPath(process): ProcessPath,
    _: NoQuery,
) -> RouteResult<Json<Value>> {
    json(&session.processes().show(process).await?)
}

/// Alters a process definition.
///
/// The given attributes replace the values that an operator had set. Null reverts an attribute to
/// the manifest's value or the default.
#[utoipa::path(
    patch, path = "/v1/processes/{process}", tag = "processes",
    params(("process" = String, Path, description = "The process definition")),
    request_body(
        content = Option<ProcessAttributesJson>, description = "An empty body changes nothing"
    ),
    responses(
        (status = 200, description = "The updated definition", body = ProcessView),
        Common, Absent, WithBody, Conflict, Unprocessable
    )
)]
async fn alter_process(
    session: Session,
    ProcessPath(process): ProcessPath,
    query: Query,
    precondition: IfUnchanged,
    fields: Fields,
) -> RouteResult<Json<Value>> {
    query.nothing()?;
    let patch = precondition.guard(fields.definition(ProcessPatch::parse).await?);
    json(&session.processes().alter(&process, patch).await?)
}

/// Deletes a process definition.
#[utoipa::path(
    delete, path = "/v1/processes/{process}", tag = "processes",
    params(("process" = String, Path, description = "The process definition")),
    responses((status = 204, description = "Deleted"), Common, Absent, Conflict)
)]
async fn delete_process(
    session: Session,
    ProcessPath(process): ProcessPath,
    _: NoQuery,
) -> RouteResult<StatusCode> {
    session.processes().delete(&process).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Pauses a process, so that no task starts for the queues bound to it.
///
/// Running tasks end after their current unit of work.
#[utoipa::path(
    post, path = "/v1/processes/{process}/pause", tag = "processes",
    params(("process" = String, Path, description = "The process definition")),
    responses((status = 200, description = "Paused", body = ProcessView), Common, Absent)
)]
async fn pause_process(
    session: Session,
    ProcessPath(process): ProcessPath,
    _: NoQuery,
) -> RouteResult<Json<Value>> {
    json(&session.processes().pause(&process, true).await?)
}

/// Lets a paused process start tasks again.
#[utoipa::path(
    post, path = "/v1/processes/{process}/resume", tag = "processes",
    params(("process" = String, Path, description = "The process definition")),
    responses((status = 200, description = "Resumed", body = ProcessView), Common, Absent)
)]
async fn resume_process(
    session: Session,
    ProcessPath(process): ProcessPath,
    _: NoQuery,
) -> RouteResult<Json<Value>> {
    json(&session.processes().pause(&process, false).await?)
}
