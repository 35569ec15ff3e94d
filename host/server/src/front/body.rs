//! Classifies response bodies.

use axum::response::Response;
use oncue_service::Operation;

use super::request::Buffered;

/// Returns whether a response is an event stream. The operation decides this, not the content type,
/// because a message may have any content type.
pub(super) fn is_event_stream(request: &Buffered, response: &Response) -> bool {
    response.status().is_success() && request.endpoint.operation == Operation::WatchEvents
}
