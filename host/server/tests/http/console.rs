//! A client that uses the console as a browser without JavaScript does.

mod actions;
mod dead_letters;
mod pages;
mod resend;

use axum::body::{Body, to_bytes};
use axum::http::{HeaderMap, Request, StatusCode};
use tower::ServiceExt as _;

use crate::harness::Server;

/// A page as it came.
pub(crate) struct HtmlPage {
    pub(crate) status: StatusCode,
    pub(crate) headers: HeaderMap,
    pub(crate) text: String,
}

impl HtmlPage {
    #[track_caller]
    pub(crate) fn is(self, status: u16) -> Self {
        assert_eq!(self.status.as_u16(), status, "{}", self.text);
        self
    }

    /// Demands a text in the page.
    #[track_caller]
    pub(crate) fn has(self, text: &str) -> Self {
        assert!(self.text.contains(text), "no {text} in\n{}", self.text);
        self
    }

    #[track_caller]
    pub(crate) fn has_not(self, text: &str) -> Self {
        assert!(!self.text.contains(text), "{text} in\n{}", self.text);
        self
    }

    /// The first text between those two.
    #[track_caller]
    pub(crate) fn between(&self, before: &str, after: char) -> &str {
        let rest = self.text.split(before).nth(1);
        rest.and_then(|rest| rest.split(after).next())
            .unwrap_or_else(|| panic!("no {before} in\n{}", self.text))
    }

    /// Where the browser is sent.
    #[track_caller]
    pub(crate) fn location(&self) -> &str {
        assert_eq!(self.status, 303, "{}", self.text);
        self.headers["location"].to_str().expect("ASCII")
    }
}

pub(crate) async fn send(server: &Server, request: Request<Body>) -> HtmlPage {
    let answer = server.router.clone().oneshot(request).await;
    let (parts, body) = answer.expect("infallible").into_parts();
    let body = to_bytes(body, usize::MAX).await.expect("a body");
    HtmlPage {
        status: parts.status,
        headers: parts.headers,
        text: String::from_utf8_lossy(&body).into_owned(),
    }
}

pub(crate) async fn get(server: &Server, path: &str) -> HtmlPage {
    let request = Request::builder().uri(path).header("accept", "text/html");
    send(server, request.body(Body::empty()).expect("a request")).await
}

/// Sends a form as it stands.
pub(crate) async fn post(server: &Server, path: &str, form: &str) -> HtmlPage {
    let request = Request::post(path).header("content-type", "application/x-www-form-urlencoded");
    let body = Body::from(form.to_owned());
    send(server, request.body(body).expect("a request")).await
}

/// The token in a page's forms.
pub(crate) async fn token(server: &Server) -> String {
    server
        .json(
            "PUT",
            "/v1/queues/token",
            serde_json::json!({"trigger": "none"}),
        )
        .await;
    let page = get(server, "/queues/token").await.is(200);
    let rest = page.text.split("name=\"csrf\" value=\"").nth(1);
    let token = rest
        .and_then(|rest| rest.split('"').next())
        .expect("a token");
    token.to_owned()
}

/// Sends a form with the token, and opens the page that it leads to.
pub(crate) async fn act(server: &Server, path: &str, form: &str) -> HtmlPage {
    let token = token(server).await;
    let sent = post(server, path, &format!("{form}&csrf={token}")).await;
    let location = sent.location().to_owned();
    get(server, &location).await.is(200)
}
