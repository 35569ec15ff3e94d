//! Uploads an object to S3, with AWS Signature Version 4.

use std::time::SystemTime;

use hmac::Mac as _;
use oncue_kit::{Result, Value, http, json, reject};
use percent_encoding::{AsciiSet, utf8_percent_encode};
use serde::Deserialize;
use sha2::{Digest as _, Sha256};

use crate::{RESERVED, mac, setting};

const ALGORITHM: &str = "AWS4-HMAC-SHA256";
const SIGNED_HEADERS: &str = "host;x-amz-content-sha256;x-amz-date";
const RESERVED_IN_KEY: &AsciiSet = &RESERVED.remove(b'/');

#[derive(Deserialize)]
pub struct Object {
    key: String,
    text: String,
}

pub fn upload(object: Object) -> Result<Value> {
    if object.key.is_empty() {
        return Err(reject("an object needs a key"));
    }
    let endpoint = setting("s3-endpoint")?;
    let (_, host) = endpoint
        .split_once("://")
        .ok_or("s3-endpoint is not a URL")?;
    let key = utf8_percent_encode(&object.key, RESERVED_IN_KEY);
    let path = format!("/{}/{key}", setting("s3-bucket")?);
    let now = humantime::format_rfc3339_seconds(SystemTime::now());
    let stamp = now.to_string().replace(['-', ':'], "");
    let body_hash = format!("{:x}", Sha256::digest(&object.text));
    let canonical = format!(
        "PUT\n{path}\n\nhost:{host}\nx-amz-content-sha256:{body_hash}\nx-amz-date:{stamp}\n\n\
         {SIGNED_HEADERS}\n{body_hash}"
    );
    http::Request::new("PUT", &format!("{endpoint}{path}"))
        .header("authorization", &authorization(&canonical, &stamp)?)
        .header("x-amz-content-sha256", &body_hash)
        .header("x-amz-date", &stamp)
        .send(object.text)?
        .error_for_status()?;
    Ok(json!({"key": object.key}))
}

fn authorization(canonical_request: &str, stamp: &str) -> Result<String> {
    let scope = format!("{}/{}/s3/aws4_request", &stamp[..8], setting("s3-region")?);
    let mut key = format!("AWS4{}", setting("s3-secret-key")?).into_bytes();
    for part in scope.split('/') {
        key = mac(&key, part).finalize().into_bytes().to_vec();
    }
    let request_hash = Sha256::digest(canonical_request);
    let signed = format!("{ALGORITHM}\n{stamp}\n{scope}\n{request_hash:x}");
    let signature = mac(&key, &signed).finalize().into_bytes();
    let access_key = setting("s3-access-key")?;
    Ok(format!(
        "{ALGORITHM} Credential={access_key}/{scope}, SignedHeaders={SIGNED_HEADERS}, \
         Signature={signature:x}"
    ))
}
