//! Finds the parts of a cron expression that croner accepts but misreads.
//!
//! croner replaces each month or weekday name with its number wherever the name appears, ignores
//! the text after a `W`, and ignores a bare `L` in most fields. This module checks only the form of
//! each list item. It leaves the ranges of the numbers to croner.

use super::{FIELDS, MAX_FIELDS};

const MONTHS: [&str; 12] = [
    "JAN", "FEB", "MAR", "APR", "MAY", "JUN", "JUL", "AUG", "SEP", "OCT", "NOV", "DEC",
];

const WEEKDAYS: [&str; 7] = ["SUN", "MON", "TUE", "WED", "THU", "FRI", "SAT"];

/// Returns whether `word` looks like a time zone, such as `Europe/Berln`, `GMT+2` or `+02:00`.
pub(super) fn resembles_zone(word: &str) -> bool {
    let upper = word.to_ascii_uppercase();
    // Most abbreviations, such as PST and CEST, end in "standard time" or "daylight time".
    let is_abbreviation =
        matches!(upper.len(), 3 | 4) && (upper.ends_with("ST") || upper.ends_with("DT"));
    is_abbreviation
        || upper.starts_with("GMT")
        || upper.starts_with("UTC")
        || (word.starts_with(['+', '-']) && word.contains(':'))
        || (word.contains('/') && word.contains(char::is_lowercase))
}

/// Explains a crontab feature that schedules do not support, if `text` uses one.
pub(super) fn unsupported(text: &str) -> Option<&'static str> {
    let text = text.trim().to_ascii_uppercase();
    if text.starts_with("CRON_TZ=") || text.starts_with("TZ=") {
        return Some(
            "cannot start with CRON_TZ= or TZ=; write the time zone after the expression, such \
             as 0 6 * * * Europe/Berlin. If the schedule is a table, use the key \"zone\"",
        );
    }
    if text.starts_with("@EVERY") {
        return Some(
            "cannot use @every, because a schedule names clock times, not intervals; write a cron \
             expression, such as */5 * * * * for every fifth minute of the hour",
        );
    }
    (text == "@REBOOT").then_some(
        "cannot use @reboot, because a schedule needs a calendar time; to put a message at \
         startup, use the script that starts the host",
    )
}

/// Returns a hint about six-field cron expressions, to append to an error message. The hint is
/// empty unless `field_count` is six.
pub(super) fn seconds_note(field_count: usize) -> &'static str {
    match field_count {
        MAX_FIELDS => ". With six fields, the first is the seconds, and there is no year field",
        _ => "",
    }
}

/// Returns a hint to append to an error message if the cron field contains a range that wraps
/// around, such as `FRI-MON`. Otherwise returns an empty string.
pub(super) fn wrap_note(field: &str) -> &'static str {
    let number = |value: &str| {
        let place = |names: &[&str]| names.iter().position(|it| *it == value);
        let month = place(&MONTHS).map(|index| index + 1);
        place(&WEEKDAYS).or(month).or_else(|| value.parse().ok())
    };
    let field = field.to_ascii_uppercase().replace("-SUN", "-7");
    let ranges = field.split([',', '/']).filter_map(|it| it.split_once('-'));
    let mut bounds = ranges.filter_map(|(start, end)| number(start).zip(number(end)));
    if bounds.any(|(start, end)| start > end) {
        "; a range cannot wrap around, so list its values, such as FRI,SAT,SUN,MON for FRI-MON"
    } else {
        ""
    }
}

/// Describes the first malformed list item of a cron expression, and its fix.
pub(super) fn malformed_item(cron: &str) -> Option<String> {
    if cron.starts_with('@') {
        return None;
    }
    let cron = cron.to_ascii_uppercase();
    let mut fields = cron.split_whitespace().rev().zip(FIELDS.iter().rev());
    fields.find_map(|(text, (field, range))| {
        let mut items = text.split(',').filter(|item| !item.is_empty());
        let item = items.find(|item| !is_item(field, item))?;
        Some(format!(
            "\"{item:.60}\" is not valid in the {field} field; use {range}, and separate values \
             with commas"
        ))
    })
}

fn is_item(field: &str, item: &str) -> bool {
    match field {
        "day of month" => {
            matches!(item, "L" | "LW")
                || item.strip_suffix('W').is_some_and(is_number)
                || is_range(item, &[])
        }
        "month" => is_range(item, &MONTHS),
        "day of week" => {
            let item = item.strip_prefix('+').unwrap_or(item);
            match item.split_once('#') {
                Some((days, nth)) => is_range(days, &WEEKDAYS) && (nth == "L" || is_number(nth)),
                None => is_range(item.strip_suffix('L').unwrap_or(item), &WEEKDAYS),
            }
        }
        _ => is_range(item, &[]),
    }
}

/// Returns whether `item` is a wildcard, a value or a range of values, with an optional step.
fn is_range(item: &str, names: &[&str]) -> bool {
    let (range, step) = item.split_once('/').unwrap_or((item, "1"));
    let is_value = |value: &str| is_number(value) || names.contains(&value);
    // `?/2` is not `*/2`, because only a leading `*` makes both day fields apply together.
    is_number(step) && (range == "*" || item == "?" || range.splitn(2, '-').all(is_value))
}

fn is_number(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}
