//! Finds the credentials in a recording's HTTP responses that are inside a JSON array or object,
//! such as `"token": {"value": "..."}`.

use std::ops::ControlFlow;

use super::Secrets;
use super::lookalikes::Lookalikes;
use super::recording::{MAX_CREDENTIALS, MAX_TOKEN, unescape};
use crate::contract::secrets::MIN_HIDDEN;
use crate::contract::secrets::compression::PlainBody;
use crate::contract::secrets::credentials::NestedCredentials;

/// The number of levels of JSON inside a JSON string that are searched.
const MAX_NESTING: u8 = 1;

impl Secrets {
    /// Registers the nested credentials of `bodies` for masking, and appends them to `known`.
    ///
    /// They have their own limit, so that a large object cannot displace a password.
    pub(super) fn add_nested(
        &mut self,
        bodies: &[Option<PlainBody>],
        known: &mut Vec<String>,
        lookalikes: &mut Lookalikes,
        shown: &str,
    ) {
        let limit = known.len() + MAX_CREDENTIALS;
        let mut add = |name: &str, value: String| {
            let is_harmless = value.len() < MIN_HIDDEN || lookalikes.includes(name, &value);
            if is_harmless || self.add_credential(value, known, limit, shown) {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        };
        for body in bodies.iter().flatten() {
            let text = String::from_utf8_lossy(&body.bytes);
            if scan(&text, MAX_NESTING, &mut add).is_break() {
                break;
            }
        }
    }
}

/// Calls `add` with the name and value of each nested credential. The JSON may be incomplete, so it
/// is scanned instead of parsed.
fn scan(
    mut json: &str,
    nesting: u8,
    add: &mut impl FnMut(&str, String) -> ControlFlow<()>,
) -> ControlFlow<()> {
    let mut nested = NestedCredentials::default();
    while let Some((before, rest)) = json.split_once('"') {
        let (string, after) = split_string(rest);
        if let Some(name) = nested.advance(before, string, after) {
            let start = (0..=MAX_TOKEN.min(string.len()))
                .rev()
                .find_map(|end| string.get(..end));
            add(name, unescape(start.unwrap_or_default()))?;
        } else if nesting > 0 && string.contains('"') {
            scan(&unescape(string), nesting - 1, add)?;
        }
        json = after;
    }
    ControlFlow::Continue(())
}

/// Splits `text` around the quote that ends a JSON string.
fn split_string(text: &str) -> (&str, &str) {
    let mut is_escaped = false;
    let end = text.bytes().position(|byte| {
        let is_end = byte == b'"' && !is_escaped;
        is_escaped = byte == b'\\' && !is_escaped;
        is_end
    });
    end.map_or((text, ""), |end| (&text[..end], &text[end + 1..]))
}
