//! The page that browses or searches the messages of one queue, without removing them.

use askama::Template;
use axum::response::Response;
use oncue_core::code::Code;
use oncue_core::search::SearchText;
use oncue_manager::api::Search;
use oncue_server::web::{Problem, QueuePath};

use super::format;
use super::frame::Frame;
use super::message::MessageRow;
use super::page::{PageResult, page};
use super::params::{Params, address};
use super::queue_actions::OnQueue;
use super::viewer::{AllowedActions, Viewer};

/// The number of messages per page.
const ROWS: usize = 50;

#[derive(Template)]
#[template(path = "messages.html")]
struct MessagesPage {
    frame: Frame,
    allowed: AllowedActions,
    queue: String,
    depth: u64,
    retrying: i64,
    rows: Vec<MessageRow>,
    find: String,
    looked_at: usize,
    damaged: u64,
    only_ready: bool,
    next: Option<String>,
    first: Option<String>,
}

/// Renders one page of a queue's messages.
pub(super) async fn browse(
    viewer: Viewer,
    queue: Result<QueuePath, Problem>,
    params: Params,
) -> PageResult {
    let QueuePath(queue) = queue?;
    let view = viewer.queues().show(&queue).await?;
    let find = params.text("find").trim().to_owned();
    let only_ready = params.is_on("ready");
    let text = (!find.is_empty())
        .then(|| SearchText::new(&find))
        .transpose();
    let invalid = |fault| Problem::new(Code::InvalidParameter, format!("the search {fault}"));
    let search = Search {
        text: text.map_err(invalid)?,
        cursor: params.get("cursor").map(str::to_owned),
        max: ROWS,
        ready_only: only_ready,
    };
    let found = viewer
        .messages()
        .browse(&queue, search, true, |page| page)
        .await?;
    let frame = Frame::new(&viewer, "/queues", &params).await?;
    let now = viewer.now();
    let path = format!("/queues/{queue}/messages");
    let to = |cursor: &str| {
        let ready = if only_ready { "1" } else { "" };
        address(
            &path,
            &[("find", &find), ("ready", ready), ("cursor", cursor)],
        )
    };
    let rows = found.messages.iter().map(|(browsed, preview)| MessageRow {
        preview: format::plain(preview.as_deref().unwrap_or("(binary)")),
        ..MessageRow::of(browsed, now)
    });
    page(&MessagesPage {
        depth: view.depth,
        retrying: view.counts.retrying,
        rows: rows.collect(),
        looked_at: found.scanned,
        damaged: found.damaged,
        next: found.next.as_deref().map(&to),
        first: params.get("cursor").map(|_| to("")),
        // A search is too expensive to repeat on every live update.
        frame: if find.is_empty() {
            frame
        } else {
            frame.without_refresh()
        },
        allowed: viewer.allowed(&queue),
        queue: queue.to_string(),
        find,
        only_ready,
    })
}

/// Cancels the retry delays of the queue's messages, so that they are retried immediately.
pub(super) async fn retry(it: OnQueue) -> Response {
    let done = it.viewer.messages().retry(&it.queue).await;

    let notice = |count| {
        format!(
            "{} released from the retry delay.",
            format::of(count, "message")
        )
    };
    it.back(done.map(notice))
}
