//! Verifies an HS256 token that is meant for the audience `jobs` alone.

use std::time::UNIX_EPOCH;

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine as _};
use hmac::Mac as _;
use oncue_kit::{Result, Value, json, reject};
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::{mac, setting};

#[derive(Deserialize)]
pub struct Login {
    token: String,
}

#[derive(Deserialize)]
struct Header {
    alg: String,
}

#[derive(Deserialize)]
struct Claims {
    sub: String,
    aud: String,
    exp: u64,
    #[serde(default)]
    nbf: u64,
}

pub fn verify(login: Login) -> Result<Value> {
    let [header, claims, signature] = login.token.split('.').collect::<Vec<_>>()[..] else {
        return Err(reject("the token does not have three parts"));
    };
    let signature = BASE64_URL_SAFE_NO_PAD.decode(signature).map_err(reject)?;
    mac(
        setting("jwt-secret")?.as_bytes(),
        &format!("{header}.{claims}"),
    )
    .verify_slice(&signature)
    .map_err(|_| reject("the token's signature is not valid"))?;
    let (header, claims): (Header, Claims) = (decode(header)?, decode(claims)?);
    if header.alg != "HS256" || claims.aud != "jobs" {
        return Err(reject("the token has another algorithm or audience"));
    }
    if !(claims.nbf..claims.exp).contains(&UNIX_EPOCH.elapsed()?.as_secs()) {
        return Err(reject("the token has expired, or is not valid yet"));
    }
    Ok(json!({"subject": claims.sub}))
}

fn decode<T: DeserializeOwned>(part: &str) -> Result<T> {
    let bytes = BASE64_URL_SAFE_NO_PAD.decode(part).map_err(reject)?;
    serde_json::from_slice(&bytes).map_err(reject)
}
