//! The arguments of a binding, and how a headers exchange compares them with a message's headers.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::amqp::{FieldTable, FieldValue, TableRef};
use crate::definition::Raw;

/// The argument that selects how the other arguments are compared.
const MODE: &str = "x-match";

/// The value of a binding's argument or of a message's header. Equal numbers are equal values,
/// whatever their width on the wire.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Argument {
    /// No value. As an argument, it matches any header of that name.
    Void,
    Boolean(bool),
    Integer(i64),
    /// The bits of a number that is not whole. Create it with [`Argument::number`].
    Float(u64),
    Text(String),
    /// Any other value, such as a table, in its AMQP encoding.
    Encoded(Vec<u8>),
}

impl Argument {
    /// Returns the argument for a floating-point number.
    #[must_use]
    pub fn number(value: f64) -> Self {
        match value.fract() == 0.0 && value.abs() < i64::MAX as f64 {
            true => Self::Integer(value as i64),
            false => Self::Float(value.to_bits()),
        }
    }

    /// Converts a value of an AMQP field table.
    #[must_use]
    pub fn of_field(value: FieldValue) -> Self {
        match value {
            FieldValue::Void => Self::Void,
            FieldValue::Bool(value) => Self::Boolean(value),
            FieldValue::Int(value) => Self::Integer(value),
            FieldValue::Float(bits) => Self::number(f64::from_bits(bits)),
            FieldValue::Text(text) => Self::Text(text),
            FieldValue::Bytes(bytes) if str::from_utf8(&bytes).is_ok() => {
                Self::Text(String::from_utf8_lossy(&bytes).into_owned())
            }
            other => Self::Encoded(FieldTable::from_iter([("", other)]).encode()),
        }
    }

    /// Converts a value from JSON or TOML. Returns `None` for a list or a table.
    #[must_use]
    pub fn of_raw(raw: &Raw) -> Option<Self> {
        match raw {
            Raw::Null => Some(Self::Void),
            Raw::Boolean(value) => Some(Self::Boolean(*value)),
            Raw::Integer(value) => Some(Self::Integer(*value)),
            Raw::Float(value) => Some(Self::number(*value)),
            Raw::Text(value) => Some(Self::Text(value.clone())),
            Raw::List(_) | Raw::Table(_) => None,
        }
    }

    /// Converts the value for JSON or TOML. An encoded value becomes a list of its bytes.
    #[must_use]
    pub fn to_raw(&self) -> Raw {
        match self {
            Self::Void => Raw::Null,
            Self::Boolean(value) => Raw::Boolean(*value),
            Self::Integer(value) => Raw::Integer(*value),
            Self::Float(bits) => Raw::Float(f64::from_bits(*bits)),
            Self::Text(value) => Raw::Text(value.clone()),
            Self::Encoded(bytes) => {
                Raw::List(bytes.iter().map(|it| Raw::Integer((*it).into())).collect())
            }
        }
    }

    /// Returns whether a header with this typed value satisfies the argument.
    #[must_use]
    pub fn accepts(&self, header: &Self) -> bool {
        *self == Self::Void || self == header
    }

    /// Returns whether a property satisfies the argument. Properties are always text, so the
    /// property `5` satisfies both the number 5 and the text "5".
    #[must_use]
    pub fn accepts_text(&self, property: &str) -> bool {
        match self {
            Self::Void => true,
            Self::Text(text) => text == property,
            Self::Boolean(value) => property.parse() == Ok(*value),
            Self::Integer(value) => property.parse() == Ok(*value),
            Self::Float(bits) => property.parse().map(f64::to_bits) == Ok(*bits),
            Self::Encoded(_) => false,
        }
    }
}

impl fmt::Display for Argument {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Void => formatter.write_str("any"),
            Self::Boolean(value) => write!(formatter, "{value}"),
            Self::Integer(value) => write!(formatter, "{value}"),
            Self::Float(bits) => write!(formatter, "{}", f64::from_bits(*bits)),
            Self::Text(text) => write!(formatter, "{text:?}"),
            Self::Encoded(bytes) => {
                let value = TableRef::new(bytes).ok().and_then(|table| table.get(""));
                match (value.as_ref().and_then(FieldValue::text), value) {
                    (Some(text), Some(FieldValue::Decimal { .. })) => {
                        write!(formatter, "decimal({text})")
                    }
                    (_, Some(FieldValue::Timestamp(it))) => write!(formatter, "timestamp({it})"),
                    _ => write!(formatter, "({} encoded bytes)", bytes.len()),
                }
            }
        }
    }
}

/// The headers of a message that is being routed.
pub trait Headers {
    /// Returns whether the message has a header of this name that satisfies `argument`.
    fn satisfies(&self, name: &str, argument: &Argument) -> bool;
}

/// The arguments of a binding, by name.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Arguments(pub BTreeMap<String, Argument>);

/// The meaning of `x-match`.
#[derive(Clone, Copy)]
struct Mode {
    needs_all: bool,
    /// Whether arguments whose names start with `x-` are compared too.
    with_x: bool,
}

impl Arguments {
    /// Converts the arguments of an AMQP binding.
    #[must_use]
    pub fn of_table(table: &FieldTable) -> Self {
        let entries = table.0.clone().into_iter();
        Self(
            entries
                .map(|(name, it)| (name, Argument::of_field(it)))
                .collect(),
        )
    }

    /// Returns whether there are no arguments.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the approximate memory that the arguments take, in bytes.
    pub(super) fn bytes(&self) -> usize {
        const PER_ARGUMENT: usize = 128;
        let sizes = self.0.iter().map(|(name, value)| match value {
            Argument::Text(text) => name.len() + text.len(),
            Argument::Encoded(bytes) => name.len() + bytes.len(),
            _ => name.len(),
        });
        sizes.map(|size| size + PER_ARGUMENT).sum()
    }

    fn mode(&self) -> Option<Mode> {
        let (needs_all, with_x) = match self.0.get(MODE) {
            None => (true, false),
            Some(Argument::Text(word)) => match word.as_str() {
                "all" => (true, false),
                "any" => (false, false),
                "all-with-x" => (true, true),
                "any-with-x" => (false, true),
                _ => return None,
            },
            Some(_) => return None,
        };
        Some(Mode { needs_all, with_x })
    }

    /// Returns whether `x-match` is absent or has a valid value.
    pub(super) fn has_valid_mode(&self) -> bool {
        self.mode().is_some()
    }

    /// Returns whether a message with these headers matches.
    pub(super) fn matches(&self, headers: &dyn Headers) -> bool {
        let Some(mode) = self.mode() else {
            return false;
        };
        let counts = |name: &str| name != MODE && (mode.with_x || !name.starts_with("x-"));
        let mut compared = self.0.iter().filter(|(name, _)| counts(name));
        match mode.needs_all {
            true => compared.all(|(name, value)| headers.satisfies(name, value)),
            false => compared.any(|(name, value)| headers.satisfies(name, value)),
        }
    }
}

impl fmt::Display for Arguments {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, (name, value)) in self.0.iter().enumerate() {
            let separator = if index == 0 { "" } else { ", " };
            write!(formatter, "{separator}{}={value}", name.escape_debug())?;
        }
        Ok(())
    }
}
