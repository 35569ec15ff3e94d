//! The host's look at its own process and machine.

use axum::Json;
use oncue_service::{Finding, Operation, Session, Standing};
use serde::Serialize;
use utoipa::ToSchema;
use utoipa_axum::routes;

use crate::extract::NoQuery;
use crate::openapi::{Absent, Common};
use crate::reply::RouteResult;
use crate::routing::Routes;

pub(super) fn routes() -> Routes {
    Routes::default().api(Operation::AskDoctor, routes!(ask_doctor))
}

/// What the host found.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct Findings {
    /// The worst state of all checks.
    worst: Standing,
    /// Each thing that was looked at.
    checks: Vec<Finding>,
}

/// Looks at the host's own process, its machine and its directories: limits, memory mappings, the
/// pool of instances, how long syncs took, the clock, whether changes of the plugins directory are
/// reported; each with what to do. One look at a time.
#[utoipa::path(
    get, path = "/v1/doctor", tag = "host",
    responses((status = 200, description = "What was found", body = Findings), Common, Absent)
)]
async fn ask_doctor(session: Session, _: NoQuery) -> RouteResult<Json<Findings>> {
    Ok(findings(session.host().diagnose().await?))
}

pub(crate) fn findings(checks: Vec<Finding>) -> Json<Findings> {
    let worst = checks.iter().map(|check| check.state).max();
    Json(Findings {
        worst: worst.unwrap_or(Standing::Ok),
        checks,
    })
}
