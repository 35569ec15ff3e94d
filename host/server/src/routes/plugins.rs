//! Plugins: list, show, promote, roll back.

use axum::Json;
use axum::extract::State;
use oncue_access::WaitingCaller;
use oncue_access::quota::Holder;
use oncue_api_types::{Promoted, RolledBack};
use oncue_core::definition::Raw;
use oncue_core::names::PluginName;
use oncue_core::quantity::format_millis;
use oncue_core::time::Millis;
use oncue_manager::api::MAX_LOAD_WAIT;
use serde_json::Value;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::{RouteResult, json};
use crate::app::App;
use crate::auth::{Who, sight};
use crate::extract::{PluginPath, Query};
use crate::failures::recount;
use crate::openapi::{Absent, Common, Conflict, Unprocessable};
use crate::wire::fields::{millis, text};
use crate::wire::page::{Paging, PluginsPage, cut};
use crate::wire::schema::PluginSchema;

pub(super) fn routes() -> OpenApiRouter<App> {
    OpenApiRouter::default()
        .routes(routes!(list_plugins))
        .routes(routes!(show_plugin))
        .routes(routes!(roll_back_plugin))
        .routes(routes!(promote_plugin))
}

/// What a cursor of the list belongs to.
const LIST: [&str; 1] = ["plugins"];

/// Plugins, by name, page by page.
#[utoipa::path(
    get, path = "/v1/plugins", tag = "plugins",
    params(
        ("cursor" = Option<String>, Query, description = "`next` of the page before"),
        ("max" = Option<u32>, Query, description = "At most so many, 1 to 1000; 100 if left out"),
        ("wait" = Option<String>, Query,
            description = "Wait so long, at most `1h`, until new files serve or are refused")
    ),
    responses((status = 200, description = "A page", body = PluginsPage), Common)
)]
async fn list_plugins(
    State(app): State<App>,
    who: Who,
    caller: WaitingCaller,
    query: Query,
) -> RouteResult<Json<Value>> {
    let mut page = Paging::default();
    let mut wait = None;
    query.read(&["cursor", "max", "wait"], |name, value| match name {
        "wait" => read_wait(value, &mut wait),
        _ => page.read(name, value),
    })?;
    let after = page.after(&LIST, |name| PluginName::new(name).ok())?;
    if let Some(wait) = wait {
        until_loaded(&app, &who, &caller, None, wait).await?;
    }
    recount(&app, None).await;
    let mut plugins = app.handle.plugins_after(after, page.max + 1).await?;
    let next = cut(&mut plugins, page.max, &LIST, |last| last.name.to_string());
    for plugin in &mut plugins {
        sight::reveal_cause(&who.0, plugin.failures.as_mut());
    }
    json(&PluginsPage {
        plugins,
        ignored: app.handle.ignored_files(),
        next,
    })
}

/// One plugin.
#[utoipa::path(
    get, path = "/v1/plugins/{plugin}", tag = "plugins",
    params(
        ("plugin" = String, Path, description = "The plugin"),
        ("wait" = Option<String>, Query,
            description = "Wait so long, at most `1h`, until new files serve or are refused")
    ),
    responses((status = 200, description = "The plugin", body = PluginSchema), Common, Absent)
)]
async fn show_plugin(
    State(app): State<App>,
    PluginPath(plugin): PluginPath,
    who: Who,
    caller: WaitingCaller,
    query: Query,
) -> RouteResult<Json<Value>> {
    let mut wait = None;
    query.read(&["wait"], |_, value| read_wait(value, &mut wait))?;
    if let Some(wait) = wait {
        until_loaded(&app, &who, &caller, Some(&plugin), wait).await?;
    }
    recount(&app, None).await;
    let mut view = app.handle.plugin(plugin).await?;
    sight::reveal_cause(&who.0, view.failures.as_mut());
    json(&view)
}

/// Serves the version before the present one, until the plugin's file changes. During a rollout it
/// takes back the next version, and the current one stays.
#[utoipa::path(
    post, path = "/v1/plugins/{plugin}/rollback", tag = "plugins",
    params(("plugin" = String, Path, description = "The plugin")),
    responses(
        (status = 200, description = "The earlier version serves", body = RolledBack),
        Common, Absent, Conflict, Unprocessable
    )
)]
async fn roll_back_plugin(
    State(app): State<App>,
    PluginPath(plugin): PluginPath,
    query: Query,
) -> RouteResult<Json<RolledBack>> {
    query.nothing()?;
    let digest = app.handle.rollback(plugin).await?;
    Ok(Json(RolledBack { digest }))
}

/// Gives all messages to the next version of a rollout, even if the host has taken it back.
#[utoipa::path(
    post, path = "/v1/plugins/{plugin}/promote", tag = "plugins",
    params(
        ("plugin" = String, Path, description = "The plugin"),
        ("digest" = Option<String>, Query,
            description = "Only if the next version's digest begins with this")
    ),
    responses(
        (status = 200, description = "The next version serves", body = Promoted),
        Common, Absent, Conflict, Unprocessable
    )
)]
async fn promote_plugin(
    State(app): State<App>,
    PluginPath(plugin): PluginPath,
    query: Query,
) -> RouteResult<Json<Promoted>> {
    let mut expected = String::new();
    query.read(&["digest"], |_, value| {
        expected = text(value)?.to_owned();
        Ok(())
    })?;
    let digest = app.handle.promote(plugin, expected).await?;
    Ok(Json(Promoted { digest }))
}

/// Waits in one of the places for waiting requests. Without one, only the waiting is refused.
async fn until_loaded(
    app: &App,
    Who(identity): &Who,
    caller: &WaitingCaller,
    plugin: Option<&PluginName>,
    wait: Millis,
) -> RouteResult<()> {
    let _place = match app.waiting.take_one(Holder::of(identity)) {
        Ok(place) => place,
        Err(full) => {
            return app
                .handle
                .plugins_loaded(plugin, 0)
                .await
                .or(Err(full.into()));
        }
    };
    tokio::select! {
        biased;
        loaded = app.handle.plugins_loaded(plugin, wait) => Ok(loaded?),
        () = caller.lost() => Err(WaitingCaller::error().into()),
    }
}

fn read_wait(value: &Raw, wait: &mut Option<Millis>) -> Result<(), String> {
    if *wait.insert(millis(value)?) > MAX_LOAD_WAIT {
        return Err(format!(
            "is too long; wait {} at most",
            format_millis(MAX_LOAD_WAIT)
        ));
    }
    Ok(())
}
