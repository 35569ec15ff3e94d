//! Validation errors in a definition. Each names a value, its problem and the fix.
//!
//! A [`Fault`] has no error code. The code that reports a list of them adds `invalid-definition` or
//! `invalid-manifest` once, as [`list_faults`] does.

use std::fmt;

use super::limits::MAX_FAULTS;
use super::raw::cut_text;
use crate::code::Code;

/// The maximum number of characters of an attribute path that an error message shows. No valid path
/// is longer.
const MAX_SHOWN_PATH: usize = 400;

/// The separator between several validation errors that the API returns in one string, such as the
/// reason why a plugin was refused. Clients split the string at this text, so it must not change.
pub const NEXT_FAULT: &str = "; also ";

/// A validation error or warning about one value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    /// The keys and list indexes that lead to the value, outermost first.
    pub path: Vec<String>,
    /// The problem and its fix, such as `is 0; use a whole number from 1 to 9`. The attribute's
    /// path is printed before this text, as the subject of the sentence.
    pub message: String,
}

impl Fault {
    /// Creates an error for one attribute. Dots in `name` separate the parts of its path.
    #[must_use]
    pub fn new(name: &str, message: impl Into<String>) -> Self {
        let path = name.split('.').map(str::to_owned).collect();
        Self {
            path,
            message: message.into(),
        }
    }

    /// Prepends the parts in `outer` to the path of the invalid value. For example, `["queue",
    /// "orders"]` turns `trigger-depth` into `queue.orders.trigger-depth`.
    #[must_use]
    pub fn under<S: AsRef<str>>(mut self, outer: &[S]) -> Self {
        self.path
            .splice(0..0, outer.iter().map(|name| name.as_ref().to_owned()));
        self
    }
}

impl fmt::Display for Fault {
    /// Formats the error like `"queue.orders.trigger-depth" is 0; use a whole number from 1 to 9`.
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.path.is_empty() {
            return write!(formatter, "the definition {}", self.message);
        }
        let path = self.path.join(".");
        write!(formatter, "\"{path:.MAX_SHOWN_PATH$}\" {}", self.message)
    }
}

/// Joins all errors into one message that ends with the code `invalid-definition`.
#[must_use]
pub fn list_faults(faults: &[Fault]) -> String {
    let texts: Vec<String> = faults.iter().map(Fault::to_string).collect();
    format!("{} [{}]", texts.join(NEXT_FAULT), Code::InvalidDefinition)
}

/// Splits a string of errors at the separator [`NEXT_FAULT`]. This is needed because the API and
/// the compiler process report all errors of a refused plugin as one string.
#[must_use]
pub fn split_joined_faults(text: &str) -> Vec<&str> {
    text.split(NEXT_FAULT).collect()
}

/// Collects validation errors during parsing, and tracks the path of the current value.
#[derive(Debug, Default)]
pub(super) struct Reader {
    path: Vec<String>,
    faults: Vec<Fault>,
    /// The number of errors beyond the limit, which are counted but not stored.
    unlisted: usize,
}

impl Reader {
    /// Records an error for the current value.
    pub(super) fn fault(&mut self, message: impl Into<String>) {
        self.fault_with(|| message.into());
    }

    /// Records an error for the current value, building the message only if it will be stored.
    pub(super) fn fault_with(&mut self, message: impl FnOnce() -> String) {
        if self.faults.len() < MAX_FAULTS {
            self.faults.push(Fault {
                path: self.path.clone(),
                message: message(),
            });
        } else {
            self.unlisted += 1;
        }
    }

    /// Runs `read` with an attribute's dotted name appended to the current path.
    pub(super) fn within<T>(&mut self, name: &str, read: impl FnOnce(&mut Self) -> T) -> T {
        let outer = self.path.len();
        self.path.extend(name.split('.').map(str::to_owned));
        let value = read(self);
        self.path.truncate(outer);
        value
    }

    /// Runs `read` with `key` appended to the path that errors report. The key comes from the user,
    /// so it is not split at dots.
    pub(super) fn within_key<T>(&mut self, key: &str, read: impl FnOnce(&mut Self) -> T) -> T {
        self.path.push(cut_text(key));
        let value = read(self);
        self.path.pop();
        value
    }

    /// Returns the number of errors recorded so far. To find out whether a list or table was valid,
    /// compare the number before and after parsing it.
    pub(super) fn count(&self) -> usize {
        self.faults.len() + self.unlisted
    }

    /// Returns `value` if no error was recorded, and otherwise all errors.
    pub(super) fn finish<T>(mut self, value: T) -> Result<T, Vec<Fault>> {
        if self.unlisted > 0 {
            let message = format!("has {} more errors; correct these first", self.unlisted);
            self.faults.push(Fault {
                path: Vec::new(),
                message,
            });
        }
        if self.faults.is_empty() {
            Ok(value)
        } else {
            Err(self.faults)
        }
    }
}

/// The length in bytes above which a misspelled name gets no "did you mean" suggestion. The limit
/// exists because computing the edit distance takes quadratic time.
const MAX_COMPARED: usize = 64;

/// Returns the candidate closest to `text` for a "did you mean" hint, if at most a third of its
/// letters differ.
pub fn nearest<'a>(text: &str, candidates: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    if text.len() > MAX_COMPARED {
        return None;
    }
    // Ignore case and `_` for `-`, which are the most common typing mistakes.
    let normalise = |text: &str| text.to_lowercase().replace('_', "-");
    let text = normalise(text);
    let distances = candidates
        .into_iter()
        .map(|name| (strsim::levenshtein(&text, &normalise(name)), name));
    let (distance, name) = distances.min_by_key(|(distance, _)| *distance)?;
    (distance <= (name.len() / 3).max(1)).then_some(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(text: &str, wanted: Option<&str>) {
        let names = [
            "trigger",
            "trigger-depth",
            "trigger-data",
            "get",
            "max-depth",
        ];
        assert_eq!(nearest(text, names), wanted, "{text}");
    }

    #[test]
    fn the_nearest_name_is_found_or_none() {
        check("trigger-dept", Some("trigger-depth"));
        check("trigger_depth", Some("trigger-depth"));
        check("TriggerDepth", Some("trigger-depth"));
        check("maxdepth", Some("max-depth"));
        check("gett", Some("get"));
        check("xyz", None);
        check("", None);
        check(&"trigger".repeat(50), None);
    }

    #[test]
    fn a_fault_names_the_whole_way() {
        let fault = Fault::new("retry.jitter", "is 200; use a whole number from 0 to 100");
        let text = fault.under(&["queue", "orders"]).to_string();
        assert_eq!(
            text,
            "\"queue.orders.retry.jitter\" is 200; use a whole number from 0 to 100"
        );
    }

    #[test]
    fn faults_past_the_bound_are_counted() {
        let mut reader = Reader::default();
        for index in 0..MAX_FAULTS + 7 {
            reader.within(&index.to_string(), |reader| reader.fault("is wrong"));
        }
        let faults = reader.finish(()).expect_err("faults");
        assert_eq!(faults.len(), MAX_FAULTS + 1);
        let last = faults.last().map(ToString::to_string).unwrap_or_default();
        assert_eq!(
            last,
            "the definition has 7 more errors; correct these first"
        );
    }
}
