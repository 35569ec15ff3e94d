//! The hosts of the store, and its changes of owner.

use axum::Json;
use axum::extract::State;
use serde_json::Value;
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::{RouteResult, json};
use crate::app::App;
use crate::extract::Query;
use crate::openapi::Common;

pub(super) fn routes() -> OpenApiRouter<App> {
    OpenApiRouter::default().routes(routes!(list_hosts))
}

/// The hosts of the store.
#[derive(ToSchema)]
#[serde(rename_all = "kebab-case")]
#[schema(as = Hosts)]
#[expect(dead_code, reason = "only describes; the view is the manager's")]
struct HostsSchema {
    /// False for a host whose store is its own.
    shared: bool,
    /// Who owns the store and who could take over, in a line.
    summary: String,
    /// Null while the host that answers knows of no living owner.
    owner: Option<String>,
    /// The host that answers.
    answered_by: String,
    /// Why it cannot read the database. The lists are then as it read them last.
    database_error: Option<String>,
    /// The owner first, the silent ones last; up to 256.
    hosts: Vec<HostSchema>,
    /// Which running host could not forward to which, and why; up to 10.
    unreached: Vec<String>,
    /// The newest first, up to 100.
    takeovers: Vec<TakeoverSchema>,
}

/// One host.
#[derive(ToSchema)]
#[serde(rename_all = "kebab-case")]
#[schema(as = Host)]
#[expect(dead_code, reason = "only describes; the view is the manager's")]
struct HostSchema {
    /// Its name.
    name: String,
    /// Where other hosts reach it.
    url: Option<String>,
    /// Its program's version.
    version: String,
    /// `owner`, `follower`, or `silent` when it was not heard for the length of the lease.
    role: String,
    /// It is a follower that could become the owner now.
    can_take_over: bool,
    /// Why a follower could not.
    trouble: Option<String>,
    /// Milliseconds since a follower's copy was last complete.
    lag: Option<u64>,
    /// Milliseconds that its clock is ahead of the database's.
    clock_offset: i64,
    /// Milliseconds since it was heard.
    heard_age: u64,
}

/// A change of owner.
#[derive(ToSchema)]
#[schema(as = Takeover)]
#[expect(dead_code, reason = "only describes; the view is the manager's")]
struct TakeoverSchema {
    /// By the database's clock.
    time: u64,
    /// The owner before, if there was one.
    from: Option<String>,
    /// The new owner.
    to: String,
    /// `first`, `handover`, `released`, `lease-expired` or `resumed`.
    reason: String,
    /// False when the owner before did not give the store up in order.
    planned: bool,
    /// The reason in words.
    detail: String,
}

/// The owner of the store, its followers, and the last take-overs. Every host answers it itself.
#[utoipa::path(
    get, path = "/v1/hosts", tag = "host",
    responses((status = 200, description = "The hosts", body = HostsSchema), Common)
)]
async fn list_hosts(State(app): State<App>, query: Query) -> RouteResult<Json<Value>> {
    query.nothing()?;
    match app.handle.member() {
        Some(member) => json(&crate::hosts::view(member).await),
        None => json(&app.handle.hosts()),
    }
}
