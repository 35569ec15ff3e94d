//! Text in headers: [`oncue_core::escape`] as values of the HTTP library.

use axum::http::HeaderValue;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC};

pub(crate) use oncue_core::escape::{decode, encode_name};

/// What is escaped in the value of a query parameter: all but RFC 3986's unreserved characters.
pub const QUERY_VALUE: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

/// Writes a text as a header value.
pub(crate) fn encode(text: &str) -> HeaderValue {
    let value = oncue_core::escape::encode(text);
    HeaderValue::try_from(value).expect("only visible ASCII and inner spaces are written")
}
