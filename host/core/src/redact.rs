//! Redaction of text that has passed through a handler.
//!
//! In the host's own errors, the names that need redaction are separate fields. A handler, however,
//! receives an error as a string, and may repeat it as plain text in its log or its failure reason.
//! Every error that a handler can receive therefore writes a queue as the token `queue "NAME"`, and
//! an exchange as `exchange "NAME"`. This module finds those tokens. A full queue's depth and limit
//! follow in parentheses, after a phrase listed in `without_depth`. The rest of a message may be
//! reworded freely.

use crate::exchange::ExchangeName;
use crate::names::QueueName;

/// The placeholder for a name that the reader is not allowed to see.
pub const HIDDEN: &str = "(hidden)";

/// Hides queue names in `text`. In each occurrence of `queue "NAME"`, the name is replaced with a
/// placeholder unless `is_visible` returns true for it. The depth of a hidden queue is removed too.
#[must_use]
pub fn queues(text: &str, is_visible: impl Fn(&QueueName) -> bool) -> String {
    let is_hidden = |name: &str| QueueName::new(name).is_ok_and(|queue| !is_visible(&queue));
    hide_after("queue ", text, &is_hidden)
}

/// Redacts `text` from a dead-letter record as [`queues`] does, but keeps the name `original`.
///
/// The record has that name in a field of its own. The depth and limits of `original` are still
/// removed unless `is_visible` returns true for it.
#[must_use]
pub fn dead_letter_text(
    text: &str,
    original: &QueueName,
    is_visible: &dyn Fn(&QueueName) -> bool,
) -> String {
    let text = queues(text, |queue| queue == original || is_visible(queue));
    if is_visible(original) {
        return text;
    }
    let mut parts = text.split("queue ");
    let mut shown = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        match split_quoted(part) {
            Some((name, rest)) if name == original.as_str() => {
                shown.extend(["queue ", &part[..part.len() - rest.len()]]);
                shown.extend(without_depth(rest));
            }
            _ => shown.extend(["queue ", part]),
        }
    }
    shown
}

/// Hides exchange names in `text`. In each occurrence of `exchange "NAME"`, the name is replaced
/// with a placeholder unless `is_visible` returns `true` for it.
#[must_use]
pub fn exchanges(text: &str, is_visible: impl Fn(&ExchangeName) -> bool) -> String {
    let is_hidden = |name: &str| !ExchangeName::new(name).is_ok_and(|it| is_visible(&it));
    hide_after("exchange ", text, &is_hidden)
}

/// Redacts names in `text`. Wherever `label` is followed by a quoted name, the name is replaced
/// with a placeholder if `is_hidden` returns true for it.
fn hide_after(label: &str, text: &str, is_hidden: &dyn Fn(&str) -> bool) -> String {
    let mut parts = text.split(label);
    let mut shown = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        match split_quoted(part) {
            Some((name, rest)) if is_hidden(name) => {
                shown.extend([label, HIDDEN]);
                shown.extend(without_depth(rest));
            }
            _ => shown.extend([label, part]),
        }
    }
    shown
}

/// Redacts a queue's depth and limits from an error message. `text` is the part of the message
/// after the queue's name.
///
/// Returns two pieces for the caller to concatenate. For example, `" is full (9 of 9 messages);
/// retry"` gives `[" is full", "; retry"]`.
fn without_depth(text: &str) -> [&str; 2] {
    let size_phrases = [
        " accepts at most ",
        " was declared with an x-max-length-bytes of ",
    ];
    if let Some(limit) = size_phrases.iter().find_map(|it| text.strip_prefix(*it)) {
        let rest = limit.trim_start_matches(|c: char| c.is_ascii_digit());
        let units = [" bytes", " byte", " KiB", " MiB", " GiB", " TiB"];
        let after_unit = units.iter().find_map(|it| rest.strip_prefix(*it));
        return [" accepts fewer", after_unit.unwrap_or(rest)];
    }
    let phrases = [" is full (", ", which is full (", " is too full for "];
    let is_full = phrases.iter().any(|it| text.starts_with(it));
    match text.split_once(" (").filter(|_| is_full) {
        // A truncated text may end before the closing parenthesis.
        Some((before, rest)) => [before, rest.split_once(')').map_or("", |(_, it)| it)],
        None => [text, ""],
    }
}

/// Returns the quoted name at the start of `text`, and the text after it. The quotes may be
/// escaped, because a handler often prints an error with Rust's `Debug` or as a JSON string.
fn split_quoted(text: &str) -> Option<(&str, &str)> {
    let text = text.trim_start_matches('\\').strip_prefix('"')?;
    let (name, rest) = text.split_once('"')?;
    Some((name.trim_end_matches('\\'), rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_invisible_queues_are_hidden() {
        let text = r#"queue "a" and queue "b" hold {"b": 1}; queue "no name" queue "b"#;
        assert_eq!(
            queues(text, |queue| queue.as_str() == "a"),
            r#"queue "a" and queue (hidden) hold {"b": 1}; queue "no name" queue "b"#
        );
    }

    #[test]
    fn the_size_limit_of_a_hidden_queue_is_removed() {
        let shown = queues(r#"queue "b" accepts at most 20; raise it"#, |_| false);
        assert_eq!(shown, "queue (hidden) accepts fewer; raise it");
    }

    #[test]
    fn a_declared_byte_limit_of_a_hidden_queue_is_removed() {
        let text = r#"queue "b" was declared with an x-max-length-bytes of 20; send less"#;
        let shown = queues(text, |_| false);
        assert_eq!(shown, "queue (hidden) accepts fewer; send less");
    }

    #[test]
    fn a_dead_letter_shows_no_limit_of_a_hidden_original_queue() {
        use crate::message::{DeadLetter, DeadLetterReason};

        let text = r#"routed to queue "b", which is full (20 messages); drain it"#;
        let shown = |is_visible: bool| {
            let (reason, now) = (DeadLetterReason::Undeliverable, crate::time::Timestamp(0));
            let queue = QueueName::new("b").expect("a name");
            let mut record = DeadLetter::of_channel(reason, queue, text.to_owned(), now);
            record.first = Some(Box::new(DeadLetter::clone(&record)));
            record.hide_queues(&|_| is_visible);
            assert_eq!(record.first.is_some(), is_visible);
            record.detail.clone()
        };
        assert_eq!(shown(true), text);
        let redacted = r#"routed to queue "b", which is full; drain it"#;
        assert_eq!(shown(false), redacted);
    }

    #[test]
    fn only_invisible_exchanges_are_hidden() {
        let text = r#"exchange "a" routes to exchange "b" and queue "b""#;
        assert_eq!(
            exchanges(text, |exchange| exchange.as_str() == "a"),
            r#"exchange "a" routes to exchange (hidden) and queue "b""#
        );
    }

    #[test]
    fn a_name_in_escaped_quotes_is_hidden() {
        let text = r#"Other("queue \"a\", queue \"b\" and queue \\\"b\\\" are full")"#;
        assert_eq!(
            queues(text, |queue| queue.as_str() == "a"),
            r#"Other("queue \"a\", queue (hidden) and queue (hidden) are full")"#
        );
    }
}
