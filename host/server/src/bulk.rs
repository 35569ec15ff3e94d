//! Requests that work through a whole queue: clear, delete, redrive, discard, retry.
//!
//! Any other request ends with its connection. These would stop half way, so each runs as a task of
//! its own, from admission to its line in the audit log. It keeps its place among the admitted
//! requests until then, which bounds how many there are. Only a redrive that still waits for a
//! plugin, and has moved nothing, ends when its client leaves.

use std::convert::Infallible;

use axum::extract::Request;
use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response};
use tokio::sync::watch;

/// Closed when the client of a request has left.
#[derive(Clone)]
pub struct Client(pub watch::Receiver<()>);

/// The request's client counts as present until the result is dropped.
pub(crate) fn watch_client(request: &mut Request) -> watch::Sender<()> {
    let (present, client) = watch::channel(());
    request.extensions_mut().insert(Client(client));
    present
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
