//! Lists and revokes tokens.

use askama::Template;
use axum::response::Response;
use oncue_access::tokens::Token;
use oncue_core::definition::Pattern;
use oncue_core::time::Timestamp;
use oncue_manager::{Clock as _, SystemClock};

use super::form::{Form, back, confirmed};
use super::format;
use super::frame::Frame;
use super::page::{PageResult, page};
use super::params::Params;
use super::viewer::Viewer;

pub(super) const PATH: &str = "/tokens";

struct TokenRow {
    name: String,
    role: &'static str,
    grants: Vec<(&'static str, String)>,
    created: String,
    expires: String,
    is_over: bool,
}

#[derive(Template)]
#[template(path = "tokens.html")]
struct TokensPage {
    frame: Frame,
    /// The table rows, or `None` if the host does not require tokens.
    rows: Option<Vec<TokenRow>>,
    /// The secret of the token that was just created.
    secret: Option<String>,
}

/// Joins patterns into a comma-separated list.
pub(super) fn joined(patterns: &[Pattern]) -> String {
    let patterns: Vec<_> = patterns.iter().map(Pattern::as_str).collect();
    patterns.join(", ")
}

pub(super) fn end_of(token: &Token) -> String {
    token.expires.map_or_else(
        || "never".to_owned(),
        |end| format::moment(Timestamp(end)) + " UTC",
    )
}

fn row(token: &Token) -> TokenRow {
    let grants = token.identity.grants.lists();
    let sends_as = token.identity.grants.sends_as.iter();
    let sends_as = sends_as.map(|manager| ("sends-as", manager.to_string()));
    TokenRow {
        name: token.identity.name.clone(),
        role: token.identity.role.as_str(),
        grants: grants
            .map(|(key, list)| (key, joined(list)))
            .chain(sends_as)
            .collect(),
        created: format::moment(Timestamp(token.created)),
        expires: end_of(token),
        is_over: token.expires.is_some_and(|end| end <= SystemClock.now().0),
    }
}

pub(super) async fn list(viewer: Viewer, params: Params) -> PageResult {
    listed(&viewer, Frame::new(&viewer, PATH, &params).await?, None)
}

/// Renders the list of tokens. A new token's `secret` appears only in this response and is not
/// stored.
pub(super) fn listed(viewer: &Viewer, frame: Frame, secret: Option<String>) -> PageResult {
    let all = viewer.tokens().list()?;
    page(&TokensPage {
        frame: frame.without_refresh(),
        rows: all.map(|all| all.iter().map(row).collect()),
        secret,
    })
}

/// Revokes a token, if the user typed its name to confirm.
pub(super) async fn revoke(viewer: Viewer, form: Form) -> Response {
    let done = async {
        let name = format::brief(form.text("name"), 128);
        viewer.name_object(&name);
        confirmed(&form, &name)?;
        viewer.tokens().revoke(&name).await?;
        Ok(format!("Token \"{name}\" is revoked."))
    };
    back(&viewer, PATH, done.await)
}
