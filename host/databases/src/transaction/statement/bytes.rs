//! Finds out which type a statement expects for each parameter that contains bytes.
//!
//! Go and JavaScript often hold text and JSON as bytes. If those were declared as `bytea`,
//! PostgreSQL would store their hexadecimal form in a text column. If they were sent in the binary
//! format without a type, it would read any four bytes as an integer. The check costs a round trip,
//! so it is made only for statements that have such a parameter.
//!
//! An empty array is checked too, because a JSON column would accept its text form as an object.

use oncue_core::sql::{SqlError, Value};

use super::{Failure, OpenTransaction};
use crate::values::{encode, encode_as_text, has_bytes, has_uuid_bytes, parameter};
use crate::wire::{BYTEA, Parameter};

/// The ids of `bytea` and `bytea[]` in `pg_type`.
pub(super) const BINARY_TYPES: [u32; 2] = [BYTEA, 1001];
/// The ids of `uuid` and `uuid[]` in `pg_type`.
const UUID_TYPES: [u32; 2] = [2950, 2951];
/// The ids of `json` and `jsonb` in `pg_type`.
const JSON_TYPES: [u32; 2] = [114, 3802];

impl OpenTransaction {
    /// Encodes a statement's parameters. A byte string is sent as text unless the statement expects
    /// `bytea` for that parameter.
    pub(super) async fn encode_parameters<'a>(
        &mut self,
        statement: &str,
        values: &'a [Value],
    ) -> Result<Vec<Parameter<'a>>, Failure> {
        let mut encoded: Vec<_> = values.iter().map(encode).collect();
        if !values.iter().any(|it| has_bytes(it) || is_empty_array(it)) {
            return Ok(encoded);
        }
        let connection = self.for_call()?;
        let earlier = connection.queued();
        connection.describe(statement, &[])?;
        let types = self.exchange(earlier, 0).await?.parameter_types;
        for (at, (value, &expected)) in values.iter().zip(&types).enumerate() {
            if !has_bytes(value) && !is_empty_array(value) {
                continue;
            }
            let expected = self.base_type(expected).await?;
            if is_empty_array(value) && JSON_TYPES.contains(&expected) {
                encoded[at] = parameter("[]");
            }
            if has_bytes(value) && !BINARY_TYPES.contains(&expected) {
                let is_uuid = has_uuid_bytes(value) && UUID_TYPES.contains(&expected);
                let text = encode_as_text(value, is_uuid);
                encoded[at] = text.ok_or_else(|| not_text(at + 1))?;
            }
        }
        Ok(encoded)
    }
}

fn is_empty_array(value: &Value) -> bool {
    matches!(value, Value::Array(items) if items.is_empty())
}

fn not_text(number: usize) -> SqlError {
    SqlError::Refused(format!(
        "parameter ${number} contains binary data that is not UTF-8 text. Binary data needs the \
         SQL type bytea. Use a bytea column. If the statement accepts any type for this parameter, \
         write ${number}::bytea instead"
    ))
}
