//! Does the job that a message's property `job` names, and puts the result on `jobs.out`.

mod jwt;
mod mail;
mod orders;
mod redis;
mod s3;

use hmac::{Hmac, Mac as _};
use oncue_kit::{Message, Result, config, handler, put, reject, retry};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC};
use sha2::Sha256;

/// The characters that are escaped in one segment of a URL's path.
const RESERVED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

handler!(run);

fn run(message: &Message) -> Result {
    let result = match message.property("job").unwrap_or_default().as_str() {
        "enrich" => orders::enrich(message.json()?)?,
        "sql" => orders::book(message.json()?)?,
        "s3" => s3::upload(message.json()?)?,
        "jwt" => jwt::verify(message.json()?)?,
        "mail" => mail::send(message.json()?)?,
        "redis" => redis::increment(message.json()?)?,
        other => return Err(reject(format!("there is no job {other:?}"))),
    };
    put("jobs.out", result)?;
    Ok(())
}

fn setting(name: &str) -> Result<String> {
    config(name)?.ok_or_else(|| retry(format!("the setting {name:?} is missing")))
}

fn mac(key: &[u8], text: &str) -> Hmac<Sha256> {
    let mac = Hmac::new_from_slice(key).expect("HMAC takes a key of any length");
    mac.chain_update(text)
}
