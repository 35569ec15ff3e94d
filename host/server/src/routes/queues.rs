//! Routes that list, define, show, alter, delete and clear queues.

use axum::Json;
use axum::http::StatusCode;
use axum::response::Response;
use oncue_api_types::{Cleared, QueueAttributesJson, QueueView, QueuesPage};
use oncue_core::cursor;
use oncue_core::definition::QueuePatch;
use oncue_core::names::QueueName;
use oncue_manager::contract::status::{QueueFilter, QueuePlace, QueueSort};
use oncue_service::{Operation, Session};
use serde_json::Value;
use utoipa_axum::routes;

use crate::extract::{Fields, IfUnchanged, NoQuery, Query, QueuePath};
use crate::openapi::{Absent, Common, Conflict, Unprocessable, WithBody};
use crate::reply::{RouteResult, defined, json};
use crate::routing::Routes;
use crate::wire::fields::{boolean, text, word};
use crate::wire::page::Paging;

/// A value of the `order` parameter.
const ASCENDING: &str = "ascending";
const DESCENDING: &str = "descending";

/// The total size of scheduled messages at which a page of queues ends, in bytes.
const MAX_SCHEDULE_BYTES: usize = 1 << 20;

pub(super) fn routes() -> Routes {
    Routes::default()
        .api(Operation::ListQueues, routes!(list_queues))
        .api(Operation::DefineQueue, routes!(define_queue))
        .api(Operation::ShowQueue, routes!(show_queue))
        .api(Operation::AlterQueue, routes!(alter_queue))
        .api(Operation::DeleteQueue, routes!(delete_queue))
        .api(Operation::ClearQueue, routes!(clear_queue))
}

/// The query parameters of a request to list queues.
#[derive(Default)]
struct ListRequest {
    search: String,
    hides_empty: bool,
    sort: QueueSort,
    descending: Option<bool>,
    page: Paging,
}

impl ListRequest {
    fn read(query: &Query) -> RouteResult<Self> {
        let mut asked = Self::default();
        query.read(
            &["cursor", "max", "search", "hide-empty", "sort", "order"],
            |name, value| {
                match name {
                    "search" => text(value)?.clone_into(&mut asked.search),
                    "hide-empty" => asked.hides_empty = boolean(value)?,
                    "sort" => asked.sort = word(value, QueueSort::ALL, QueueSort::as_str)?,
                    "order" => {
                        let order = |descending| if descending { DESCENDING } else { ASCENDING };
                        asked.descending = Some(word(value, [false, true], order)?);
                    }
                    _ => asked.page.read(name, value)?,
                }
                Ok(())
            },
        )?;
        Ok(asked)
    }

    /// Returns whether to sort in descending order, which is the default except for names.
    fn is_descending(&self) -> bool {
        self.descending.unwrap_or(self.sort != QueueSort::Name)
    }

    /// Returns the query parameters that are embedded in a pagination cursor, so that the cursor is
    /// valid only for the same query.
    fn list(&self) -> [&str; 5] {
        let flag = |is_set| if is_set { "1" } else { "" };
        [
            "queues",
            self.sort.as_str(),
            flag(self.is_descending()),
            flag(self.hides_empty),
            &self.search,
        ]
    }
}

/// Encodes a position in the sorted list of queues as text for a pagination cursor. [`read_place`]
/// decodes it.
fn written(place: &QueuePlace) -> String {
    format!("{:x}.{}", place.key, place.name)
}

fn read_place(text: &str) -> Option<QueuePlace> {
    let (key, name) = text.split_once('.')?;
    Some(QueuePlace {
        key: u64::from_str_radix(key, 16).ok()?,
        name: QueueName::new(name).ok()?,
    })
}

/// Lists the queues that the caller may see.
///
/// Unless the list is sorted by name, a queue whose position changes between two requests may
/// appear on both pages or on neither.
#[utoipa::path(
    get, path = "/v1/queues", tag = "queues",
    params(
        ("cursor" = Option<String>, Query,
            description = "The previous page's `next` cursor; only `max` may change between pages"),
        ("max" = Option<u32>, Query, description = "Page size, 1 to 1000; default 100"),
        ("search" = Option<String>, Query,
            description = "Only queues whose name contains this text, ignoring case"),
        ("hide-empty" = Option<bool>, Query,
            description = "Omits empty queues, unless they have an alarm or messages from them are \
                on the dead-letter queue"),
        ("sort" = Option<String>, Query,
            description = "`name`, `depth`, `oldest-age`, `running` or `failures`; default `name`"),
        ("order" = Option<String>, Query,
            description = "`ascending` or `descending`; the default is ascending if `sort` is \
                `name`, and descending otherwise")
    ),
    responses((status = 200, description = "A page", body = QueuesPage), Common)
)]
async fn list_queues(session: Session, query: Query) -> RouteResult<Json<Value>> {
    let asked = ListRequest::read(&query)?;
    let list = asked.list();
    let filter = QueueFilter {
        search: asked.search.clone(),
        non_empty: asked.hides_empty,
        keeps_troubled: true,
        sort: asked.sort,
        descending: asked.is_descending(),
        after: asked.page.after(&list, read_place)?,
        max: Some(asked.page.max),
        max_schedule_bytes: Some(MAX_SCHEDULE_BYTES),
        ..QueueFilter::default()
    };
    let found = session.queues().list(filter).await?;
    json(&QueuesPage {
        queues: found.queues,
        matching: found.matching,
        defined: found.defined,
        next: found
            .next
            .map(|place| cursor::seal(&list, &written(&place))),
    })
}

/// Creates a queue, or updates the given attributes of an existing one.
///
/// The request is idempotent.
#[utoipa::path(
    put, path = "/v1/queues/{queue}", tag = "queues",
    params(("queue" = String, Path, description = "The queue")),
    request_body(content = Option<QueueAttributesJson>, description = "May be empty"),
    responses(
        (status = 200, description = "The queue already existed", body = QueueView),
        (status = 201, description = "The queue was created", body = QueueView,
            headers(("location" = String, description = "The queue's path"))),
        Common, WithBody, Conflict, Unprocessable
    )
)]
async fn define_queue(
    session: Session,
    QueuePath(queue): QueuePath,
    query: Query,
    precondition: IfUnchanged,
    fields: Fields,
) -> RouteResult<Response> {
    query.nothing()?;
    let location = format!("/v1/queues/{queue}");
    let patch = precondition.guard(fields.definition(QueuePatch::parse).await?);
    let (view, made) = session.definitions().define_queue(&queue, patch).await?;
    defined(json(&view)?, made, &location)
}

/// Returns one queue.
#[utoipa::path(
    get, path = "/v1/queues/{queue}", tag = "queues",
    params(("queue" = String, Path, description = "The queue")),
    responses((status = 200, description = "The queue", body = QueueView), Common, Absent)
)]
async fn show_queue(
    session: Session,
    QueuePath(queue): QueuePath,
    _: NoQuery,
) -> RouteResult<Json<Value>> {
    json(&session.queues().show_with_age(&queue).await?)
}

/// Alters a queue.
///
/// The given attributes replace the values that an operator had set. Null reverts an attribute to
/// the manifest's value or the default.
#[utoipa::path(
    patch, path = "/v1/queues/{queue}", tag = "queues",
    params(("queue" = String, Path, description = "The queue")),
    request_body(content = Option<QueueAttributesJson>,
        description = "An empty body changes nothing"),
    responses(
        (status = 200, description = "The updated queue", body = QueueView),
        Common, Absent, WithBody, Conflict, Unprocessable
    )
)]
async fn alter_queue(
    session: Session,
    QueuePath(queue): QueuePath,
    query: Query,
    precondition: IfUnchanged,
    fields: Fields,
) -> RouteResult<Json<Value>> {
    query.nothing()?;
    let patch = precondition.guard(fields.definition(QueuePatch::parse).await?);
    json(&session.definitions().alter_queue(&queue, patch).await?)
}

/// Deletes a queue.
///
/// The request fails if the queue has messages, unless `force` is set.
#[utoipa::path(
    delete, path = "/v1/queues/{queue}", tag = "queues",
    params(
        ("queue" = String, Path, description = "The queue"),
        ("force" = Option<bool>, Query, description = "Delete its messages too")
    ),
    responses((status = 204, description = "Deleted"), Common, Absent, Conflict)
)]
async fn delete_queue(
    session: Session,
    QueuePath(queue): QueuePath,
    query: Query,
) -> RouteResult<StatusCode> {
    let force = query.single("force", boolean)?.unwrap_or(false);
    session.definitions().delete_queue(&queue, force).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Removes all messages from a queue.
///
/// Messages that are in flight or are put meanwhile remain. The operation continues if the client
/// disconnects, and the queue's depth shows its progress.
#[utoipa::path(
    post, path = "/v1/queues/{queue}/clear", tag = "queues",
    params(("queue" = String, Path, description = "The queue")),
    responses((status = 200, description = "Done", body = Cleared), Common, Absent, WithBody)
)]
async fn clear_queue(
    session: Session,
    QueuePath(queue): QueuePath,
    query: Query,
) -> RouteResult<Json<Cleared>> {
    query.nothing()?;
    let cleared = session.queues().clear(&queue).await?;
    Ok(Json(Cleared { cleared }))
}
