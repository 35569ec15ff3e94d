//! Deserializes rows with serde. A value that does not fit its Rust type is an error.

use std::cell::Cell;

use serde::de::value::{Error, MapDeserializer, SeqDeserializer};
use serde::de::{DeserializeOwned, Deserializer, Error as _, Expected, IntoDeserializer, Visitor};
use serde::forward_to_deserialize_any;

use crate::wit::oncue::sql::postgres::{Column, Scalar, Value};

/// The ids of `json` and `jsonb` in `pg_type`.
const JSON_TYPES: [u32; 2] = [114, 3802];

/// How serde describes the buffer through which it reads flattened fields and untagged enums.
const BUFFER: &str = "any value";

/// How `serde_json::Value` describes itself.
const JSON_VALUE: &str = "any valid JSON value";

const BUFFERED_NUMERIC: &str = "a numeric cannot be read into a flattened field, an enum's variant \
    or an adapter that buffers it; cast the column to the field's type: int8 for i64, float8 for \
    f64, or text";

const NON_FINITE: &str = "JSON cannot hold NaN or infinity, and a flattened field, an enum's \
    variant or a buffering adapter may be JSON; read the column as a plain f64, or cast it to text";

thread_local! {
    /// Why a value of the current row was refused. An adapter may ignore that error.
    static REFUSAL: Cell<Option<&'static str>> = const { Cell::new(None) };
}

fn refuse(reason: &'static str) -> Error {
    REFUSAL.set(Some(reason));
    Error::custom(reason)
}

/// Converts one row to `T`.
pub(super) fn deserialize<T: DeserializeOwned>(
    columns: &[Column],
    values: Vec<Value>,
) -> Result<T, super::Error> {
    let mut result = T::deserialize(Row { columns, values });
    if let Some(reason) = REFUSAL.take() {
        result = Err(Error::custom(reason));
    }
    result.map_err(|error| {
        let names: Vec<&str> = columns.iter().map(|column| &*column.name).collect();
        let (names, target) = (names.join(", "), std::any::type_name::<T>());
        super::Error::Conversion(format!("the row ({names}) does not fit {target}: {error}"))
    })
}

struct Row<'a> {
    columns: &'a [Column],
    values: Vec<Value>,
}

impl Row<'_> {
    /// Returns whether the row has only one column, and that column is JSON.
    fn is_document(&self) -> bool {
        matches!(self.columns, [column] if JSON_TYPES.contains(&column.type_oid))
    }

    fn by_name<'de, V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        let names = self.columns.iter().map(|column| column.name.as_str());
        let fields = self.values.into_iter().map(Field);
        MapDeserializer::new(names.zip(fields)).deserialize_any(visitor)
    }

    fn only_field(self) -> Result<Field, Error> {
        match <[Value; 1]>::try_from(self.values) {
            Ok([value]) => Ok(Field(value)),
            Err(_) => Err(Error::custom(
                "the row does not have exactly one column, so it cannot be read as a single value; \
                 read the row into a struct or a tuple instead",
            )),
        }
    }
}

/// Implements `Deserializer` methods for a row with a single column, by forwarding them to that
/// column's value.
macro_rules! forward_to_only_field {
    ($($method:ident($($argument:ident: $kind:ty),*))*) => {$(
        fn $method<V: Visitor<'de>>(
            self,
            $($argument: $kind,)*
            visitor: V,
        ) -> Result<V::Value, Error> {
            self.only_field()?.$method($($argument,)* visitor)
        }
    )*};
}

impl<'de> Deserializer<'de> for Row<'_> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.is_document() {
            check_unambiguous(&visitor)?;
            return self.only_field()?.deserialize_any(visitor);
        }
        // A map would silently keep only one of two columns that have the same name.
        for (at, column) in self.columns.iter().enumerate() {
            if self.columns[..at].iter().any(|it| it.name == column.name) {
                return Err(Error::custom(
                    "two columns have the same name; use AS in the query to \
                    rename one of them",
                ));
            }
        }
        self.by_name(visitor)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        if self.is_document() && !fields.iter().any(|it| *it == self.columns[0].name) {
            return self.only_field()?.deserialize_struct(name, fields, visitor);
        }
        self.by_name(visitor)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if !self.is_document() {
            return self.deserialize_any(visitor);
        }
        check_unambiguous(&visitor)?;
        self.only_field()?.deserialize_map(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        // The inner type decides whether it stands for the row or for the document.
        if self.is_document() && !self.values.iter().any(is_null) {
            return visitor.visit_some(self);
        }
        self.only_field()?.deserialize_option(visitor)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        // serde_json recognises its `RawValue` by such a name.
        if self.is_document() && !name.starts_with('$') {
            return visitor.visit_newtype_struct(self);
        }
        self.only_field()?.deserialize_newtype_struct(name, visitor)
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value, Error> {
        SeqDeserializer::new(self.values.into_iter().map(Field)).deserialize_any(visitor)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        length: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_tuple(length, visitor)
    }

    forward_to_only_field! {
        deserialize_bool() deserialize_f32() deserialize_f64() deserialize_char()
        deserialize_i8() deserialize_i16() deserialize_i32() deserialize_i64() deserialize_i128()
        deserialize_u8() deserialize_u16() deserialize_u32() deserialize_u64() deserialize_u128()
        deserialize_str() deserialize_string() deserialize_bytes() deserialize_byte_buf()
        deserialize_seq() deserialize_unit()
        deserialize_enum(name: &'static str, variants: &'static [&'static str])
    }

    forward_to_deserialize_any! { unit_struct identifier ignored_any }
}

/// Fails if `visitor` belongs to a struct with `flatten` or to an untagged enum. Neither reveals
/// the names of its fields, so it could stand for the row or for the row's only JSON column.
fn check_unambiguous<V: Expected>(visitor: &V) -> Result<(), Error> {
    let expected = (visitor as &dyn Expected).to_string();
    // `#[serde(expecting)]` replaces the description of a derived visitor, but not its name.
    let is_derived = std::any::type_name::<V>().contains("::__Visitor");
    if is_derived || expected.starts_with("struct ") || expected == BUFFER {
        return Err(Error::custom(
            "a type with #[serde(flatten)] or #[serde(untagged)] could stand for the row or for \
             its only JSON column; read the document as a tuple (T,), or select a second column",
        ));
    }
    Ok(())
}

/// Returns whether `visitor` describes the value that it expects as `description`.
fn expects(visitor: &dyn Expected, description: &str) -> bool {
    visitor.to_string() == description
}

/// Returns whether `value` is SQL's `NULL` or JSON's `null`.
fn is_null(value: &Value) -> bool {
    match value {
        Value::Single(Scalar::Json(text)) => text.trim() == "null",
        other => matches!(other, Value::Single(Scalar::Null)),
    }
}

/// One value of a row.
struct Field(Value);

impl IntoDeserializer<'_, Error> for Field {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

/// Returns from a method of `Field` with serde_json's result, if the field is JSON. The text is not
/// parsed into a `serde_json::Value` first, which would round numbers and sort keys.
macro_rules! return_if_json {
    ($field:ident.$method:ident($($argument:ident),*)) => {
        if let Value::Single(Scalar::Json(text)) = &$field.0 {
            let mut json = serde_json::Deserializer::from_reader(text.as_bytes());
            let value = (&mut json).$method($($argument),*).map_err(Error::custom)?;
            // Reading a 128-bit integer stops before a fraction or an exponent.
            return json.end().map(|()| value).map_err(Error::custom);
        }
    };
}

/// Implements the `Deserializer` methods for which only JSON needs to know the expected type.
macro_rules! forward_to_json_or_any {
    ($($method:ident($($argument:ident: $kind:ty),*))*) => {$(
        fn $method<V: Visitor<'de>>(
            self,
            $($argument: $kind,)*
            visitor: V,
        ) -> Result<V::Value, Error> {
            return_if_json!(self.$method($($argument,)* visitor));
            self.deserialize_any(visitor)
        }
    )*};
}

/// Implements the `Deserializer` methods for integers so that they also accept PostgreSQL's
/// `numeric` type, which `sum` and `avg` return.
macro_rules! integers {
    ($($method:ident $visit:ident $kind:ty,)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            return_if_json!(self.$method(visitor));
            let Value::Single(Scalar::Numeric(text)) = &self.0 else {
                return self.deserialize_any(visitor);
            };
            let misfit = |_| format!("the numeric {text} is not a valid {}", stringify!($kind));
            visitor.$visit(text.parse::<$kind>().map_err(misfit).map_err(Error::custom)?)
        }
    )*};
}

/// Implements the `Deserializer` methods for floats. Like `integers!`, but also refuses a finite
/// value that Rust would convert to infinity.
macro_rules! floats {
    ($($method:ident $visit:ident $kind:ty,)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            return_if_json!(self.$method(visitor));
            let text = match &self.0 {
                Value::Single(Scalar::Numeric(text)) => text.clone(),
                Value::Single(Scalar::Float(value)) if (*value as $kind).is_infinite() => {
                    format!("{value:e}")
                }
                _ => return self.deserialize_any(visitor),
            };
            let has_digits = text.contains(|it: char| it.is_ascii_digit());
            let value = text.parse::<$kind>().ok().filter(|it| it.is_finite() || !has_digits);
            let misfit = || format!("the number {text} is not a valid {}", stringify!($kind));
            visitor.$visit(value.ok_or_else(misfit).map_err(Error::custom)?)
        }
    )*};
}

impl<'de> Deserializer<'de> for Field {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        return_if_json!(self.deserialize_any(visitor));
        let scalar = match self.0 {
            Value::Single(scalar) => scalar,
            Value::Array(items) => {
                let fields = items.into_iter().map(|item| Self(Value::Single(item)));
                return SeqDeserializer::new(fields).deserialize_any(visitor);
            }
        };
        match scalar {
            Scalar::Null => visitor.visit_unit(),
            Scalar::Boolean(value) => visitor.visit_bool(value),
            Scalar::Integer(value) => visitor.visit_i64(value),
            // `serde_json::Value` would silently turn these values into `null`.
            Scalar::Float(value)
                if !value.is_finite()
                    && (expects(&visitor, JSON_VALUE) || expects(&visitor, BUFFER)) =>
            {
                Err(refuse(NON_FINITE))
            }
            Scalar::Float(value) => visitor.visit_f64(value),
            Scalar::Bytes(bytes) => {
                SeqDeserializer::new(bytes.into_iter()).deserialize_any(visitor)
            }
            // The buffer hides the field's type, and serde may ignore a mismatch.
            Scalar::Numeric(_) if expects(&visitor, BUFFER) => Err(refuse(BUFFERED_NUMERIC)),
            Scalar::Json(text)
            | Scalar::Numeric(text)
            | Scalar::Text(text)
            | Scalar::Date(text)
            | Scalar::Time(text)
            | Scalar::Timestamp(text)
            | Scalar::Timestamptz(text)
            | Scalar::Uuid(text) => visitor.visit_string(text),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if is_null(&self.0) {
            return visitor.visit_none();
        }
        visitor.visit_some(self)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        return_if_json!(self.deserialize_newtype_struct(name, visitor));
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        return_if_json!(self.deserialize_enum(name, variants, visitor));
        match self.0 {
            Value::Single(Scalar::Text(text)) => visitor.visit_enum(text.into_deserializer()),
            _ => self.deserialize_any(visitor),
        }
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_unit()
    }

    integers! {
        deserialize_i8 visit_i8 i8, deserialize_i16 visit_i16 i16,
        deserialize_i32 visit_i32 i32, deserialize_i64 visit_i64 i64,
        deserialize_u8 visit_u8 u8, deserialize_u16 visit_u16 u16,
        deserialize_u32 visit_u32 u32, deserialize_u64 visit_u64 u64,
        deserialize_i128 visit_i128 i128, deserialize_u128 visit_u128 u128,
    }

    floats! { deserialize_f32 visit_f32 f32, deserialize_f64 visit_f64 f64, }

    forward_to_json_or_any! {
        deserialize_bytes() deserialize_byte_buf() deserialize_map() deserialize_seq()
        deserialize_tuple(length: usize)
        deserialize_tuple_struct(name: &'static str, length: usize)
        deserialize_struct(name: &'static str, fields: &'static [&'static str])
    }

    forward_to_deserialize_any! { bool char str string unit unit_struct identifier }
}
