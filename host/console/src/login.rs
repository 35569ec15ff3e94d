//! The login page, whose form submits an access token to [`super::session`].

use askama::Template;
use axum::extract::State;
use axum::http::{HeaderMap, header};
use axum::response::IntoResponse as _;
use oncue_server::web::App;

use super::frame::Frame;
use super::page::{PageResult, page};
use super::params::Params;
use super::session::form_token;
use super::viewer::Viewer;

#[derive(Template)]
#[template(path = "login.html")]
struct Login {
    frame: Frame,
    /// The CSRF token of the login form.
    csrf: String,
    /// The path to redirect to after login.
    next: String,
    /// The error message from the previous login attempt.
    fault: Option<&'static str>,
}

pub(super) async fn show(
    State(server): State<App>,
    headers: HeaderMap,
    viewer: Viewer,
    params: Params,
) -> PageResult {
    let fault = match params.text("failed") {
        "" => None,
        "rate-limited" => Some("Too many login attempts from this address. Try again shortly."),
        _ => Some("The token is invalid, revoked or expired."),
    };
    let (csrf, cookie) = form_token(&headers, server.security().is_secure());
    let form = page(&Login {
        csrf,
        frame: Frame::bare("login", &viewer),
        next: params.get("next").unwrap_or("/").to_owned(),
        fault,
    })?;
    Ok(([(header::SET_COOKIE, cookie)], form).into_response())
}
