//! The audit log.

use axum::Json;
use oncue_access::audit;
use oncue_access::audit::{AuditQuery, MAX_ENTRIES};
use oncue_api_types::AuditPage;
use oncue_core::code::Code;
use oncue_service::{Operation, Session};
use utoipa_axum::routes;

use crate::error::Problem;
use crate::extract::Query;
use crate::openapi::{Absent, Common};
use crate::reply::RouteResult;
use crate::routing::Routes;
use crate::wire::fields::{boolean, integer, text};

/// The default number of audit entries in a page.
const DEFAULT_MAX: usize = 100;

const PARAMETERS: [&str; 8] = [
    "cursor", "before", "since", "identity", "action", "object", "refused", "max",
];

pub(super) fn routes() -> Routes {
    Routes::default().api(Operation::ReadAudit, routes!(read_audit))
}

/// Reads the audit log.
///
/// Returns the newest entries by default. `since` selects the first entries from a given time, and
/// `cursor` and `before` page forwards and backwards. One request scans at most 16 MiB, so a short
/// page does not mean the end. Old entries are dropped when the log reaches 100 MiB.
#[utoipa::path(
    get, path = "/v1/audit", tag = "host",
    params(
        ("cursor" = Option<String>, Query,
            description = "The `next` cursor of an earlier response"),
        ("before" = Option<String>, Query,
            description = "The `previous` cursor of an earlier response; cannot be used with \
                           `cursor`"),
        ("since" = Option<u64>, Query,
            description = "Only entries at or after this time, in milliseconds since the Unix \
                           epoch"),
        ("identity" = Option<String>, Query,
            description = "Only entries whose identity contains this text"),
        ("action" = Option<String>, Query,
            description = "Only entries whose action contains this text"),
        ("object" = Option<String>, Query,
            description = "Only entries whose object contains this text"),
        ("refused" = Option<bool>, Query, description = "Only denied or failed requests"),
        ("max" = Option<u32>, Query, description = "Page size, 1 to 1000; default 100")
    ),
    responses(
        (status = 200, description = "The entries, oldest first", body = AuditPage),
        Common, Absent
    )
)]
async fn read_audit(session: Session, query: Query) -> RouteResult<Json<AuditPage>> {
    let mut wanted = AuditQuery {
        max: DEFAULT_MAX,
        ..AuditQuery::default()
    };
    let (mut after, mut before) = (None, None);
    query.read(&PARAMETERS, |name, value| {
        let which = &mut wanted.wanted;
        match name {
            "cursor" => after = Some(text(value)?.to_owned()),
            "before" => before = Some(text(value)?.to_owned()),
            "since" => wanted.since = Some(integer(value, 0, u64::MAX)?),
            "identity" => text(value)?.clone_into(&mut which.identity),
            "action" => text(value)?.clone_into(&mut which.action),
            "object" => text(value)?.clone_into(&mut which.object),
            "refused" => which.refused = boolean(value)?,
            _ => wanted.max = integer(value, 1, MAX_ENTRIES as u64)?,
        }
        Ok(())
    })?;
    if after.is_some() && before.is_some() {
        let detail = "\"cursor\" and \"before\" cannot be used together";
        return Err(Problem::new(Code::InvalidParameter, detail));
    }
    wanted.cursor = after.as_deref().map(cursor).transpose()?;
    wanted.before = before.as_deref().map(cursor).transpose()?;
    let page = session.host().audit(wanted).await?;
    let page = page.ok_or_else(|| Problem::new(Code::NotFound, "this host keeps no audit log"))?;
    Ok(Json(AuditPage {
        entries: page.entries,
        next: page.next.to_string(),
        previous: page.previous.map(|point| point.to_string()),
        more: page.more,
    }))
}

fn cursor(text: &str) -> RouteResult<audit::Cursor> {
    text.parse()
        .map_err(|fact: &str| Problem::new(Code::InvalidCursor, fact))
}
