//! The pages that report an error.

use askama::Template;
use axum::response::{Html, IntoResponse as _, Response};
use oncue_server::web::Problem;
use oncue_service::Session;

use super::control_characters::mark_page;
use super::frame::Frame;
use super::page::secured;

#[derive(Template)]
#[template(path = "error.html")]
struct ErrorPage {
    frame: Frame,
    status: u16,
    title: String,
    detail: String,
}

#[derive(Template)]
#[template(path = "outage.html")]
struct OutagePage {
    detail: String,
}

/// Renders an error as an HTML page.
pub(crate) fn error(session: &Session, problem: &Problem) -> Response {
    let page = ErrorPage {
        frame: Frame::bare("error", session),
        status: problem.status().as_u16(),
        title: problem.code().meaning().trim().to_owned(),
        detail: problem.detail().to_owned(),
    };
    let written = page
        .render()
        .unwrap_or_else(|_| "the page could not be rendered".to_owned());
    secured((problem.status(), Html(mark_page(written))).into_response())
}

/// Renders the error page shown when no host currently owns the shared store.
pub(crate) fn outage(problem: &Problem) -> Option<Response> {
    let detail = problem.detail().to_owned();
    let written = mark_page(OutagePage { detail }.render().ok()?);
    Some(secured((problem.status(), Html(written)).into_response()))
}
