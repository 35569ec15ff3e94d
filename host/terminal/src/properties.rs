//! Converts message properties to and from their JSON form, an object whose values are strings or
//! lists of strings.

use serde_json::{Map, Value};

/// Adds a property to the map. The values of a repeated name are collected in a JSON array.
pub fn add_property(properties: &mut Map<String, Value>, name: &str, text: String) {
    match properties.get_mut(name) {
        None => {
            properties.insert(name.to_owned(), text.into());
        }
        Some(Value::Array(values)) => values.push(text.into()),
        Some(first) => *first = Value::Array(vec![first.take(), text.into()]),
    }
}

/// Converts a JSON object of message properties to name-value pairs. A list of strings produces one
/// pair for each string.
///
/// # Errors
/// A value is not a string.
pub fn property_pairs(given: &Map<String, Value>) -> Result<Vec<(String, String)>, String> {
    let mut properties = Vec::new();
    for (name, value) in given {
        let values = match value {
            Value::Array(values) => values.as_slice(),
            one => std::slice::from_ref(one),
        };
        for value in values {
            let Value::String(text) = value else {
                return Err(format!(
                    "has a property \"{name}\" with the value {value}; property values must be \
                     strings"
                ));
            };
            properties.push((name.clone(), text.clone()));
        }
    }
    Ok(properties)
}
