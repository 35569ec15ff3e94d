//! Converts between handlers' values and PostgreSQL's text forms.
//!
//! The text forms let the server infer each parameter's type in the same round trip, and let a type
//! that oncue does not know pass through unchanged.

mod arrays;
mod parameters;
mod results;
mod times;

pub(crate) use self::parameters::{encode, encode_as_text, has_bytes, has_uuid_bytes, parameter};
pub(crate) use self::results::{Decoder, Undecodable};
