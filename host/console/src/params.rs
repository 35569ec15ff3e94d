//! Parses and builds URL-encoded query strings and form fields. Unknown parameters are ignored, so
//! that old bookmarks still work.

use std::convert::Infallible;

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use oncue_server::web::QUERY_VALUE;
use percent_encoding::utf8_percent_encode;

/// The maximum number of fields parsed. A redrive form has one field per selected message.
pub(super) const MAX_FIELDS: usize = 2_000;

/// The name-value pairs of a query string or form.
#[derive(Debug, Default)]
pub(crate) struct Params(Vec<(String, String)>);

impl Params {
    /// Wraps name-value pairs that were already parsed.
    pub(super) fn of(fields: Vec<(String, String)>) -> Self {
        Self(fields)
    }

    /// Returns whether [`Self::parse`] would drop some of the fields in `text`.
    pub(super) fn has_too_many_fields(text: &[u8]) -> bool {
        form_urlencoded::parse(text).nth(MAX_FIELDS).is_some()
    }

    /// Parses URL-encoded text such as `a=1&b=2`, up to [`MAX_FIELDS`] fields.
    pub(super) fn parse(text: &[u8]) -> Self {
        let fields = form_urlencoded::parse(text).take(MAX_FIELDS);
        Self(
            fields
                .map(|(name, text)| (name.into(), text.into()))
                .collect(),
        )
    }

    /// Returns the first value of the named parameter, unless it is missing or empty.
    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.all(name).next().filter(|text| !text.is_empty())
    }

    /// Returns the first value of the named parameter, or an empty string.
    pub(super) fn text(&self, name: &str) -> &str {
        self.get(name).unwrap_or_default()
    }

    /// Returns all values of the named parameter.
    pub(super) fn all(&self, name: &str) -> impl Iterator<Item = &str> {
        let named = self.0.iter().filter(move |(known, _)| known == name);
        named.map(|(_, text)| text.as_str())
    }

    /// Returns whether the named checkbox is checked.
    pub(super) fn is_on(&self, name: &str) -> bool {
        self.get(name).is_some()
    }

    /// Parses the named parameter. Returns `None` if it is missing or invalid.
    pub(super) fn number<T: std::str::FromStr>(&self, name: &str) -> Option<T> {
        self.get(name)?.parse().ok()
    }
}

impl<S: Send + Sync> FromRequestParts<S> for Params {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _state: &S) -> Result<Self, Infallible> {
        let query = parts.uri.query().unwrap_or_default();
        Ok(Self::parse(query.as_bytes()))
    }
}

/// Builds a URL from a path and query parameters, omitting parameters with empty values.
pub(super) fn address(path: &str, fields: &[(&str, &str)]) -> String {
    let mut address = path.to_owned();
    let mut mark = '?';
    for (name, text) in fields.iter().filter(|(_, text)| !text.is_empty()) {
        address.push(mark);
        mark = '&';
        address.push_str(name);
        address.push('=');
        address.extend(utf8_percent_encode(text, QUERY_VALUE));
    }
    address
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_are_read_as_browsers_write_them() {
        let params = Params::parse(b"a=1+2&b=%C3%A4%26&id=x&id=y&c&d=%zz%4");
        assert_eq!(params.get("a"), Some("1 2"));
        assert_eq!(params.get("b"), Some("ä&"));
        assert_eq!(params.all("id").collect::<Vec<_>>(), ["x", "y"]);
        assert_eq!(params.get("c"), None);
        assert_eq!(params.get("d"), Some("%zz%4"));
        assert_eq!(params.number::<u32>("a"), None);
    }

    #[test]
    fn addresses_read_back() {
        let text = "a&b=c d/ä\"<";
        let address = address("/queues", &[("search", text), ("sort", "")]);
        assert_eq!(address, "/queues?search=a%26b%3Dc%20d%2F%C3%A4%22%3C");
        let query = address.split_once('?').expect("a query").1;
        assert_eq!(Params::parse(query.as_bytes()).get("search"), Some(text));
    }
}
