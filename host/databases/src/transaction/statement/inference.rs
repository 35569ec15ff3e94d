//! Detects a parameter that PostgreSQL has read as a type that changes its value or meaning.
//!
//! PostgreSQL infers `text` wherever several types fit. `$1 <= $2` then compares 1000 and 500
//! alphabetically, and `doc ->> $1` treats an index as a key. Elsewhere it infers the other
//! operand's type, so `due < $1` drops a timestamp's time of day. The inferred types arrive with
//! the statement's result, so the check costs no round trip. The caller must abort the transaction
//! if the check fails, because the statement has already run.

use oncue_core::sql::{Scalar, SqlError, Value};

use super::server_error;

/// The ids of `name`, `text`, `char` and `varchar` in `pg_type`.
const TEXT_TYPES: [u32; 4] = [19, 25, 1042, 1043];
/// The ids of the arrays of [`TEXT_TYPES`].
const TEXT_ARRAY_TYPES: [u32; 4] = [1003, 1009, 1014, 1015];

/// The types that can misread a number or a timestamp: the name, and the ids of the type and its
/// array in `pg_type`.
const NARROW_TYPES: [(&str, [u32; 2]); 7] = [
    ("smallint", [21, 1005]),
    ("integer", [23, 1007]),
    ("bigint", [20, 1016]),
    ("real", [700, 1021]),
    ("float8", [701, 1022]),
    ("date", [1082, 1182]),
    ("interval", [1186, 1187]),
];

/// The SQLSTATE `datatype_mismatch`.
const DATATYPE_MISMATCH: &str = "42804";

/// Returns whether PostgreSQL could misread any of the values.
pub(super) fn needs_check(values: &[Value]) -> bool {
    values.iter().any(|value| match value {
        Value::Single(scalar) => sql_type(scalar).is_some(),
        Value::Array(items) => !items.is_empty(),
    })
}

/// Returns an error for the first value that was read as the wrong type. `inferred` holds the type
/// OID of each parameter.
pub(super) fn find_mismatch(sql: &str, values: &[Value], inferred: &[u32]) -> Option<SqlError> {
    let mut parameters = values.iter().zip(inferred).enumerate();
    parameters.find_map(|(at, (value, &type_oid))| {
        let number = at + 1;
        if let Some((cast, read_as)) = narrowed(value, type_oid, || spreads_type(sql, number)) {
            let message = format!(
                "parameter ${number} is a value of type {cast}, but PostgreSQL reads it as \
                 {read_as} in this statement, which can change the result; write ${number}::{cast}"
            );
            return Some(server_error(DATATYPE_MISMATCH, message));
        }
        let cast = missing_cast(value, type_oid)?;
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

/// Returns the type of `value` and the name of the inferred type, if that type loses precision or
/// gives the value a unit. `spreads` returns whether that type can spread to other operands.
fn narrowed(
    value: &Value,
    inferred: u32,
    spreads: impl Fn() -> bool,
) -> Option<(String, &'static str)> {
    let (read_as, _) = NARROW_TYPES
        .iter()
        .find(|(_, ids)| ids.contains(&inferred))?;
    let (scalars, suffix) = match value {
        Value::Single(scalar) => (std::slice::from_ref(scalar), ""),
        Value::Array(items) => (&items[..], "[]"),
    };
    let is_float = matches!(*read_as, "real" | "float8");
    let misread = scalars.iter().find(|it| {
        is_misread(it, read_as) || (is_float && matches!(it, Scalar::Integer(_)) && spreads())
    })?;
    Some((format!("{}{suffix}", sql_type(misread)?), read_as))
}

/// Returns whether reading the parameter `number` as a float can make an expression inexact that
/// would be exact with an integer literal.
///
/// That is so for `abs`, `@` and the prefix `+`. PostgreSQL has them for integers, but prefers the
/// float variants. It is also so if the parameter is used again, because its first use fixes its
/// type. A cast at the first use shows which type the author wants.
fn spreads_type(sql: &str, number: usize) -> bool {
    let placeholder = format!("${number}");
    let mut uses = sql.match_indices(&placeholder).filter_map(|(at, _)| {
        let (before, after) = (&sql[..at], &sql[at + placeholder.len()..]);
        (!after.starts_with(|it: char| it.is_ascii_digit())).then_some((before, after))
    });
    let Some((before, after)) = uses.next() else {
        return false;
    };
    let is_cast = |text: &str| {
        let text = text.trim_start_matches(|it: char| it.is_whitespace() || it == ')');
        text.starts_with("::")
            || text
                .get(..3)
                .is_some_and(|it| it.eq_ignore_ascii_case("as "))
    };
    let (before, is_cast) = (before.to_ascii_lowercase(), is_cast(after));
    let opening = |it: char| it.is_whitespace() || it == '(';
    let operator = before.trim_end_matches(opening);
    let is_prefix_plus = operator.strip_suffix('+').is_some_and(|left| {
        left.trim_end()
            .ends_with(['(', ',', '=', '<', '>', '+', '-', '*', '/'])
    });
    let is_abs = operator
        .strip_suffix("abs")
        .is_some_and(|left| !left.ends_with(|it: char| it.is_alphanumeric() || it == '_'));
    let is_alone = after.trim_start().starts_with(')');
    let is_absolute =
        (is_abs && is_alone) || (operator.ends_with('@') && !operator.ends_with("<@"));
    // A cast after the closing parenthesis applies to the function's result.
    let is_own_cast = after.trim_start().starts_with("::");
    ((is_absolute || is_prefix_plus) && !is_own_cast) || (!is_cast && uses.next().is_some())
}

/// Returns whether reading `scalar` as the type `read_as` can silently change a result.
fn is_misread(scalar: &Scalar, read_as: &str) -> bool {
    match (scalar, read_as) {
        // A bare number would be read as seconds.
        (Scalar::Integer(_) | Scalar::Float(_), "interval") => true,
        // Smaller integers are exact as floats, and `$1 * interval '1 day'` needs them.
        (Scalar::Integer(value), "real") => value.unsigned_abs() > 1 << f32::MANTISSA_DIGITS,
        (Scalar::Integer(value), "float8") => value.unsigned_abs() > 1 << f64::MANTISSA_DIGITS,
        (Scalar::Numeric(_), _) => read_as != "date",
        // Go has no date type, so it passes a date as midnight.
        (Scalar::Timestamp(text) | Scalar::Timestamptz(text), "date") => !is_midnight(text),
        _ => false,
    }
}

/// Returns whether the text of a timestamp has no time of day other than 00:00:00.
fn is_midnight(timestamp: &str) -> bool {
    let Some((_, time)) = timestamp.split_once(['T', ' ']) else {
        return true;
    };
    let time = time
        .chars()
        .take_while(|it| matches!(it, '0'..='9' | ':' | '.'));
    time.filter(char::is_ascii_digit).all(|it| it == '0')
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
