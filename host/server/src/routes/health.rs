//! Individual health checks, each for one problem that an operator can act on.
//!
//! `/livez` and `/readyz` are for the process supervisor, while these checks are for monitoring.
//! None of them writes to the store.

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

/// Reports that the host has started.
///
/// The host listens only after recovery is complete.
#[utoipa::path(
    get, path = "/startupz", tag = "host",
    responses((status = 200, description = "Started", body = Health), Common)
)]
async fn startupz() -> Json<Health> {
    Json(OK)
}

/// Runs one health check: `disk`, `store`, `listeners`, `triggers` or `dlq`.
///
/// A failed check returns a problem with the code `unhealthy`.
#[utoipa::path(
    get, path = "/v1/health/checks/{check}", tag = "host",
    params(("check" = String, Path, description = "disk, store, listeners, triggers or dlq")),
    responses((status = 200, description = "The check passed", body = Health), Common, Absent)
)]
async fn health_check(
    session: Session,
    CheckPath(check): CheckPath,
    _: NoQuery,
) -> RouteResult<Json<Health>> {
    session.health().check(check).await?;
    Ok(Json(OK))
}
