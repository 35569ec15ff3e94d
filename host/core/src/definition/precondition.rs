//! Preconditions for a change to a definition.
//!
//! A client that changes one part of a compound attribute reads the attribute and sends it back
//! whole. The precondition makes that change fail if another client changed the attribute in the
//! meantime, instead of undoing the other client's change.

use std::fmt;
use std::str::FromStr;

use super::raw::{Raw, cut_text};
use crate::checksum::checksum;

/// The checksums that the effective values of some attributes must have.
///
/// The text form is a comma-separated list of `ATTRIBUTE=CHECKSUM`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Precondition(Vec<(String, u64)>);

impl Precondition {
    /// The name of the HTTP request header that carries a precondition.
    pub const HEADER: &str = "oncue-if-unchanged";

    /// Requires `attribute` to have `value`. Pass [`Raw::Null`] if the definition does not exist.
    pub fn expect(&mut self, attribute: &str, value: &Raw) {
        self.0.push((attribute.to_owned(), checksum_of(value)));
    }

    /// Returns whether the precondition requires nothing.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the first attribute that does not have its expected value. `entries` holds all
    /// attribute values, and is empty if the definition does not exist.
    #[must_use]
    pub fn violation(&self, entries: &[(&'static str, Raw)]) -> Option<&str> {
        let differs = |(attribute, expected): &&(String, u64)| {
            let entry = entries.iter().find(|(name, _)| name == attribute);
            checksum_of(entry.map_or(&Raw::Null, |(_, value)| value)) != *expected
        };
        self.0.iter().find(differs).map(|(name, _)| name.as_str())
    }
}

impl fmt::Display for Precondition {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let items = self.0.iter().map(|(name, sum)| format!("{name}={sum:x}"));
        formatter.write_str(&Vec::from_iter(items).join(","))
    }
}

impl FromStr for Precondition {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parse = |item: &str| {
            let (name, sum) = item.trim().split_once('=')?;
            Some((name.to_owned(), u64::from_str_radix(sum, 16).ok()?))
        };
        let items: Option<_> = text.split(',').map(parse).collect();
        items.map(Self).ok_or_else(|| {
            let text = cut_text(text);
            format!("is \"{text}\"; use ATTRIBUTE=CHECKSUM, or remove the header")
        })
    }
}

/// A patch that applies only if its precondition is met.
#[derive(Clone, Debug)]
pub struct Conditional<P> {
    pub patch: P,
    pub precondition: Precondition,
}

impl<P> From<P> for Conditional<P> {
    fn from(patch: P) -> Self {
        let precondition = Precondition::default();
        Self {
            patch,
            precondition,
        }
    }
}

/// Returns a checksum that does not depend on the order of table entries. Clients and hosts of
/// different versions compare it, so its definition must not change.
fn checksum_of(value: &Raw) -> u64 {
    let joined = |kind, items: Vec<String>| {
        checksum([kind].into_iter().chain(items.iter().map(String::as_str)))
    };
    match value {
        Raw::Table(entries) => {
            let entry = |(key, value): &(String, Raw)| format!("{key}={:x}", checksum_of(value));
            let mut entries = Vec::from_iter(entries.iter().map(entry));
            entries.sort_unstable();
            joined("table", entries)
        }
        Raw::List(items) => {
            let items = items.iter().map(|it| format!("{:x}", checksum_of(it)));
            joined("list", items.collect())
        }
        Raw::Text(text) => checksum(["text", text]),
        other => checksum(["scalar", &other.to_string()]),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn raw(json: &str) -> Raw {
        serde_json::from_str(json).expect("JSON")
    }

    #[test]
    fn only_the_same_value_meets_a_precondition() {
        let mut precondition = Precondition::default();
        precondition.expect("config", &raw(r#"{"a": "1", "b": "2"}"#));
        let precondition: Precondition = precondition.to_string().parse().expect("valid");
        for (actual, violation) in [
            (r#"{"b": "2", "a": "1"}"#, None),
            (r#"{"a": "2", "b": "1"}"#, Some("config")),
            (r#"{"a": "1"}"#, Some("config")),
        ] {
            let entries = [("config", raw(actual))];
            assert_eq!(precondition.violation(&entries), violation, "{actual}");
        }
        assert_eq!(precondition.violation(&[]), Some("config"));
    }

    #[test]
    fn the_checksum_is_the_same_in_every_version() {
        let mut precondition = Precondition::default();
        precondition.expect("schedule", &raw(r#"{"cron": "@daily", "x": [1, null]}"#));
        assert_eq!(precondition.to_string(), "schedule=c54aa5da1de64913");
    }
}
