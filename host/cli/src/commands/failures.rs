//! Failures of queues and plugins, in lists and in a line.

use oncue_api_types::client::FailuresView;
use oncue_terminal::cells;
use oncue_terminal::render::table::{Cell, Tone};
use oncue_terminal::render::text::fit_line;
use oncue_terminal::render::time::{format_number, number_of};

/// Longest cause in a list, in characters.
const CAUSE_LENGTH: usize = 80;

/// The columns of [`counts`].
pub(super) const COUNTS: [&str; 2] = [">FAILED/1h", ">DEAD"];

pub(super) fn is_failing(failures: &Option<FailuresView>) -> bool {
    failures.as_ref().is_some_and(|it| it.failing)
}

/// Failed attempts of the last hour, and dead letters.
pub(super) fn counts(view: &FailuresView) -> Vec<Cell> {
    let more = if view.more_dead_letters { "+" } else { "" };
    cells![view.last_hour, format_number(view.dead_letters) + more]
}

/// The last failure, short enough for a list.
pub(super) fn cause(view: &FailuresView) -> Cell {
    let tone = if view.failing { Tone::Bad } else { Tone::Warn };
    Cell::new(fit_line(&last(view), CAUSE_LENGTH)).tone(tone)
}

fn last(view: &FailuresView) -> String {
    match &view.last.cause {
        Some(cause) => format!("{}: {cause}", view.last.reason),
        None => view.last.reason.clone(),
    }
}

/// All of it in a line.
pub(super) fn line(view: &FailuresView) -> String {
    let state = match view.failing {
        true => "failing",
        false => "last failure",
    };
    let attempts = number_of(view.last_hour, "failed attempt");
    let mut dead = number_of(view.dead_letters, "dead letter");
    dead.extend(view.more_dead_letters.then_some(" or more"));
    let last = last(view);
    format!("{state}: {last}; {attempts} in the last hour, {dead}")
}
