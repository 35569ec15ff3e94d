//! Converts Rust values to the parameters of a statement.

use serde::Serialize;

use super::Error;
use crate::Json;
use crate::finite::Finite;
use crate::wit::oncue::sql::postgres::{Scalar, Value};

/// A value that can be a statement's parameter. `None` is `NULL`, bytes are `bytea`, and any other
/// `Vec` or slice is an array. A string can be passed for a parameter of any type, if it is in that
/// type's text format.
#[diagnostic::on_unimplemented(note = "pass its `to_string()`, or `oncue_kit::Json(value)`")]
pub trait Parameter {
    /// Converts the value to the type of the low-level interface.
    fn to_value(&self) -> Result<Value, Error>;
}

macro_rules! scalars {
    ($($case:ident: $($kind:ty),+;)*) => {$($(
        impl Parameter for $kind {
            fn to_value(&self) -> Result<Value, Error> {
                Ok(Value::Single(Scalar::$case(self.to_owned().into())))
            }
        }
    )+)*};
}

scalars! {
    Boolean: bool;
    Integer: i8, i16, i32, i64, u16, u32;
    Float: f64;
    Text: str, String;
    Bytes: [u8], Vec<u8>;
}

impl Parameter for f32 {
    /// Keeps the decimal digits. A plain conversion would turn 19.99 into 19.989999771118164.
    fn to_value(&self) -> Result<Value, Error> {
        let wide = self.to_string().parse().unwrap_or(f64::from(*self));
        Ok(Value::Single(Scalar::Float(wide)))
    }
}

impl Parameter for u64 {
    fn to_value(&self) -> Result<Value, Error> {
        let too_large = |_| Scalar::Numeric(self.to_string());
        let scalar = i64::try_from(*self).map_or_else(too_large, Scalar::Integer);
        Ok(Value::Single(scalar))
    }
}

impl<T: Serialize> Parameter for Json<T> {
    fn to_value(&self) -> Result<Value, Error> {
        let text = serde_json::to_string(&Finite(&self.0))
            .map_err(|error| Error::Conversion(format!("a parameter has no JSON form: {error}")))?;
        Ok(Value::Single(Scalar::Json(text)))
    }
}

impl Parameter for serde_json::Value {
    fn to_value(&self) -> Result<Value, Error> {
        Json(self).to_value()
    }
}

impl<T: Parameter> Parameter for Option<T> {
    fn to_value(&self) -> Result<Value, Error> {
        let null = Ok(Value::Single(Scalar::Null));
        self.as_ref().map_or(null, T::to_value)
    }
}

impl<T: Parameter + ?Sized> Parameter for &T {
    fn to_value(&self) -> Result<Value, Error> {
        T::to_value(self)
    }
}

impl<T: Parameter> Parameter for [T] {
    fn to_value(&self) -> Result<Value, Error> {
        let items = self.iter().map(|item| match item.to_value()? {
            Value::Single(scalar) => Ok(scalar),
            Value::Array(_) => Err(Error::Conversion(
                "an array parameter has several dimensions; pass its text form".to_owned(),
            )),
        });
        items.collect::<Result<_, _>>().map(Value::Array)
    }
}

impl<T: Parameter> Parameter for Vec<T> {
    fn to_value(&self) -> Result<Value, Error> {
        self.as_slice().to_value()
    }
}
