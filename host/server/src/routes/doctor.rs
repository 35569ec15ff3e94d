//! The route that runs diagnostic checks on the host's process and machine.

use axum::Json;
use oncue_service::{CheckState, Finding, Operation, Session};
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

/// The results of the host's diagnostic checks.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct Findings {
    /// The worst state of all checks.
    worst: CheckState,
    /// The result of each check.
    checks: Vec<Finding>,
}

/// Runs diagnostic checks on the host's process, machine and directories.
///
/// The checks cover resource limits, memory mappings, the instance pool, sync times, the clock, and
/// change notifications for the plugins directory. Each problem comes with a suggested fix.
/// Concurrent requests run one at a time.
#[utoipa::path(
    get, path = "/v1/doctor", tag = "host",
    responses((status = 200, description = "The check results", body = Findings), Common, Absent)
)]
async fn ask_doctor(session: Session, _: NoQuery) -> RouteResult<Json<Findings>> {
    Ok(findings(session.host().diagnose().await?))
}

pub(crate) fn findings(checks: Vec<Finding>) -> Json<Findings> {
    let worst = checks.iter().map(|check| check.state).max();
    Json(Findings {
        worst: worst.unwrap_or(CheckState::Ok),
        checks,
    })
}
