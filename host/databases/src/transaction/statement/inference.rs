//! Detects a parameter that PostgreSQL has read as text, although its value is not a string.
//!
//! PostgreSQL infers `text` wherever several types fit. `$1 <= $2` then compares 1000 and 500
//! alphabetically, and `doc ->> $1` treats an index as a key. The inferred types arrive with the
//! statement's result, so the check costs no round trip. The caller must abort the transaction if
//! the check fails, because the statement has already run.

use oncue_core::sql::{Scalar, SqlError, Value};

use super::server_error;

/// The ids of `name`, `text`, `char` and `varchar` in `pg_type`.
const TEXT_TYPES: [u32; 4] = [19, 25, 1042, 1043];
/// The ids of the arrays of [`TEXT_TYPES`].
const TEXT_ARRAY_TYPES: [u32; 4] = [1003, 1009, 1014, 1015];

/// The SQLSTATE `datatype_mismatch`.
const DATATYPE_MISMATCH: &str = "42804";

/// Returns whether any of the values must not be read as text.
pub(super) fn needs_check(values: &[Value]) -> bool {
    values.iter().any(|value| match value {
        Value::Single(scalar) => sql_type(scalar).is_some(),
        Value::Array(items) => !items.is_empty(),
    })
}

/// Returns an error for the first value that was wrongly read as text. `inferred` holds the type
/// OID of each parameter.
pub(super) fn find_mismatch(values: &[Value], inferred: &[u32]) -> Option<SqlError> {
    let mut parameters = values.iter().zip(inferred).enumerate();
    parameters.find_map(|(at, (value, &type_oid))| {
        let (cast, number) = (missing_cast(value, type_oid)?, at + 1);
        let strings = match value {
            Value::Single(_) => "a string",
            Value::Array(_) => "strings",
        };
        let message = format!(
            "parameter ${number} is a value of type {cast}, but PostgreSQL reads it as text in \
             this statement; write ${number}::{cast}. If you mean text, pass {strings} instead"
        );
        Some(server_error(DATATYPE_MISMATCH, message))
    })
}

/// Returns the type to cast `value` to, or `None` if the inferred type does not misread it as text.
fn missing_cast(value: &Value, inferred: u32) -> Option<String> {
    let is_text = TEXT_TYPES.contains(&inferred);
    if !is_text && !TEXT_ARRAY_TYPES.contains(&inferred) {
        return None;
    }
    match value {
        Value::Single(scalar) => sql_type(scalar).map(str::to_owned),
        // The JavaScript kit sends an empty array as an array, and node-postgres accepts it here.
        Value::Array(items) if items.is_empty() => None,
        // Only text can hold both strings and numbers, as in the JSON path `["items", 0]`.
        Value::Array(items) if !is_text && items.iter().any(|it| matches!(it, Scalar::Text(_))) => {
            None
        }
        Value::Array(items) => {
            let element = items.iter().find_map(sql_type);
            let element = element.or(is_text.then_some("text"))?;
            Some(format!("{element}[]"))
        }
    }
}

/// Returns the SQL type of a value, or `None` if the value may be passed for text.
fn sql_type(scalar: &Scalar) -> Option<&'static str> {
    Some(match scalar {
        // A document is often stored in a text column, where a cast would reorder its keys.
        Scalar::Null | Scalar::Text(_) | Scalar::Bytes(_) | Scalar::Json(_) => return None,
        Scalar::Boolean(_) => "boolean",
        // Functions such as `substring` do not accept a `bigint`.
        Scalar::Integer(value) if i32::try_from(*value).is_ok() => "integer",
        Scalar::Integer(_) => "bigint",
        Scalar::Float(_) => "float8",
        Scalar::Numeric(_) => "numeric",
        Scalar::Date(_) => "date",
        Scalar::Time(_) => "time",
        Scalar::Timestamp(_) => "timestamp",
        Scalar::Timestamptz(_) => "timestamptz",
        Scalar::Uuid(_) => "uuid",
    })
}
