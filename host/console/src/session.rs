//! Login and logout: a token is exchanged for a session cookie.

use axum::extract::{Request, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{IntoResponse, Redirect, Response};
use oncue_core::code::Code;
use oncue_server::web::{
    App, IDENTITY_HEADER, Payload, Problem, QUERY_VALUE, cookie, is_own_origin, session_cookie,
    session_id,
};
use oncue_service::Session;
use percent_encoding::{AsciiSet, percent_encode};

use super::form::Form;
use super::params::Params;

/// The URL path of the login page.
pub(crate) const LOGIN: &str = "/login";

/// The maximum length in bytes of the path to redirect to after login.
const MAX_NEXT: usize = 1_000;

/// The maximum size of a submitted login form, in bytes. This leaves room for the access token, the
/// CSRF token and a percent-encoded redirect path.
const MAX_FORM: usize = 4 << 10;

pub(super) async fn show(session: Session) -> impl IntoResponse {
    let headers = [
        (IDENTITY_HEADER, session.identity().name.clone()),
        ("cache-control", "no-store".to_owned()),
    ];
    (StatusCode::NO_CONTENT, headers)
}

/// Percent-encodes a redirect path for use as a query parameter, truncated to [`MAX_NEXT`] bytes.
pub(crate) fn encode(text: &str) -> String {
    const ESCAPED: &AsciiSet = &QUERY_VALUE.remove(b'/');
    percent_encode(&text.as_bytes()[..text.len().min(MAX_NEXT)], ESCAPED).to_string()
}

/// Returns the name of the cookie that holds the login form's CSRF token before a session exists.
const fn form_cookie(is_secure: bool) -> &'static str {
    if is_secure {
        "__Host-oncue-login"
    } else {
        "oncue-login"
    }
}

/// Returns the login form's CSRF token from the request's cookie.
fn given_form_token(headers: &HeaderMap, is_secure: bool) -> Option<&str> {
    cookie(headers, form_cookie(is_secure)).filter(|token| !token.is_empty())
}

/// Returns the login form's CSRF token and its `set-cookie` header. An existing token is reused, so
/// that login forms in the browser's other tabs stay valid.
pub(crate) fn form_token(headers: &HeaderMap, is_secure: bool) -> (String, String) {
    let token =
        given_form_token(headers, is_secure).map_or_else(oncue_access::random_id, str::to_owned);
    let name = form_cookie(is_secure);
    let secure = if is_secure { "; Secure" } else { "" };
    let cookie = format!("{name}={token}; Path=/; HttpOnly; SameSite=Strict{secure}");
    (token, cookie)
}

pub(super) async fn login(
    State(server): State<App>,
    session: Session,
    request: Request,
) -> Result<Response, Problem> {
    let (parts, body) = request.into_parts();

    let payload = Payload::read_small(&server, &parts, body, MAX_FORM).await?;
    let form = Params::parse(&payload.bytes);
    let next = own_path(form.text("next"));
    let security = server.security();
    if !security.access.is_enforced() {
        return Ok(Redirect::to(next).into_response());
    }
    if !is_own_origin(&parts.headers, security.access.is_enforced())
        && given_form_token(&parts.headers, security.is_secure()) != Some(form.text("csrf"))
    {
        let detail =
            "the login form's CSRF token is missing or invalid; reload /login and try again";
        return Err(Problem::new(Code::ForeignOrigin, detail));
    }
    match session.tokens().login(form.text("token")) {
        Ok(id) => {
            let cookie = session_cookie(Some(&id), security.is_secure());

            Ok(([(header::SET_COOKIE, cookie)], Redirect::to(next)).into_response())
        }
        Err(problem) => {
            let code = problem.code;

            let back = format!("{LOGIN}?failed={code}&next={}", encode(next));
            Ok(Redirect::to(&back).into_response())
        }
    }
}

/// Ends the login session. The form's CSRF token prevents other sites from logging the user out.
pub(super) async fn logout(
    State(server): State<App>,
    session: Session,
    headers: HeaderMap,
    _form: Form,
) -> Result<Response, Problem> {
    let is_secure = server.security().is_secure();
    session.tokens().logout(session_id(&headers, is_secure))?;
    let cookie = session_cookie(None, is_secure);
    Ok(([(header::SET_COOKIE, cookie)], Redirect::to(LOGIN)).into_response())
}

/// Returns `next` if it is a local path, and `/` otherwise. This prevents open redirects.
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
