//! Keeps credentials and message ids out of recorded exchanges.
//!
//! A request is masked before it is compared too, so a recording matches whatever credentials the
//! test runs with. Masking finds the values of granted secrets, and the fields that usually hold a
//! credential. It finds a secret only in the encodings that [`SecretMatcher`] knows.

use oncue_core::message::MessageId;
use oncue_manager::contract::recording::placeholder;
use oncue_manager::contract::secrets::credentials::{
    NestedCredentials, is_credential, url_passwords,
};
use oncue_manager::contract::secrets::{MIN_HIDDEN, SecretMatcher};
use oncue_runtime::Secrets;
use percent_encoding::percent_decode_str;
use serde_json::Value;

use crate::handler_tests::ids::{ID_LENGTH, ORIGIN};

/// Replaces the value of a field whose name suggests a credential.
pub(super) const REDACTED: &str = "redacted";

/// The number of levels of JSON inside a JSON string that are searched for credentials.
const MAX_NESTING: u8 = 1;

/// Replaces the values of secrets with their placeholders.
#[derive(Clone, Debug, Default)]
pub(crate) struct Masks {
    matcher: SecretMatcher,
    /// The placeholders that stand in for secrets that are not set.
    unset: Vec<String>,
}

impl Masks {
    /// Looks up the named secrets. One that is not set cannot appear in an exchange.
    pub(crate) fn new(names: &[String], secrets: &Secrets) -> Self {
        let found = |name: &String| Some((secrets.find(name).ok()?, placeholder(name)));
        Self::of(names.iter().filter_map(found))
    }

    fn of(secrets: impl Iterator<Item = (String, String)>) -> Self {
        let mut masks = Self::default();
        for (value, mask) in secrets {
            masks.matcher.add(&value, &mask);
            masks.unset.extend((value == mask).then_some(mask));
        }
        masks
    }

    /// Replaces the values of secrets.
    pub(super) fn secrets(&self, text: &str) -> String {
        let mut text = text.to_owned();
        self.matcher.mask_text(&mut text);
        text
    }

    /// Returns whether `text` contains the value of the named secret. A short value counts only as
    /// a whole word, and a placeholder that stands in for an unset secret does not count.
    pub(crate) fn reveals(&self, name: &str, text: &str) -> bool {
        let mask = placeholder(name);
        let mut found = self.matcher.occurrences(text.as_bytes()).into_iter();
        !self.unset.contains(&mask)
            && found.any(|(at, its_mask)| {
                let before = text.get(..at.start).unwrap_or_default();
                let after = text.get(at.end..).unwrap_or_default();
                let is_in_word = before.ends_with(char::is_alphanumeric)
                    || after.starts_with(char::is_alphanumeric);
                its_mask == mask && (at.len() >= MIN_HIDDEN || !is_in_word)
            })
    }

    /// Masks a URL, or a header's value that may be one.
    pub(super) fn url(&self, url: &str) -> String {
        let url = redact_passwords(&self.secrets(url));
        // A `Link` header lists several URLs, each of which ends with `>`.
        let parts = url.split('>').map(|part| match part.split_once('#') {
            Some((start, fragment)) => format!("{}#{}", self.query(start), self.form(fragment)),
            None => self.query(part),
        });
        parts.collect::<Vec<_>>().join(">")
    }

    /// Masks the query of a URL that has no fragment.
    fn query(&self, url: &str) -> String {
        match url.split_once('?') {
            Some((path, query)) => format!("{path}?{}", self.form(query)),
            None => url.to_owned(),
        }
    }

    /// Replaces the values of secrets in a body that is not valid UTF-8.
    pub(super) fn bytes(&self, bytes: &[u8]) -> Vec<u8> {
        self.matcher.mask(bytes).unwrap_or_else(|| bytes.to_vec())
    }

    /// Masks a body, or one part of a multipart body. JSON keeps its formatting.
    pub(super) fn body(&self, text: &str) -> String {
        let text = redact_passwords(&self.secrets(text));
        if !text.contains("form-data;") {
            return self.content(&text);
        }
        Vec::from_iter(text.split("\r\n--").map(|it| self.part(it))).join("\r\n--")
    }

    /// Redacts text that may begin with the headers of a form's part.
    fn part(&self, text: &str) -> String {
        let field = text.split_once("\r\n\r\n").and_then(|(headers, value)| {
            let (_, name) = headers.split_once("form-data; name=")?;
            let name = name.split([';', '\r']).next()?.trim_matches('"');
            let value = match is_credential_field(name) {
                true => REDACTED.to_owned(),
                false => self.content(value),
            };
            Some(format!("{headers}\r\n\r\n{value}"))
        });
        field.unwrap_or_else(|| self.content(text))
    }

    /// Redacts JSON, XML or a URL-encoded form.
    fn content(&self, text: &str) -> String {
        match serde_json::from_str::<Value>(text) {
            Ok(_) => redact_fields(text, MAX_NESTING),
            Err(_) if text.contains('<') => redact_elements(text),
            Err(_) if text.trim_end().contains([' ', '\n']) => text.to_owned(),
            Err(_) => self.form(text),
        }
    }

    fn form(&self, form: &str) -> String {
        let pairs = form.split('&').map(|pair| match pair.split_once('=') {
            Some((name, _)) if is_credential_field(name) => format!("{name}={REDACTED}"),
            Some((name, value)) => format!("{name}={}", self.secrets(value)),
            None => pair.to_owned(),
        });
        pairs.collect::<Vec<_>>().join("&")
    }
}

/// Returns whether a form field is named like a credential, as `user[password]` and `token[value]`
/// are.
fn is_credential_field(name: &str) -> bool {
    let name = percent_decode_str(name).decode_utf8_lossy();
    is_credential(name.trim_end_matches("[value]"))
}

/// Redacts the password of each URL in `text`.
fn redact_passwords(text: &str) -> String {
    let (mut masked, mut copied) = (String::new(), 0);
    for password in url_passwords(text) {
        masked.extend([&text[copied..password.start], REDACTED]);
        copied = password.end;
    }
    masked.push_str(&text[copied..]);
    masked
}

/// Redacts the text of each XML element that is named like a credential, unless the element has
/// attributes or children.
fn redact_elements(xml: &str) -> String {
    let (mut masked, mut parts) = (String::new(), xml.split_inclusive('<').peekable());
    while let Some(part) = parts.next() {
        let end_tag = parts.peek().copied().and_then(|it| it.strip_prefix('/'));
        let closed = end_tag.and_then(|it| it.split('>').next());
        match part.split_once('>') {
            // An empty token often marks the last page of a listing.
            Some((name, text))
                if closed == Some(name)
                    && text != "<"
                    && name.rsplit(':').next().is_some_and(is_credential) =>
            {
                masked.extend([name, ">", REDACTED, "<"]);
            }
            _ => masked.push_str(part),
        }
    }
    masked
}

/// Redacts the credentials in valid JSON. The rest of the text is copied, because writing it again
/// would round numbers, and requests with different amounts could then compare as equal.
fn redact_fields(json: &str, nesting: u8) -> String {
    let (mut masked, mut rest, mut follows_credential) = (String::new(), json, false);
    let mut nested = NestedCredentials::default();
    while let Some(start) = rest.find('"') {
        let (between, from_quote) = rest.split_at(start);
        let mut strings = serde_json::Deserializer::from_str(from_quote).into_iter::<String>();
        let Some(Ok(text)) = strings.next() else {
            break;
        };
        let (quoted, after) = from_quote.split_at(strings.byte_offset());
        masked.push_str(between);
        let is_nested = nested.advance(between, &text, after).is_some();
        // An empty token often marks the last page of a listing.
        if is_nested || (follows_credential && between.trim() == ":" && !text.is_empty()) {
            masked.extend(["\"", REDACTED, "\""]);
        } else if let Some(redacted) = redact_nested(&text, nesting) {
            masked.push_str(&Value::String(redacted).to_string());
        } else {
            masked.push_str(quoted);
        }
        follows_credential = is_credential(&text);
        rest = after;
    }
    masked.push_str(rest);
    masked
}

/// Redacts a string that is itself JSON. Returns `None` if the string has nothing to redact.
fn redact_nested(text: &str, nesting: u8) -> Option<String> {
    if nesting == 0 || !text.contains('"') || serde_json::from_str::<Value>(text).is_err() {
        return None;
    }
    let redacted = redact_fields(text, nesting - 1);
    (redacted != text).then_some(redacted)
}

/// Replaces message ids, which depend on the order of a run's puts.
pub(super) fn without_ids(text: &str) -> String {
    let mut masked = text.to_owned();
    for (at, _) in text.match_indices(&format!("{ORIGIN:08x}")) {
        let id = text.get(at..at + ID_LENGTH);
        if let Some(id) = id.filter(|id| id.parse::<MessageId>().is_ok()) {
            masked = masked.replace(id, "{{id}}");
        }
    }
    masked
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_credentials_of_a_multipart_form_are_redacted() {
        let head = "--b\r\nContent-Disposition: form-data; name=";
        let form = |it| format!("{head}\"password\"\r\n\r\n{it}\r\n{head}\"n\"\r\n\r\n5\r\n--b--");
        assert_eq!(Masks::default().body(&form("a\r\nb")), form(REDACTED));
    }

    #[test]
    fn credentials_are_found_in_single_parts_and_under_encoded_names() {
        let head = "Content-Disposition: form-data; name=";
        for text in [
            format!("{head}\"password\"\r\n\r\nhidden"),
            format!("{head}\"meta\"\r\n\r\n{{\"password\":\"hidden\"}}"),
            format!("\r\n--b\r\n{head}token\r\n\r\nhidden\r\n--b\r\n{head}n\r\n\r\n5\r\n--b--"),
            "user%5Bpassword%5D=hidden&token[value]=hidden&n=5".to_owned(),
        ] {
            assert_eq!(
                Masks::default().body(&text),
                text.replace("hidden", REDACTED)
            );
        }
    }

    #[test]
    fn a_secret_is_found_by_name_unless_it_is_a_placeholder() {
        let unset = placeholder("unset");
        let secrets = [
            ("key", "open sesame"),
            ("pin", "4711"),
            ("unset", unset.as_str()),
        ];
        let secrets = secrets.map(|(name, value)| (value.to_owned(), placeholder(name)));
        let masks = Masks::of(secrets.into_iter());
        assert!(masks.reveals("key", "xopen%20sesame"));
        assert!(masks.reveals("pin", "pin=4711"));
        assert!(!masks.reveals("pin", "147110 open sesame"));
        assert!(!masks.reveals("unset", &unset));
    }

    #[test]
    fn strings_in_an_array_or_object_that_is_named_like_a_credential_are_masked() {
        for json in [
            r#"{"token": ["*", "", ["*"]], "a": ["b"]}"#,
            r#"[{"token":{"type":"Bearer","a":[{"b":"*"}],"c":1,"d":"*"}},{"e":"f"},"g"]"#,
            r#"{"token":{},"a":{"b":"c"},"secret":null,"tokens":["d"],"api_keys":["*"]}"#,
            r#"{"a":"{\"password\":{\"new\":\"*\"}}"}"#,
        ] {
            let masked = Masks::default().body(&json.replace('*', "x]}"));
            assert_eq!(masked, json.replace('*', REDACTED));
        }
    }

    #[test]
    fn credentials_in_xml_are_masked() {
        let xml = |it: &str| format!("<a><SessionToken>{it}</SessionToken><b>c</b></a>");
        assert_eq!(Masks::default().body(&xml("x/y")), xml(REDACTED));
        assert_eq!(Masks::default().body(&xml("")), xml(""));
    }

    #[test]
    fn the_password_and_the_fragment_of_a_url_are_masked() {
        let masks = Masks::default();
        for (url, masked) in [
            ("http://u:p@ss@a:1/b@c", "http://u:redacted@a:1/b@c"),
            ("http://a:1/?to=b@c", "http://a:1/?to=b@c"),
            ("/a?b=1#id_token=x&c=2", "/a?b=1#id_token=redacted&c=2"),
        ] {
            assert_eq!(masks.url(url), masked);
        }
        let body = masks.body(r#"["redis:\/\/:x@a","http://a:1","b@c"]"#);
        assert_eq!(body, r#"["redis:\/\/:redacted@a","http://a:1","b@c"]"#);
    }

    #[test]
    fn secrets_and_credential_fields_are_masked_and_other_text_is_kept() {
        let secrets = [("open \"sesame\"", "MASK"), ("pin", "PIN")];
        let masks = Masks::of(secrets.into_iter().map(|(a, b)| (a.into(), b.into())));
        for (text, masked) in [
            (r#"{"a": "open \"sesame\""}"#, r#"{"a": "MASK"}"#),
            ("a=open+%22sesame%22&b=pin&c=spin", "a=MASK&b=PIN&c=spin"),
            ("a=open%2520%2522sesame%2522", "a=MASK"),
            ("id=1&client_secret=x", "id=1&client_secret=redacted"),
            (
                r#"[{"accessToken": "x"}]"#,
                r#"[{"accessToken": "redacted"}]"#,
            ),
            (
                r#"{"a":["token","b"],"token":"\"","sum":12345678901234567.80}"#,
                r#"{"a":["token","b"],"token":"redacted","sum":12345678901234567.80}"#,
            ),
            (
                r#"{"SecretString":"{\"user\":\"a\",\"password\":\"x\"}"}"#,
                r#"{"SecretString":"{\"user\":\"a\",\"password\":\"redacted\"}"}"#,
            ),
            (r#"{"token_type": "x"}"#, r#"{"token_type": "x"}"#),
        ] {
            assert_eq!(masks.body(text), masked);
        }
        let url = masks.url("https://a/b?X-Amz-Signature=1&c=2");
        assert_eq!(url, "https://a/b?X-Amz-Signature=redacted&c=2");
        let links = masks.url("</a?token=1>; rel=next, </a?token=2>; rel=last");
        let masked = "</a?token=redacted>; rel=next, </a?token=redacted>; rel=last";
        assert_eq!(links, masked);
        let bytes = masks.bytes(b"\xe9 open \"sesame\"\xffpin\xff");
        assert_eq!(bytes, b"\xe9 MASK\xffpin\xff");
    }
}
