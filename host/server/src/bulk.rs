//! Runs bulk requests (clear, delete, redrive, discard, retry) to completion.
//!
//! Any other request is cancelled when its connection closes. A bulk request would then stop
//! halfway, so each runs in its own task, from admission to its audit entry. It holds its permit
//! until then, which limits the number of such tasks. The exception is a redrive that is still
//! waiting for a plugin and has moved nothing, which ends when its client disconnects.

use std::convert::Infallible;

use axum::extract::Request;
use axum::http::StatusCode;
use axum::response::{IntoResponse as _, Response};
use tokio::sync::watch;

/// A channel that closes when the request's client disconnects.
#[derive(Clone)]
pub struct Client(pub watch::Receiver<()>);

/// Attaches a [`Client`] to the request. The client counts as connected until the returned sender
/// is dropped.
pub(crate) fn watch_client(request: &mut Request) -> watch::Sender<()> {
    let (present, client) = watch::channel(());
    request.extensions_mut().insert(Client(client));
    present
}

/// Runs a request in its own task, so that it completes even if the client disconnects.
pub(crate) async fn detached(
    _client: watch::Sender<()>,
    answer: impl Future<Output = Result<Response, Infallible>> + Send + 'static,
) -> Result<Response, Infallible> {
    // The task catches a route's panic itself, so joining fails only when the runtime shuts down.
    let ended = tokio::spawn(answer).await;
    ended.unwrap_or_else(|_| Ok(StatusCode::SERVICE_UNAVAILABLE.into_response()))
}
