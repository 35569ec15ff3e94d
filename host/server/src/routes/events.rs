//! The route that streams the host's events as server-sent events.

use std::convert::Infallible;

use axum::response::Response;
use axum::response::sse::Event;
use oncue_service::operations::Events;
use oncue_service::{Operation, Session};
use serde_json::{Value, json};
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::mpsc;
use utoipa_axum::routes;

use crate::extract::NoQuery;
use crate::openapi::Common;
use crate::reply::RouteResult;
use crate::routing::Routes;
use crate::stream;

/// The number of events buffered for one slow client, in addition to the manager's own buffer.
const WAITING_EVENTS: usize = 64;

pub(super) fn routes() -> Routes {
    Routes::default().api(Operation::WatchEvents, routes!(watch_events))
}

/// Streams the host's events as server-sent events.
///
/// Each event's name is its kind, and its data is JSON. A caller receives events only for the
/// queues that it may see. A client that falls behind receives a `lagged` event, whose field
/// `missed` counts the lost events. The stream ends when the caller's token becomes invalid.
#[utoipa::path(
    get, path = "/v1/events", tag = "host",
    responses(
        (status = 200, description = "A stream of events", body = String,
            content_type = "text/event-stream"),
        Common
    )
)]
async fn watch_events(session: Session, _: NoQuery) -> RouteResult<Response> {
    let (events, waiter) = session.host().events()?;
    let (sender, receiver) = mpsc::channel(WAITING_EVENTS);

    tokio::spawn(async move {
        tokio::select! {
            () = pass_on(events, &sender) => {}
            _ = waiter.interrupted() => {}

            () = sender.closed() => {}

        }
    });
    Ok(stream::events(receiver))
}

/// Forwards events until the manager stops or the client disconnects.
async fn pass_on(mut events: Events, sender: &mpsc::Sender<Result<Event, Infallible>>) {
    loop {
        let event = match events.next().await {
            Ok(event) => serde_json::to_value(&event)
                .ok()
                .and_then(|value| written(&value)),
            Err(RecvError::Lagged(missed)) => {
                let lag = json!({ "kind": "lagged", "missed": missed });
                written(&lag)
            }
            Err(RecvError::Closed) => return,
        };
        let Some(event) = event else {
            tracing::error!(
                "an event could not be written as JSON, so a client's event stream \
                omits it; report this as a bug"
            );
            continue;
        };
        if sender.send(Ok(event)).await.is_err() {
            return;
        }
    }
}

/// Converts a JSON event to a server-sent event that is named after its `kind`.
fn written(value: &Value) -> Option<Event> {
    let kind = value.get("kind")?.as_str()?;
    Some(Event::default().event(kind).data(value.to_string()))
}
