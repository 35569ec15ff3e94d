//! Routes that show a queue's home and move the queue to another queue manager.

use axum::Json;
use oncue_api_types::{HomeView, MoveRequest};
use oncue_core::code::Code;
use oncue_core::definition::Fault;
use oncue_core::names::ManagerName;
use oncue_manager::contract::home::MoveOrder;
use oncue_service::{Operation, Session};
use serde_json::Value;
use utoipa_axum::routes;

use crate::error::Problem;
use crate::extract::{Fields, NoQuery, Query, QueuePath};
use crate::openapi::{Absent, Common, Conflict, WithBody};
use crate::reply::{RouteResult, json};
use crate::routing::Routes;
use crate::wire::fields::{boolean, text};

pub(super) fn routes() -> Routes {
    Routes::default()
        .api(Operation::ShowHome, routes!(show_home))
        .api(Operation::MoveQueue, routes!(move_queue))
}

/// Returns the queue manager that stores a queue's messages, and the progress of any move to
/// another one.
#[utoipa::path(
    get, path = "/v1/queues/{queue}/home", tag = "queues",
    params(("queue" = String, Path, description = "The queue")),
    responses((status = 200, description = "The queue's home", body = HomeView), Common, Absent)
)]
async fn show_home(
    session: Session,
    QueuePath(queue): QueuePath,
    _: NoQuery,
) -> RouteResult<Json<Value>> {
    json(&session.queues().home(&queue).await?)
}

/// Starts moving a queue and its messages to another queue manager.
///
/// The request is idempotent.
#[utoipa::path(
    post, path = "/v1/queues/{queue}/move", tag = "queues",
    params(("queue" = String, Path, description = "The queue")),
    request_body = MoveRequest,
    responses(
        (status = 200, description = "The move was accepted and runs in the background. The body \
            shows its current state", body = HomeView),
        Common, Absent, Conflict, WithBody
    )
)]
async fn move_queue(
    session: Session,
    QueuePath(queue): QueuePath,
    query: Query,
    fields: Fields,
) -> RouteResult<Json<Value>> {
    let read = fields.read(
        query,
        &["to", "leave-state", "reuse-state", "allow-reorder", "force"],
        |request: &mut MoveFields, name, value| {
            match name {
                "to" => {
                    let to = ManagerName::new(text(value)?).map_err(|it| it.to_string())?;
                    request.to = Some(to);
                }
                "force" => request.force = boolean(value)?,
                "reuse-state" => request.reuse_state = boolean(value)?,
                "allow-reorder" => request.allow_reorder = boolean(value)?,
                _ => request.leave_state = boolean(value)?,
            }
            Ok(())
        },
    );
    let request = read.await?;
    let to = request.to.ok_or_else(|| {
        let fault = Fault::new(
            "to",
            "is missing; name the queue manager to move the queue to",
        );
        Problem::with_faults(Code::InvalidJson, vec![fault])
    })?;
    let order = MoveOrder {
        to,
        leave_state: request.leave_state,
        reuse_state: request.reuse_state,
        allow_reorder: request.allow_reorder,
        force: request.force,
    };
    json(&session.queues().move_home(&queue, order).await?)
}

/// The fields of a move request, while they are being read.
#[derive(Default)]
struct MoveFields {
    to: Option<ManagerName>,
    leave_state: bool,
    reuse_state: bool,
    allow_reorder: bool,
    force: bool,
}
