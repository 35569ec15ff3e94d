//! The routes, one file for each resource.

use std::sync::{Arc, LazyLock};

use axum::Router;
use oncue_service::Backend;
use utoipa::openapi::OpenApi;
use utoipa_axum::router::OpenApiRouter;

use crate::app::App;
use crate::endpoints::Declared;
use crate::guard::Api;
use crate::options::ServerOptions;
use crate::routing::{Routes, Site};

mod audit;
mod backups;
mod bindings;
mod channels;
mod clients;
mod databases;
mod dead_letters;
mod definitions;
pub(crate) mod doctor;
mod events;
mod exchanges;
mod handover;
mod health;
mod homes;
mod host;
mod hosts;
mod leases;
mod lineage;
pub(crate) mod messages;
pub(crate) mod metrics;
mod plugins;
mod processes;
mod queues;
mod repairs;
pub(crate) mod schedules;
mod search;
mod settlements;
mod state;
mod targets;
mod tasks;
mod transfers;
mod triggering;
mod units;
mod work;
mod workers;

pub(crate) use host::Readiness;

/// Returns all API routes with their OpenAPI descriptions. Add a line here for each new resource.
fn all() -> Routes {
    let api = OpenApiRouter::with_openapi(crate::openapi::base());
    Routes {
        api,
        ..Routes::default()
    }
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
    .merge(exchanges::routes())
    .merge(bindings::routes())
    .merge(clients::routes())
    .merge(channels::routes())
    .merge(transfers::routes())
    .merge(databases::routes())
    .merge(leases::routes())
    .merge(settlements::routes())
    .merge(processes::routes())
    .merge(plugins::routes())
    .merge(state::routes())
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

/// Returns the OpenAPI document.
#[must_use]
pub fn openapi() -> OpenApi {
    let routes = all();
    crate::openapi::finish(routes.api.into_openapi(), &routes.declared.into())
}

/// Returns the tower service that serves all HTTP routes for a queue manager.
pub fn api(backend: impl Into<Backend>, options: ServerOptions) -> Api {
    api_of(App::new(backend.into(), options))
}

/// Returns the tower service that serves all HTTP routes for an existing [`App`].
pub(crate) fn api_of(app: App) -> Api {
    let site = site(&app.options);
    Api::new(app, site)
}

/// Builds the router for all API and console routes. The caller supplies the application state
/// later.
pub(crate) fn site(options: &ServerOptions) -> Site<App> {
    // The API's routes are slow to build, and do not depend on the options.
    static API: LazyLock<(Router<App>, Declared)> = LazyLock::new(|| {
        let routes = all();
        let (router, document) = routes.api.split_for_parts();
        let document = crate::openapi::finish(document, &routes.declared.clone().into());
        let router = router.merge(host::document_route(&document));
        (router.merge(routes.pages), routes.declared)
    });
    let (router, mut declared) = API.clone();
    let console = options.pages.as_ref().map(|pages| pages.routes());
    let console = console.unwrap_or_default();
    declared.merge(console.declared);
    Site {
        router: router.merge(console.pages),
        endpoints: Arc::new(declared.into()),
    }
}

#[cfg(test)]
pub(crate) mod tests;
