//! The routes, one file for each resource.

use axum::{Json, Router};
use oncue_manager::api::Handle;
use serde::Serialize;
use serde_json::Value;
use utoipa::openapi::OpenApi;
use utoipa_axum::router::OpenApiRouter;

use crate::app::{App, ServerOptions};
use crate::auth::login;
use crate::error::Problem;
use crate::guard::{self, Api};

pub(crate) mod audit;
mod backups;
pub(crate) mod channels;
mod dead_letters;
pub(crate) mod definitions;
pub(crate) mod doctor;
pub(crate) mod events;
mod handover;
pub(crate) mod health;
pub(crate) mod homes;
mod host;
mod hosts;
mod leases;
mod lineage;
pub(crate) mod messages;
pub(crate) mod metrics;
mod plugins;
mod processes;
mod queues;
pub(crate) mod repairs;
pub(crate) mod schedules;
mod search;
mod targets;
pub(crate) mod tasks;
pub(crate) mod transfers;
mod triggering;
mod units;
mod work;
mod workers;

pub(crate) use host::Readiness;

/// What a route answers with when all is well.
pub(crate) type RouteResult<T> = Result<T, Problem>;

/// Every route with its description. A new resource is a new file and a line here.
fn all() -> OpenApiRouter<App> {
    OpenApiRouter::with_openapi(crate::openapi::base())
        .merge(queues::routes())
        .merge(homes::routes())
        .merge(definitions::routes())
        .merge(schedules::routes())
        .merge(messages::routes())
        .merge(dead_letters::routes())
        .merge(lineage::routes())
        .merge(search::routes())
        .merge(repairs::routes())
        .merge(units::routes())
        .merge(channels::routes())
        .merge(transfers::routes())
        .merge(leases::routes())
        .merge(processes::routes())
        .merge(plugins::routes())
        .merge(triggering::routes())
        .merge(targets::routes())
        .merge(hosts::routes())
        .merge(workers::routes())
        .merge(tasks::routes())
        .merge(host::routes())
        .merge(metrics::routes())
        .merge(health::routes())
        .merge(doctor::routes())
        .merge(handover::routes())
        .merge(work::routes())
        .merge(backups::routes())
        .merge(events::routes())
        .merge(audit::routes())
}

/// The OpenAPI document.
#[must_use]
pub fn openapi() -> OpenApi {
    crate::openapi::finish(all().into_openapi())
}

/// Everything under `/v1` and the host's own paths, over a queue manager, with all bounds.
pub fn api(handle: Handle, options: ServerOptions) -> Api {
    api_of(App::new(handle, options))
}

/// The same over what the listener shares with it.
pub(crate) fn api_of(app: App) -> Api {
    layered(router(), app)
}

/// All routes, over no queue manager yet.
pub(crate) fn router() -> Router<App> {
    let (router, document) = all().split_for_parts();
    let document = crate::openapi::finish(document);
    let own = host::document_route(&document)
        .merge(login::routes())
        .merge(crate::console::routes());
    router.merge(own)
}

/// Puts what stands before every route around them.
pub(crate) fn layered(router: Router<App>, app: App) -> Api {
    let routes = router
        .method_not_allowed_fallback(guard::method_not_allowed)
        .fallback(guard::not_found)
        .with_state(app.clone());
    Api::new(app, routes)
}

/// A view as JSON. A view that cannot be serialised is a fault of ours.
pub(crate) fn json<T: Serialize>(view: &T) -> RouteResult<Json<Value>> {
    serde_json::to_value(view).map(Json).map_err(|error| {
        tracing::error!("a view could not be written as JSON: {error}");
        Problem::internal()
    })
}

#[cfg(test)]
pub(crate) mod tests;
