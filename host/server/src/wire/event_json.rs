//! A CloudEvent in the JSON format, taken apart without interpreting its data: a number that went
//! through a float would lose digits.

use std::fmt;

use oncue_manager::contract::put::MAX_PROPERTIES;
use serde::de::{Error as _, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;
use serde_json::{Map, Value};

/// Most members of an event: its attributes become properties, and null ones stand for nothing.
const MAX_MEMBERS: usize = 4 * MAX_PROPERTIES;

/// Members for which a number is a fault. In the others it becomes the text of its digits.
const TEXT_ONLY: [&str; 2] = ["data_base64", "datacontenttype"];

/// The members of an event.
#[derive(Debug, Default)]
pub(crate) struct EventJson<'a> {
    /// `data`, as it was written.
    pub(super) data: Option<&'a RawValue>,
    /// All others but those that are null, which the format treats as absent.
    pub(super) members: Map<String, Value>,
}

impl<'de> Deserialize<'de> for EventJson<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Self::default())
    }
}

impl<'de> Visitor<'de> for EventJson<'de> {
    type Value = Self;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Self, A::Error> {
        for _ in 0..=MAX_MEMBERS {
            match map.next_key::<String>()? {
                None => return Ok(self),
                Some(name) if name == "data" => self.data = Some(map.next_value()?),
                Some(name) => {
                    let written = map.next_value::<&RawValue>()?.get();
                    let value = match serde_json::from_str(written).map_err(A::Error::custom)? {
                        Some(Value::Number(_)) if !TEXT_ONLY.contains(&name.as_str()) => {
                            Some(Value::from(written))
                        }
                        value => value,
                    };
                    self.members.extend(value.map(|value| (name, value)));
                }
            }
        }
        Err(A::Error::custom(format!(
            "too many attributes; send at most {MAX_PROPERTIES}"
        )))
    }
}

/// A JSON value without the white space between its tokens.
pub(super) fn compact(json: &RawValue) -> Vec<u8> {
    let (mut in_string, mut escaped) = (false, false);
    let mut bytes = json.get().as_bytes().to_vec();
    bytes.retain(|byte| {
        in_string ^= *byte == b'"' && !escaped;
        escaped = *byte == b'\\' && !escaped;
        in_string || !byte.is_ascii_whitespace()
    });
    bytes
}
