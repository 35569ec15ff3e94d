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

/// Lists the store's owner, its followers and recent changes of owner.
///
/// Every host answers this request itself.
#[utoipa::path(
    get, path = "/v1/hosts", tag = "host",
    responses((status = 200, description = "The hosts", body = HostsView), Common)
)]
async fn list_hosts(session: Session, _: NoQuery) -> RouteResult<Json<Value>> {
    json(&session.host().hosts(true).await?)
}
