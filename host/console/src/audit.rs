//! The audit log page, which shows administrators the latest changes and denied requests.

use askama::Template;
use oncue_access::audit::{AuditFilter, AuditQuery, Cursor, DONE};
use oncue_core::names::QueueName;
use oncue_core::time::Timestamp;
use serde_json::Value;

use super::format;
use super::frame::Frame;
use super::page::{PageResult, page};
use super::params::{Params, address};
use super::queues::ago;
use super::viewer::Viewer;

/// The URL path of the audit log page.
const PATH: &str = "/audit";

/// The number of audit entries per page.
const ROWS: usize = 100;

#[derive(Debug)]
struct AuditRow {
    time: String,
    ago: String,
    /// The caller's name, or an empty string if the request was not authenticated.
    identity: String,
    from: String,
    action: String,
    object: String,
    /// The URL of the affected object's page, if the object has one.
    address: Option<String>,
    result: String,
    is_done: bool,
    /// The id of the affected message, or the number of affected messages.
    messages: String,
    /// The number of denied requests just before this entry that were not logged, because of the
    /// audit log's rate limit.
    unwritten: u64,
    request: String,
}

impl AuditRow {
    fn of(entry: &Value, now: Timestamp) -> Self {
        let field = |name: &str| {
            let text = entry.get(name).and_then(Value::as_str);
            text.unwrap_or_default().to_owned()
        };
        let count = |name: &str| entry.get(name).and_then(Value::as_u64);
        let time = Timestamp(count("time").unwrap_or_default());
        let (action, object, result) = (field("action"), field("object"), field("result"));
        Self {
            time: format::moment(time),
            ago: ago(time, now),
            identity: field("identity"),
            from: field("address"),
            address: page_of(&action, &object),
            is_done: result == DONE,
            messages: match (count("messages"), field("message")) {
                (Some(count), _) => format::of(count, "message"),
                (None, message) => message,
            },
            unwritten: count("unwritten").unwrap_or_default(),
            request: field("request-id"),
            action,
            object,
            result,
        }
    }
}

/// Returns the URL of the console page for the queue, channel or plugin that an audit entry refers
/// to.
fn page_of(action: &str, object: &str) -> Option<String> {
    let (what, _) = action.split_once('-')?;
    let section = match what {
        "queue" | "message" => "queues",
        "channel" | "sender" => return Some("/channels".to_owned()),
        "database" => return Some("/databases".to_owned()),
        "process" | "plugin" => "plugins",
        _ => return None,
    };
    // The request may have used an invalid name. All object names follow the queue name syntax.
    QueueName::new(object).ok()?;
    Some(format!("/{section}/{object}"))
}

#[derive(Template)]
#[template(path = "audit.html")]
struct AuditPage {
    frame: Frame,
    is_kept: bool,
    rows: Vec<AuditRow>,
    wanted: AuditFilter,
    is_filtered: bool,
    older: Option<String>,
    newest: Option<String>,
}

/// Returns the URL of the audit log page that shows the entries matching `wanted`. If the cursor
/// `before` is not empty, the page shows only entries older than that cursor.
fn here(wanted: &AuditFilter, before: &str) -> String {
    let refused = if wanted.refused { "1" } else { "" };
    let fields = [
        ("identity", wanted.identity.as_str()),
        ("action", &wanted.action),
        ("object", &wanted.object),
        ("refused", refused),
        ("before", before),
    ];
    address(PATH, &fields)
}

/// Renders one page of the audit log.
pub(super) async fn show(viewer: Viewer, params: Params) -> PageResult {
    let text = |name: &str| params.text(name).trim().to_owned();
    let wanted = AuditFilter {
        identity: text("identity"),
        action: text("action"),
        object: text("object"),
        refused: params.is_on("refused"),
    };
    let before: Option<Cursor> = params.number("before");

    let query = AuditQuery {
        before,
        wanted: wanted.clone(),
        max: ROWS,
        ..AuditQuery::default()
    };
    let found = viewer.host().audit(query).await?;
    let is_kept = found.is_some();
    let (mut entries, older) = found.map_or_else(Default::default, |found| {
        let previous = found
            .previous
            .map(|point| here(&wanted, &point.to_string()));
        (found.entries, previous)
    });
    entries.reverse();
    let now = viewer.now();
    page(&AuditPage {
        frame: Frame::new(&viewer, PATH, &params).await?.without_refresh(),
        is_kept,
        rows: entries
            .iter()
            .map(|entry| AuditRow::of(entry, now))
            .collect(),
        is_filtered: wanted != AuditFilter::default(),
        older,
        newest: before.map(|_| here(&wanted, "")),
        wanted,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_an_action_was_on_has_a_page() {
        let page = |action, object| page_of(action, object).unwrap_or_default();
        assert_eq!(page("queue-alter", "orders"), "/queues/orders");
        assert_eq!(page("plugin-rollback", "orders"), "/plugins/orders");
        assert_eq!(page("queue-alter", "a/b"), "");
        assert_eq!(page("login", "orders"), "");
        assert_eq!(page("GET /v1/status", "orders"), "");
    }
}
