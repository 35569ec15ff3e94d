//! Lossless percent-encoding of text for HTTP header values, header names and URLs.
//!
//! A header can hold only visible ASCII. Other bytes, and `%` itself, are percent-encoded, as in
//! the HTTP binding of CloudEvents.

use std::borrow::Cow;

use percent_encoding::{AsciiSet, CONTROLS, NON_ALPHANUMERIC, percent_decode, utf8_percent_encode};

/// The characters that are escaped in a header value.
const VALUE: &AsciiSet = &CONTROLS.add(b'%');

/// The characters to escape: everything except letters, digits and the punctuation that is safe in
/// both URLs and header names.
const PUNCTUATION: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');

/// The characters that are escaped in a path segment or query value: all but the unreserved
/// characters of RFC 3986.
const URL_PART: &AsciiSet = &PUNCTUATION.remove(b'~');

/// The characters that are escaped in a header name.
const NAME: &AsciiSet = &{
    let mut set = PUNCTUATION.add(b'A');
    let mut capital = b'B';
    while capital <= b'Z' {
        set = set.add(capital);
        capital += 1;
    }
    set
};

/// Percent-encodes text for an HTTP header value. The result contains only printable ASCII, and
/// neither starts nor ends with a space.
#[must_use]
pub fn encode(text: &str) -> String {
    let mut value = escape(text, VALUE);
    // HTTP trims leading and trailing spaces, so escape them.
    if value.ends_with(' ') {
        value.replace_range(value.len() - 1.., "%20");
    }
    if value.starts_with(' ') {
        value.replace_range(..1, "%20");
    }
    value
}

/// Percent-encodes a property name for use in an HTTP header name. Header names are lower-case, so
/// capitals are escaped too.
#[must_use]
pub fn encode_name(text: &str) -> String {
    escape(text, NAME)
}

/// Percent-encodes text for use as a URL path segment or query value.
#[must_use]
pub fn encode_url_part(text: &str) -> String {
    escape(text, URL_PART)
}

/// Percent-encodes text with lower-case hex digits, because header names are lower-case.
fn escape(text: &str, set: &'static AsciiSet) -> String {
    let mut escaped = String::with_capacity(text.len());
    for part in utf8_percent_encode(text, set) {
        if part.starts_with('%') {
            escaped.extend(part.chars().map(|digit| digit.to_ascii_lowercase()));
        } else {
            escaped.push_str(part);
        }
    }
    escaped
}

/// Decodes a header value. A `%` that is not followed by two hex digits is kept as it is.
///
/// # Errors
/// Returns the problem and the fix if the result is not UTF-8.
pub fn decode(bytes: &[u8]) -> Result<String, String> {
    if !bytes.contains(&b'%')
        && let Ok(text) = std::str::from_utf8(bytes)
    {
        return Ok(text.to_owned());
    }
    percent_decode(bytes)
        .decode_utf8()
        .map(Cow::into_owned)
        .map_err(|_bytes| {
            "is not UTF-8; encode the text as UTF-8, and write each non-ASCII byte as % and two \
             hex digits"
                .to_owned()
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(text: &str, written: &str) {
        let value = encode(text);
        assert_eq!(value, written, "{text:?}");
        assert_eq!(decode(value.as_bytes()).as_deref(), Ok(text), "{written}");
        let name = encode_name(text);
        assert_eq!(decode(name.as_bytes()).as_deref(), Ok(text), "{name}");
    }

    #[test]
    fn every_text_comes_back() {
        check("", "");
        check("order 66", "order 66");
        check(" order ", "%20order%20");
        check(" ", "%20");
        check("100%", "100%25");
        check("%41", "%2541");
        check("Größe\n", "Gr%c3%b6%c3%9fe%0a");
        check("a=\"b\", c;d", "a=\"b\", c;d");
    }

    #[test]
    fn a_name_is_a_header_name() {
        assert_eq!(encode_name("Region.eu"), "%52egion.eu");
        assert_eq!(encode_name("a b"), "a%20b");
    }

    #[test]
    fn plain_clients_are_understood() {
        assert_eq!(decode(b"100%").as_deref(), Ok("100%"));
        assert_eq!(decode(b"5%zz").as_deref(), Ok("5%zz"));
        assert_eq!(decode("Größe".as_bytes()).as_deref(), Ok("Größe"));
        assert_eq!(decode(b"%C3%B6").as_deref(), Ok("ö"));
        assert!(decode(b"\xff").is_err());
        assert!(decode(b"%ff").is_err());
    }
}
