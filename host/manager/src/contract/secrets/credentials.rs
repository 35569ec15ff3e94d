//! Recognises credentials whose values are not known, by a field's name or by their place in a URL.
//! The host's recordings and saved test cases both use these rules.

use std::ops::Range;

/// The endings of the names of fields that hold credentials, in lower case without punctuation.
const CREDENTIAL_ENDINGS: [&str; 12] = [
    "accesskey",
    "apikey",
    "assertion",
    "authorization",
    "cookie",
    "credential",
    "password",
    "privatekey",
    "secret",
    "secretkey",
    "signature",
    "token",
];

/// Suffixes that identify a field name as that of an OAuth token.
const OAUTH_ENDINGS: [&str; 3] = ["accesstoken", "idtoken", "refreshtoken"];

/// Further endings of the names of arrays and objects that hold credentials. `tokens` is absent,
/// because it often names the words of a text.
const COLLECTION_ENDINGS: [&str; 8] = [
    "accesskeys",
    "accesstokens",
    "apikeys",
    "cookies",
    "credentials",
    "passwords",
    "refreshtokens",
    "secrets",
];

/// The endings of the names of fields that only describe the credential that contains them.
/// Handlers often parse or compare their values.
const DESCRIPTIVE_ENDINGS: [&str; 14] = [
    "amount",
    "createdat",
    "currency",
    "date",
    "expiration",
    "expires",
    "expiresat",
    "expiry",
    "issuedat",
    "name",
    "scope",
    "status",
    "time",
    "type",
];

/// Finds the strings of a JSON text that are inside an array or object named like a credential,
/// such as the `x` of `"token": {"value": "x"}`.
#[derive(Debug, Default)]
pub struct NestedCredentials {
    /// The most recent key.
    key: String,
    /// The key of the outermost open array or object that is named like a credential.
    name: String,
    /// The number of open brackets, counted from that array or object. It is 0 outside of one.
    depth: usize,
}

impl NestedCredentials {
    /// Advances to the next string, and returns the name of the credential that it is part of.
    ///
    /// `before` is the JSON since the previous string, and `after` is the JSON that follows.
    pub fn advance(&mut self, before: &str, string: &str, after: &str) -> Option<&str> {
        let value = before.trim_start().strip_prefix(':').map(str::trim_start);
        let is_start = self.depth == 0
            && value.is_some_and(|it| it.starts_with(['[', '{']))
            && (is_credential(&self.key) || has_ending(&self.key, &COLLECTION_ENDINGS));
        if is_start {
            self.name.clone_from(&self.key);
        }
        if is_start || self.depth > 0 {
            self.count_brackets(before);
        }
        if after.trim_start().starts_with(':') {
            string.clone_into(&mut self.key);
            return None;
        }
        if self.depth == 0 || string.is_empty() {
            return None;
        }
        let is_descriptive = value == Some("") && has_ending(&self.key, &DESCRIPTIVE_ENDINGS);
        (!is_descriptive).then_some(self.name.as_str())
    }

    fn count_brackets(&mut self, json: &str) {
        for byte in json.bytes() {
            match byte {
                b'[' | b'{' => self.depth += 1,
                b']' | b'}' if self.depth > 1 => self.depth -= 1,
                b']' | b'}' => {
                    self.depth = 0;
                    return;
                }
                _ => {}
            }
        }
    }
}

/// Returns whether a field or header of this name usually holds a credential.
#[must_use]
pub fn is_credential(name: &str) -> bool {
    has_ending(name, &CREDENTIAL_ENDINGS) || backwards(name).eq("sig".bytes().rev())
}

/// Returns whether a field of this name holds an OAuth token, as `id_token` and `idToken` do.
pub(crate) fn is_oauth_token(name: &str) -> bool {
    has_ending(name, &OAUTH_ENDINGS)
}

/// Returns whether the field name alone proves that the field holds a credential, as `password`
/// does.
pub(crate) fn is_certain_credential(name: &str) -> bool {
    let standard = ["access_token", "id_token", "refresh_token"];
    has_ending(name, &["password", "secret"]) || standard.iter().any(|it| name.ends_with(it))
}

fn has_ending(name: &str, endings: &[&str]) -> bool {
    endings.iter().any(|ending| {
        let last = backwards(name).take(ending.len());
        last.eq(ending.bytes().rev())
    })
}

/// Returns the letters and digits of a name in lower case, starting with the last.
fn backwards(name: &str) -> impl Iterator<Item = u8> {
    let kept = name.bytes().rev().filter(u8::is_ascii_alphanumeric);
    kept.map(|byte| byte.to_ascii_lowercase())
}

/// Returns the range of the password of each URL in `text`, in ascending order.
pub fn url_passwords(text: &str) -> impl Iterator<Item = Range<usize>> {
    text.match_indices(':').filter_map(move |(at, _)| {
        let rest = &text[at + 1..];
        // JSON may escape a slash.
        let slashes = ["//", r"\/\/"];
        let rest = slashes.into_iter().find_map(|it| rest.strip_prefix(it))?;
        let is_end = |it: char| it.is_whitespace() || "/?#\\\"<>".contains(it);
        let (login, _host) = rest.split(is_end).next()?.rsplit_once('@')?;
        let (_user, password) = login.split_once(':')?;
        let end = text.len() - rest.len() + login.len();
        (!password.is_empty()).then_some(end - password.len()..end)
    })
}
