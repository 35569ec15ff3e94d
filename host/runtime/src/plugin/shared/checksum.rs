//! Detects damage to the JSON objects in a shared store's database. An object's first field is a
//! checksum of the rest. Release 7d8ea1ea ignores that field and writes none.

use serde::Serialize;
use serde::de::{DeserializeOwned, Error as _};
use serde_json::{Error, Result};

use crate::plugin::digest::Digest;

const PREFIX: &str = r#"{"checksum":"#;

/// Encodes `object`, which must have at least one field.
///
/// # Errors
/// Fails if the object has no JSON form.
pub fn encode(object: &impl Serialize) -> Result<Vec<u8>> {
    Ok(with_checksum(&serde_json::to_vec(object)?[1..]))
}

/// Decodes an object with or without a checksum.
///
/// # Errors
/// Fails if the JSON is invalid or the checksum is wrong.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T> {
    let fields = bytes.splitn(2, |byte| *byte == b',').nth(1);
    if bytes.starts_with(PREFIX.as_bytes()) && with_checksum(fields.unwrap_or_default()) != bytes {
        return Err(Error::custom("wrong checksum"));
    }
    serde_json::from_slice(bytes)
}

/// Completes a JSON object, given the bytes after its opening brace.
fn with_checksum(fields: &[u8]) -> Vec<u8> {
    let first = format!("{PREFIX}\"{}\",", Digest::of(fields));
    [first.as_bytes(), fields].concat()
}
