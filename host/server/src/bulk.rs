//! Requests that work through a whole queue: clear, delete, redrive, discard, retry.
//!
//! Any other request ends with its connection. These would stop half way, so each runs as a task of
//! its own, from admission to its line in the audit log. It keeps its place among the admitted
//! requests until then, which bounds how many there are. Only a redrive that still waits for a
//! plugin, and has moved nothing, ends when its client leaves.

use std::convert::Infallible;

use axum::extract::{FromRequestParts, Request};
use axum::http::request::Parts;
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse, Response};
use oncue_manager::api::Handle;
use tokio::sync::watch;

use crate::app::App;

/// Closed when the client of a request has left.
#[derive(Clone)]
struct Client(watch::Receiver<()>);

/// A handle whose waits for plugins end when the client leaves.
pub(crate) struct ClientHandle(pub(crate) Handle);

impl FromRequestParts<App> for ClientHandle {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, app: &App) -> Result<Self, Infallible> {
        let client = parts.extensions.remove::<Client>();
        Ok(Self(app.handle.awaited_by(client.map(|client| client.0))))
    }
}

/// The request's client counts as present until the result is dropped.
pub(crate) fn watch_client(request: &mut Request) -> watch::Sender<()> {
    let (present, client) = watch::channel(());
    request.extensions_mut().insert(Client(client));
    present
}

/// Whether a request of `/v1` or of the console is one of them.
pub(crate) fn is_bulk(method: &Method, path: &str) -> bool {
    match *method {
        Method::POST => {
            path.ends_with("/clear")
                || path.ends_with("/redrive")
                || path.ends_with("/discard")
                || path.ends_with("/retry")
        }
        Method::DELETE => path
            .strip_prefix("/v1/queues/")
            .is_some_and(|queue| !queue.contains('/')),
        _ => false,
    }
}

/// Waits for an answer that is worked out to its end even when nobody waits.
pub(crate) async fn detached(
    _client: watch::Sender<()>,
    answer: impl Future<Output = Result<Response, Infallible>> + Send + 'static,
) -> Result<Response, Infallible> {
    // A route's panic is answered within the task; it only fails when the runtime shuts down.
    let ended = tokio::spawn(answer).await;
    ended.unwrap_or_else(|_| Ok(StatusCode::SERVICE_UNAVAILABLE.into_response()))
}
