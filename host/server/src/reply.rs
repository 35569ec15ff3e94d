//! Helpers for building responses.

use axum::Json;
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use serde::Serialize;
use serde_json::Value;

use crate::error::Problem;

/// The result of a route, whose error is rendered as a problem response.
pub(crate) type RouteResult<T> = Result<T, Problem>;

/// Serialises a view as JSON. A failure is an internal error.
pub(crate) fn json<T: Serialize>(view: &T) -> RouteResult<Json<Value>> {
    serde_json::to_value(view).map(Json).map_err(|error| {
        tracing::error!("a response could not be encoded as JSON: {error}");
        Problem::internal()
    })
}

/// Returns the response to a define request. A new object gets status `201` and a `location`
/// header.
pub(crate) fn defined(view: Json<Value>, made: bool, location: &str) -> RouteResult<Response> {
    if !made {
        return Ok(view.into_response());
    }
    // Names contain only characters that are valid in paths and headers.
    let location = HeaderValue::try_from(location).map_err(|_bad| Problem::internal())?;
    Ok((StatusCode::CREATED, [(header::LOCATION, location)], view).into_response())
}

/// Disables content sniffing, and disables caching unless the route has set `cache-control`.
pub(crate) fn protect(headers: &mut HeaderMap) {
    let nosniff = HeaderValue::from_static("nosniff");
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, nosniff);
    let no_store = || HeaderValue::from_static("no-store");
    headers
        .entry(header::CACHE_CONTROL)
        .or_insert_with(no_store);
}
