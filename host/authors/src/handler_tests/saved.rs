//! Points out what an author should review in a saved test case: secrets and failed outcomes. The
//! files are not redacted, because a test compares them with the handler's real results.

use oncue_core::outcome::Outcome;
use oncue_terminal::render::text::from_base64;
use serde::Serialize;
use serde_json::Value;

use super::bench::Bench;
use super::case::{EXPECTED, Expected};
use super::diff::MAX_REPORTED;

/// Returns a warning for each granted secret whose value is in `contents`, which was saved as
/// `file`.
pub(super) fn secret_warnings(bench: &Bench, file: &str, contents: &impl Serialize) -> Vec<String> {
    let contents = serde_json::to_value(contents).expect("a case can be written as JSON");
    let names = bench.plugin.attributes.grants.secrets.iter();
    names
        .filter(|name| any_text(&contents, &|text| bench.masks.reveals(name, text)))
        .map(|name| {
            format!(
                "{file} contains the value of secret \"{name}\"; unless that is a dummy value, do \
                 not commit the file, and save the case again with a dummy value"
            )
        })
        .collect()
}

/// Returns whether any key, string, number or base64 body in `value` satisfies `matches`.
fn any_text(value: &Value, matches: &dyn Fn(&str) -> bool) -> bool {
    match value {
        Value::String(text) => matches(text),
        Value::Number(number) => matches(&number.to_string()),
        Value::Array(items) => items.iter().any(|item| any_text(item, matches)),
        Value::Object(fields) => {
            let encoded = fields.get("base64").and_then(Value::as_str);
            let bytes = encoded.and_then(from_base64);
            bytes.is_some_and(|bytes| matches(&String::from_utf8_lossy(&bytes)))
                || fields
                    .iter()
                    .any(|(key, field)| matches(key) || any_text(field, matches))
        }
        Value::Null | Value::Bool(_) => false,
    }
}

/// Returns a remark for each message that is expected to fail. The handler's reason is left out,
/// because it may contain a secret.
pub(super) fn failures(expected: &Expected) -> Vec<String> {
    let numbered = expected.messages.iter().zip(1_usize..);
    let follow_ups = expected.failed_follow_ups.iter();
    let mut failed = numbered
        .filter(|(it, _)| it.outcome != Outcome::Committed.as_str())
        .map(|(it, number)| (it, format!("message {number}")))
        .chain(follow_ups.map(|it| (&it.end, format!("the follow-up from put {}", it.put))));
    let first = failed.by_ref().take(MAX_REPORTED).map(|(message, name)| {
        let outcome = &message.outcome;
        format!("{EXPECTED} expects a failure for {name}: {outcome}")
    });
    let mut remarks: Vec<String> = first.collect();
    let more = failed.count();
    remarks.extend((more > 0).then(|| format!("and {more} more failures")));
    remarks
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn text_is_found_in_every_kind_of_body() {
        let has = |body: Value| any_text(&json!({"puts": [body]}), &|it| it.contains("4711"));
        assert!(has(json!({"text": "pin 4711"})));
        assert!(has(json!({"json": {"pin": 4711}})));
        assert!(has(json!({"base64": "/zQ3MTE="})));
        assert!(!has(json!({"text": "pin"})));
    }

    #[test]
    fn only_failed_outcomes_are_pointed_out() {
        let messages = json!({"messages": [{"outcome": "committed"}, {"outcome": "rejected"}]});
        let expected: Expected = serde_json::from_value(messages).expect("valid results");
        let remark = "expected.json expects a failure for message 2: rejected";
        assert_eq!(failures(&expected), [remark]);
    }
}
