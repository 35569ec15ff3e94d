//! How a person at a browser comes in and goes: a token is exchanged for a cookie. The form itself
//! is a page of the console.

use axum::Router;
use axum::extract::{Request, State};
use axum::http::request::Parts;
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::{get, post};
use oncue_access::audit;
use oncue_core::code::Code;
use percent_encoding::{AsciiSet, percent_encode};

use super::Who;
use crate::app::App;
use crate::console::Form;
use crate::credentials::{cookie, session_cookie, session_id};
use crate::error::Problem;
use crate::extract::Payload;
use crate::origin;
use crate::security::Peer;
use crate::wire::text::QUERY_VALUE;

/// Where a person comes in.
pub(crate) const LOGIN: &str = "/login";

/// The path at which a host of a shared store asks the owner whose session a cookie belongs to.
pub(crate) const SESSION: &str = "/session";

/// The response header of [`SESSION`] that carries the identity's name.
pub(crate) const IDENTITY_HEADER: &str = "oncue-identity";

/// Longest path that is gone back to, in bytes.
const MAX_NEXT: usize = 1_000;

/// Longest login form, in bytes: its tokens, and the longest path with every byte escaped.
const MAX_FORM: usize = 4 << 10;

/// The routes for sessions. They are not in the API, where each request carries a token.
pub(crate) fn routes() -> Router<App> {
    Router::new()
        .route(LOGIN, post(come_in))
        .route("/logout", post(go))
        .route(SESSION, get(show_session))
}

async fn show_session(who: Who) -> impl IntoResponse {
    let headers = [
        (IDENTITY_HEADER, who.0.name.clone()),
        ("cache-control", "no-store".to_owned()),
    ];
    (StatusCode::NO_CONTENT, headers)
}

/// A text as a part of a query.
pub(crate) fn encode(text: &str) -> String {
    const ESCAPED: &AsciiSet = &QUERY_VALUE.remove(b'/');
    percent_encode(&text.as_bytes()[..text.len().min(MAX_NEXT)], ESCAPED).to_string()
}

/// The cookie that holds the login form's CSRF token: there is no session yet to hold it.
const fn form_cookie(is_secure: bool) -> &'static str {
    if is_secure {
        "__Host-oncue-login"
    } else {
        "oncue-login"
    }
}

/// The token of the login form that this browser was given.
fn given_form_token(headers: &HeaderMap, is_secure: bool) -> Option<&str> {
    cookie(headers, form_cookie(is_secure)).filter(|token| !token.is_empty())
}

/// The login form's CSRF token and its `set-cookie` header. A browser keeps the token that it has,
/// so that forms in its other tabs stay valid.
pub(crate) fn form_token(headers: &HeaderMap, is_secure: bool) -> (String, String) {
    let token =
        given_form_token(headers, is_secure).map_or_else(oncue_access::random_id, str::to_owned);
    let name = form_cookie(is_secure);
    let secure = if is_secure { "; Secure" } else { "" };
    let cookie = format!("{name}={token}; Path=/; HttpOnly; SameSite=Strict{secure}");
    (token, cookie)
}

async fn come_in(State(app): State<App>, request: Request) -> Result<Response, Problem> {
    let (parts, body) = request.into_parts();
    let address = parts.extensions.get::<Peer>().map(|peer| peer.0.ip());
    let payload = Payload::read_small(&app, &parts, body, MAX_FORM).await?;
    let form = String::from_utf8_lossy(&payload.bytes);
    // The fields stand as in a query.
    let query = format!("{LOGIN}?{form}").parse::<axum::http::Uri>();
    let fields = query
        .ok()
        .and_then(|uri| axum::extract::Query::<Vec<(String, String)>>::try_from_uri(&uri).ok());
    let fields = fields.map(|query| query.0).unwrap_or_default();
    let field = |name: &str| {
        let found = fields.iter().find(|(its, _)| its == name);
        found.map(|(_, value)| value.as_str()).unwrap_or_default()
    };
    let next = own_path(field("next"));
    let security = &app.options.security;
    if !security.access.is_enforced() {
        return Ok(Redirect::to(next).into_response());
    }
    if !origin::is_own(&parts.headers, security.access.is_enforced())
        && given_form_token(&parts.headers, security.is_secure()) != Some(field("csrf"))
    {
        let detail = "the form is not that of this host's login page; load /login again";
        return Err(Problem::new(Code::ForeignOrigin, detail));
    }
    let login = security.access.login(field("token"), address);
    match login {
        Ok((id, identity)) => {
            let cookie = session_cookie(Some(&id), security.is_secure());
            app.note("login", &identity.name, audit::DONE, address);
            Ok(([(header::SET_COOKIE, cookie)], Redirect::to(next)).into_response())
        }
        Err(problem) => {
            let code = problem.code;
            if code == Code::NotAuthorized {
                app.note("login", "", code.as_str(), address);
            }
            let back = format!("{LOGIN}?failed={code}&next={}", encode(next));
            Ok(Redirect::to(&back).into_response())
        }
    }
}

/// The form bears the token of its session, as every form does: another page cannot end it.
async fn go(State(app): State<App>, who: Who, parts: Parts, _form: Form) -> Response {
    let security = &app.options.security;
    let address = parts.extensions.get::<Peer>().map(|peer| peer.0.ip());
    app.note("logout", &who.0.name, audit::DONE, address);
    if let Some(id) = session_id(&parts.headers, security.is_secure()) {
        security.access.logout(id);
    }
    let cookie = session_cookie(None, security.is_secure());
    ([(header::SET_COOKIE, cookie)], Redirect::to(LOGIN)).into_response()
}

/// A path of this host, or its first page: never another host.
fn own_path(next: &str) -> &str {
    let own = next.starts_with('/')
        && !next.starts_with("//")
        && next.len() <= MAX_NEXT
        && next
            .bytes()
            .all(|byte| byte.is_ascii_graphic() && byte != b'\\');
    if own { next } else { "/" }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nobody_is_led_to_another_host() {
        let check = |next: &str, wanted: &str| assert_eq!(own_path(next), wanted, "{next}");
        check("/queues/a?x=1", "/queues/a?x=1");
        check("//evil.example", "/");
        check("/\\evil.example", "/");
        check("https://evil.example", "/");
        check("", "/");
        check("/a\nb", "/");
        assert_eq!(encode("/queues/a b?c"), "/queues/a%20b%3Fc");
    }
}
