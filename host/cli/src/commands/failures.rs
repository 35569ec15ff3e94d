//! Failures of queues and plugins, in lists and in a line.

use oncue_terminal::render::table::{Cell, Tone};
use oncue_terminal::render::text::fit_line;
use oncue_terminal::render::time::{format_number, number_of};
use oncue_terminal::render::values::{at, plain};
use serde_json::Value;

/// Longest cause in a list, in characters.
const CAUSE_LENGTH: usize = 80;

/// The columns of [`counts`].
pub(super) const COUNTS: [&str; 2] = [">FAILED/1h", ">DEAD"];

fn count(view: &Value, name: &str) -> u64 {
    at(at(view, "failures"), name).as_u64().unwrap_or_default()
}

pub(super) fn has_any(view: &Value) -> bool {
    !at(view, "failures").is_null()
}

pub(super) fn is_failing(view: &Value) -> bool {
    at(view, "failures.failing") == true
}

/// Failed attempts of the last hour, and dead letters.
pub(super) fn counts(view: &Value) -> [Cell; 2] {
    let more = if at(view, "failures.more-dead-letters") == true {
        "+"
    } else {
        ""
    };
    [
        Cell::new(format_number(count(view, "last-hour"))),
        Cell::new(format_number(count(view, "dead-letters")) + more),
    ]
}

/// The last failure, short enough for a list.
pub(super) fn cause(view: &Value) -> Cell {
    let tone = if is_failing(view) {
        Tone::Bad
    } else {
        Tone::Warn
    };
    Cell::new(fit_line(&last(view), CAUSE_LENGTH)).tone(tone)
}

fn last(view: &Value) -> String {
    let reason = plain(at(view, "failures.last.reason"));
    match at(view, "failures.last.cause").as_str() {
        Some(cause) => format!("{reason}: {cause}"),
        None => reason,
    }
}

/// All of it in a line.
pub(super) fn line(view: &Value) -> Option<String> {
    let state = if is_failing(view) {
        "failing"
    } else {
        "last failure"
    };
    let attempts = number_of(count(view, "last-hour"), "failed attempt");
    let dead = number_of(count(view, "dead-letters"), "dead letter");
    let more = if at(view, "failures.more-dead-letters") == true {
        " or more"
    } else {
        ""
    };
    has_any(view).then(|| {
        format!(
            "{state}: {}; {attempts} in the last hour, {dead}{more}",
            last(view)
        )
    })
}
