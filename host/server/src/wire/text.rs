//! Encodes text for HTTP header values, using [`oncue_core::escape`].

use axum::http::HeaderValue;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC};

pub(crate) use oncue_core::escape::{decode, encode_name};

/// The characters to escape in a query parameter's value: all except RFC 3986's unreserved
/// characters.
pub const QUERY_VALUE: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

/// Encodes text as a header value.
pub(crate) fn encode(text: &str) -> HeaderValue {
    let value = oncue_core::escape::encode(text);
    HeaderValue::try_from(value).expect("only visible ASCII and inner spaces are written")
}
