//! The hosts of the store, and its changes of owner.

use axum::Json;
use axum::extract::State;
use oncue_api_types::HostsView;
use serde_json::Value;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::{RouteResult, json};
use crate::app::App;
use crate::extract::Query;
use crate::openapi::Common;

pub(super) fn routes() -> OpenApiRouter<App> {
    OpenApiRouter::default().routes(routes!(list_hosts))
}

/// The owner of the store, its followers, and the last take-overs. Every host answers it itself.
#[utoipa::path(
    get, path = "/v1/hosts", tag = "host",
    responses((status = 200, description = "The hosts", body = HostsView), Common)
)]
async fn list_hosts(State(app): State<App>, query: Query) -> RouteResult<Json<Value>> {
    query.nothing()?;
    match app.handle.member() {
        Some(member) => json(&crate::hosts::view(member).await),
        None => json(&app.handle.hosts()),
    }
}
