//! Single values: quantities, cron expressions, names, ids, origins, escapes.

use std::fmt::{Debug, Display};

use oncue_core::definition::{Pattern, WebOrigin};
use oncue_core::message::MessageId;
use oncue_core::names::QueueName;
use oncue_core::quantity::{
    format_bytes, format_count, format_millis_or_never, parse_millis_or_never, parse_size,
};
use oncue_core::schedule::Schedule;
use oncue_core::time::Timestamp;
use oncue_core::trace::TraceContext;
use oncue_core::{cursor, escape, printable, text};

use crate::harness::{Format, Fuzzer, coded};

#[test]
fn a_quantity_is_written_as_it_is_read() {
    Fuzzer::new("quantities", Format::Text, 5000).run(|input| {
        let text = String::from_utf8_lossy(input);
        let size = parse_size(&text).map_err(coded).map(|size| {
            assert_eq!(parse_size(&format_bytes(size)), Ok(size));
            assert_eq!(parse_size(&format_count(size)), Ok(size));
        });
        let time = parse_millis_or_never(&text).map_err(coded).map(|time| {
            assert_eq!(
                parse_millis_or_never(&format_millis_or_never(time)),
                Ok(time)
            );
        });
        assert!(size.is_err() || time.is_err(), "both a size and a time");
        size.or(time)
    });
}

/// Times around the European daylight saving changes of 2027: just before the clocks go forward,
/// and in both occurrences of the repeated hour when they go back.
const MOMENTS: [u64; 3] = [1_806_195_599_500, 1_824_943_500_000, 1_824_945_300_000];

#[test]
fn a_schedule_that_is_accepted_has_a_next_time_in_the_future() {
    Fuzzer::new("cron", Format::Text, 1500).run(|input| {
        let schedule = Schedule::parse(&String::from_utf8_lossy(input))?;
        let written = format!("{} {}", schedule.cron, schedule.zone);
        assert_eq!(Schedule::parse(&written).as_ref(), Ok(&schedule));
        let timetable = schedule.timetable();
        for now in MOMENTS.map(Timestamp) {
            let next = timetable.next(now).expect("a next time");
            assert!(next > now, "{written}: {next:?} follows {now:?}");
            assert_eq!(
                timetable.due(now, next).map(|due| (due.at, due.missed)),
                Some((next, 0))
            );
        }
        Ok(())
    });
}

/// Returns whether `text` parses. If so, asserts that formatting and parsing the value again gives
/// the same value.
fn round_trip<T: Debug + Display + PartialEq>(text: &str, parse: fn(&str) -> Option<T>) -> bool {
    let value = parse(text);
    assert_eq!(
        value.as_ref().and_then(|value| parse(&value.to_string())),
        value
    );
    value.is_some()
}

#[test]
fn names_ids_and_escapes_are_written_as_they_are_read() {
    Fuzzer::new("names", Format::Text, 5000).run(|input| {
        let text: &str = &text::decode(input).map_err(|error| error.to_string())?;
        for encode in [escape::encode, escape::encode_name, escape::encode_url_part] {
            let encoded = encode(text);
            assert!(encoded.bytes().all(|byte| (b' '..=b'~').contains(&byte)));
            assert_eq!(
                escape::decode(encoded.trim().as_bytes()).as_deref(),
                Ok(text)
            );
        }
        assert_eq!(
            cursor::open(&["list"], &cursor::seal(&["list"], text)),
            Some(text)
        );
        drop(printable::mask_url(text));
        if let (Ok(pattern), Ok(name)) = (
            Pattern::new(text),
            text.replace('*', "x").parse::<QueueName>(),
        ) {
            assert!(
                pattern.matches(&name) || name.is_reserved(),
                "{pattern} and {name}"
            );
        }
        let kinds = [
            round_trip(text, |text| QueueName::new(text).map_err(coded).ok()),
            round_trip(text, |text| text.parse::<MessageId>().ok()),
            round_trip(text, |text| Pattern::new(text).ok()),
            round_trip(text, |text| WebOrigin::new(text).ok()),
            round_trip(text, TraceContext::parse),
        ];
        kinds
            .contains(&true)
            .then_some(())
            .ok_or_else(|| "no kind of value".to_owned())
    });
}
