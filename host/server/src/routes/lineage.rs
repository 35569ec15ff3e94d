//! A message by its id alone: where it is, and its way from queue to queue.

use axum::Json;
use axum::extract::State;
use oncue_core::lineage::Event;
use oncue_manager::api::Relative;
use serde::Serialize;
use utoipa::ToSchema;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use super::RouteResult;
use crate::app::App;
use crate::auth::Who;
use crate::extract::{IdPath, Query};
use crate::openapi::{Absent, Common};
use crate::parsing::on_a_thread;
use crate::pool::Holder;
use crate::wire::message::{MessageJson, state_words};

pub(super) fn routes() -> OpenApiRouter<App> {
    OpenApiRouter::default()
        .routes(routes!(find_message))
        .routes(routes!(show_lineage))
}

/// Finds a message on whichever queue it is. Of its body only a preview is given.
#[utoipa::path(
    get, path = "/v1/messages/{id}", tag = "messages",
    params(("id" = String, Path, description = "The message")),
    responses((status = 200, description = "The message", body = MessageJson), Common, Absent)
)]
async fn find_message(
    State(app): State<App>,
    IdPath(id): IdPath,
    who: Who,
    query: Query,
) -> RouteResult<Json<MessageJson>> {
    query.nothing()?;
    let (handle, visible) = (app.handle.clone(), who.browsable());
    let find = move || {
        let (queue, found) = handle.find(id, &visible)?;
        let preview = handle.preview(&found.message);
        Ok(Json(MessageJson::listed(&queue, &found, preview)))
    };
    on_a_thread(&app, Holder::of(&who.0), find).await?
}

/// A message with its ancestors and all that came of them.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
#[schema(as = Lineage)]
struct LineageJson {
    /// A tree, depth first: a message's parent is the last one before it of a lower depth.
    messages: Vec<RelativeJson>,
    /// There are more than the 200 messages shown.
    truncated: bool,
    /// A handler put the first one, for a message that is forgotten or may not be browsed.
    earlier_unknown: bool,
}

/// One message of a lineage.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
#[schema(as = Relative)]
struct RelativeJson {
    /// Its identity.
    id: String,
    /// Messages above it in the tree.
    depth: usize,
    /// The queue that it was put to.
    queue: String,
    /// When it was put.
    put_time: u64,
    /// The last things that happened to it, oldest first.
    events: Vec<EventJson>,
    /// The queue that it is on; absent when it is gone, or where it may not be browsed.
    #[serde(skip_serializing_if = "Option::is_none")]
    now_on: Option<String>,
    /// Its state there.
    #[serde(skip_serializing_if = "Option::is_none")]
    state: Option<&'static str>,
    /// Why it failed, while it is a dead letter.
    #[serde(skip_serializing_if = "Option::is_none")]
    detail: Option<String>,
}

/// Something that happened to a message.
#[derive(Serialize, ToSchema)]
#[schema(as = MessageEvent)]
struct EventJson {
    /// `handled`, `acknowledged`, `failed`, `deferred`, `dead-lettered`, `parked`, `redriven`,
    /// `resent`, `removed` or `expired`.
    event: &'static str,
    /// How often in a row.
    count: u32,
    /// When it happened last.
    time: u64,
    /// In which task.
    #[serde(skip_serializing_if = "Option::is_none")]
    task: Option<u64>,
    /// Why it became a dead letter.
    #[serde(skip_serializing_if = "Option::is_none")]
    reason: Option<&'static str>,
}

impl From<Event> for EventJson {
    fn from(event: Event) -> Self {
        Self {
            event: event.kind.as_str(),
            count: event.count,
            time: event.time.0,
            task: event.task.map(|task| task.0),
            reason: event.kind.reason(),
        }
    }
}

impl From<Relative> for RelativeJson {
    fn from(relative: Relative) -> Self {
        let (now_on, state) = relative.now.unzip();
        Self {
            id: relative.id.to_string(),
            depth: relative.depth,
            queue: relative.queue.to_string(),
            put_time: relative.put_time.0,
            events: relative.events.into_iter().map(Into::into).collect(),
            now_on: now_on.map(|queue| queue.to_string()),
            state: state.map(|state| state_words(state).0),
            detail: relative.detail,
        }
    }
}

/// A message's way from queue to queue: what led to it, and what came of it. Until it restarts, the
/// host remembers the last 32 768 messages, and 8 192 that failed or led to a failure.
#[utoipa::path(
    get, path = "/v1/messages/{id}/lineage", tag = "messages",
    params(("id" = String, Path, description = "Any message of the lineage")),
    responses((status = 200, description = "The lineage", body = LineageJson), Common, Absent)
)]
async fn show_lineage(
    State(app): State<App>,
    IdPath(id): IdPath,
    who: Who,
    query: Query,
) -> RouteResult<Json<LineageJson>> {
    query.nothing()?;
    let (handle, visible) = (app.handle.clone(), who.browsable());
    let read = move || handle.lineage(id, &visible);
    let lineage = on_a_thread(&app, Holder::of(&who.0), read).await??;
    Ok(Json(LineageJson {
        messages: lineage.messages.into_iter().map(Into::into).collect(),
        truncated: lineage.truncated,
        earlier_unknown: lineage.earlier_unknown,
    }))
}
