//! Writes a handler's parameters in the form that PostgreSQL reads.

use std::borrow::Cow;
use std::fmt::Write as _;

use oncue_core::sql::{Scalar, Value};

use crate::wire::Parameter;

/// Returns a parameter that owns its text.
pub(crate) fn parameter(value: impl ToString) -> Parameter<'static> {
    Parameter::Text(value.to_string().into())
}

pub(crate) fn encode(value: &Value) -> Parameter<'_> {
    match value {
        Value::Single(Scalar::Bytes(bytes)) => Parameter::Bytea(bytes),
        Value::Single(scalar) => text(scalar).map_or(Parameter::Null, Parameter::Text),
        Value::Array(items) => Parameter::Text(super::arrays::write(items.iter().map(text)).into()),
    }
}

fn text(scalar: &Scalar) -> Option<Cow<'_, str>> {
    Some(match scalar {
        Scalar::Null => return None,
        Scalar::Boolean(value) => if *value { "true" } else { "false" }.into(),
        Scalar::Integer(value) => value.to_string().into(),
        Scalar::Float(value) if *value == f64::INFINITY => "Infinity".into(),
        Scalar::Float(value) if *value == f64::NEG_INFINITY => "-Infinity".into(),
        // A whole number keeps its ".0". If the server infers an integer, as in `cents / $1`, it
        // then reports an error instead of truncating the result.
        Scalar::Float(value) => format!("{value:?}").into(),
        Scalar::Bytes(bytes) => {
            let mut hex = String::from("\\x");
            for byte in bytes.iter() {
                let _ = write!(hex, "{byte:02x}");
            }
            hex.into()
        }
        Scalar::Numeric(text)
        | Scalar::Text(text)
        | Scalar::Date(text)
        | Scalar::Time(text)
        | Scalar::Timestamp(text)
        | Scalar::Timestamptz(text)
        | Scalar::Uuid(text)
        | Scalar::Json(text) => text.as_str().into(),
    })
}
