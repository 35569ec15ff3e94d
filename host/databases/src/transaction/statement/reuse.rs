//! Refuses a timestamp with a UTC offset whose uses in a statement expect different types.
//!
//! PostgreSQL gives a parameter the type of the first use that it analyses, and converts that value
//! for the other uses. A `timestamp` or a `date` has lost the offset by then, and a `timestamptz`
//! has lost the local date and time. The text of the statement does not show which types its uses
//! expect, so the server describes a copy in which each use has a parameter of its own.

use oncue_core::sql::{Scalar, SqlError, Value};

use super::inference::{DATATYPE_MISMATCH, TEXT_TYPES, has_offset, scalars};
use super::placeholder::{Position, scan};
use super::separation::{Separated, separate};
use super::{Failure, OpenTransaction, server_error};

/// The class of SQLSTATE that includes the failures to infer a type.
const ANALYSIS_ERRORS: &str = "42";

/// The ids of `date` and `timestamp`, and of their arrays, in `pg_type`.
const ZONELESS_TYPES: [u32; 4] = [1082, 1114, 1182, 1115];

/// The room for the name of a time zone in a result, in bytes.
const TIME_ZONE_BYTES: usize = 512;

impl OpenTransaction {
    /// Returns an error if `statement`, which has just run with the parameter types `inferred`,
    /// reuses a timestamp as several types. The caller must then abort the transaction.
    /// `base_types` is `inferred` with its domains resolved.
    pub(super) async fn find_mixed_uses(
        &mut self,
        statement: &str,
        values: &[Value],
        inferred: &[u32],
        base_types: &[u32],
    ) -> Result<Option<SqlError>, Failure> {
        let is_zoned = |(value, type_oid): (&Value, &u32)| {
            !TEXT_TYPES.contains(type_oid) && scalars(value).iter().any(has_offset)
        };
        let mut chosen = Vec::from_iter(values.iter().zip(inferred).map(is_zoned));
        if !chosen.contains(&true) {
            return Ok(None);
        }
        for (is_chosen, usage) in chosen.iter_mut().zip(scan(statement, values.len()).0) {
            *is_chosen &=
                !usage.is_cast() && (usage.is_reused() || usage.position == Position::Ranged);
        }
        let Separated {
            text,
            added,
            unchecked,
            only_shifts,
        } = separate(statement, &chosen);
        // Once the offset is gone, no use may be taken on trust, except for a sum in UTC.
        let zoneless =
            (unchecked.into_iter()).filter(|at| ZONELESS_TYPES.contains(&base_types[*at]));
        let is_utc = |at: &usize| scalars(&values[*at]).iter().all(is_in_utc);
        if let Some(at) = zoneless.min_by_key(is_utc)
            && !(only_shifts && is_utc(&at) && self.is_session_in_utc().await?)
        {
            return Ok(Some(mixed_uses(&values[at], at + 1)));
        }
        if added.is_empty() {
            return Ok(None);
        }
        self.for_call()?.describe(&text, inferred)?;
        let types = match self.exchange(0, 0).await {
            Ok(reply) => reply.parameter_types,
            // Some use has no type of its own, so the types may differ.
            Err(Failure::Handler(SqlError::Server(error)))
                if error.sqlstate.starts_with(ANALYSIS_ERRORS) =>
            {
                Vec::new()
            }
            Err(other) => return Err(other),
        };
        let differs = |&(original, at): &(usize, usize)| {
            (types.get(at)).is_none_or(|it| *it != inferred[original] && !TEXT_TYPES.contains(it))
        };
        let mixed = added.into_iter().zip(chosen.len()..).find(differs);
        Ok(mixed.map(|(original, _)| mixed_uses(&values[original], original + 1)))
    }

    async fn is_session_in_utc(&mut self) -> Result<bool, Failure> {
        self.for_call()?.query("SHOW TimeZone", &[], 0)?;
        let reply = self.exchange(0, TIME_ZONE_BYTES).await?;
        let zone = super::text(reply.results.last(), 0)?;
        Ok(zone.is_some_and(|it| matches!(it.trim_start_matches("Etc/"), "UTC" | "GMT")))
    }
}

/// Returns whether `scalar` is the text of a timestamp whose offset is zero.
fn is_in_utc(scalar: &Scalar) -> bool {
    let follows_digit = |rest: &str| rest.ends_with(|it: char| it.is_ascii_digit());
    let ends_with = |text: &str, zone| text.strip_suffix(zone).is_some_and(follows_digit);
    let mut zones = ["Z", "+00", "+00:00"].into_iter();
    matches!(scalar, Scalar::Text(text) if zones.any(|it| ends_with(text, it)))
}

fn mixed_uses(value: &Value, number: usize) -> SqlError {
    let suffix = match value {
        Value::Single(_) => "",
        Value::Array(_) => "[]",
    };
    let message = format!(
        "parameter ${number} is a timestamp with a UTC offset, and its uses may expect different \
         types, which can change the date or the time; pass a separate parameter for each use. \
         Or write the same cast at every use: ${number}::timestamp{suffix} keeps the local date \
         and time, and ${number}::timestamptz{suffix} keeps the instant"
    );
    server_error(DATATYPE_MISMATCH, message)
}
