//! Converts dates and timestamps from PostgreSQL's ISO style to RFC 3339.
//!
//! Each function returns `None` for a year outside 1 to 9999, which RFC 3339 cannot express.

use chrono::{Datelike as _, NaiveDateTime, TimeDelta};

fn is_infinite(text: &str) -> bool {
    matches!(text, "infinity" | "-infinity")
}

fn has_usual_year(text: &str) -> bool {
    text.as_bytes().get(4) == Some(&b'-') && !text.ends_with("BC")
}

pub(super) fn date(text: &str) -> Option<String> {
    (is_infinite(text) || has_usual_year(text)).then(|| text.to_owned())
}

pub(super) fn timestamp(text: &str) -> Option<String> {
    (is_infinite(text) || has_usual_year(text)).then(|| text.replacen(' ', "T", 1))
}

/// Converts a timestamp from the session's time zone to UTC.
pub(super) fn timestamptz(text: &str) -> Option<String> {
    if is_infinite(text) {
        return Some(text.to_owned());
    }
    // The first and last hours of the usual years are outside them in some zones.
    let before_christ = text.strip_suffix(" BC");
    let text = before_christ.unwrap_or(text);
    let (local, offset) = text.split_at(text.rfind(['+', '-'])?);
    let (whole, fraction) = local.split_at(local.find('.').unwrap_or(local.len()));
    let mut seconds = 0;
    for (part, unit) in offset[1..].split(':').zip([3600, 60, 1]) {
        seconds += i64::from(part.parse::<u8>().ok()?) * unit;
    }
    let east = TimeDelta::seconds(if offset.starts_with('+') {
        seconds
    } else {
        -seconds
    });
    let (year, rest) = whole.split_once('-')?;
    let year: i32 = year.parse().ok()?;
    let year = before_christ.map_or(year, |_| 1 - year);
    let local = format!("{year:+05}-{rest}");
    let local = NaiveDateTime::parse_from_str(&local, "%Y-%m-%d %H:%M:%S").ok()?;
    let utc = local.checked_sub_signed(east)?;
    let is_usual = (1..=9999).contains(&utc.year());
    is_usual.then(|| format!("{}T{}{fraction}Z", utc.date(), utc.time()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_timestamp_in_any_zone_becomes_utc() {
        for (text, utc) in [
            (
                "2026-01-01 02:00:00.25+05:30",
                Some("2025-12-31T20:30:00.25Z"),
            ),
            ("1880-01-01 00:00:00-04:56:02", Some("1880-01-01T04:56:02Z")),
            ("0001-12-31 19:00:00-05 BC", Some("0001-01-01T00:00:00Z")),
            ("10000-01-01 00:59:59+01", Some("9999-12-31T23:59:59Z")),
            ("-infinity", Some("-infinity")),
            ("0044-03-15 00:00:00+00 BC", None),
            ("12026-01-01 00:00:00+00", None),
        ] {
            assert_eq!(timestamptz(text).as_deref(), utc, "{text}");
        }
    }
}
