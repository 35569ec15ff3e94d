//! The arguments of a binding, and how a headers exchange compares them with a message's headers.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::amqp::{FieldTable, FieldValue, TableRef};
use crate::definition::Raw;

/// The name of the binding argument that selects whether all or any of the other arguments must
/// match a message's headers.
const MODE: &str = "x-match";

/// The magnitude from which an `f64` can no longer represent every integer.
const EXACT_LIMIT: f64 = (1_u64 << f64::MANTISSA_DIGITS) as f64;

/// The value of a binding's argument or of a message's header. As on RabbitMQ, the width of a
/// number does not matter, but an integer never equals a float.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Argument {
    /// No value. A binding argument without a value matches a header of the same name, whatever the
    /// header's value.
    Void,
    Boolean(bool),
    Integer(i64),
    /// A floating-point number, stored as the bits of an `f64`. Create it with
    /// [`Argument::number`].
    Float(u64),
    Text(String),
    /// Any other value, such as a table, in its AMQP encoding.
    Encoded(Vec<u8>),
}

impl Argument {
    /// Converts a floating-point number to a binding argument.
    ///
    /// Numbers that would not survive a round trip through JSON are stored in their AMQP encoding,
    /// as [`Argument::Encoded`]. These are NaN, the infinities, and magnitudes of 2^53 or more.
    #[must_use]
    pub fn number(value: f64) -> Self {
        match value.abs() < EXACT_LIMIT {
            true => Self::Float(value.to_bits()),
            false => Self::encoded(FieldValue::float(value)),
        }
    }

    /// Converts a whole-number float, such as `5.0`, to an integer, so that `5` and `5.0` compare
    /// equal. Other values are returned unchanged.
    fn untyped(self) -> Self {
        match self {
            Self::Float(bits) if f64::from_bits(bits).fract() == 0.0 => {
                Self::Integer(f64::from_bits(bits) as i64)
            }
            other => other,
        }
    }

    fn decoded(&self) -> Option<FieldValue> {
        let Self::Encoded(bytes) = self else {
            return None;
        };
        TableRef::new(bytes).ok()?.get("")
    }

    /// Converts a float that was parsed from text to a binding argument.
    ///
    /// Returns `None` for NaN, the infinities, and magnitudes of 2^53 or more. An `f64` cannot
    /// represent every integer of that size, so the value may differ from the text.
    fn parsed_number(value: f64) -> Option<Self> {
        (value.abs() < EXACT_LIMIT).then(|| Self::number(value))
    }

    fn encoded(value: FieldValue) -> Self {
        Self::Encoded(FieldTable::from_iter([("", value)]).encode())
    }

    /// Creates an [`Argument::Encoded`] from an encoded AMQP value.
    ///
    /// Returns `None` unless the encoding is canonical, meaning that decoding and re-encoding gives
    /// the same bytes. Arguments are compared with headers byte by byte, so any other encoding
    /// could never match.
    #[must_use]
    pub fn of_encoded(bytes: Vec<u8>) -> Option<Self> {
        let argument = Self::of_field(TableRef::new(&bytes).ok()?.get("")?);
        (argument == Self::Encoded(bytes)).then_some(argument)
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
            other => Self::encoded(other),
        }
    }

    /// Converts a JSON or TOML value to a binding argument.
    ///
    /// Returns `None` for a list, a table, NaN or infinity. Also returns `None` for a float of
    /// magnitude 2^53 or more, because parsing may have rounded it.
    #[must_use]
    pub fn of_raw(raw: &Raw) -> Option<Self> {
        match raw {
            Raw::Null => Some(Self::Void),
            Raw::Boolean(value) => Some(Self::Boolean(*value)),
            Raw::Integer(value) => Some(Self::Integer(*value)),
            Raw::Float(value) => Self::parsed_number(*value),
            Raw::Text(value) => Some(Self::Text(value.clone())),
            Raw::List(_) | Raw::Table(_) => None,
        }
    }

    /// Converts the argument to a JSON or TOML value. AMQP values with no equivalent
    /// ([`Argument::Encoded`]) become a list of their wire-format bytes.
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

    /// Returns whether the value of an AMQP message header matches this binding argument.
    #[must_use]
    pub fn accepts(&self, header: &Self) -> bool {
        if *self == Self::Void || self == header {
            return true;
        }
        // RabbitMQ also matches these values of different types.
        match self.decoded() {
            Some(FieldValue::Timestamp(seconds)) => {
                i64::try_from(seconds).is_ok_and(|it| *header == Self::Integer(it))
            }
            Some(FieldValue::Array(items)) if items.is_empty() => {
                header.decoded() == Some(FieldValue::Table(FieldTable::default()))
            }
            Some(FieldValue::Table(table)) if table.is_empty() => {
                header.decoded() == Some(FieldValue::Array(Vec::new()))
            }
            _ => false,
        }
    }

    /// Returns whether the value of a message property matches this binding argument.
    ///
    /// Properties are untyped text. The property `5` therefore matches both the number 5 and the
    /// string "5", while `5.0` matches only the number. AMQP decimals and timestamps are converted
    /// to text and then compared.
    #[must_use]
    pub fn accepts_text(&self, property: &str) -> bool {
        match self {
            Self::Void => true,
            Self::Text(text) => text == property || quoted_literal(property) == Some(text.as_str()),
            Self::Boolean(value) => property.parse() == Ok(*value),
            Self::Integer(_) | Self::Float(_) => {
                let number = match property.parse::<i64>() {
                    Ok(integer) => Some(Self::Integer(integer)),
                    Err(_) => property.parse().ok().and_then(Self::parsed_number),
                };
                number.map(Self::untyped) == Some(self.clone().untyped())
                    || matches!(self, Self::Float(bits) if is_f32_text(*bits, property))
            }
            Self::Encoded(_) => self.decoded().is_some_and(|value| {
                value.text().as_deref() == Some(property)
                    || matches!(value, FieldValue::Float(bits) if is_f32_text(bits, property))
            }),
        }
    }
}

/// Returns whether `text` is the `f32` display form of the number `f64::from_bits(bits)`. The
/// number must be exactly representable as an `f32`.
fn is_f32_text(bits: u64, text: &str) -> bool {
    // Handlers see 32-bit float headers in this form, which can have fewer digits than the same
    // number displayed as an `f64`.
    text.parse::<f32>()
        .is_ok_and(|it| f64::from(it).to_bits() == bits && it.to_string() == text)
}

/// Strips the double quotes from a quoted number, boolean or null, such as `"5"`. Returns `None`
/// for any other text.
///
/// On the command line, quotes make a binding argument the string `5` instead of the number.
/// Stripping them lets a message property that was typed with the same quotes match that binding.
fn quoted_literal(text: &str) -> Option<&str> {
    let inner = text.strip_prefix('"')?.strip_suffix('"')?;
    let is_literal = matches!(inner, "true" | "false" | "null") || inner.parse::<f64>().is_ok();
    is_literal.then_some(inner)
}

impl fmt::Display for Argument {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Void => formatter.write_str("any"),
            Self::Boolean(value) => write!(formatter, "{value}"),
            Self::Integer(value) => write!(formatter, "{value}"),
            Self::Float(bits) => write!(formatter, "{:?}", f64::from_bits(*bits)),
            Self::Text(text) => write!(formatter, "{text:?}"),
            Self::Encoded(bytes) => {
                let value = self.decoded();
                match (value.as_ref().and_then(FieldValue::text), value) {
                    (Some(text), Some(FieldValue::Decimal { .. })) => {
                        write!(formatter, "decimal({text})")
                    }
                    (_, Some(FieldValue::Timestamp(it))) => write!(formatter, "timestamp({it})"),
                    (_, Some(FieldValue::Float(bits))) => {
                        write!(formatter, "float({:e})", f64::from_bits(bits))
                    }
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

/// The parsed `x-match` argument of a binding, which selects whether all or any of its other
/// arguments must match a message's headers.
#[derive(Clone, Copy)]
struct Mode {
    needs_all: bool,
    /// Whether binding arguments whose names start with `x-` take part in matching a message's
    /// headers.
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

    /// Returns the first argument that a headers exchange ignores because its name starts with
    /// `x-`.
    #[must_use]
    pub fn first_ignored(&self) -> Option<&str> {
        let with_x = self.mode()?.with_x;
        let mut names = self.0.keys().map(String::as_str);
        names.find(|name| !with_x && *name != MODE && name.starts_with("x-"))
    }

    /// Returns whether `x-match` is absent or has a valid value.
    pub(super) fn has_valid_mode(&self) -> bool {
        self.mode().is_some()
    }

    /// Returns whether a message's headers match these binding arguments. `x-match` selects whether
    /// all arguments must match, or at least one.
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
