//! Detects a parameter that PostgreSQL has read as a type that changes its value or meaning.
//!
//! PostgreSQL infers `text` wherever several types fit. `$1 <= $2` then compares 1000 and 500
//! alphabetically, and `doc ->> $1` treats an index as a key. Elsewhere it infers the other
//! operand's type, so `due < $1` drops a timestamp's time of day. The inferred types arrive with
//! the statement's result, so the check costs no round trip. The caller must abort the transaction
//! if the check fails, because the statement has already run.

use std::cell::OnceCell;

use oncue_core::sql::{Scalar, SqlError, Value};

use super::bytes::BINARY_TYPES;
use super::placeholder::{Placeholder, Position, scan};
use super::server_error;

/// The ids of `name`, `text`, `char` and `varchar` in `pg_type`.
pub(super) const TEXT_TYPES: [u32; 4] = [19, 25, 1042, 1043];
/// The ids of the arrays of [`TEXT_TYPES`].
pub(super) const TEXT_ARRAY_TYPES: [u32; 4] = [1003, 1009, 1014, 1015];

/// The types that can misread a number or a timestamp: the name, and the ids of the type and its
/// array in `pg_type`.
const NARROW_TYPES: [(&str, [u32; 2]); 10] = [
    ("smallint", [21, 1005]),
    ("integer", [23, 1007]),
    ("bigint", [20, 1016]),
    ("real", [700, 1021]),
    ("float8", [701, 1022]),
    ("numeric", [1700, 1231]),
    ("date", [1082, 1182]),
    ("timestamp", [1114, 1115]),
    ("timestamptz", [1184, 1185]),
    ("interval", [1186, 1187]),
];

/// The ids of `money` and its array in `pg_type`.
const MONEY_TYPES: [u32; 2] = [790, 791];

/// The SQLSTATE `datatype_mismatch`.
pub(super) const DATATYPE_MISMATCH: &str = "42804";

pub(super) fn scalars(value: &Value) -> &[Scalar] {
    match value {
        Value::Single(scalar) => std::slice::from_ref(scalar),
        Value::Array(items) => items,
    }
}

/// Returns whether `scalar` is a timestamp with a UTC offset, or the text of one.
pub(super) fn has_offset(scalar: &Scalar) -> bool {
    let has_zone = |time: &str| time.contains(['+', '-']) || time.contains(char::is_alphabetic);
    let is_zoned = |text: &str| is_timestamp(text) && text.get(11..).is_some_and(has_zone);
    match scalar {
        Scalar::Timestamptz(_) => true,
        Scalar::Text(text) => elements(text).any(is_zoned),
        _ => false,
    }
}

/// Splits the text form of an array of numbers or timestamps, which is how the JavaScript kit sends
/// an array. Returns any other text whole.
fn elements(text: &str) -> impl Iterator<Item = &str> {
    // A JSON object starts with a brace too.
    let is_array = text.starts_with('{') && !text.contains("\":");
    let parts = text.split(move |it| is_array && matches!(it, '{' | '}' | ',' | '"'));
    parts.map(str::trim)
}

/// Returns whether PostgreSQL could misread `value`.
pub(super) fn needs_check(value: &Value) -> bool {
    match value {
        Value::Single(scalar) => {
            sql_type(scalar).is_some()
                || is_typed_text(scalar)
                || may_have_escapes(scalar)
                || has_decimal_point(scalar)
        }
        Value::Array(items) => !items.is_empty(),
    }
}

/// Returns an error for the first value that was read as the wrong type. `inferred` holds the type
/// OID of each parameter.
pub(super) fn find_mismatch(sql: &str, values: &[Value], inferred: &[u32]) -> Option<SqlError> {
    // Most parameters are read as their own type, and need no scan of the text.
    let scanned = OnceCell::new();
    let mut parameters = values.iter().zip(inferred).enumerate();
    parameters.find_map(|(at, (value, &type_oid))| {
        let usage = || {
            let (placeholders, divides) = scanned.get_or_init(|| scan(sql, values.len()));
            (placeholders[at], *divides)
        };
        let number = at + 1;
        if let Some(message) = misparsed(value, type_oid, number) {
            return Some(server_error(DATATYPE_MISMATCH, message));
        }
        if let Some((misread, read_as)) = narrowed(value, type_oid, usage) {
            let advice = match read_as {
                "interval" => format!("give it a unit, as in ${number} * interval '1 second'"),
                _ => advice(value, (misread, read_as), number, usage().0),
            };
            let message = format!(
                "PostgreSQL reads parameter ${number} as {read_as} in this statement, which can \
                 change the result; {advice}"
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

/// Returns an error message if the text of `value`, which is the parameter `number`, means
/// something else in the syntax of the inferred type. A cast to that type does not help.
fn misparsed(value: &Value, inferred: u32, number: usize) -> Option<String> {
    let mut scalars = scalars(value).iter();
    if MONEY_TYPES.contains(&inferred) && scalars.any(has_decimal_point) {
        let suffix = if inferred == MONEY_TYPES[0] { "" } else { "[]" };
        return Some(format!(
            "PostgreSQL reads parameter ${number} as money in this statement, and some values of \
             lc_monetary make it ignore the decimal point; write ${number}::numeric{suffix} for a \
             factor or a divisor, or ${number}::numeric{suffix}::money{suffix} for an amount"
        ));
    }
    let has_escapes = match value {
        // In the text form of an array, each backslash of an element is doubled.
        Value::Single(Scalar::Text(array)) if inferred == BINARY_TYPES[1] => {
            array.matches(r"\\").count() > array.matches(r#""\\x"#).count()
        }
        _ => BINARY_TYPES.contains(&inferred) && scalars.any(may_have_escapes),
    };
    has_escapes.then(|| {
        format!(
            "parameter ${number} is text, but PostgreSQL reads it as bytea in this statement, \
             which would interpret its backslashes; pass it as bytes"
        )
    })
}

/// Returns whether `scalar` is sent as a number with a decimal point and no currency symbol.
fn has_decimal_point(scalar: &Scalar) -> bool {
    let is_decimal = |text: &str| {
        let is_numeric = |it: char| it.is_ascii_digit() || "+-.()eE \"".contains(it);
        text.contains('.') && text.chars().all(is_numeric)
    };
    match scalar {
        Scalar::Float(_) => true,
        Scalar::Numeric(text) | Scalar::Text(text) | Scalar::Json(text) => {
            elements(text).any(is_decimal)
        }
        Scalar::Bytes(bytes) => str::from_utf8(bytes).is_ok_and(|it| elements(it).any(is_decimal)),
        _ => false,
    }
}

/// Returns whether `scalar` is text that could change if it is read as `bytea`. All JSON counts, so
/// that the mistake shows before the first document with a backslash.
fn may_have_escapes(scalar: &Scalar) -> bool {
    match scalar {
        Scalar::Text(text) => text.contains('\\') && !text.starts_with("\\x"),
        other => matches!(other, Scalar::Json(_)),
    }
}

/// Returns the scalar of `value` for which the inferred type can change the statement's result, and
/// the name of that type. `usage` returns how the parameter is used, and whether the statement
/// contains a division.
fn narrowed<'a, 'b>(
    value: &'a Value,
    inferred: u32,
    usage: impl Fn() -> (Placeholder<'b>, bool),
) -> Option<(&'a Scalar, &'static str)> {
    let &(read_as, _) = NARROW_TYPES
        .iter()
        .find(|(_, ids)| ids.contains(&inferred))?;
    // A column would convert the value in the same way, but would refuse a number as an interval.
    let is_converted = |it: Placeholder<'_>| {
        it.position == Position::Assigned && !it.is_reused() && read_as != "interval"
    };
    let misread = scalars(value).iter().find(|scalar| {
        let is_lossy = is_misread(scalar, read_as) && !is_converted(usage().0);
        (is_lossy || changes_other_operands(scalar, read_as, &usage)) && !usage().0.is_cast()
    })?;
    Some((misread, read_as))
}

/// Returns whether the type `read_as` suits `scalar`, but can change the expressions around it.
///
/// One use of a parameter fixes its type for all the other uses. PostgreSQL also prefers the
/// float variant of a function, and a float makes a sum with a `numeric` inexact.
fn changes_other_operands<'a>(
    scalar: &Scalar,
    read_as: &str,
    usage: impl Fn() -> (Placeholder<'a>, bool),
) -> bool {
    let (position, is_reused) = (|| usage().0.position, || usage().0.is_reused());
    match (scalar, read_as) {
        // With any other type of number, the operation would have double precision.
        (Scalar::Integer(_) | Scalar::Float(_) | Scalar::Text(_), "real")
            if position() == Position::Arithmetic =>
        {
            true
        }
        (Scalar::Text(text), "date") => is_timestamp(text) && !is_midnight(text) && is_reused(),
        // The uses without a cast are compared in `reuse`.
        (Scalar::Text(_), "timestamp") => has_offset(scalar) && is_reused() && usage().0.has_cast,
        (Scalar::Integer(_), "real" | "float8") => {
            is_reused() || position() == Position::IntegerFunction
        }
        // Only a division tells an integer from a `numeric`.
        (Scalar::Integer(_), "numeric") => is_reused() && usage().1,
        (Scalar::Text(_), "real" | "float8") => {
            is_reused()
                || matches!(
                    position(),
                    Position::IntegerFunction | Position::NumericFunction
                )
        }
        (Scalar::Timestamptz(_), "timestamp" | "date") | (Scalar::Float(_), "real") => is_reused(),
        (Scalar::Timestamp(_), "timestamptz") => position() == Position::Zoned,
        _ => false,
    }
}

/// Returns the fix for the parameter `number`, whose `value` has the scalar `misread`, which is
/// read as the type `read_as`.
fn advice(
    value: &Value,
    (misread, read_as): (&Scalar, &str),
    number: usize,
    usage: Placeholder<'_>,
) -> String {
    let suffix = match value {
        Value::Single(Scalar::Text(text)) if text.starts_with('{') => "[]",
        Value::Single(_) => "",
        Value::Array(_) => "[]",
    };
    let cast = match misread {
        // In `coalesce` or `CASE`, an integer or a `numeric` would become a `real` too.
        _ if read_as == "real" && (usage.position == Position::Other || usage.is_reused()) => {
            "float8"
        }
        Scalar::Text(text) if elements(text).any(is_timestamp) => "timestamptz",
        other => sql_type(other).unwrap_or("numeric"),
    };
    let cast = format!("${number}::{cast}{suffix}");
    match misread {
        _ if usage.is_reused() => {
            format!("write {cast} at every use, or pass a separate parameter for each use")
        }
        Scalar::Timestamptz(_) => format!(
            "write {cast} to keep the instant, whose date is that of the session's time zone. To \
             keep the local date and time and drop the offset, write ${number}::timestamp{suffix}"
        ),
        _ => format!("write {cast}"),
    }
}

/// Returns whether `scalar` is a string that holds a number or a timestamp. Most kits send decimals
/// and timestamps as strings.
fn is_typed_text(scalar: &Scalar) -> bool {
    let is_typed = |text: &str| text.parse::<f64>().is_ok() || is_timestamp(text);
    matches!(scalar, Scalar::Text(text) if elements(text).any(is_typed))
}

/// Returns whether `text` starts with a date in ISO format, followed by a time.
fn is_timestamp(text: &str) -> bool {
    matches!(
        text.as_bytes(),
        [_, _, _, _, b'-', _, _, b'-', _, _, b'T' | b't' | b' ', ..]
    )
}

/// Returns whether reading `scalar` as the type `read_as` can silently change a result.
fn is_misread(scalar: &Scalar, read_as: &str) -> bool {
    match (scalar, read_as) {
        // A bare number would be read as seconds.
        (Scalar::Integer(_) | Scalar::Float(_), "interval") => true,
        // Smaller integers are exact as floats, and `$1 * interval '1 day'` needs them.
        (Scalar::Integer(value), "real") => value.unsigned_abs() > 1 << f32::MANTISSA_DIGITS,
        (Scalar::Integer(value), "float8") => value.unsigned_abs() > 1 << f64::MANTISSA_DIGITS,
        (Scalar::Float(value), "real") => !fits_real(*value),
        (Scalar::Text(text), "real") => {
            elements(text).any(|it| it.parse().is_ok_and(|it| !fits_real(it)))
        }
        (Scalar::Numeric(_), _) => {
            !matches!(read_as, "numeric" | "date" | "timestamp" | "timestamptz")
        }
        // Go has no date type, so it passes a date as midnight.
        (Scalar::Timestamp(text) | Scalar::Timestamptz(text), "date") => !is_midnight(text),
        _ => false,
    }
}

/// Returns whether `value` is a `real`, or the shortest decimal form of one.
fn fits_real(value: f64) -> bool {
    let single = value as f32;
    value.is_nan() || f64::from(single) == value || single.to_string().parse() == Ok(value)
}

/// Returns whether the text of a timestamp has no time of day other than 00:00:00.
fn is_midnight(timestamp: &str) -> bool {
    let Some((_, time)) = timestamp.split_once(['T', 't', ' ']) else {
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
