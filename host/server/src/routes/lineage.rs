//! Routes that find a message by its id and show its lineage.

use axum::Json;
use oncue_api_types::{EventJson, LineageJson, MessageJson, RelativeJson};
use oncue_core::lineage::Event;
use oncue_manager::api::Relative;
use oncue_service::{Operation, Session};
use utoipa_axum::routes;

use crate::extract::{IdPath, NoQuery};
use crate::openapi::{Absent, Common};
use crate::reply::RouteResult;
use crate::routing::Routes;
use crate::wire::message::{listed, state_words};

pub(super) fn routes() -> Routes {
    Routes::default()
        .api(Operation::FindMessage, routes!(find_message))
        .api(Operation::ShowLineage, routes!(show_lineage))
}

/// Finds a message by its id on any queue.
///
/// The response has only a preview of the body.
#[utoipa::path(
    get, path = "/v1/messages/{id}", tag = "messages",
    params(("id" = String, Path, description = "The message")),
    responses((status = 200, description = "The message", body = MessageJson), Common, Absent)
)]
async fn find_message(
    session: Session,
    IdPath(id): IdPath,
    _: NoQuery,
) -> RouteResult<Json<MessageJson>> {
    let (queue, found, preview) = session.messages().find(id).await?;
    Ok(Json(listed(&queue, &found, preview)))
}

fn event_json(event: Event) -> EventJson {
    EventJson {
        event: event.kind.as_str(),
        count: event.count,
        time: event.time.0,
        task: event.task.map(|task| task.0),
        reason: event.kind.reason(),
    }
}

fn relative_json(relative: Relative) -> RelativeJson {
    let (now_on, state) = relative.now.unzip();
    RelativeJson {
        id: relative.id.to_string(),
        depth: relative.depth,
        queue: relative.queue.to_string(),
        put_time: relative.put_time.0,
        events: relative.events.into_iter().map(event_json).collect(),
        now_on: now_on.map(|queue| queue.to_string()),
        state: state.map(|state| state_words(state).0),
        detail: relative.detail,
    }
}

/// Returns a message's ancestors and descendants across queues.
///
/// The host remembers the last 32 768 messages, and 8 192 messages that failed or led to a failure.
/// This history is lost when the host restarts.
#[utoipa::path(
    get, path = "/v1/messages/{id}/lineage", tag = "messages",
    params(("id" = String, Path, description = "Any message of the lineage")),
    responses((status = 200, description = "The lineage", body = LineageJson), Common, Absent)
)]
async fn show_lineage(
    session: Session,
    IdPath(id): IdPath,
    _: NoQuery,
) -> RouteResult<Json<LineageJson>> {
    let lineage = session.messages().lineage(id).await?;
    Ok(Json(LineageJson {
        messages: lineage.messages.into_iter().map(relative_json).collect(),
        truncated: lineage.truncated,
        earlier_unknown: lineage.earlier_unknown,
    }))
}
