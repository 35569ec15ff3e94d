use proptest::prelude::any;
use proptest::sample::{select, subsequence};
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};

use super::*;

/// A time as the zone's clock shows it, in milliseconds.
fn at(text: &str) -> Timestamp {
    let at = DateTime::parse_from_rfc3339(text).expect("a time with its offset");
    Timestamp(u64::try_from(at.timestamp_millis()).expect("after 1970"))
}

/// The first times after `after`.
fn check(schedule: &str, after: &str, wanted: &[&str]) {
    let timetable = Schedule::parse(schedule).expect("a schedule").timetable();
    let mut last = at(after);
    let mut times = Vec::new();
    for _ in wanted {
        last = timetable.next(last).expect("a next time");
        times.push(timetable.written(last));
    }
    assert_eq!(times, wanted, "{schedule} after {after}");
}

fn refused(schedule: &str, part: &str) {
    let why = Schedule::parse(schedule).expect_err(schedule);
    assert!(why.contains(part), "{schedule:?}: {why}");
}

#[test]
fn an_expression_is_read_in_the_clock_of_its_zone() {
    check(
        "0 6 * * * Europe/Berlin",
        "2026-01-10T05:59:59.500+01:00",
        &["2026-01-10T06:00:00+01:00", "2026-01-11T06:00:00+01:00"],
    );
    check(
        "30 8 * * MON-FRI",
        "2026-01-09T08:30:00Z",
        &["2026-01-12T08:30:00+00:00"],
    );
    check(
        "@daily Asia/Kathmandu",
        "2026-01-09T12:00:00Z",
        &["2026-01-10T00:00:00+05:45"],
    );
    check(
        "*/20 * * * * * UTC",
        "2026-01-09T08:30:01Z",
        &["2026-01-09T08:30:20+00:00", "2026-01-09T08:30:40+00:00"],
    );
}

#[test]
fn a_range_from_sunday_to_sunday_is_one_day() {
    check(
        "0 0 * * sun-sun",
        "2027-02-01T00:00:00Z",
        &["2027-02-07T00:00:00+00:00", "2027-02-14T00:00:00+00:00"],
    );
}

#[test]
fn the_night_that_the_clock_is_turned_forward() {
    // From 02:00 to 03:00 on 29 March 2026: a fixed time falls on the end of the gap.
    check(
        "30 2 * * * Europe/Berlin",
        "2026-03-28T12:00:00+01:00",
        &["2026-03-29T03:00:00+02:00", "2026-03-30T02:30:00+02:00"],
    );
    check(
        "*/30 * * * * Europe/Berlin",
        "2026-03-29T01:30:00+01:00",
        &["2026-03-29T03:00:00+02:00", "2026-03-29T03:30:00+02:00"],
    );
}

#[test]
fn the_night_that_the_clock_is_turned_back() {
    // From 03:00 to 02:00 on 25 October 2026: a fixed time comes once, the first time.
    check(
        "30 2 * * * Europe/Berlin",
        "2026-10-24T12:00:00+02:00",
        &["2026-10-25T02:30:00+02:00", "2026-10-26T02:30:00+01:00"],
    );
    check(
        "*/30 * * * * Europe/Berlin",
        "2026-10-25T02:00:00+02:00",
        &[
            "2026-10-25T02:30:00+02:00",
            "2026-10-25T02:00:00+01:00",
            "2026-10-25T02:30:00+01:00",
            "2026-10-25T03:00:00+01:00",
        ],
    );
}

#[test]
fn several_fixed_times_are_neither_skipped_nor_repeated() {
    check(
        "30 2,14 * * * Europe/Berlin",
        "2026-03-28T15:00:00+01:00",
        &["2026-03-29T03:00:00+02:00", "2026-03-29T14:30:00+02:00"],
    );
    check(
        "30 2,14 * * * Europe/Berlin",
        "2026-10-24T15:00:00+02:00",
        &["2026-10-25T02:30:00+02:00", "2026-10-25T14:30:00+01:00"],
    );
    check(
        "30 0-23 * * * Europe/Berlin",
        "2026-10-25T02:00:00+02:00",
        &["2026-10-25T02:30:00+02:00", "2026-10-25T02:30:00+01:00"],
    );
}

#[test]
fn a_day_field_that_begins_with_a_star_narrows_the_other() {
    let days = |schedule: &str, wanted: [&str; 2]| {
        let [first, second] = wanted.map(|day| format!("2026-{day}T09:00:00+00:00"));
        check(schedule, "2026-01-01T12:00:00Z", &[&first, &second]);
    };
    days("0 9 */2 * MON", ["01-05", "01-19"]);
    days("0 0 9 */2 * MON", ["01-05", "01-19"]);
    days("0 9 1-7 * */7", ["01-04", "02-01"]);
    days("0 9 */2 * *", ["01-03", "01-05"]);
    days("0 9 1-31/2 * MON", ["01-03", "01-05"]);
    days("0 9 * * mon-fri/2", ["01-02", "01-05"]);
    // No day matches both fields.
    days("0 9 30 2 */7", ["02-01", "02-08"]);
}

#[test]
fn the_nicknames_of_crontab_are_known() {
    let after = "2026-01-01T12:00:00Z";
    check(
        "@midnight Asia/Tokyo",
        after,
        &["2026-01-02T00:00:00+09:00"],
    );
    check("@annually", after, &["2027-01-01T00:00:00+00:00"]);
    refused(
        "@reboot",
        "to put a message at startup, use the script that starts the host",
    );
}

#[test]
fn a_leap_day_comes_when_it_comes() {
    check(
        "0 0 29 2 *",
        "2026-01-01T00:00:00Z",
        &["2028-02-29T00:00:00+00:00", "2032-02-29T00:00:00+00:00"],
    );
}

#[test]
fn what_never_comes_or_cannot_be_read_is_refused() {
    refused("0 0 30 2 *", "names a date that does not exist");
    refused("0 0 0 31 11 *", "names a date that does not exist");
    refused("", "is empty");
    refused("every day", "(it has 2 fields); write minute, hour");
    refused("0 6 * * FRI-MON", "cannot wrap");
    refused("0 22-2 * * *", "cannot wrap");
    refused("CRON_TZ=UTC 0 0 6 * * *", "time zone after the expression");
    refused("0 12 * * ? *", "there is no year field");
    refused("@every 5m", "cannot use @every");
    refused("0 0 * * * PST", "which is not a time zone");
    refused("hourly", "(it has 1 field)");
    refused("* * * *", "(it has 4 fields)");
    refused("61 * * * *", "(minute is \"61\"; use 0 to 59, ");
    refused("61 * * * * *", "(second is \"61\"; use 0 to 59, ");
    refused("0 24 * * *", "(hour is \"24\"; use 0 to 23, ");
    refused("0 6 * * MON-FRY", "(day of week is \"MON-FRY\"; use 0 to 7");
    refused("0 6 * * * berlin", "(day of week is \"berlin\"; ");
    refused("0 6 * * * berlin", "optionally followed by a time zone");
    refused("0 12 * * * GMT+2", "which is not a time zone");
    refused("0 12 * * * +02:00", "which is not a time zone");
    refused("*/0 * * * *", "(minute is \"*/0\"; ");
    refused("@dayly", "(\"@dayly\" is not known); use @yearly");
    refused(
        "* * * * * * 2030",
        "names \"2030\", which is not a time zone",
    );
    refused(
        "0 6 * * * Europe/Berln",
        "names \"Europe/Berln\", which is not a time zone",
    );
    refused("@daily Mars", "names \"Mars\", which is not a time zone");
    refused("*/0.5 * * * * *", "(second is \"*/0.5\"; ");
}

#[test]
fn what_is_due_is_the_last_time_and_how_many_came_before_it() {
    let timetable = Schedule::parse("*/10 * * * *")
        .expect("a schedule")
        .timetable();
    let last = at("2026-01-09T08:00:00Z");
    let due = |now: &str| timetable.due(last, at(now));
    assert_eq!(due("2026-01-09T08:09:59Z"), None);
    let first = DueTime {
        at: at("2026-01-09T08:10:00Z"),
        missed: 0,
    };
    assert_eq!(due("2026-01-09T08:10:00Z"), Some(first));
    assert_eq!(due("2026-01-09T08:19:59Z"), Some(first));
    let later = DueTime {
        at: at("2026-01-09T09:00:00Z"),
        missed: 5,
    };
    assert_eq!(due("2026-01-09T09:05:00Z"), Some(later));
    // The clock went back: nothing is due again.
    assert_eq!(due("2026-01-09T07:00:00Z"), None);
}

#[test]
fn a_long_time_of_a_frequent_schedule_costs_little() {
    for expression in ["* * * * * *", "* * * * *"] {
        let timetable = Schedule::parse(expression).expect("a schedule").timetable();
        let now = at("2026-01-09T08:00:00Z");
        let due = timetable.due(Timestamp(0), now).expect("due");
        assert_eq!((due.at, due.missed), (now, MAX_MISSED), "{expression}");
    }
}

#[test]
fn every_nickname_that_an_error_names_is_one() {
    let names = NICKNAMES
        .split([',', ' '])
        .filter(|name| name.starts_with('@'));
    for name in names {
        assert!(Schedule::parse(name).is_ok(), "{name}");
        assert!(Schedule::parse(&format!("{name} Europe/Berlin")).is_ok());
    }
}

#[test]
fn a_misplaced_name_is_valid_but_gets_a_warning() {
    let warning = |text: &str| Schedule::parse(text).expect(text).warning();
    for (text, value) in [("0 0 1 MON *", "\"MON\""), ("0 0 1 janfeb *", "\"JANFEB\"")] {
        let warning = warning(text).expect(text);
        assert!(warning.contains(value), "{warning}");
    }
    for text in ["@monthly", "0 0 * jan,JUL MON-FRI", "0 0 * * FRI#2"] {
        assert_eq!(warning(text), None, "{text}");
    }
}

#[test]
fn a_step_longer_than_its_field_is_valid_but_gets_a_warning() {
    let warning = |text: &str| Schedule::parse(text).expect(text).step_warning();
    for (text, field) in [
        ("*/90 * * * *", "The minute field"),
        ("*/90 * * * * *", "The second field"),
        ("0 5,0-23/36 * * *", "The hour field"),
        ("0 0 */45 * *", "The day of month field"),
    ] {
        assert!(warning(text).expect(text).contains(field), "{text}");
    }
    for text in ["*/60 */24 * * *", "*/15 * * * *", "0 9 1-7 * */7", "@daily"] {
        assert_eq!(warning(text), None, "{text}");
    }
}

#[test]
fn many_missed_runs_are_due_even_if_none_of_them_is_recent() {
    let schedule = Schedule::parse("* 9-17 * * MON-FRI").expect("a schedule");
    let (monday, sunday) = (at("2026-01-05T09:00:00Z"), at("2026-01-11T12:00:00Z"));
    let wanted = DueTime {
        at: at("2026-01-09T17:59:00Z"),
        missed: MAX_MISSED,
    };
    assert_eq!(schedule.timetable().due(monday, sunday), Some(wanted));
}

const MINUTE: u64 = 60_000;

/// The number of minutes that are compared with the reference, centred on a clock change.
const WINDOW: u64 = 600;

/// Clock changes, including half-hour changes, half-hour zones and changes at midnight.
const CHANGES: [(&str, &str); 10] = [
    ("Europe/Berlin", "2026-03-29T01:00:00Z"),
    ("Europe/Berlin", "2026-10-25T01:00:00Z"),
    ("Australia/Lord_Howe", "2026-04-04T15:00:00Z"),
    ("Australia/Lord_Howe", "2026-10-03T15:30:00Z"),
    ("America/Santiago", "2026-04-05T03:00:00Z"),
    ("America/Santiago", "2026-09-06T04:00:00Z"),
    ("America/Havana", "2026-11-01T05:00:00Z"),
    ("America/Nuuk", "2026-03-29T01:00:00Z"),
    ("America/St_Johns", "2026-03-08T05:30:00Z"),
    ("America/St_Johns", "2026-11-01T04:30:00Z"),
];

/// Lists the runs after `start` by reading the clock every minute. A fixed time runs when the
/// clock first reaches or passes it. If `hours` is `None`, the schedule runs whenever the clock
/// shows one of the `minutes`.
fn reference(zone: Tz, start: Timestamp, minutes: &[i64], hours: Option<&[i64]>) -> Vec<Timestamp> {
    let zone = ZoneRules::of(zone);
    let clock = |at: Timestamp| {
        let utc = zone.timestamp_millis_opt(at.0.cast_signed()).single();
        utc.expect("a time").naive_local().and_utc().timestamp() / 60
    };
    let (mut highest, mut runs) = (clock(start), Vec::new());
    for step in 1..=WINDOW {
        let now = Timestamp(start.0 + step * MINUTE);
        let shown = clock(now);
        let is_run = match hours {
            Some(hours) => (highest + 1..=shown)
                .any(|it| minutes.contains(&(it % 60)) && hours.contains(&(it / 60 % 24))),
            None => minutes.contains(&(shown % 60)),
        };
        highest = highest.max(shown);
        runs.extend(is_run.then_some(now));
    }
    runs
}

#[test]
fn runs_around_clock_changes_match_a_minute_by_minute_reference() {
    let cases = (
        select(CHANGES.to_vec()),
        subsequence(vec![0_i64, 15, 30, 59], 1..4_usize),
        subsequence(vec![0_i64, 1, 2, 3, 23], 1..5_usize),
        any::<bool>(),
        0..WINDOW,
    );
    let rng = TestRng::deterministic_rng(RngAlgorithm::ChaCha);
    let mut runner = TestRunner::new_with_rng(Config::with_cases(128), rng);
    let list = |values: &[i64]| {
        let values: Vec<String> = values.iter().map(i64::to_string).collect();
        values.join(",")
    };
    let result = runner.run(
        &cases,
        |((name, change), minutes, hours, is_fixed, skip)| {
            let hours = is_fixed.then_some(hours.as_slice());
            let field = hours.map_or_else(|| "*".to_owned(), list);
            let text = format!("{} {field} * * * {name}", list(&minutes));
            let schedule = Schedule::parse(&text).expect("a schedule");
            let timetable = schedule.timetable();
            let start = Timestamp(at(change).0 - WINDOW / 2 * MINUTE);
            let end = Timestamp(start.0 + WINDOW * MINUTE);
            let mut wanted = reference(schedule.zone, start, &minutes, hours);
            let runs = std::iter::successors(timetable.next(start), |last| timetable.next(*last));
            let runs: Vec<Timestamp> = runs.take_while(|run| *run <= end).collect();
            assert_eq!(runs, wanted, "{text}");

            let last = Timestamp(start.0 + skip * MINUTE);
            wanted.retain(|run| *run > last);
            let due = timetable.due(last, end).map(|due| (due.at, due.missed + 1));
            let latest = wanted.last().copied();
            assert_eq!(due, latest.map(|run| (run, wanted.len() as u64)), "{text}");
            let searched = wanted.first().map(|first| timetable.latest(*first, end));
            assert_eq!(searched, latest, "{text}");
            Ok(())
        },
    );
    result.expect("the timetable matches the reference");
}

#[test]
fn every_zone_has_current_rules() {
    for zone in chrono_tz::TZ_VARIANTS {
        assert!(on_clocks_of(zone, Timestamp(0)).is_some(), "{zone}");
    }
    check(
        "0 6 * * * America/Vancouver",
        "2026-12-27T00:00:00-07:00",
        &["2026-12-27T06:00:00-07:00"],
    );
}

#[test]
fn a_list_of_the_last_day_and_the_last_weekday_runs_on_both() {
    check(
        "0 0 L,LW * *",
        "2027-01-01T00:00:00+00:00",
        &["2027-01-29T00:00:00+00:00", "2027-01-31T00:00:00+00:00"],
    );
}

#[test]
fn items_that_the_parser_misreads_are_found() {
    let malformed = |text: &str| Schedule::parse(text).expect(text).malformed_item();
    for (text, item) in [
        ("0 0 1W15 * *", "1W15"),
        ("0 0 LW2 * *", "LW2"),
        ("0 0 ?/2 * MON", "?/2"),
        ("0 0 L,LW * */7", "*/7"),
        ("0 0 1 * L", "L"),
        ("0 0 * * MON,L", "L"),
        ("0 0 * * 5#2L", "5#2L"),
        ("0 0 * * JUL", "JUL"),
        ("*/FRI * * * *", "*/FRI"),
    ] {
        let problem = malformed(text).expect(text);
        assert!(problem.starts_with(&format!("\"{item}\"")), "{problem}");
    }
    for text in [
        "*/5 0-30/10 9-17 ? jan-jul/2 +MON-FRI",
        "0 0 1,15W,L,LW JUL ?",
        "0 0 * * 5L,friL,WED#L,1-5#2",
    ] {
        assert_eq!(malformed(text), None, "{text}");
    }
    refused("0 0 * * L", "day of week");
}

#[test]
fn a_range_from_zero_to_sunday_runs_on_sundays_only() {
    check(
        "0 0 * * 0-SUN",
        "2027-01-01T00:00:00+00:00",
        &["2027-01-03T00:00:00+00:00", "2027-01-10T00:00:00+00:00"],
    );
}

#[test]
fn a_sunday_range_whose_meaning_changed_gets_a_warning() {
    let warning = |text: &str| Schedule::parse(text).expect(text).warning();
    for text in ["0 0 * * 0-SUN", "0 0 * * WED,sun-sun Europe/Berlin"] {
        let warning = warning(text).expect(text);
        assert!(warning.contains("means Sundays only"), "{warning}");
    }
    for text in ["0 0 * * 0-6", "0 0 * * SUN", "0 0 * * MON-SUN", "@weekly"] {
        assert_eq!(warning(text), None, "{text}");
    }
}
