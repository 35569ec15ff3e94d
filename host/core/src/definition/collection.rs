//! Attribute kinds for lists and tables. Each invalid element is reported with its index or key.

use std::collections::BTreeMap;

use super::fault::Reader;
use super::kind::ValueKind;
use super::limits::{MAX_ENTRIES, MAX_KEY, MAX_VALUE};
use super::origin::WebOrigin;
use super::pattern::Pattern;
use super::raw::Raw;
use crate::labels::MAX_LABELS;
use crate::names::{Label, PluginName};

/// Parses a list of strings with `item`, and reports each invalid element with its index.
pub(super) fn read_list<T>(
    raw: &Raw,
    accepts: &str,
    reader: &mut Reader,
    item: impl Fn(&str) -> Result<T, String>,
) -> Option<Vec<T>> {
    let Raw::List(values) = raw else {
        reader.fault(format!("is {}; use {accepts}", raw.shown()));
        return None;
    };
    if values.len() > MAX_ENTRIES {
        reader.fault(format!(
            "has {count} entries; use at most {MAX_ENTRIES}",
            count = values.len()
        ));
        return None;
    }
    let before = reader.count();
    let mut items = Vec::with_capacity(values.len());
    for (index, value) in values.iter().enumerate() {
        reader.within(&index.to_string(), |reader| match value {
            Raw::Text(text) => match item(text) {
                Ok(item) => items.push(item),
                Err(fact) => reader.fault(fact),
            },
            _ => reader.fault(format!("is {}; use a string", value.shown())),
        });
    }
    (reader.count() == before).then_some(items)
}

/// Parses a list from a command-line value: comma-separated, optionally in brackets as in a
/// manifest.
pub(super) fn list_from_flag(text: &str) -> Raw {
    let inner = text.trim().strip_prefix('[');
    let (text, quotes): (_, &[char]) = match inner.and_then(|it| it.strip_suffix(']')) {
        Some(inner) => (inner, &['"', '\'']),
        None => (text, &[]),
    };
    let parts = text
        .split(',')
        .map(|part| part.trim().trim_matches(quotes))
        .filter(|part| !part.is_empty());
    Raw::List(parts.map(Raw::text).collect())
}

/// The parser for an attribute whose value is a list of wildcard patterns for queue or exchange
/// names.
pub(super) struct Patterns;

impl ValueKind<Vec<Pattern>> for Patterns {
    fn accepts(&self) -> String {
        "a list of names, in which * matches any characters".to_owned()
    }

    fn read(&self, raw: &Raw, reader: &mut Reader) -> Option<Vec<Pattern>> {
        read_list(raw, &self.accepts(), reader, Pattern::new)
    }

    fn write(&self, value: &Vec<Pattern>) -> Raw {
        Raw::List(
            value
                .iter()
                .map(|pattern| Raw::text(pattern.as_str()))
                .collect(),
        )
    }

    fn read_flag(&self, text: &str) -> Raw {
        list_from_flag(text)
    }
}

/// A list of web origins.
pub(super) struct Origins;

impl ValueKind<Vec<WebOrigin>> for Origins {
    fn accepts(&self) -> String {
        "a list of origins, such as \"https://api.example.com\"".to_owned()
    }

    fn read(&self, raw: &Raw, reader: &mut Reader) -> Option<Vec<WebOrigin>> {
        let accepts = format!("{}, in square brackets", self.accepts());
        read_list(raw, &accepts, reader, WebOrigin::new)
    }

    fn write(&self, value: &Vec<WebOrigin>) -> Raw {
        Raw::List(
            value
                .iter()
                .map(|origin| Raw::text(origin.to_string()))
                .collect(),
        )
    }

    fn read_flag(&self, text: &str) -> Raw {
        list_from_flag(text)
    }
}

/// The maximum number of secrets per process.
const MAX_SECRETS: usize = 32;

/// A list of secret names. Each must also be valid as a file name and in an environment variable.
pub(super) struct SecretNames;

impl ValueKind<Vec<String>> for SecretNames {
    fn accepts(&self) -> String {
        "a list of names".to_owned()
    }

    fn read(&self, raw: &Raw, reader: &mut Reader) -> Option<Vec<String>> {
        let names = read_list(raw, &self.accepts(), reader, |text| {
            let name = PluginName::new(text).map_err(|error| error.fact());
            name.map(|name| name.to_string())
        })?;
        if names.len() > MAX_SECRETS {
            let count = names.len();
            reader.fault(format!("has {count} entries; use at most {MAX_SECRETS}"));
            return None;
        }
        Some(names)
    }

    fn write(&self, value: &Vec<String>) -> Raw {
        Raw::List(value.iter().map(Raw::text).collect())
    }

    fn read_flag(&self, text: &str) -> Raw {
        list_from_flag(text)
    }
}

/// A list of machine labels.
pub(super) struct Labels;

impl ValueKind<Vec<Label>> for Labels {
    fn accepts(&self) -> String {
        "a list of labels".to_owned()
    }

    fn read(&self, raw: &Raw, reader: &mut Reader) -> Option<Vec<Label>> {
        let label = |text: &str| Label::new(text).map_err(|error| error.fact());
        let labels = read_list(raw, &self.accepts(), reader, label)?;
        if labels.len() > MAX_LABELS {
            let count = labels.len();
            reader.fault(format!("has {count} entries; use at most {MAX_LABELS}"));
            return None;
        }
        Some(labels)
    }

    fn write(&self, value: &Vec<Label>) -> Raw {
        Raw::List(value.iter().map(Label::as_str).map(Raw::text).collect())
    }

    fn read_flag(&self, text: &str) -> Raw {
        list_from_flag(text)
    }
}

/// A table with string keys and values.
pub(super) struct TextTable {
    /// Whether the entries must be valid environment variables, whose names cannot contain `=`.
    pub(super) environment: bool,
}

/// Reconstructs a key such as `a.b.c` that TOML has parsed as nested tables, for use in an error
/// message.
fn dotted(key: &str, mut value: &Raw) -> String {
    let mut parts = vec![key];
    while let Raw::Table(entries) = value
        && let Some((part, inner)) = entries.first()
    {
        parts.push(part);
        value = inner;
    }
    parts.join(".").chars().take(MAX_KEY).collect()
}

/// Returns whether `text` begins like a table or list of TOML or JSON.
fn is_bracketed(text: &str) -> bool {
    text.trim_start().starts_with(['{', '['])
}

impl TextTable {
    fn read_entry(&self, key: &str, value: &Raw, reader: &mut Reader) -> Option<String> {
        if key.is_empty() || key.len() > MAX_KEY || key.contains('\0') {
            reader.fault(format!(
                "has an invalid key ({length} bytes long); use 1 to {MAX_KEY} bytes, without NUL \
                 characters",
                length = key.len()
            ));
        }
        if self.environment && key.contains('=') {
            reader.fault(
                "has \"=\" in its name, which is not allowed for an environment variable; rename \
                 it",
            );
        }
        match value {
            Raw::Text(text) if text.len() > MAX_VALUE => {
                reader.fault(format!("has {} bytes; use at most {MAX_VALUE}", text.len()));
                None
            }
            Raw::Text(text) if self.environment && text.contains('\0') => {
                reader.fault(
                    "contains a NUL byte, which an environment variable cannot contain; remove it",
                );
                None
            }
            Raw::Text(text) => Some(text.clone()),
            // TOML reads `a.b = "x"` as a table.
            Raw::Table(entries) if !entries.is_empty() => {
                let key = dotted(key, value);
                reader.fault(format!(
                    "is a table; if the key contains dots, put it in quotes, as in {key:?} = \
                     \"...\""
                ));
                None
            }
            _ => {
                reader.fault(format!("is {}; use a string in quotes", value.shown()));
                None
            }
        }
    }
}

impl ValueKind<BTreeMap<String, String>> for TextTable {
    fn accepts(&self) -> String {
        "a table of strings".to_owned()
    }

    fn read(&self, raw: &Raw, reader: &mut Reader) -> Option<BTreeMap<String, String>> {
        if matches!(raw, Raw::Text(text) if is_bracketed(text)) {
            reader.fault(
                "is a string in braces or brackets, not a table; on the command line, write \
                 KEY=VALUE,KEY=VALUE",
            );
            return None;
        }
        let Raw::Table(entries) = raw else {
            return self.refuse(raw, reader);
        };
        if entries.len() > MAX_ENTRIES {
            reader.fault(format!(
                "has {count} entries; use at most {MAX_ENTRIES}",
                count = entries.len()
            ));
            return None;
        }
        let before = reader.count();
        let mut table = BTreeMap::new();
        for (key, value) in entries {
            // A dot in a user's key does not denote nesting.
            reader.within_key(key, |reader| {
                if let Some(text) = self.read_entry(key, value, reader)
                    && table.insert(key.clone(), text).is_some()
                {
                    reader.fault("is given twice; remove one");
                }
            });
        }
        (reader.count() == before).then_some(table)
    }

    fn write(&self, value: &BTreeMap<String, String>) -> Raw {
        let entries = value
            .iter()
            .map(|(key, value)| (key.clone(), Raw::text(value.as_str())));
        Raw::Table(entries.collect())
    }

    /// Parses comma-separated `KEY=VALUE` pairs. A value that contains a comma can only be set in a
    /// manifest or in JSON.
    fn read_flag(&self, text: &str) -> Raw {
        if is_bracketed(text) {
            // Splitting would make the opening brace part of the first key.
            return Raw::text(text);
        }
        let parts = text
            .split(',')
            .map(str::trim)
            .filter(|part| !part.is_empty());
        let entries = parts.map(|part| match part.split_once('=') {
            Some((key, value)) => (key.trim().to_owned(), Raw::text(value.trim())),
            None => (part.to_owned(), Raw::Null),
        });
        Raw::Table(entries.collect())
    }
}
