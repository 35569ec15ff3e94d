//! The message detail page, and the table row that represents a message in lists.

use askama::Template;
use oncue_access::identity::Right;
use oncue_core::message::{Body as StoredBody, DeadLetter, Message};
use oncue_core::search::preview;
use oncue_core::time::Timestamp;
use oncue_manager::api::{Browsed, resend_target};
use oncue_server::web::{IdPath, Problem, QueuePath, state_words};
use oncue_service::run_blocking;

use super::body::{self, Body};
use super::format;
use super::frame::Frame;
use super::lineage::Drawing;
use super::page::{PageResult, page};
use super::params::Params;
use super::queues::ago;
use super::viewer::{AllowedActions, Viewer};

/// A table row in a list of messages.
#[derive(Debug)]
pub(super) struct MessageRow {
    pub(super) id: String,
    pub(super) state: &'static str,
    pub(super) tone: &'static str,
    pub(super) until: Option<String>,
    pub(super) is_parked: bool,
    pub(super) priority: u8,
    pub(super) size: String,
    pub(super) content_type: String,
    pub(super) put: String,
    pub(super) put_at: String,
    pub(super) backouts: u32,
    pub(super) about: String,
    /// A one-line preview of the body. Empty if the body is binary or was not read.
    pub(super) preview: String,
    pub(super) why: Option<DeadLetterDetails>,
}

/// The details of why a message was dead-lettered, formatted for display.
#[derive(Debug)]
pub(super) struct DeadLetterDetails {
    pub(super) reason: String,
    pub(super) queue: String,
    pub(super) process: String,
    pub(super) attempts: u32,
    pub(super) detail: String,
    /// A one-line summary of `detail`, starting with the handler's error message.
    pub(super) cause: String,
    pub(super) backtrace: Option<String>,
    pub(super) log: Option<String>,
    pub(super) task: Option<String>,
    pub(super) digest: String,
    pub(super) time: String,
    pub(super) time_at: String,
}

impl DeadLetterDetails {
    /// Formats a dead-letter record for display.
    pub(super) fn of(record: &DeadLetter, now: Timestamp) -> Self {
        Self {
            reason: reason_of(record).to_owned(),
            queue: record.queue.to_string(),
            process: record.process.clone().unwrap_or_default(),
            attempts: record.attempts,
            detail: format::plain(&record.detail),
            cause: format::cause(&record.detail),
            backtrace: record.backtrace.as_deref().map(format::plain),
            log: record.log_tail.as_deref().map(format::plain),
            task: record.task.clone(),
            digest: format::digest(record.digest.as_deref().unwrap_or_default()),
            time: ago(record.time, now),
            time_at: format::moment(record.time),
        }
    }
}

/// Returns the code that explains why a message became a dead letter. If the message used up all
/// its attempts, the code is the outcome of its last attempt.
fn reason_of(record: &DeadLetter) -> &'static str {
    let (reason, outcome) = record.reason.words();
    outcome.unwrap_or(reason)
}

/// Returns a label that says whether the dead letter has expired, was already resent, or both.
/// Returns `None` if neither applies. A redrive skips dead letters that have such a label.
fn marks(record: &DeadLetter) -> Option<String> {
    let marks = match (record.expired, record.resent) {
        (true, true) => "expired and resent",
        (true, false) => "expired",
        (false, true) => "resent",
        (false, false) => return None,
    };
    Some(marks.to_owned())
}

impl MessageRow {
    /// Builds the table row for a browsed message.
    pub(super) fn of(browsed: &Browsed, now: Timestamp) -> Self {
        let Message {
            header,
            attempts,
            dead_letter,
            ..
        } = &browsed.message;
        let (state, until) = state_words(browsed.state);
        let mut about = Vec::new();
        let mut add = |name: &str, text: Option<String>| {
            about.extend(text.map(|text| format!("{name} {}", format::brief(&text, 40))));
        };
        let record = dead_letter.as_deref();
        add("marked", record.and_then(marks));
        add("correlation", header.correlation_id.clone());
        add("group", header.group.clone());
        for (name, text) in header.text_properties().iter().take(3) {
            add(name, Some(text.clone()));
        }
        Self {
            id: header.id.to_string(),
            state,
            tone: tone_of(state),
            until: until.map(|until| format::duration(Timestamp(until).since(now))),
            is_parked: state == "parked",
            priority: header.own_priority(),
            size: format::bytes(header.size),
            content_type: format::plain(header.content_type.as_deref().unwrap_or_default()),
            put: ago(header.put_time, now),
            put_at: format::moment(header.put_time),
            backouts: attempts.backout_count,
            about: about.join(" · "),
            preview: match &browsed.message.body {
                StoredBody::Whole(bytes) => {
                    format::plain(&preview(bytes, header.size).unwrap_or_default())
                }
                StoredBody::Stored { .. } => String::new(),
            },
            why: dead_letter
                .as_deref()
                .map(|record| DeadLetterDetails::of(record, now)),
        }
    }
}

pub(super) fn tone_of(state: &str) -> &'static str {
    match state {
        "ready" => "calm",
        "parked" => "bad",
        "retrying" => "warn",
        _ => "live",
    }
}

#[derive(Template)]
#[template(path = "message.html")]
struct MessagePage {
    frame: Frame,
    allowed: AllowedActions,
    queue: String,
    row: MessageRow,
    fields: Vec<(&'static str, String)>,
    properties: Vec<(String, String)>,
    body: Body,
    may_resend: bool,
    lineage: Drawing,
}

pub(super) async fn show(
    viewer: Viewer,
    queue: Result<QueuePath, Problem>,
    id: Result<IdPath, Problem>,
    params: Params,
) -> PageResult {
    let (QueuePath(queue), IdPath(id)) = (queue?, id?);
    let browsed = viewer.messages().show(&queue, id).await?;
    let (contents, kept) = (viewer.messages().contents(), browsed.message.body.clone());
    let asked = params.text("as").to_owned();
    let read = move || {
        let bytes = contents.read_body(&kept, 0, body::wanted(kept.len()));
        bytes.map(|bytes| Body::read(&bytes, kept.len(), &asked))
    };
    let body = run_blocking(read).await??;
    let now = viewer.now();
    let row = MessageRow::of(&browsed, now);
    let mut fields = fields(&browsed.message, now);
    let messages = viewer.messages();
    if let Some(error) = messages.last_error(&browsed.message, browsed.state, false) {
        let (reason, ago) = (error.reason, ago(error.time, now));
        let text = format!("{reason}, {ago} ago: {}", error.words);
        fields.push(("Last error", format::plain(&text)));
    }
    page(&MessagePage {
        frame: Frame::new(&viewer, "/queues", &params).await?,
        allowed: viewer.allowed(&queue),
        queue: queue.to_string(),
        fields,
        properties: plain_pairs(&browsed.message.header.text_properties()),
        may_resend: viewer.may_on(Right::Put, resend_target(&queue, &browsed.message)),
        lineage: Drawing::of(&viewer, id).await?,
        row,
        body,
    })
}

/// Returns message properties with their control characters made visible.
pub(super) fn plain_pairs(pairs: &[(String, String)]) -> Vec<(String, String)> {
    let pairs = pairs.iter();
    pairs
        .map(|(name, text)| (format::plain(name), format::plain(text)))
        .collect()
}

/// Returns a message's headers and attempt counts as (label, value) pairs for display.
fn fields(message: &Message, now: Timestamp) -> Vec<(&'static str, String)> {
    let header = &message.header;
    let persistence = match header.persistent {
        true => "persistent",
        false => "non-persistent",
    };
    let (put, age) = (format::moment(header.put_time), ago(header.put_time, now));
    let mut fields = vec![
        ("Priority", header.own_priority().to_string()),
        ("Persistence", persistence.to_owned()),
        ("Put", format!("{put} UTC ({age} ago)")),
        ("Backout count", message.attempts.backout_count.to_string()),
    ];
    let mut add = |name, text: Option<String>| {
        fields.extend(text.map(|text| (name, format::plain(&text))));
    };
    add("Marked as", message.dead_letter.as_deref().and_then(marks));
    add("Put by", header.put_by.clone());
    add("Content type", header.content_type.clone());
    add("Correlation id", header.correlation_id.clone());
    add(
        "Reply to",
        header.reply_to.as_ref().map(ToString::to_string),
    );
    add("Group", header.group.clone());
    add(
        "Group sequence",
        header.group_sequence.map(|number| number.to_string()),
    );
    let expires = header.expires.filter(|end| !end.is_never());
    add("Expires", expires.map(format::moment));
    let interrupted = message.attempts.interrupted_count;
    add(
        "Interrupted count",
        (interrupted > 0).then(|| interrupted.to_string()),
    );
    add(
        "Hop count",
        (header.hop_count > 0).then(|| header.hop_count.to_string()),
    );
    fields
}
