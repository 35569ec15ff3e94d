//! A page as a response, and the error of a page or an action.

use askama::Template;
use axum::http::{HeaderName, HeaderValue, StatusCode, header};
use axum::response::{Html, IntoResponse, Response};
use oncue_manager::contract::error::ApiError;
use oncue_server::web::{NotDone, Problem};

use super::control_characters::mark_page;

/// What a page answers with.
pub(super) type PageResult = Result<Response, PageError>;

/// Writes a page.
pub(super) fn page(template: &impl Template) -> PageResult {
    match template.render() {
        Ok(text) => Ok(Html(mark_page(text)).into_response()),
        Err(error) => {
            tracing::error!("a page could not be written: {error}");
            Err(PageError(Problem::internal()))
        }
    }
}

/// Why there is no page, or why an action was not done. The server has it rendered as a page.
#[derive(Clone, Debug)]
pub(crate) struct PageError(Problem);

impl PageError {
    /// The status of the answer.
    pub(super) fn status(&self) -> StatusCode {
        self.0.status()
    }

    pub(super) fn problem(&self) -> &Problem {
        &self.0
    }

    pub(super) fn text(&self) -> &str {
        self.0.detail()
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

/// Marks an answer as that of an action that was not done.
pub(super) fn not_done(mut response: Response, why: &PageError) -> Response {
    response.extensions_mut().insert(NotDone(why.0.code()));
    response
}

/// What a page may do: only what comes from here, and no other page may hold it in a frame.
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
