//! Finds out which type a statement expects for each parameter that contains bytes.
//!
//! Go and JavaScript often hold text and JSON as bytes. If those were declared as `bytea`,
//! PostgreSQL would store their hexadecimal form in a text column. If they were sent in the binary
//! format without a type, it would read any four bytes as an integer. The check costs a round trip,
//! so it is made only for statements that have such a parameter.
//!
//! An empty array is checked too, because a JSON column would accept its text form as an object.

use std::collections::BTreeMap;

use oncue_core::sql::{Scalar, SqlError, Value};

use super::domains::FIRST_DOMAIN;
use super::{Failure, OpenTransaction};
use crate::connection::field;
use crate::values::{encode, encode_as_text, has_bytes, has_uuid_bytes, parameter};
use crate::wire::{BYTEA, Parameter};

/// The ids of `bytea` and `bytea[]` in `pg_type`.
pub(super) const BINARY_TYPES: [u32; 2] = [BYTEA, 1001];
/// The ids of `uuid` and `uuid[]` in `pg_type`.
const UUID_TYPES: [u32; 2] = [2950, 2951];
/// The ids of `json` and `jsonb` in `pg_type`.
const JSON_TYPES: [u32; 2] = [114, 3802];

/// The query that returns whether the PostgreSQL type with OID `$1` is `bytea`, after unwrapping
/// any domain and array types.
const IS_BINARY: &str = "WITH RECURSIVE chain (id) AS (SELECT $1::pg_catalog.oid UNION
    SELECT CASE typtype WHEN 'd' THEN typbasetype ELSE typelem END
    FROM pg_catalog.pg_type JOIN chain ON oid = id)
    SELECT EXISTS (SELECT FROM chain WHERE id = 17)";

/// The query that returns whether the PostgreSQL type with OID `$1` is `uuid`, after unwrapping any
/// domain and array types.
const IS_UUID: &str = "WITH RECURSIVE chain (id) AS (SELECT $1::pg_catalog.oid UNION
    SELECT CASE typtype WHEN 'd' THEN typbasetype ELSE typelem END
    FROM pg_catalog.pg_type JOIN chain ON oid = id)
    SELECT EXISTS (SELECT FROM chain WHERE id = 2950)";

/// The query that returns whether the PostgreSQL type with OID `$1` is `json` or `jsonb`, after
/// unwrapping any domain types. Arrays do not match.
const IS_JSON: &str = "WITH RECURSIVE chain (id) AS (SELECT $1::pg_catalog.oid UNION
    SELECT typbasetype FROM pg_catalog.pg_type JOIN chain ON oid = id)
    SELECT EXISTS (SELECT FROM chain WHERE id IN (114, 3802))";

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
        let mut binary = BTreeMap::from(BINARY_TYPES.map(|id| (id, true)));
        let mut json = BTreeMap::from(JSON_TYPES.map(|id| (id, true)));
        let mut uuid = BTreeMap::from(UUID_TYPES.map(|id| (id, true)));
        for (at, &expected) in types.iter().enumerate().take(values.len()) {
            if is_empty_array(&values[at]) && self.test_type(IS_JSON, expected, &mut json).await? {
                encoded[at] = parameter("[]");
            }
            if has_bytes(&values[at]) && !self.test_type(IS_BINARY, expected, &mut binary).await? {
                let is_uuid = has_uuid_bytes(&values[at])
                    && self.test_type(IS_UUID, expected, &mut uuid).await?;
                let text = encode_as_text(&values[at], is_uuid);
                encoded[at] = text.ok_or_else(|| not_text(at + 1))?;
            }
        }
        Ok(encoded)
    }

    /// Runs the boolean SQL `query` for the PostgreSQL type `type_oid`, and caches the result in
    /// `known`.
    ///
    /// Built-in types are not queried. They yield `false` unless the caller has already entered
    /// them in `known` as `true`.
    async fn test_type(
        &mut self,
        query: &str,
        type_oid: u32,
        known: &mut BTreeMap<u32, bool>,
    ) -> Result<bool, Failure> {
        if type_oid < FIRST_DOMAIN || known.contains_key(&type_oid) {
            return Ok(known.get(&type_oid) == Some(&true));
        }
        let connection = self.for_call()?;
        connection.query(query, &[parameter(type_oid)], 0)?;
        let reply = self.exchange(0, 0).await?;
        let passes = *field(reply.results.last(), 0)? == Scalar::Boolean(true);
        known.insert(type_oid, passes);
        Ok(passes)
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
