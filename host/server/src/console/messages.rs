//! Messages of a queue, looked at without taking them: a page at a time, or those with a text.

use askama::Template;
use axum::extract::State;
use axum::response::Response;
use oncue_access::quota::Holder;
use oncue_core::code::Code;
use oncue_core::search::SearchText;
use oncue_manager::api::Search;

use super::format;
use super::frame::Frame;
use super::message::MessageRow;
use super::page::{PageResult, page};
use super::params::{Params, address};
use super::queue_actions::OnQueue;
use super::viewer::{Offers, Viewer};
use crate::app::App;
use crate::asked::AuditDetail;
use crate::auth::Who;
use crate::error::Problem;
use crate::extract::QueuePath;
use crate::parsing::on_a_thread;

/// Messages of one page.
const ROWS: usize = 50;

#[derive(Template)]
#[template(path = "messages.html")]
struct MessagesPage {
    frame: Frame,
    offers: Offers,
    queue: String,
    depth: u64,
    retrying: i64,
    rows: Vec<MessageRow>,
    find: String,
    looked_at: usize,
    only_ready: bool,
    next: Option<String>,
    first: Option<String>,
}

/// A page of messages.
pub(super) async fn browse(
    State(app): State<App>,
    queue: Result<QueuePath, Problem>,
    who: Who,
    viewer: Viewer,
    params: Params,
) -> PageResult {
    let QueuePath(queue) = queue?;
    let view = app.handle.queue(queue.clone()).await?;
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
    let (handle, name) = (app.handle.clone(), queue.clone());
    let read = move || handle.search(&name, &search);
    let found = on_a_thread(&app, Holder::of(&who.0), read).await??;
    let frame = Frame::new(&app, "/queues", &params, &viewer).await?;
    let now = app.handle.now();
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
        next: found.next.as_deref().map(&to),
        first: params.get("cursor").map(|_| to("")),
        // A search is too much work to repeat at every change.
        frame: if find.is_empty() {
            frame
        } else {
            frame.still()
        },
        offers: viewer.offers(&queue),
        queue: queue.to_string(),
        find,
        only_ready,
    })
}

/// Ends the retry delays of the queue's messages.
pub(super) async fn retry(it: OnQueue) -> Response {
    let done = it.app.handle.retry_now(&it.queue).await;
    let audit_detail = done
        .as_ref()
        .map(|count| AuditDetail::messages(*count))
        .unwrap_or_default();
    let said = |count| {
        format!(
            "{} stopped waiting for a retry.",
            format::of(count, "message")
        )
    };
    audit_detail.with(it.back(done.map(said)))
}
