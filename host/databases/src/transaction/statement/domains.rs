//! Resolves domains (`CREATE DOMAIN`) to their base types, so that a parameter for a domain is
//! checked like one for its base type.

use oncue_core::sql::{Scalar, Value};

use super::inference::{TEXT_ARRAY_TYPES, TEXT_TYPES, needs_check};
use super::{Failure, OpenTransaction};
use crate::connection::field;
use crate::values::parameter;

/// The lowest OID that a domain can have.
const FIRST_DOMAIN: u32 = 10_000;

/// The maximum number of base types that one connection caches.
const CACHED_MAX: usize = 1_024;

/// The room for a type's OID in a result, in bytes.
const OID_BYTES: usize = 128;

/// The query that unwraps any domains in the type `$1`, and returns the OID of the built-in type.
/// For an array of a domain, that is the array of the domain's base type.
const BASE_TYPE: &str = "WITH RECURSIVE chain (id, is_element) AS (SELECT $1::pg_catalog.oid, false
    UNION SELECT CASE typtype WHEN 'd' THEN typbasetype ELSE typelem END,
        is_element OR typtype <> 'd'
    FROM pg_catalog.pg_type JOIN chain ON oid = id WHERE id >= 10000)
    SELECT pg_catalog.min((CASE WHEN is_element AND typarray <> 0 THEN typarray ELSE id END)
        ::pg_catalog.int8)
    FROM pg_catalog.pg_type JOIN chain ON oid = id WHERE id < 10000";

impl OpenTransaction {
    /// Returns the `inferred` types of the parameters `values`, with each domain that could misread
    /// its value replaced by its base type.
    pub(super) async fn base_types(
        &mut self,
        values: &[Value],
        inferred: &[u32],
    ) -> Result<Vec<u32>, Failure> {
        let mut types = inferred.to_vec();
        for (value, type_oid) in values.iter().zip(&mut types) {
            if *type_oid >= FIRST_DOMAIN && needs_check(value) {
                let base = self.base_type(*type_oid).await?;
                // PostgreSQL infers a domain only from a column or a cast, so text is intended.
                if !TEXT_TYPES.contains(&base) && !TEXT_ARRAY_TYPES.contains(&base) {
                    *type_oid = base;
                }
            }
        }
        Ok(types)
    }

    /// Returns the built-in type on which `type_oid` is based, or else `type_oid` itself.
    pub(super) async fn base_type(&mut self, type_oid: u32) -> Result<u32, Failure> {
        if type_oid < FIRST_DOMAIN {
            return Ok(type_oid);
        }
        let connection = self.for_call()?;
        if let Some(base) = connection.facts.base_types.get(&type_oid) {
            return Ok(*base);
        }
        connection.query(BASE_TYPE, &[parameter(type_oid)], 0)?;
        let reply = self.exchange(0, OID_BYTES).await?;
        let base = match field(reply.results.last(), 0)? {
            Scalar::Integer(base) => u32::try_from(*base).unwrap_or(type_oid),
            _ => type_oid,
        };
        let cache = &mut self.lease.connection()?.facts.base_types;
        if cache.len() >= CACHED_MAX {
            cache.clear();
        }
        cache.insert(type_oid, base);
        Ok(base)
    }
}
