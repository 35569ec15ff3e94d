//! What all responses have in common.

use axum::Json;
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use serde::Serialize;
use serde_json::Value;

use crate::error::Problem;

/// What a route answers with when all is well.
pub(crate) type RouteResult<T> = Result<T, Problem>;

/// A view as JSON. A view that cannot be serialised is a fault of ours.
pub(crate) fn json<T: Serialize>(view: &T) -> RouteResult<Json<Value>> {
    serde_json::to_value(view).map(Json).map_err(|error| {
        tracing::error!("a view could not be written as JSON: {error}");
        Problem::internal()
    })
}

/// The answer to a definition: `201` and where it is when it is new.
pub(crate) fn defined(view: Json<Value>, made: bool, location: &str) -> RouteResult<Response> {
    if !made {
        return Ok(view.into_response());
    }
    // Names have no character that a path or a header could not bear.
    let location = HeaderValue::try_from(location).map_err(|_bad| Problem::internal())?;
    Ok((StatusCode::CREATED, [(header::LOCATION, location)], view).into_response())
}

/// Says that nobody keeps an answer or guesses what it is, where the route says nothing else.
pub(crate) fn protect(headers: &mut HeaderMap) {
    let nosniff = HeaderValue::from_static("nosniff");
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, nosniff);
    let no_store = || HeaderValue::from_static("no-store");
    headers
        .entry(header::CACHE_CONTROL)
        .or_insert_with(no_store);
}
