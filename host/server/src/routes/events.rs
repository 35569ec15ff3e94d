//! What happens, as server-sent events.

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

/// Events that wait for one slow client, beside the manager's own backlog.
const WAITING_EVENTS: usize = 64;

pub(super) fn routes() -> Routes {
    Routes::default().api(Operation::WatchEvents, routes!(watch_events))
}

/// What happens from now on, as server-sent events: the event's name is its kind, its data JSON.
/// Whoever sees some queues only is told of these. A client that lags behind gets an event `lagged`
/// with `missed`, the number of events it did not get. The stream ends with the token that asked
/// for it.
#[utoipa::path(
    get, path = "/v1/events", tag = "host",
    responses(
        (status = 200, description = "Events until one end closes", body = String,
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

/// Passes events on until the manager ends or the client is gone.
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
            tracing::error!("an event could not be written as JSON");
            continue;
        };
        if sender.send(Ok(event)).await.is_err() {
            return;
        }
    }
}

/// An event of the stream: the name is the kind, the data all of it.
fn written(value: &Value) -> Option<Event> {
    let kind = value.get("kind")?.as_str()?;
    Some(Event::default().event(kind).data(value.to_string()))
}
