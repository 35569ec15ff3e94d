//! Parsers for argument values that several commands share.

use oncue_core::message::MessageId;
use oncue_core::names::ProcessName;
use oncue_core::quantity::parse_millis;

/// Parses a process name.
pub(crate) fn process_name(text: &str) -> Result<ProcessName, String> {
    ProcessName::new(text).map_err(|error| error.to_string())
}

/// Parses a message id.
pub(crate) fn message_id(text: &str) -> Result<MessageId, String> {
    text.parse::<MessageId>().map_err(|error| error.to_string())
}

/// Parses a duration such as `30s` into milliseconds.
pub(crate) fn millis(text: &str) -> Result<u64, String> {
    parse_millis(text).map_err(|error| error.to_string())
}
