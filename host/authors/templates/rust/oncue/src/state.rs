//! Values kept between messages, for all versions of a plugin. Changes commit with the message.

use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::failure::milliseconds;
use crate::wit::oncue::handler::state_expiry::set_expiring;
use crate::wit::wasi::keyvalue::store::{self, Bucket, Error};
use crate::{Body as _, Json, Refusal};

fn with_bucket<T>(call: impl FnOnce(Bucket) -> Result<T, Error>) -> Result<T, Refusal> {
    let result = store::open("default").and_then(call);
    result.map_err(|error| match error {
        Error::Other(reason) => Refusal::other(reason),
        Error::NoSuchStore | Error::AccessDenied => Refusal::other("access to the state is denied"),
    })
}

/// Returns a key's value as text, or `None` if the key does not exist.
pub fn text(key: &str) -> Result<Option<String>, Refusal> {
    let text = with_bucket(|bucket| bucket.get(key))?.map(String::from_utf8);
    text.transpose()
        .map_err(|_| Refusal::other(format!("state key {key:?} is not UTF-8")))
}

/// Stores a string.
pub fn set_text(key: &str, text: &str) -> Result<(), Refusal> {
    with_bucket(|bucket| bucket.set(key, text.as_bytes()))
}

/// Parses a key's value as JSON, or returns `None` if the key does not exist.
pub fn json<T: DeserializeOwned>(key: &str) -> Result<Option<T>, Refusal> {
    let value = text(key)?.map(|text| serde_json::from_str(&text));
    let misfit = |error| format!("state key {key:?} is not the expected JSON: {error}");
    value.transpose().map_err(misfit).map_err(Refusal::other)
}

/// Stores a value as JSON.
pub fn set_json(key: &str, value: impl Serialize) -> Result<(), Refusal> {
    let bytes = Json(value).encode()?;
    with_bucket(|bucket| bucket.set(key, &bytes))
}

/// Stores a string that expires after `ttl`.
pub fn set_text_expiring(key: &str, text: &str, ttl: Duration) -> Result<(), Refusal> {
    Ok(set_expiring(key, text.as_bytes(), milliseconds(ttl))?)
}

/// Stores a value as JSON that expires after `ttl`.
pub fn set_json_expiring(key: &str, value: impl Serialize, ttl: Duration) -> Result<(), Refusal> {
    let bytes = Json(value).encode()?;
    Ok(set_expiring(key, &bytes, milliseconds(ttl))?)
}

/// Removes a key if it exists.
pub fn delete(key: &str) -> Result<(), Refusal> {
    with_bucket(|bucket| bucket.delete(key))
}
