//! The host's health in parts: each check answers for one thing that a person can act on.
//!
//! `/livez` and `/readyz` are for whoever starts and stops the process; these are for whoever
//! watches it. None of them writes.

use axum::Json;
use oncue_service::{Operation, Session};
use utoipa_axum::routes;

use super::host::Health;
use crate::extract::{CheckPath, NoQuery};
use crate::openapi::{Absent, Common};
use crate::reply::RouteResult;
use crate::routing::Routes;

pub(super) fn routes() -> Routes {
    Routes::default()
        .api(Operation::Startupz, routes!(startupz))
        .api(Operation::HealthCheck, routes!(health_check))
}

const OK: Health = Health {
    status: "ok",
    checks: None,
};

/// Whether the host has started: it listens only once everything is recovered.
#[utoipa::path(
    get, path = "/startupz", tag = "host",
    responses((status = 200, description = "Started", body = Health), Common)
)]
async fn startupz() -> Json<Health> {
    Json(OK)
}

/// One check of the host's health: `disk`, `store`, `listeners`, `triggers`, `dlq`. What is wrong
/// is a problem with the code `unhealthy`.
#[utoipa::path(
    get, path = "/v1/health/checks/{check}", tag = "host",
    params(("check" = String, Path, description = "disk, store, listeners, triggers or dlq")),
    responses((status = 200, description = "Nothing is wrong", body = Health), Common, Absent)
)]
async fn health_check(
    session: Session,
    CheckPath(check): CheckPath,
    _: NoQuery,
) -> RouteResult<Json<Health>> {
    session.health().check(check).await?;
    Ok(Json(OK))
}
