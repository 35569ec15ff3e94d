//! Lists and revokes tokens. Those of administrators are left to `oncue token`, so a stolen one can
//! neither make its like nor lock the others out.

use std::path::{Path, PathBuf};

use askama::Template;
use axum::extract::State;
use axum::response::Response;
use oncue_access::identity::Role;
use oncue_access::tokens;
use oncue_access::tokens::{Token, TokensError};
use oncue_core::code::Code;
use oncue_core::definition::Pattern;
use oncue_core::time::Timestamp;
use oncue_manager::{Clock as _, SystemClock};

use super::form::{Form, back, confirmed};
use super::format;
use super::frame::Frame;
use super::page::{PageError, PageResult, page};
use super::params::Params;
use super::viewer::Viewer;
use crate::app::App;
use crate::asked::AuditDetail;
use crate::content::off_the_loop;
use crate::error::Problem;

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
    /// None on a host that asks for no tokens.
    rows: Option<Vec<TokenRow>>,
    /// Of the token that was just made.
    secret: Option<String>,
}

/// Patterns between commas.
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

pub(super) async fn list(State(app): State<App>, viewer: Viewer, params: Params) -> PageResult {
    listed(&app, Frame::new(&app, PATH, &params, &viewer).await?, None)
}

/// The list. A secret is in this one answer, and is kept nowhere.
pub(super) fn listed(app: &App, frame: Frame, secret: Option<String>) -> PageResult {
    let all = app.options.security.access.tokens();
    page(&TokensPage {
        frame: frame.still(),
        rows: all.map(|(_, all)| all.iter().map(row).collect()),
        secret,
    })
}

pub(super) fn only_by_command(what: &str) -> PageError {
    let detail = format!("{what} is managed only with \"oncue token\", on the host's machine");
    Problem::new(Code::NotPermitted, detail).into()
}

/// The tokens file, and the token of that name if there is one.
pub(super) fn find(app: &App, name: &str) -> Result<(PathBuf, Option<Token>), PageError> {
    let all = app.options.security.access.tokens();
    let (path, all) = all.ok_or_else(|| only_by_command("the first token"))?;
    Ok((
        path,
        all.into_iter().find(|token| token.identity.name == name),
    ))
}

pub(super) fn check_role(role: Role) -> Result<(), PageError> {
    match role {
        Role::Admin => Err(only_by_command("an administrator's token")),
        _ => Ok(()),
    }
}

/// Changes the file; the change holds when this answers.
pub(super) async fn write<T: Send + 'static>(
    app: &App,
    path: PathBuf,
    change: impl FnOnce(&Path) -> Result<T, TokensError> + Send + 'static,
) -> Result<T, PageError> {
    let security = app.options.security.clone();
    let done = off_the_loop(move || change(&path).inspect(|_| security.look_at_tokens(true)));
    done.await?.map_err(|error| match error {
        TokensError::Refused(..) | TokensError::Unknown(_) => {
            Problem::new(Code::InvalidParameter, error).into()
        }
        _ => Problem::new(Code::InvalidConfiguration, error).into(),
    })
}

/// Names the form's token in the audit log.
pub(super) fn audited(form: &Form, response: Response) -> Response {
    let object = Some(format::brief(form.text("name").trim(), 128));
    AuditDetail {
        object,
        ..AuditDetail::default()
    }
    .with(response)
}

/// Revokes a token, once its name is typed.
pub(super) async fn revoke(State(app): State<App>, form: Form) -> Response {
    let done = async {
        let name = format::brief(form.text("name"), 128);
        confirmed(&form, &name)?;
        let (path, token) = find(&app, &name)?;
        token.map_or(Ok(()), |token| check_role(token.identity.role))?;
        let said = format!("Token \"{name}\" is revoked.");
        write(&app, path, move |path| tokens::revoke(path, &name)).await?;
        Ok(said)
    };
    audited(&form, back(&app, PATH, done.await))
}
