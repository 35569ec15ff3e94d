//! Parses the two syntaxes of a libpq connection string, a URL and `keyword=value` pairs, into
//! parameters. This module does not interpret the parameters. No error quotes a value, because it
//! may be a secret.

use std::collections::BTreeMap;
use std::io;

use percent_encoding::percent_decode_str;

use super::{FORM, invalid};

/// The parameters whose loss would weaken the connection or select another store.
const GUARDED: [&str; 13] = [
    "sslmode",
    "ssl",
    "sslrootcert",
    "sslcert",
    "sslkey",
    "sslcrl",
    "sslcrldir",
    "ssl_min_protocol_version",
    "channel_binding",
    "require_auth",
    "gssencmode",
    "target_session_attrs",
    "schema",
];

/// The values of `sslmode`, from the weakest to the strictest.
const SSL_MODES: [&str; 6] = [
    "disable",
    "allow",
    "prefer",
    "require",
    "verify-ca",
    "verify-full",
];

/// The parameters of a connection string that have not been consumed yet. A repeated parameter
/// keeps its last value.
#[derive(Default)]
pub(crate) struct Parameters {
    values: BTreeMap<String, Vec<u8>>,
    /// Whether the string has `ssl=true` or `requiressl=1`.
    requires_tls: bool,
    /// A [`GUARDED`] parameter that was repeated with a different value, which may be weaker.
    pub(super) overridden: Option<&'static str>,
}

impl Parameters {
    pub(super) fn parse(text: &str) -> io::Result<Self> {
        let mut parameters = Self::default();
        match without_scheme(text) {
            Some(rest) => parameters.read_url(rest)?,
            None => parameters.read_pairs(text)?,
        }
        if parameters.requires_tls && parameters.has_mode_without_tls() {
            return Err(invalid(
                "requires TLS with ssl=true or requiressl=1, but has an sslmode that allows a \
                 connection without TLS; remove one of these parameters",
            ));
        }
        Ok(parameters)
    }

    /// Raises `sslmode` to `require` if the string has `ssl=true` or `requiressl=1`. A stricter
    /// mode stays in effect.
    pub(super) fn apply_tls_aliases(&mut self) {
        let is_weaker = self.get("sslmode").is_none() || self.has_mode_without_tls();
        if self.requires_tls && is_weaker {
            let mode = b"require".to_vec();
            self.values.insert("sslmode".to_owned(), mode);
        }
    }

    fn has_mode_without_tls(&self) -> bool {
        let mode = self.get("sslmode");
        matches!(mode.as_deref(), Some("disable" | "allow" | "prefer"))
    }

    /// Returns a parameter's value, even an empty one, without removing it.
    pub(super) fn get(&self, key: &str) -> Option<String> {
        let value = self.values.get(key)?;
        Some(String::from_utf8_lossy(value).into_owned())
    }

    /// Removes a parameter and returns its value. An empty value counts as absent.
    pub(super) fn take_bytes(&mut self, key: &str) -> Option<Vec<u8>> {
        self.values.remove(key).filter(|value| !value.is_empty())
    }

    /// Removes a parameter and returns its value as text. An empty value counts as absent.
    pub(crate) fn take(&mut self, key: &str) -> Option<String> {
        let value = self.take_bytes(key)?;
        Some(String::from_utf8_lossy(&value).into_owned())
    }

    /// Removes a parameter and returns its value as text, even an empty one.
    pub(super) fn take_even_if_empty(&mut self, key: &str) -> Option<String> {
        let value = self.values.remove(key)?;
        Some(String::from_utf8_lossy(&value).into_owned())
    }

    /// Removes the parameter `key`, and returns the entry of `choices` that its value names.
    /// Returns `None` if the parameter is absent.
    ///
    /// An unknown value is an error. So is an empty value, as in libpq, because falling back to the
    /// default could weaken security.
    pub(crate) fn choose<T: Copy>(
        &mut self,
        key: &str,
        choices: &[(&str, T)],
    ) -> io::Result<Option<T>> {
        let Some(value) = self.take_even_if_empty(key) else {
            return Ok(None);
        };
        let found = choices.iter().find(|(name, _)| *name == value);
        found.map(|(_, choice)| Some(*choice)).ok_or_else(|| {
            let names: Vec<_> = choices.iter().map(|(name, _)| *name).collect();
            let names = names.join(", ");
            invalid(format!("has an unsupported {key}; use one of: {names}"))
        })
    }

    /// Removes an integer parameter and returns its value. As in libpq, zero and negative values
    /// select the default and return `None`.
    pub(super) fn positive(&mut self, key: &str) -> io::Result<Option<u32>> {
        let Some(value) = self.take(key) else {
            return Ok(None);
        };
        let number = value.trim().parse::<i32>();
        let number = number.map_err(|_| {
            invalid(format!(
                "sets {key} to a value that is not an integer; use a whole number"
            ))
        })?;
        Ok(u32::try_from(number).ok().filter(|number| *number > 0))
    }

    /// Sets a parameter unless the connection string has already set it.
    pub(super) fn default_to(&mut self, key: &str, value: String) {
        self.values
            .entry(key.to_owned())
            .or_insert(value.into_bytes());
    }

    /// Returns the name of a parameter that has not been consumed.
    pub(super) fn first_left(&self) -> Option<&str> {
        self.values.keys().next().map(String::as_str)
    }

    fn set(&mut self, key: &str, value: Vec<u8>) {
        // libpq accepts these two aliases for compatibility with JDBC and its own older versions.
        match (key, value.as_slice()) {
            ("ssl", b"true") | ("requiressl", [b'1', ..]) => self.requires_tls = true,
            ("requiressl", _) => {}
            _ => {
                let earlier = self.values.get(key);
                if earlier.is_some_and(|earlier| may_weaken(key, earlier, &value)) {
                    let guarded = GUARDED.into_iter().find(|name| *name == key);
                    self.overridden = self.overridden.or(guarded);
                }
                self.values.insert(key.to_owned(), value);
            }
        }
    }

    /// Sets a parameter from a percent-encoded component of a URL, unless the component is empty.
    fn set_part(&mut self, key: &str, encoded: &str) {
        if !encoded.is_empty() {
            self.set(key, percent_decode_str(encoded).collect());
        }
    }

    fn read_url(&mut self, url: &str) -> io::Result<()> {
        let (authority, rest) = url.split_at(url.find(['/', '?']).unwrap_or(url.len()));
        let (path, query) = rest.split_once('?').unwrap_or((rest, ""));
        if path.contains('@') || (path.is_empty() && query.contains('@')) {
            return Err(misplaced_at_sign());
        }
        let (login, hosts) = authority.rsplit_once('@').unwrap_or(("", authority));
        let (user, password) = login.split_once(':').unwrap_or((login, ""));
        if percent_decode_str(user).any(|byte| byte == b':') {
            return Err(invalid(
                "has an encoded colon (%3A) in its user name, which may be the separator in \
                 USER:PASSWORD, encoded by mistake. If so, write it as a plain colon. If the name \
                 really has a colon, write ?user=NAME",
            ));
        }
        self.set_part("user", user);
        self.set_part("password", password);
        let hosts: io::Result<Vec<_>> = hosts.split(',').map(host_and_port).collect();
        let (hosts, ports): (Vec<_>, Vec<_>) = hosts?.into_iter().unzip();
        self.set_part("host", &hosts.join(","));
        self.set_part("port", &ports.join(","));
        check_separators(path)?;
        self.set_part("dbname", path.strip_prefix('/').unwrap_or(path));
        for pair in query.split('&').filter(|pair| !pair.is_empty()) {
            let (key, value) = pair.split_once('=').ok_or_else(|| {
                invalid(format!(
                    "has a query parameter that is not of the form \
                    NAME=VALUE; {FORM}"
                ))
            })?;
            let key = percent_decode_str(key).decode_utf8_lossy();
            // The value would swallow the parameter after the `#`, which may be `sslmode`.
            if value.contains('#') && key != "password" {
                return Err(invalid(
                    "has a # in a parameter; separate parameters with &, and write # as %23",
                ));
            }
            check_separators(value)?;
            self.set(&key, percent_decode_str(value).collect());
        }
        Ok(())
    }

    fn read_pairs(&mut self, text: &str) -> io::Result<()> {
        let is_keyword = |key: &str| {
            !key.is_empty()
                && key
                    .bytes()
                    .all(|it| it.is_ascii_alphanumeric() || it == b'_')
        };
        let mut rest = text.trim_start();
        loop {
            let pair = rest.split_once('=');
            let Some((key, after_key)) = pair.filter(|(key, _)| is_keyword(key.trim_end())) else {
                return Err(invalid(format!(
                    "is neither a PostgreSQL URL nor a list of KEYWORD=VALUE pairs; {FORM}"
                )));
            };
            let (value, after) = read_value(after_key.trim_start())?;
            if !after_key.trim_start().starts_with('\'') {
                check_separators(&value)?;
            }
            self.set(key.trim_end(), value.into_bytes());
            rest = after.trim_start();
            if rest.is_empty() {
                return Ok(());
            }
        }
    }
}

/// Returns whether the `later` value of a repeated parameter may be weaker than the `earlier` one.
fn may_weaken(key: &str, earlier: &[u8], later: &[u8]) -> bool {
    let rank = |value: &[u8]| SSL_MODES.iter().position(|mode| mode.as_bytes() == value);
    match key {
        "sslmode" => rank(later) < rank(earlier),
        _ => later != earlier,
    }
}

/// Fails if a value contains one of the [`GUARDED`] parameters, which a wrong or missing separator
/// would otherwise turn off without notice.
///
/// libpq refuses every `=` in a URL's value. Released versions accepted it, as in a padded base64
/// password, so only these parameters are refused.
fn check_separators(value: &str) -> io::Result<()> {
    let mut names = value.split('=').rev().skip(1);
    let find = |text: &str| {
        GUARDED
            .iter()
            .find(|name| text.trim_end().ends_with(**name))
    };
    match names.find_map(find) {
        None => Ok(()),
        Some(name) => Err(invalid(format!(
            "has {name}= inside another value, where it has no effect. In a URL, write ? before \
             the first parameter, & before each other one, and an = in a value as %3D. Separate \
             KEYWORD=VALUE pairs with spaces, and put such a value in single quotes"
        ))),
    }
}

fn without_scheme(text: &str) -> Option<&str> {
    let rest = text.strip_prefix("postgres://");
    rest.or_else(|| text.strip_prefix("postgresql://"))
}

/// Returns whether the URL's query string contains an `@`. This suggests that the password has an
/// unescaped `?`, which was mistaken for the start of the query.
pub(super) fn has_at_sign_in_query(text: &str) -> bool {
    let query = without_scheme(text).and_then(|url| url.split_once('?'));
    query.is_some_and(|(_, query)| query.contains('@'))
}

pub(super) fn misplaced_at_sign() -> io::Error {
    invalid(format!("has an @ after its host; {FORM}"))
}

fn host_and_port(text: &str) -> io::Result<(&str, &str)> {
    let Some(bracketed) = text.strip_prefix('[') else {
        return Ok(text.split_once(':').unwrap_or((text, "")));
    };
    match bracketed.split_once(']') {
        Some((host, "")) => Ok((host, "")),
        Some((host, port)) if port.starts_with(':') => Ok((host, &port[1..])),
        _ => Err(invalid(
            "has a malformed IPv6 address; write [ADDRESS]:PORT",
        )),
    }
}

/// Parses a value that ends at white space or is enclosed in single quotes. Returns the value and
/// the remaining text.
fn read_value(text: &str) -> io::Result<(String, &str)> {
    let is_quoted = text.starts_with('\'');
    let mut characters = text[usize::from(is_quoted)..].chars();
    let mut value = String::new();
    loop {
        match characters.next() {
            Some('\\') => value.extend(characters.next()),
            Some('\'') if is_quoted => break,
            Some(space) if !is_quoted && space.is_ascii_whitespace() => break,
            Some(character) => value.push(character),
            None if is_quoted => {
                return Err(invalid(
                    "has a quoted value without a closing single quote; add the quote",
                ));
            }
            None => break,
        }
    }
    Ok((value, characters.as_str()))
}
