//! The representation of message bodies and state values in a test case's files. UTF-8 is written
//! as text, other bytes as base64, and large values as a digest.

use std::io;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use oncue_runtime::plugin::Digest;
use oncue_terminal::render::text::{from_base64, to_base64};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;

use super::numbers::first_rounded;

/// The size in bytes above which an expected body is stored as a digest instead of in full.
const MAX_INLINE: usize = 64 << 10;

/// The maximum size of a file that a test case uses as a body, in bytes.
const MAX_FILE: u64 = 64 << 20;

/// A message body or state value in `input.json`. At most one field may be set. If none is, the
/// body is empty.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct InputBody {
    /// The body as UTF-8 text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) text: Option<String>,
    /// The body as base64-encoded bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) base64: Option<String>,
    /// The body as a JSON value, which is serialized on one line.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[serde(default, deserialize_with = "present")]
    pub(super) json: Option<Value>,
    /// A file that contains the body, relative to the test case's folder.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) file: Option<PathBuf>,
}

/// Reads a JSON value that is present. By default, `null` would be read as a missing field.
fn present<'de, D: Deserializer<'de>>(value: D) -> Result<Option<Value>, D::Error> {
    Value::deserialize(value).map(Some)
}

impl InputBody {
    /// Represents `bytes` as text if they are valid UTF-8, and otherwise as base64.
    pub(super) fn of(bytes: &[u8]) -> Self {
        match std::str::from_utf8(bytes) {
            Ok(text) => Self {
                text: Some(text.to_owned()),
                ..Self::default()
            },
            Err(_) => Self {
                base64: Some(to_base64(bytes)),
                ..Self::default()
            },
        }
    }

    /// Returns the body's bytes. If the body is given as a file, its path is relative to `folder`.
    ///
    /// # Errors
    /// Returns the end of an error sentence, such as "has invalid base64". The caller prefixes it
    /// with the name of the body.
    pub(super) fn bytes(&self, folder: &Path) -> Result<Bytes, String> {
        let Self {
            text,
            base64,
            json,
            file,
        } = self;
        let named = [
            text.is_some(),
            base64.is_some(),
            json.is_some(),
            file.is_some(),
        ];
        if named.into_iter().filter(|is_there| *is_there).count() > 1 {
            return Err(
                "has more than one of the body fields text, base64, json and file; keep only one"
                    .to_owned(),
            );
        }
        if let Some(text) = text {
            return Ok(Bytes::copy_from_slice(text.as_bytes()));
        }
        if let Some(base64) = base64 {
            let bytes = from_base64(base64).ok_or("has invalid base64; encode it again")?;
            return Ok(Bytes::from(bytes));
        }
        if let Some(json) = json {
            return Ok(Bytes::from(json.to_string()));
        }
        let Some(file) = file else {
            return Ok(Bytes::new());
        };
        let path = folder.join(file);
        let bytes = whole_file(&path, MAX_FILE).map_err(|error| {
            format!(
                "refers to the file \"{file}\", which cannot be read ({error})",
                file = path.display()
            )
        })?;
        Ok(Bytes::from(bytes))
    }
}

/// Reads a regular file of at most `most` bytes. Pipes and devices are refused, because reading
/// them may block or never end.
pub(super) fn whole_file(path: &Path, most: u64) -> io::Result<Vec<u8>> {
    let found = std::fs::metadata(path)?;
    if !found.is_file() {
        return Err(io::Error::other("it is not a regular file"));
    }
    if found.len() > most {
        return Err(io::ErrorKind::FileTooLarge.into());
    }
    std::fs::read(path)
}

/// An expected message body or state value in `expected.json`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct ExpectedBody {
    /// The expected body as UTF-8 text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) text: Option<String>,
    /// The expected body as a JSON value. Whitespace and the order of keys are ignored.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[serde(default, deserialize_with = "present")]
    pub(super) json: Option<Value>,
    /// The expected body as base64-encoded bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) base64: Option<String>,
    /// The SHA-256 digest of a body that is too large to store in full.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) sha256: Option<String>,
    /// The size in bytes of a body that is too large to store in full.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) size: Option<u64>,
}

impl ExpectedBody {
    /// Converts an actual message body to the form stored in `expected.json`. If the body is text,
    /// `mask` is applied to replace the parts that vary between runs, such as message ids.
    pub(super) fn of(bytes: &[u8], mask: impl Fn(&str) -> String) -> Self {
        if bytes.len() > MAX_INLINE {
            return Self {
                sha256: Some(Digest::of(bytes).to_string()),
                size: Some(bytes.len() as u64),
                ..Self::default()
            };
        }
        match std::str::from_utf8(bytes) {
            Ok(text) => Self {
                text: Some(mask(text)),
                ..Self::default()
            },
            Err(_) => Self {
                base64: Some(to_base64(bytes)),
                ..Self::default()
            },
        }
    }

    /// Converts this body from text to a JSON value if `wanted` is a JSON value, so that the two
    /// can be compared. A body remains text if the conversion would round one of its numbers.
    pub(super) fn like(self, wanted: &Self) -> Self {
        let value = self
            .text
            .as_deref()
            .filter(|text| wanted.json.is_some() && first_rounded(text).is_none())
            .and_then(|text| serde_json::from_str(text).ok());
        match value {
            Some(value) => Self {
                json: Some(value),
                ..Self::default()
            },
            None => self,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_are_read_as_they_are_given() {
        let check = |json: Value, bytes: Result<&[u8], &str>| {
            let given: InputBody = serde_json::from_value(json).expect("a body");
            let read = given.bytes(Path::new("/nowhere"));
            assert_eq!(read.as_deref().map_err(String::as_str), bytes);
        };
        check(serde_json::json!({}), Ok(b""));
        check(serde_json::json!({"json": null}), Ok(b"null"));
        check(serde_json::json!({"text": "a"}), Ok(b"a"));
        check(serde_json::json!({"base64": "/w=="}), Ok(&[0xff]));
        check(
            serde_json::json!({"json": {"b": 1, "a": []}}),
            Ok(b"{\"b\":1,\"a\":[]}"),
        );
        check(
            serde_json::json!({"text": "a", "base64": "/w=="}),
            Err("has more than one of the body fields text, base64, json and file; keep only one"),
        );
        check(
            serde_json::json!({"base64": "%"}),
            Err("has invalid base64; encode it again"),
        );
    }

    #[test]
    fn a_body_is_a_regular_file_or_refused() {
        let folder = tempfile::tempdir().expect("a folder");
        let pipe = folder.path().join("pipe");
        rustix::fs::mkfifoat(rustix::fs::CWD, &pipe, rustix::fs::Mode::RUSR).expect("a pipe");
        for file in ["pipe", ".", "/dev/zero"] {
            let given: InputBody =
                serde_json::from_value(serde_json::json!({ "file": file })).expect("a body");
            let fault = given.bytes(folder.path()).expect_err(file);
            assert!(fault.contains("it is not a regular file"), "{fault}");
        }
        std::fs::write(folder.path().join("body"), "x").expect("written");
        let given: InputBody =
            serde_json::from_value(serde_json::json!({ "file": "body" })).expect("a body");
        assert_eq!(given.bytes(folder.path()).as_deref(), Ok(&b"x"[..]));
    }

    #[test]
    fn a_long_body_is_expected_by_its_digest() {
        let same = |text: &str| text.to_owned();
        let long = ExpectedBody::of(&vec![b'x'; MAX_INLINE + 1], same);
        assert_eq!((long.text, long.size), (None, Some(MAX_INLINE as u64 + 1)));
        assert_eq!(long.sha256.map(|digest| digest.len()), Some(64));
        assert_eq!(
            ExpectedBody::of(b"\xff", same).base64.as_deref(),
            Some("/w==")
        );
    }

    #[test]
    fn json_is_compared_by_value_where_it_is_wanted_so() {
        let wanted: ExpectedBody =
            serde_json::from_value(serde_json::json!({"json": {"a": 1, "b": 2}})).expect("wanted");
        let got = ExpectedBody::of(b"{ \"b\": 2, \"a\": 1 }", str::to_owned);
        assert_eq!(got.clone().like(&wanted), wanted);
        assert_eq!(got.clone().like(&ExpectedBody::default()), got);
        let long = ExpectedBody::of(b"100000000000000000001", str::to_owned);
        assert_eq!(long.clone().like(&wanted), long);
    }
}
