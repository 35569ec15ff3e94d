//! Converts a manifest's TOML to core's `Raw`, and finds the line and column of its errors.

use std::ops::Range;

use oncue_core::definition::{Fault, Raw};
use toml::Spanned;
use toml::de::DeValue;

use super::manifest::ManifestFault;

pub(super) fn to_raw(value: &DeValue<'_>) -> Raw {
    let inner = |value: &Spanned<DeValue<'_>>| to_raw(value.get_ref());
    match value {
        DeValue::String(text) => Raw::Text(text.clone().into_owned()),
        DeValue::Boolean(value) => Raw::Boolean(*value),
        DeValue::Integer(number) => match i64::from_str_radix(number.as_str(), number.radix()) {
            Ok(number) => Raw::Integer(number),
            // The integer overflows 64 bits. It is only needed for the error message.
            Err(_) => Raw::Float(number.as_str().parse().unwrap_or(f64::INFINITY)),
        },
        DeValue::Float(number) => Raw::Float(number.as_str().parse().unwrap_or(f64::NAN)),
        DeValue::Datetime(time) => Raw::Text(time.to_string()),
        DeValue::Array(values) => Raw::List(values.iter().map(inner).collect()),
        DeValue::Table(table) => {
            let entries = table
                .iter()
                .map(|(name, value)| (name.get_ref().to_string(), inner(value)));
            Raw::Table(entries.collect())
        }
    }
}

/// Returns the byte offset of the key or list element at the dotted `path`. Keys may contain dots
/// themselves.
fn start_of(outer: &DeValue<'_>, path: &str) -> Option<usize> {
    let follow = |name: &str, start: usize, value: &DeValue<'_>| match path.strip_prefix(name)? {
        "" => Some(start),
        rest => start_of(value, rest.strip_prefix('.')?),
    };
    match outer {
        DeValue::Table(table) => table
            .iter()
            .find_map(|(name, value)| follow(name.get_ref(), name.span().start, value.get_ref())),
        DeValue::Array(values) => {
            let index = path.split('.').next()?;
            let value = values.get(index.parse::<usize>().ok()?)?;
            follow(index, value.span().start, value.get_ref())
        }
        _ => None,
    }
}

/// Finds the line and column of values in a manifest's text.
pub(super) struct Positions<'a> {
    pub(super) file: &'a str,
    pub(super) text: &'a str,
    pub(super) root: &'a DeValue<'a>,
}

impl Positions<'_> {
    /// Adds a line and column to a manifest error. If the offending value is not in the text, the
    /// position of its nearest parent is used.
    pub(super) fn place(&self, fault: &Fault) -> ManifestFault {
        let mut lengths = (1..=fault.path.len()).rev();
        let start = lengths.find_map(|length| start_of(self.root, &fault.path[..length].join(".")));
        self.fault(start.unwrap_or_default(), fault.to_string())
    }

    pub(super) fn syntax(&self, error: &toml::de::Error) -> ManifestFault {
        let Range { start, .. } = error.span().unwrap_or_default();
        self.fault(start, error.message().to_owned())
    }

    pub(super) fn fault(&self, start: usize, message: String) -> ManifestFault {
        let before = self.text.get(..start).unwrap_or(self.text);
        let line_start = before.rfind('\n').map_or(0, |index| index + 1);
        ManifestFault {
            file: self.file.to_owned(),
            line: before.matches('\n').count() + 1,
            column: before[line_start..].chars().count() + 1,
            message,
        }
    }
}
