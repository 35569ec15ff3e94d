//! The errors that the plugin loader finds, kept apart until they are rendered.

use std::fmt::{self, Display};

use oncue_core::code::Code;
use oncue_core::definition::{NEXT_FAULT, split_joined_faults};
use serde::{Serialize, Serializer};

/// The hint that ends the error for a version that is missing from the data directory.
pub(crate) const DEPLOY_AGAIN: &str = "; deploy this version again";

/// The reasons why a plugin could not be loaded or changed, as one or more error messages. They are
/// joined into one string for display and serialization.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// The message of each error. There is at least one.
    faults: Vec<String>,
    /// Whether the last entry of `faults` already ends with an error code, such as
    /// `[plugin-refused]`. This prevents a second code from being appended.
    has_code: bool,
}

impl Refusal {
    /// Creates a refusal and appends the code to its message.
    pub(crate) fn new(code: Code, message: String) -> Self {
        Self::from(message).or_code(code)
    }

    /// Creates an error from a message that already ends with an error code, such as
    /// `[plugin-refused]`.
    pub(crate) fn verbatim(message: String) -> Self {
        Self {
            faults: vec![message],
            has_code: true,
        }
    }

    /// Creates an error from several error messages, or returns `None` if `faults` is empty.
    ///
    /// The caller must not have appended an error code, such as `[plugin-refused]`, to the
    /// messages.
    pub(crate) fn list(faults: Vec<String>) -> Option<Self> {
        (!faults.is_empty()).then_some(Self {
            faults,
            has_code: false,
        })
    }

    /// Decodes the line of text in which the compiler process reports its errors.
    pub(super) fn from_compiler(line: &str) -> Self {
        Self {
            faults: split_joined_faults(line)
                .into_iter()
                .map(str::to_owned)
                .collect(),
            has_code: Code::split(line).1.is_some(),
        }
    }

    /// Returns the message of each error.
    #[must_use]
    pub fn faults(&self) -> &[String] {
        &self.faults
    }

    /// Returns the message of each error, consuming the refusal.
    #[must_use]
    pub fn into_faults(self) -> Vec<String> {
        self.faults
    }

    /// Appends the errors of `other`.
    pub(crate) fn and(mut self, other: Self) -> Self {
        self.faults.extend(other.faults);
        self.has_code = other.has_code;
        self
    }

    /// Prepends `prefix` to the text of this error.
    pub(crate) fn prefixed(mut self, prefix: &str) -> Self {
        if let Some(first) = self.faults.first_mut() {
            first.insert_str(0, prefix);
        }
        self
    }

    /// Prefixes the first error message with the file's name in quotes.
    pub(crate) fn of_file(self, file: &str) -> Self {
        self.prefixed(&format!("\"{file}\" "))
    }

    /// Appends `suffix` to the text of this error.
    ///
    /// A later call to [`Self::or_code`] appends an error code even if the original text ended with
    /// one.
    pub(crate) fn suffixed(mut self, suffix: &str) -> Self {
        if let Some(last) = self.faults.last_mut() {
            last.push_str(suffix);
        }
        self.has_code = false;
        self
    }

    /// Removes `suffix` from the text of this error, if the text ends with it.
    pub(crate) fn without_suffix(mut self, suffix: &str) -> Self {
        if let Some(last) = self.faults.last_mut()
            && last.ends_with(suffix)
        {
            last.truncate(last.len() - suffix.len());
        }
        self
    }

    /// Appends an error code, such as `[plugin-refused]`, to the last error message unless it
    /// already ends with one.
    pub(crate) fn or_code(self, code: Code) -> Self {
        if self.has_code {
            return self;
        }
        Self {
            has_code: true,
            ..self.suffixed(&format!(" [{code}]"))
        }
    }
}

impl From<String> for Refusal {
    /// Creates an error from `message`. If the message already ends with an error code, such as
    /// `[plugin-refused]`, use `Refusal::verbatim` instead.
    fn from(message: String) -> Self {
        Self {
            faults: vec![message],
            has_code: false,
        }
    }
}

impl Display for Refusal {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(&self.faults.join(NEXT_FAULT))
    }
}

impl Serialize for Refusal {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_default_code_is_appended_only_if_the_message_ends_without_one() {
        let shown = |refusal: Refusal| refusal.or_code(Code::PluginRefused).to_string();
        let coded = Refusal::new(Code::SignatureWrong, "is unsigned".to_owned()).of_file("a");
        assert_eq!(shown(coded.clone()), "\"a\" is unsigned [signature-wrong]");
        assert_eq!(
            shown(coded.suffixed(". Sign it")),
            "\"a\" is unsigned [signature-wrong]. Sign it [plugin-refused]"
        );
    }

    #[test]
    fn several_errors_are_rendered_as_one_message_and_decoded_again() {
        let second = Refusal::new(Code::WrongWorld, "two".to_owned());
        let both = Refusal::from("one".to_owned()).and(second);
        assert_eq!(both.faults(), ["one", "two [wrong-world]"]);
        let json = serde_json::to_value(&both).expect("serialized");
        assert_eq!(json, "one; also two [wrong-world]");
        assert_eq!(Refusal::from_compiler(&both.to_string()), both);
    }
}
