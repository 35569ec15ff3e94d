//! Masks a task's secrets in a failed unit of work before the unit is shown.

use oncue_core::message::Header;

use super::failed_units::{FailedUnit, KeptBody};
use crate::contract::secrets::SecretMatcher;

mod lookalikes;
mod nested;
mod recording;

/// The secrets to mask in a task's data, each with the placeholder that is shown instead of its
/// value.
#[derive(Clone, Debug, Default)]
pub(crate) struct Secrets(SecretMatcher);

impl Secrets {
    /// Creates a set of replacements that masks each secret's value with `[secret NAME]`. Takes
    /// pairs of name and value.
    pub(crate) fn new(granted: &[(String, String)]) -> Self {
        Self::masked_by(granted, |name| format!("[secret {name}]"))
    }

    fn masked_by(granted: &[(String, String)], mask: impl Fn(&str) -> String) -> Self {
        let mut masks = SecretMatcher::default();
        for (name, value) in granted {
            masks.add(value, &mask(name));
        }
        Self(masks)
    }

    /// Returns the memory that the secret values and their placeholders use, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.0.bytes()
    }

    /// Masks the secrets in `text` and returns whether any was found. A short secret is masked only
    /// if it is the entire text.
    pub(crate) fn mask_text(&self, text: &mut String) -> bool {
        self.0.mask_text(text)
    }

    /// Masks the secrets in an error message, and returns whether any was found.
    ///
    /// If the message was truncated in the middle of a secret, the remaining part of that secret is
    /// masked too.
    pub(crate) fn mask_reason(&self, text: &mut String) -> bool {
        self.0.mask_reason(text)
    }

    fn mask_body(&self, body: &mut KeptBody) -> bool {
        let mut masked = self
            .0
            .mask(&body.bytes)
            .unwrap_or_else(|| body.bytes.to_vec());
        let missing = body.size.saturating_sub(body.bytes.len() as u64);
        body.size = masked.len() as u64 + missing;
        if missing > 0 {
            masked.truncate(masked.len() - self.0.trailing_fragment(&masked));
        }
        let found = body.bytes != masked;
        body.bytes = masked.into();
        found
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
    /// Replaces each secret's value with `[secret NAME]` in this unit's error text, message bodies,
    /// message headers and key-value state.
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
