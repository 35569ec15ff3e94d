//! Compares the actual results of a test case with the expected ones, field by field.

use serde_json::Value;

use super::case::{Expected, join};

/// The maximum number of differences that are reported for one test case.
pub(super) const MAX_REPORTED: usize = 20;

/// The length in characters to which expected and actual values are truncated in a test failure
/// report.
const MAX_SHOWN: usize = 400;

#[derive(Clone, Debug, PartialEq)]
pub(super) struct Difference {
    /// The path of the field that differs, such as `puts[0].text` or `state.total`.
    pub(super) path: String,
    /// The expected value, or `None` if the field was not expected.
    pub(super) expected: Option<String>,
    /// The actual value, or `None` if the field is missing.
    pub(super) got: Option<String>,
}

/// Returns all differences between the expected and actual results. A failure reason is compared
/// only if `expected` specifies one.
pub(super) fn differences(expected: &Expected, got: &Expected) -> Vec<Difference> {
    let mut got = got.clone().like(expected);
    let follow_ups = (got.failed_follow_ups.iter_mut())
        .zip(&expected.failed_follow_ups)
        .map(|(got, expected)| (&mut got.end, &expected.end));
    let inputs = got.messages.iter_mut().zip(&expected.messages);
    for (got, expected) in inputs.chain(follow_ups) {
        if expected.reason.is_none() {
            got.reason = None;
        }
    }
    let value = |it: &Expected| serde_json::to_value(it).expect("a case can be written");
    let mut found = Vec::new();
    compare("", Some(&value(expected)), Some(&value(&got)), &mut found);
    found
}

fn compare(path: &str, expected: Option<&Value>, got: Option<&Value>, found: &mut Vec<Difference>) {
    match (expected, got) {
        (Some(Value::Object(expected)), Some(Value::Object(got))) => {
            for (name, value) in expected {
                compare(&join(path, name), Some(value), got.get(name), found);
            }
            for (name, value) in got.iter().filter(|(name, _)| !expected.contains_key(*name)) {
                compare(&join(path, name), None, Some(value), found);
            }
        }
        (Some(Value::Array(expected)), Some(Value::Array(got))) => {
            for index in 0..expected.len().max(got.len()) {
                let path = format!("{path}[{index}]");
                compare(&path, expected.get(index), got.get(index), found);
            }
        }
        _ if expected == got => {}
        _ => found.push(Difference {
            path: path.to_owned(),
            expected: expected.map(shown),
            got: got.map(shown),
        }),
    }
}

fn shown(value: &Value) -> String {
    let text = match value {
        Value::String(text) => text.clone(),
        other => other.to_string(),
    };
    oncue_terminal::render::text::cut_line(&text, MAX_SHOWN)
}

impl Difference {
    /// Formats the difference as three lines: the path, the expected value and the actual value.
    pub(super) fn lines(&self) -> [String; 3] {
        let or = |value: &Option<String>, none: &str| match value {
            Some(text) => text.clone(),
            None => format!("({none})"),
        };
        [
            self.path.clone(),
            format!("  expected  {}", or(&self.expected, "nothing")),
            format!("  got       {}", or(&self.got, "nothing")),
        ]
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn check(expected: Value, got: Value, told: &[&str]) {
        let read = |value| serde_json::from_value::<Expected>(value).expect("an expectation");
        let found = differences(&read(expected), &read(got));
        let found: Vec<String> = found.iter().map(|it| it.lines().join("|")).collect();
        assert_eq!(found, told);
    }

    #[test]
    fn a_difference_names_the_put_and_the_field() {
        let put = |text: &str| json!({"queue": "q", "text": text, "content-type": "a/b"});
        check(
            json!({"puts": [put("a")]}),
            json!({"puts": [put("a")]}),
            &[],
        );
        check(
            json!({"puts": [put("a"), put("b")]}),
            json!({"puts": [put("a"), put("c")]}),
            &["puts[1].text|  expected  b|  got       c"],
        );
        check(
            json!({"puts": []}),
            json!({"puts": [{"queue": "q", "text": "a"}]}),
            &["puts[0]|  expected  (nothing)|  got       {\"queue\":\"q\",\"text\":\"a\"}"],
        );
        check(
            json!({"state": {"a": {"text": "1"}}}),
            json!({"state": {"b": {"text": "1"}}}),
            &[
                "state.a|  expected  {\"text\":\"1\"}|  got       (nothing)",
                "state.b|  expected  (nothing)|  got       {\"text\":\"1\"}",
            ],
        );
    }

    #[test]
    fn a_reason_counts_only_where_it_is_expected() {
        let got = json!({"messages": [{"outcome": "rejected", "reason": "no"}]});
        check(
            json!({"messages": [{"outcome": "rejected"}]}),
            got.clone(),
            &[],
        );
        check(
            json!({"messages": [{"outcome": "rejected", "reason": "never"}]}),
            got,
            &["messages[0].reason|  expected  never|  got       no"],
        );
    }
}
