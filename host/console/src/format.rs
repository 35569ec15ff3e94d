//! Formats numbers, times, sizes and untrusted text for the console's pages.

use chrono::{DateTime, Utc};
use oncue_core::quantity::format_duration;
use oncue_core::time::Timestamp;

/// Formats a timestamp in UTC, to the second: `2026-02-03 04:05:06`.
pub(super) fn moment(time: Timestamp) -> String {
    utc(time).format("%Y-%m-%d %H:%M:%S").to_string()
}

/// Converts a timestamp to a UTC date, clamping it to the latest representable date.
fn utc(time: Timestamp) -> DateTime<Utc> {
    let millis = i64::try_from(time.0).ok();
    millis
        .and_then(DateTime::from_timestamp_millis)
        .unwrap_or(DateTime::<Utc>::MAX_UTC)
}

/// Formats a duration to about two significant digits: `850ms`, `4.2s`, `3m 10s`, `12d 3h`.
pub(super) fn duration(millis: u64) -> String {
    match millis {
        0 => "0ms".to_owned(),
        1_000..10_000 => format!("{}.{}s", millis / 1_000, millis % 1_000 / 100),
        _ => format_duration(millis),
    }
}

/// Formats a duration given in microseconds.
pub(super) fn micros(micros: u64) -> String {
    if micros < 1_000 {
        return format!("{micros}µs");
    }
    if micros < 10_000 {
        return format!("{}.{}ms", micros / 1_000, micros % 1_000 / 100);
    }
    duration(micros / 1_000)
}

/// Formats an age. This is like [`duration`], but without fractions of a second.
pub(super) fn age(millis: u64) -> String {
    format_duration(millis - millis % 1_000)
}

/// Formats a size to about three significant digits: `12 B`, `1.5 KiB`, `64 MiB`.
pub(super) fn bytes(bytes: u64) -> String {
    scaled(bytes, 1_024, &[" B", " KiB", " MiB", " GiB", " TiB"])
}

/// Formats a large count to about three significant digits: `850`, `1.2 M`, `10 G`.
pub(super) fn count(count: u64) -> String {
    scaled(count, 1_000, &["", " k", " M", " G", " T"])
}

fn scaled(number: u64, base: u128, units: &[&str]) -> String {
    let mut tenths = u128::from(number) * 10;
    let mut unit = 0;
    while tenths >= base * 10 && unit + 1 < units.len() {
        tenths /= base;
        unit += 1;
    }
    let unit_name = units.get(unit).copied().unwrap_or_default();
    match (tenths % 10, tenths / 10) {
        // The decimal is dropped once the whole part has three digits.
        (0, whole) | (_, whole @ 100..) => format!("{whole}{unit_name}"),
        (tenth, whole) => format!("{whole}.{tenth}{unit_name}"),
    }
}

/// Formats a number with narrow spaces as thousands separators: `1 234 567`.
pub(super) fn number(number: u64) -> String {
    let digits = number.to_string();
    let mut written = String::with_capacity(digits.len() * 2);
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            written.push('\u{202f}');
        }
        written.push(digit);
    }
    written
}

/// Formats a count with its noun in singular or plural: `1 message`, `2 messages`.
pub(super) fn of(count: u64, noun: &str) -> String {
    let plural = if count == 1 { "" } else { "s" };
    format!("{} {noun}{plural}", number(count))
}

/// Makes untrusted text safe to display by replacing control characters (except newlines and tabs)
/// and text-direction characters with visible marks such as `⟨U+202E⟩`.
pub(super) fn plain(text: &str) -> String {
    let mut plain = String::with_capacity(text.len());
    let mut rest = text.chars().peekable();
    while let Some(c) = rest.next() {
        match c {
            '\n' | '\t' => plain.push(c),
            '\r' if rest.peek() == Some(&'\n') => {}
            '\0'..='\x1f'
            | '\x7f'..='\u{9f}'
            | '\u{61c}'
            | '\u{200e}'
            | '\u{200f}'
            | '\u{2028}'..='\u{202e}'
            | '\u{2066}'..='\u{2069}' => plain.push_str(&format!("⟨U+{:04X}⟩", u32::from(c))),
            c => plain.push(c),
        }
    }
    plain
}

/// Truncates a text to one line of at most `characters` characters, adding `…` if it was longer.
pub(super) fn brief(text: &str, characters: usize) -> String {
    let mut line = text.chars().map(|c| if c.is_control() { ' ' } else { c });
    let mut brief: String = line.by_ref().take(characters).collect();
    if line.next().is_some() {
        brief.push('…');
    }
    plain(&brief)
}

/// Summarizes a failure's detail text in one line, starting with the handler's error message.
pub(super) fn cause(detail: &str) -> String {
    plain(&oncue_core::cause::summary(detail))
}

/// Shortens a digest to 12 characters, which is enough to tell versions apart.
pub(super) fn digest(digest: &str) -> String {
    digest.chars().take(12).collect()
}

/// Returns `part` as a percentage of `whole`, capped at 100.
pub(super) fn percent(part: u64, whole: u64) -> u64 {
    if whole == 0 {
        return 0;
    }
    let share = u128::from(part) * 100 / u128::from(whole);
    u64::try_from(share.min(100)).unwrap_or(100)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn moments_are_written_in_utc() {
        assert_eq!(moment(Timestamp(0)), "1970-01-01 00:00:00");
        assert_eq!(moment(Timestamp(951_827_696_000)), "2000-02-29 12:34:56");
        let end = moment(Timestamp(u64::MAX));
        assert!(end.len() > 19, "{end}");
    }

    #[test]
    fn durations_are_short() {
        for (millis, written) in [
            (0, "0ms"),
            (850, "850ms"),
            (4_260, "4.2s"),
            (42_600, "42s"),
            (190_000, "3m 10s"),
            (18_120_000, "5h 2m"),
            (1_047_600_000, "12d 3h"),
        ] {
            assert_eq!(duration(millis), written);
        }
        assert_eq!(micros(999), "999µs");
        assert_eq!(micros(1_250), "1.2ms");
    }

    #[test]
    fn sizes_have_about_three_digits() {
        assert_eq!(bytes(0), "0 B");
        assert_eq!(bytes(1_536), "1.5 KiB");
        assert_eq!(bytes(64 << 20), "64 MiB");
        assert_eq!(bytes(u64::MAX), "16777215 TiB");
        assert_eq!(count(10_000_000_000), "10 G");
        assert_eq!(count(1_250), "1.2 k");
        assert_eq!(count(999), "999");
    }

    #[test]
    fn what_a_browser_would_obey_is_shown() {
        assert_eq!(plain("a\n\tb ä"), "a\n\tb ä");
        assert_eq!(plain("a\r\nb"), "a\nb");
        assert_eq!(plain("\0\x1b\r\x7f"), "⟨U+0000⟩⟨U+001B⟩⟨U+000D⟩⟨U+007F⟩");
        assert_eq!(
            plain("a\u{202e}b\u{2066}\u{85}"),
            "a⟨U+202E⟩b⟨U+2066⟩⟨U+0085⟩"
        );
        // Letters of a script from right to left are no such thing.
        assert_eq!(plain("שלום"), "שלום");
    }

    #[test]
    fn texts_are_cut_in_one_line() {
        assert_eq!(brief("a\nb", 10), "a b");
        assert_eq!(brief("äöü", 2), "äö…");
        assert_eq!(of(1, "message"), "1 message");
        assert_eq!(of(12_000, "message"), "12\u{202f}000 messages");
        assert_eq!(percent(1, 0), 0);
        assert_eq!(percent(u64::MAX, 2), 100);
    }
}
