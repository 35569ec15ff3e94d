//! Formats timestamps, durations, sizes and numbers for display.

use chrono::DateTime;

use super::is_piped;

const MILLIS_PER_DAY: u64 = 86_400_000;

/// Formats Unix milliseconds as UTC, such as `2026-02-03 04:05:06.789Z`. If stdout is piped, a `T`
/// replaces the space.
pub fn format_timestamp(millis: u64) -> String {
    match i64::try_from(millis)
        .ok()
        .and_then(DateTime::from_timestamp_millis)
    {
        Some(time) if is_piped() => time.format("%Y-%m-%dT%H:%M:%S%.3fZ").to_string(),
        Some(time) => time.format("%Y-%m-%d %H:%M:%S%.3fZ").to_string(),
        // Only a saturated sum of times is beyond the calendar's range.
        None => "never".to_owned(),
    }
}

/// Formats a duration approximately, such as `850ms`, `4.2s`, `3m 10s`, `5h 2m` or `12d 3h`.
pub fn format_duration(millis: u64) -> String {
    match millis {
        0..1_000 => format!("{millis}ms"),
        1_000..60_000 => format!("{}.{}s", millis / 1_000, millis % 1_000 / 100),
        60_000..3_600_000 => format!("{}m {}s", millis / 60_000, millis / 1_000 % 60),
        3_600_000..MILLIS_PER_DAY => format!("{}h {}m", millis / 3_600_000, millis / 60_000 % 60),
        _ => format!("{}d {}h", millis / MILLIS_PER_DAY, millis / 3_600_000 % 24),
    }
}

/// Formats a duration for a table cell. If stdout is piped, the unit is always seconds, so that
/// scripts can sort the values.
pub fn duration_cell(millis: u64) -> String {
    if is_piped() {
        return format!("{}.{:03}s", millis / 1_000, millis % 1_000);
    }
    format_duration(millis)
}

/// Formats a size for a table cell. If stdout is piped, the size is a plain number of bytes.
pub fn bytes_cell(bytes: u64) -> String {
    if is_piped() {
        return bytes.to_string();
    }
    format_bytes(bytes)
}

/// Formats a size in binary units, such as `12 B`, `1.5 KiB` or `64.0 MiB`.
pub fn format_bytes(bytes: u64) -> String {
    const UNITS: [&str; 4] = ["KiB", "MiB", "GiB", "TiB"];
    if bytes < 1_024 {
        return format!("{bytes} B");
    }
    let mut tenths = u128::from(bytes) * 10 / 1_024;
    let mut unit = 0;
    while tenths >= 10_240 && unit + 1 < UNITS.len() {
        tenths /= 1_024;
        unit += 1;
    }
    format!("{}.{} {}", tenths / 10, tenths % 10, UNITS[unit])
}

/// Formats a number with spaces as thousands separators, such as `1 234 567`. If stdout is piped,
/// the separators are omitted.
pub fn format_number(number: u64) -> String {
    let digits = number.to_string();
    if is_piped() {
        return digits;
    }
    let mut written = String::with_capacity(digits.len() * 4 / 3);
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            written.push(' ');
        }
        written.push(digit);
    }
    written
}

/// Formats a count with a singular or plural noun, such as `1 message` or `1 200 messages`.
pub fn number_of(count: u64, thing: &str) -> String {
    let ending = if count == 1 { "" } else { "s" };
    format!("{} {thing}{ending}", format_number(count))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timestamps_are_written_in_utc() {
        let check = |millis: u64, wanted: &str| assert_eq!(format_timestamp(millis), wanted);
        check(u64::MAX, "never");
        check(0, "1970-01-01 00:00:00.000Z");
        check(951_782_399_999, "2000-02-28 23:59:59.999Z");
        check(951_782_400_000, "2000-02-29 00:00:00.000Z");
        check(1_709_210_096_789, "2024-02-29 12:34:56.789Z");
        check(1_767_225_600_000, "2026-01-01 00:00:00.000Z");
        check(4_107_542_400_000, "2100-03-01 00:00:00.000Z");
    }

    #[test]
    fn durations_sizes_and_numbers_are_short() {
        let durations = [
            (0, "0ms"),
            (999, "999ms"),
            (4_250, "4.2s"),
            (190_000, "3m 10s"),
            (18_120_000, "5h 2m"),
            (1_047_600_000, "12d 3h"),
        ];
        for (millis, wanted) in durations {
            assert_eq!(format_duration(millis), wanted);
        }
        let sizes = [
            (0, "0 B"),
            (1_023, "1023 B"),
            (1_536, "1.5 KiB"),
            (64 << 20, "64.0 MiB"),
            (u64::MAX, "16777215.9 TiB"),
        ];
        for (bytes, wanted) in sizes {
            assert_eq!(format_bytes(bytes), wanted);
        }
        let numbers = [
            (0, "0"),
            (999, "999"),
            (1_000, "1 000"),
            (1_234_567, "1 234 567"),
        ];
        for (number, wanted) in numbers {
            assert_eq!(format_number(number), wanted);
        }
        assert_eq!(number_of(1, "message"), "1 message");
        assert_eq!(number_of(0, "message"), "0 messages");
        assert_eq!(number_of(1_200, "dead letter"), "1 200 dead letters");
    }
}
