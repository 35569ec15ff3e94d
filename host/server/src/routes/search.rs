//! Searches the messages of all queues that the caller may browse.

use axum::Json;
use axum::response::{IntoResponse as _, Response};
use oncue_api_types::PageJson;
use oncue_core::names::QueueName;
use oncue_core::search::SearchText;
use oncue_manager::api::{MAX_PAGE, Search, SearchPage};
use oncue_service::{Operation, Session};
use utoipa_axum::routes;

use super::messages::DEFAULT_PAGE;
use crate::extract::Query;
use crate::openapi::Common;
use crate::reply::RouteResult;
use crate::routing::Routes;
use crate::wire::fields::{integer, text};
use crate::wire::message::listed;

pub(super) fn routes() -> Routes {
    Routes::default().api(Operation::SearchMessages, routes!(search_messages))
}

/// Searches the messages of all queues that the caller may browse.
///
/// The queues of this queue manager are searched in name order. One request reads no more than 10
/// 000 messages or 32 MiB, so a page may be short or empty and still have a `next` cursor.
#[utoipa::path(
    get, path = "/v1/messages", tag = "messages",
    params(
        ("search" = Option<String>, Query,
            description = "Only messages with this text in body, fields, properties or \
                           dead-letter record, ignoring case; all messages if left out"),
        ("cursor" = Option<String>, Query, description = "The previous page's `next` cursor"),
        ("max" = Option<u32>, Query, description = "Page size, 1 to 1000; default 100")
    ),
    responses((status = 200, description = "A page", body = PageJson), Common)
)]
async fn search_messages(session: Session, query: Query) -> RouteResult<Response> {
    let mut search = Search {
        text: None,
        cursor: None,
        max: DEFAULT_PAGE,
        ready_only: false,
    };
    query.read(&["search", "cursor", "max"], |name, value| {
        match name {
            "search" => search.text = Some(SearchText::new(text(value)?)?),
            "cursor" => search.cursor = Some(text(value)?.to_owned()),
            _ => search.max = integer(value, 1, MAX_PAGE as u64)?,
        }
        Ok(())
    })?;
    let encode = |page: SearchPage, queues: Vec<QueueName>| {
        let found = page.messages.into_iter().zip(&queues);
        let messages = found.map(|((browsed, preview), queue)| listed(queue, &browsed, preview));
        let page = PageJson {
            messages: messages.collect(),
            scanned: Some(page.scanned),
            damaged: (page.damaged > 0).then_some(page.damaged),
            next: page.next,
        };
        Json(page).into_response()
    };
    Ok(session.messages().search(search, encode).await?)
}
