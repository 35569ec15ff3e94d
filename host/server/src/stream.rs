//! Answers that come in parts: a bounded channel as a stream.

use std::convert::Infallible;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::Extension;
use axum::http::{HeaderValue, header};
use axum::response::sse::{Event, KeepAlive};
use axum::response::{IntoResponse as _, Response, Sse};
use futures_core::Stream;
use oncue_access::quota::Share;
use oncue_net::listener::Activity;
use tokio::sync::mpsc;

/// How often a comment is sent when nothing happens, so that both ends notice a dead connection.
const KEEP_ALIVE: Duration = Duration::from_secs(15);

/// Marks an answer that is an event stream.
#[derive(Clone, Copy)]
struct Endless;

/// Server-sent events from a channel, which proxies are told to pass on as they come.
pub fn events(receiver: mpsc::Receiver<Result<Event, Infallible>>) -> Response {
    let stream = Sse::new(Parts(receiver)).keep_alive(KeepAlive::new().interval(KEEP_ALIVE));
    ([("x-accel-buffering", "no")], Extension(Endless), stream).into_response()
}

/// If the answer is an event stream, its connection stays occupied, and ends when the stream does.
pub(crate) fn keep_connection(response: &mut Response, connection: &Activity, occupied: Share) {
    if response.extensions().get::<Endless>().is_some() {
        connection.carry_stream(occupied);
        let close = HeaderValue::from_static("close");
        response.headers_mut().insert(header::CONNECTION, close);
    }
}

/// The reading end of a bounded channel, as the stream that an answer is made of. It ends when the
/// writing end is dropped.
#[derive(Debug)]
pub struct Parts<T>(pub mpsc::Receiver<T>);

impl<T> Stream for Parts<T> {
    type Item = T;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<T>> {
        self.0.poll_recv(context)
    }
}
