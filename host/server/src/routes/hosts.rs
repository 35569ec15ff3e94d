//! The hosts of the store, and its changes of owner.

use axum::Json;
use oncue_api_types::HostsView;
use oncue_service::{Operation, Session};
use serde_json::Value;
use utoipa_axum::routes;

use crate::extract::NoQuery;
use crate::openapi::Common;
use crate::reply::{RouteResult, json};
use crate::routing::Routes;

pub(super) fn routes() -> Routes {
    Routes::default().api(Operation::ListHosts, routes!(list_hosts))
}

/// The owner of the store, its followers, and the last take-overs. Every host answers it itself.
#[utoipa::path(
    get, path = "/v1/hosts", tag = "host",
    responses((status = 200, description = "The hosts", body = HostsView), Common)
)]
async fn list_hosts(session: Session, _: NoQuery) -> RouteResult<Json<Value>> {
    json(&session.host().hosts(true).await?)
}
