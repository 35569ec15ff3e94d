//! Masks a task's secrets in a failed unit of work before the unit is shown.
//!
//! Secrets are matched verbatim and in JSON-escaped form. This protects against accidental leaks
//! only, since a malicious handler can encode a secret.

use std::cmp::Reverse;
use std::fmt;

use oncue_core::message::Header;

use super::failed_units::{FailedUnit, KeptBody};

mod recording;

/// The shortest fragment of a secret that is removed from the end of a truncated body, in bytes.
/// Truncation can cut a secret in two, and the remaining part would not be masked.
const MIN_PREFIX: usize = 4;

/// Pairs of a secret value and its replacement. The longest value comes first, because one secret
/// may contain another.
#[derive(Clone, Default)]
pub(crate) struct Secrets(Vec<(String, String)>);

impl fmt::Debug for Secrets {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Secrets").finish_non_exhaustive()
    }
}

impl Secrets {
    /// Creates a set of replacements that masks each secret's value with `[secret NAME]`. Takes
    /// pairs of name and value.
    pub(crate) fn new(granted: &[(String, String)]) -> Self {
        Self::masked_by(granted, |name| format!("[secret {name}]"))
    }

    fn masked_by(granted: &[(String, String)], mask: impl Fn(&str) -> String) -> Self {
        let mut masks = Vec::new();
        for (name, value) in granted {
            let mask = mask(name);
            let quoted = serde_json::Value::from(value.as_str()).to_string();
            let escaped = &quoted[1..quoted.len() - 1];
            if escaped != value {
                masks.push((escaped.to_owned(), mask.clone()));
            }
            masks.push((value.clone(), mask));
        }
        masks.sort_by_key(|(value, _)| Reverse(value.len()));
        Self(masks)
    }

    /// Returns the total size of the values and replacements, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.0
            .iter()
            .map(|(value, mask)| value.len() + mask.len())
            .sum()
    }

    /// Masks the secrets in `text` and returns whether any was found. A short secret is masked only
    /// if it is the entire text.
    pub(crate) fn mask_text(&self, text: &mut String) -> bool {
        let mut found = false;
        for (value, mask) in &self.0 {
            if text == value || (value.len() >= MIN_HIDDEN && text.contains(value.as_str())) {
                *text = text.replace(value.as_str(), mask);
                found = true;
            }
        }
        found
    }

    fn mask_body(&self, body: &mut KeptBody) -> bool {
        let (mut masked, mut text) = (Vec::with_capacity(body.bytes.len()), String::new());
        for chunk in body.bytes.utf8_chunks() {
            chunk.valid().clone_into(&mut text);
            self.mask_text(&mut text);
            masked.extend_from_slice(text.as_bytes());
            masked.extend_from_slice(chunk.invalid());
        }
        let missing = body.size.saturating_sub(body.bytes.len() as u64);
        body.size = masked.len() as u64 + missing;
        if missing > 0 {
            masked.truncate(masked.len() - self.trailing_secret_prefix(&masked));
        }
        let found = body.bytes != masked;
        body.bytes = masked.into();
        found
    }

    /// Returns the length of the longest suffix of `bytes` that is the start of a secret.
    fn trailing_secret_prefix(&self, bytes: &[u8]) -> usize {
        let lengths = self.0.iter().filter_map(|(value, _)| {
            (MIN_PREFIX..value.len()).rfind(|end| bytes.ends_with(&value.as_bytes()[..*end]))
        });
        lengths.max().unwrap_or(0)
    }

    fn mask_message(&self, header: &mut Header, body: &mut KeptBody) -> bool {
        let fields = [
            &mut header.correlation_id,
            &mut header.group,
            &mut header.content_type,
        ];
        let properties = header
            .properties
            .iter_mut()
            .flat_map(|(name, value)| [name, value]);
        let mut found = self.mask_body(body);
        for text in fields.into_iter().flatten().chain(properties) {
            found |= self.mask_text(text);
        }
        found
    }
}

impl FailedUnit {
    /// Replaces each secret by its name, in bodies, fields and state.
    pub(crate) fn mask_secrets(&mut self) {
        let secrets = std::mem::take(&mut self.secrets);
        if secrets.0.is_empty() {
            return;
        }
        self.masked |= secrets.mask_text(&mut self.detail);
        for kept in self.messages.iter_mut().chain(&mut self.replies) {
            self.masked |= secrets.mask_message(&mut kept.header, &mut kept.body);
        }
        for put in &mut self.puts {
            self.masked |= secrets.mask_message(&mut put.header, &mut put.body);
        }
        for state in &mut self.state {
            self.masked |= secrets.mask_text(&mut state.bucket);
            self.masked |= secrets.mask_text(&mut state.key);
            self.masked |= state
                .value
                .as_mut()
                .is_some_and(|value| secrets.mask_body(value));
        }
    }
}

/// The minimum length in bytes of a value that is masked inside other text. Shorter values would
/// match too often.
const MIN_HIDDEN: usize = 8;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_is_masked_in_binary_in_json_and_where_a_body_was_cut() {
        let granted = [("key", "open\"sesame"), ("pin", "4711")];
        let secrets = Secrets::new(&granted.map(|(name, value)| (name.into(), value.into())));
        let check = |bytes: &'static [u8], missing: u64, wanted: &[u8]| {
            let mut body = KeptBody {
                bytes: bytes.into(),
                size: bytes.len() as u64 + missing,
            };
            assert_eq!(secrets.mask_body(&mut body), bytes != wanted);
            assert_eq!(body.bytes, wanted);
            assert_eq!(body.is_whole(), missing == 0);
        };
        check(b"\xffopen\"sesame\xfe", 0, b"\xff[secret key]\xfe");
        check(br#"{"k":"open\"sesame"}"#, 0, br#"{"k":"[secret key]"}"#);
        check(b"say open\"ses", 3, b"say ");
        check(b"the door is open", 0, b"the door is open");
        check(b"4711", 0, b"[secret pin]");
        check(b"order 47112", 0, b"order 47112");
    }
}
