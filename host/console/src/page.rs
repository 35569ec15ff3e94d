//! Renders templates into HTTP responses, and defines the error type of pages and actions.

use askama::Template;
use axum::http::{HeaderName, HeaderValue, StatusCode, header};
use axum::response::{Html, IntoResponse, Response};
use oncue_core::code::Code;
use oncue_manager::contract::error::ApiError;
use oncue_server::web::{NotDone, Problem};

use super::control_characters::mark_page;

/// The return type of a page handler.
pub(super) type PageResult = Result<Response, PageError>;

/// Renders a template into an HTML response.
pub(super) fn page(template: &impl Template) -> PageResult {
    match template.render() {
        Ok(text) => Ok(Html(mark_page(text)).into_response()),
        Err(error) => {
            tracing::error!("cannot render a console page: {error}");
            Err(PageError(Problem::internal()))
        }
    }
}

/// An error from a page or a form action. The server renders it as an HTML error page.
#[derive(Clone, Debug)]
pub(crate) struct PageError(Problem);

impl PageError {
    /// Returns the HTTP status code of the error.
    pub(super) fn status(&self) -> StatusCode {
        self.0.status()
    }

    pub(super) fn problem(&self) -> &Problem {
        &self.0
    }

    pub(super) fn text(&self) -> &str {
        self.0.detail()
    }

    /// Returns whether the action may have taken effect in spite of the error.
    pub(super) fn is_in_doubt(&self) -> bool {
        self.0.code() == Code::CommitUnknown
    }
}

impl From<Problem> for PageError {
    fn from(problem: Problem) -> Self {
        Self(problem)
    }
}

impl From<ApiError> for PageError {
    fn from(error: ApiError) -> Self {
        Self(error.into())
    }
}

impl IntoResponse for PageError {
    fn into_response(self) -> Response {
        self.0.into_page()
    }
}

/// Marks a response as belonging to a failed action, so that the audit log records the error code.
pub(super) fn not_done(mut response: Response, why: &PageError) -> Response {
    response.extensions_mut().insert(NotDone(why.0.code()));
    response
}

/// The Content-Security-Policy of every page. It allows only same-origin resources and forbids
/// framing.
const POLICY: &str = "default-src 'self'; base-uri 'none'; form-action 'self'; \
                      frame-ancestors 'none'; object-src 'none'";

pub(super) fn secured(mut response: Response) -> Response {
    let headers = response.headers_mut();
    let always: [(HeaderName, &'static str); 4] = [
        (header::CONTENT_SECURITY_POLICY, POLICY),
        (header::X_FRAME_OPTIONS, "DENY"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "same-origin"),
    ];
    for (name, value) in always {
        headers.insert(name, HeaderValue::from_static(value));
    }
    if !headers.contains_key(header::CACHE_CONTROL) {
        headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    }
    response
}
