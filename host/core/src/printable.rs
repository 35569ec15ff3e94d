//! Sanitises text for terminals, logs and exports, by escaping control characters and masking
//! passwords.

use std::borrow::Cow;

/// Returns whether a terminal would interpret the character instead of showing it. This covers
/// control characters, line separators and bidirectional overrides.
#[must_use]
pub fn is_active(character: char) -> bool {
    character.is_control()
        || matches!(
            character,
            '\u{200e}' | '\u{200f}' | '\u{061c}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}'
        )
}

/// Escapes characters in serialized JSON that JSON permits but that a terminal would interpret (see
/// [`is_active`]). Such characters can occur only inside strings, so escaping them does not change
/// the parsed value.
#[must_use]
pub fn escape_json(json: &str) -> Cow<'_, str> {
    // The serializer has escaped ASCII controls in strings, so any that remain are whitespace.
    let needs_escape = |character: char| character > '~' && is_active(character);
    if !json.contains(needs_escape) {
        return Cow::Borrowed(json);
    }
    let mut escaped = String::with_capacity(json.len());
    for character in json.chars() {
        if needs_escape(character) {
            escaped.push_str(&format!("\\u{:04x}", u32::from(character)));
        } else {
            escaped.push(character);
        }
    }
    Cow::Owned(escaped)
}

/// Replaces the user, password and query of a URL with `***`. It also handles malformed URLs, which
/// occur in error messages, and passwords with any characters.
#[must_use]
pub fn mask_url(url: &str) -> String {
    let start = match url.split_once("://") {
        Some((scheme, _)) if !scheme.contains([':', '@', '?']) => scheme.len() + "://".len(),
        _ => 0,
    };
    let (scheme, rest) = url.split_at(start);
    let (user, rest) = match rest.rsplit_once('@') {
        // A password with a `?`, or a query with an `@`: either side may be the secret.
        Some((before, _)) if before.contains('?') => return format!("{scheme}***"),
        Some((_, after)) => ("***@", after),
        None => ("", rest),
    };
    match rest.split_once('?') {
        Some((address, _)) => format!("{scheme}{user}{address}?***"),
        None => format!("{scheme}{user}{rest}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn escaped_json_is_the_same_value_without_active_characters() {
        let text: String = ('\0'..'\u{2100}').flat_map(|it| ['\\', it]).collect();
        let json = serde_json::to_string(&text).expect("JSON");
        let escaped = escape_json(&json);
        assert!(!escaped.contains(is_active) && escaped.contains('ö'));
        assert_eq!(
            serde_json::from_str::<String>(&escaped).expect("JSON"),
            text
        );
    }

    #[test]
    fn credentials_in_urls_are_masked() {
        for (url, wanted) in [
            ("https://mq.test:7373/a", "https://mq.test:7373/a"),
            ("https://me:p@s/s@mq.test", "https://***@mq.test"),
            ("me:pa://ss@mq.test", "***@mq.test"),
            ("http://mq.test/?key=pass", "http://mq.test/?***"),
            ("http://me:pa?ss@mq.test", "http://***"),
        ] {
            assert_eq!(mask_url(url), wanted);
        }
    }
}
