//! Cron schedules on which the queue manager puts a message. The current time is always an
//! argument.
//!
//! When daylight saving skips an hour, a run at a fixed time in that hour happens at the end of the
//! skipped hour. When an hour repeats, such a run happens only in the first of the two hours.
//! Expressions that run hourly or more often follow elapsed time, and run in both hours.
//!
//! Days follow Vixie cron: if day of month or day of week begins with `*`, a day must match both
//! fields. Otherwise it must match either.

use std::collections::BTreeMap;
use std::str::FromStr;

use chrono::{DateTime, TimeZone};
use chrono_tz::Tz;
use croner::Cron;
use croner::parser::{CronParser, Seconds, Year};

use crate::time::{Millis, Timestamp};

mod mistakes;
mod position;
mod syntax;
mod timetable;
mod zone_rules;

pub use position::Position;
pub use timetable::{DueTime, Timetable};
use zone_rules::ZoneRules;

/// The number at which counting missed runs of a schedule stops. Any larger number is reported as
/// this value.
pub const MAX_MISSED: u64 = 1_000;

/// How many milliseconds late a scheduled put may be without counting as missed.
pub const IN_TIME: Millis = 60_000;

/// The number of fields in a cron expression that includes seconds.
const MAX_FIELDS: usize = 6;

/// The number of trailing cron fields that specify the date.
const DATE_FIELDS: usize = 3;

/// The range of years searched to check that a cron expression matches at least one day. It covers
/// every combination of date and weekday.
const YEARS: &str = "2000-2099";

/// The policy for runs that were missed while the host was down or paused.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Missed {
    /// Put a single message, however many runs were missed.
    #[default]
    Once,
    /// Put no message for missed runs.
    Skip,
}

impl Missed {
    /// All values with their keywords, in the order in which the manual lists them.
    pub const WORDS: &[(&'static str, Self)] = &[("once", Self::Once), ("skip", Self::Skip)];

    /// Returns the policy's keyword.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Once => "once",
            Self::Skip => "skip",
        }
    }
}

/// What happens at a scheduled time while the message of the previous run is still on the queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Overlap {
    /// Put this run's message even if an earlier run's message is still on the queue.
    #[default]
    Allow,
    /// Skip this scheduled run if the message of any earlier run is still on the queue.
    Skip,
}

impl Overlap {
    /// All values with their keywords, in the order in which the manual lists them.
    pub const WORDS: &[(&'static str, Self)] = &[("allow", Self::Allow), ("skip", Self::Skip)];

    /// Returns the policy's keyword.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Allow => "allow",
            Self::Skip => "skip",
        }
    }
}

/// A schedule, which says when to put a message and what the message contains. Its cron expression
/// is always valid and matches at least one time.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Schedule {
    /// The cron expression. Its five fields are minute, hour, day of month, month and day of week.
    /// An optional sixth field, for seconds, comes first.
    pub cron: String,
    /// The time zone in which the expression is evaluated.
    pub zone: Tz,
    /// The policy for missed runs.
    pub missed: Missed,
    /// What happens while the previous run's message is still on the queue.
    pub overlap: Overlap,
    /// The message's body.
    pub body: String,
    /// The message's content type.
    pub content_type: Option<String>,
    /// The message's properties, in addition to those that the scheduler adds.
    pub properties: BTreeMap<String, String>,
}

impl Schedule {
    /// Parses a cron expression, optionally followed by a time zone.
    ///
    /// # Errors
    /// Returns a description of the problem and its fix. The caller puts the attribute's name in
    /// front of it to form a sentence.
    pub fn parse(text: &str) -> Result<Self, String> {
        let fields: Vec<&str> = text.split_whitespace().collect();
        let (last, before) = fields
            .split_last()
            .ok_or_else(|| "is empty; write a cron expression".to_owned())?;
        let nickname = fields.first().is_some_and(|first| first.starts_with('@'));
        match zone(last) {
            _ if syntax::unsupported(text).is_some() => Err(fault(text)),
            Ok(zone) if !before.is_empty() => Self::new(&before.join(" "), zone),
            // If the last word is not a valid cron field either, report it as a bad time zone.
            Err(why) if syntax::resembles_zone(last) => Self::new(text, Tz::UTC).or(Err(why)),
            Err(why) if fields.len() > MAX_FIELDS || (nickname && fields.len() > 1) => Err(why),
            _ => Self::new(text.trim(), Tz::UTC),
        }
    }

    /// Creates a schedule that puts an empty message.
    ///
    /// # Errors
    /// The same as [`Self::parse`].
    pub fn new(cron: &str, zone: Tz) -> Result<Self, String> {
        // Store `@daily`, which every release can read.
        let is_midnight = cron.trim().eq_ignore_ascii_case("@midnight");
        let cron = if is_midnight { "@daily" } else { cron };
        let schedule = Self {
            cron: cron.split_whitespace().collect::<Vec<_>>().join(" "),
            zone,
            missed: Missed::Once,
            overlap: Overlap::Allow,
            body: String::new(),
            content_type: None,
            properties: BTreeMap::new(),
        };
        parse_cron(&schedule.cron)?;
        Ok(schedule)
    }

    /// Compiles the expression, so that run times can be computed.
    #[must_use]
    pub fn timetable(&self) -> Timetable {
        let cron = parse_cron(&self.cron).expect("a schedule's expression was read before");
        let mut time_of_day = self.cron.split_whitespace().rev().skip(DATE_FIELDS);
        let has_fixed_times = !self.cron.eq_ignore_ascii_case("@hourly")
            && time_of_day.all(|field| !field.starts_with('*'));
        let zone = ZoneRules::of(self.zone);
        Timetable {
            is_always_skipped: !has_fixed_times && mistakes::is_always_skipped(&cron, &zone),
            cron,
            zone,
            last_day: self.last_day().map(|it| Box::new(it.timetable())),
            has_fixed_times,
        }
    }

    /// Returns an extra schedule that runs on the last day of the month, if one is needed to work
    /// around a `croner` bug.
    fn last_day(&self) -> Option<Self> {
        // `croner` ignores `L` (last day) if the day-of-month field also lists `LW` (last weekday).
        // The extra schedule has `L` in place of `LW`.
        let cron = self.cron.to_ascii_uppercase();
        let days = cron.split_whitespace().rev().nth(DATE_FIELDS - 1)?;
        let has = |form: &str| days.split(',').any(|day| day == form);
        if !has("L") || !has("LW") {
            return None;
        }
        Self::new(&cron.replace("LW", "L"), self.zone).ok()
    }

    /// Returns whether the schedule runs only on days that match both its day-of-month and
    /// day-of-week fields. Normally, matching either is enough.
    ///
    /// Both must match if one of the fields starts with `*`, as in `*/2`. Returns `false` if either
    /// field is just `*` or `?`, which matches every day.
    #[must_use]
    pub fn needs_both_days(&self) -> bool {
        let fields: Vec<&str> = self.cron.split_whitespace().collect();
        let [.., of_month, _, of_week] = fields[..] else {
            return false;
        };
        let days = [of_month, of_week];
        days.iter().all(|field| !matches!(*field, "*" | "?"))
            && days.iter().any(|field| field.starts_with('*'))
            && parse_with(&self.cron, Days::Both).is_ok()
    }

    /// Returns a warning if the day-of-week field contains the range `0-SUN` or `SUN-SUN`. Such a
    /// range now means Sundays only, but earlier releases read it as every day.
    fn sunday_range_warning(&self) -> Option<String> {
        let days = self.cron.split_whitespace().next_back()?;
        let days = days.to_ascii_uppercase();
        let ranges = ["0-SUN", "SUN-SUN"];
        let range = ranges.into_iter().find(|range| days.contains(*range))?;
        Some(format!(
            "in schedule \"{cron}\", the range {range} means Sundays only, but earlier releases \
             read it as every day; write 0-6 for every day, or SUN for Sundays only",
            cron = self.cron
        ))
    }

    /// Returns a description of a mistake that the cron parser accepts but misinterprets, such as
    /// `MON` in the month field or `1W15`.
    #[must_use]
    pub fn malformed_item(&self) -> Option<String> {
        syntax::malformed_item(&self.cron).or_else(|| {
            // The parser's check for a date that matches both day fields would overlook `L`.
            let weekdays = self.cron.split_whitespace().next_back()?;
            (weekdays != "*" && weekdays.starts_with('*') && self.last_day().is_some()).then(|| {
                format!("\"{weekdays}\" cannot be combined with both L and LW; use two schedules")
            })
        })
    }

    /// Returns a warning if a step is longer than its field's whole cycle, such as `*/90` in the
    /// minutes.
    fn step_warning(&self) -> Option<String> {
        let cycles = FIELDS.iter().zip(CYCLES).rev();
        let mut fields = self.cron.split_whitespace().rev().zip(cycles);
        fields.find_map(|(field, ((name, _), cycle))| {
            let parts = field.split(',');
            let mut steps = parts.filter_map(|part| part.split_once('/')?.1.parse::<u32>().ok());
            let step = steps.find(|step| *step > cycle)?;
            Some(format!(
                "schedule \"{cron}\" runs more often than its step of {step} suggests. The \
                 {name} field has only {cycle} values, and counting restarts after the last \
                 value; use a step of at most {cycle}, or use a larger unit (such as hours \
                 instead of minutes)",
                cron = self.cron
            ))
        })
    }
}

/// Parses the name of a time zone.
///
/// # Errors
/// Returns a description of the problem and its fix. The caller puts the attribute's name in front
/// of it to form a sentence.
pub fn zone(name: &str) -> Result<Tz, String> {
    Tz::from_str(name).map_err(|_unknown| {
        format!(
            "names \"{name:.60}\", which is not a time zone; use one like Europe/Berlin, or UTC"
        )
    })
}

/// Whether a day must match both the day-of-month and day-of-week fields, or either.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Days {
    Both,
    Either,
}

fn parser(year: Year, days: Days) -> CronParser {
    CronParser::builder()
        .dom_and_dow(days == Days::Both)
        .seconds(Seconds::Optional)
        .year(year)
        .build()
}

/// The name and allowed values of each cron field, starting with seconds.
const FIELDS: [(&str, &str); MAX_FIELDS] = [
    ("second", "0 to 59"),
    ("minute", "0 to 59"),
    ("hour", "0 to 23"),
    ("day of month", "1 to 31, or L for the last one"),
    ("month", "1 to 12, or JAN to DEC"),
    ("day of week", "0 to 7, or SUN to SAT"),
];

/// The number of distinct values of each field in [`FIELDS`].
const CYCLES: [u32; MAX_FIELDS] = [60, 60, 24, 31, 12, 7];

/// The cron shorthands such as `@daily`, as a list for use in error messages.
const NICKNAMES: &str = "@yearly, @annually, @monthly, @weekly, @daily, @midnight or @hourly";

/// Explains why a cron expression is invalid. If a single field is invalid, the explanation names
/// that field.
fn fault(text: &str) -> String {
    const CURE: &str = "write minute, hour, day of month, month and day of week, such as 0 6 * * \
        MON-FRI, optionally followed by a time zone (the default is UTC)";
    let fields: Vec<&str> = text.split_whitespace().collect();
    if let Some(problem) = syntax::unsupported(text) {
        return problem.to_owned();
    }
    if text.starts_with('@') {
        return format!("is not a cron expression (\"{text:.60}\" is not known); use {NICKNAMES}");
    }
    let Some(names) = FIELDS.get(MAX_FIELDS.saturating_sub(fields.len())..) else {
        return format!("is not a cron expression; {CURE}");
    };
    if names.len() + 1 < MAX_FIELDS || fields.len() > MAX_FIELDS {
        let count = fields.len();
        let fields = if count == 1 { "field" } else { "fields" };
        return format!("is not a cron expression (it has {count} {fields}); {CURE}");
    }
    let wrong = names.iter().enumerate().find(|(place, _)| {
        let alone = (0..names.len()).map(|at| match fields.get(at) {
            Some(field) if at == *place => field,
            _ => "*",
        });
        let alone: Vec<&str> = alone.collect();
        parser(Year::Disallowed, Days::Either)
            .parse(&alone.join(" "))
            .is_err()
    });
    match wrong.and_then(|(place, name)| Some((name, fields.get(place)?))) {
        Some(((name, range), field)) => format!(
            "is not a cron expression ({name} is \"{field:.60}\"; use {range}, *, a-b, a list with \
             commas, or steps such as */5{note}){seconds}; {CURE}",
            seconds = syntax::seconds_note(fields.len()),
            note = syntax::wrap_note(field)
        ),
        None => format!("is not a cron expression; {CURE}"),
    }
}

fn parse_cron(text: &str) -> Result<Cron, String> {
    let fields: Vec<&str> = text.split_whitespace().collect();
    match fields[..] {
        [.., of_month, _, of_week] if of_month.starts_with('*') || of_week.starts_with('*') => {
            // If no day matches both fields, accept either. A store may already hold such a
            // schedule, and an unreadable definition would keep the host from starting.
            parse_with(text, Days::Both).or_else(|_never| parse_with(text, Days::Either))
        }
        _ => parse_with(text, Days::Either),
    }
}

fn parse_with(text: &str, days: Days) -> Result<Cron, String> {
    let refused = |_said| fault(text);
    // The parser reads SUN at the end of a range as 7, which would turn 0-SUN into every day.
    let text = text.to_ascii_uppercase().replace("SUN-SUN", "0-0");
    let text = text.replace("0-SUN", "0-0");
    let cron = parser(Year::Disallowed, days)
        .parse(&text)
        .map_err(refused)?;
    let seconds = match text.split_whitespace().count() {
        // A nickname, such as @daily.
        1 => return Ok(cron),
        MAX_FIELDS => "",
        _ => "0 ",
    };
    // Limit the years, because searching for a day that never occurs would take very long.
    let bounded = parser(Year::Required, days)
        .parse(&format!("{seconds}{text} {YEARS}"))
        .map_err(refused)?;
    let start = DateTime::UNIX_EPOCH.with_timezone(&Tz::UTC);
    if bounded.find_next_occurrence(&start, true).is_err() {
        return Err(match syntax::malformed_item(&text) {
            Some(problem) => format!("is not a cron expression: {problem}"),
            None => "names a date that does not exist; correct the day or the month".to_owned(),
        });
    }
    Ok(cron)
}

/// Formats a time in the given zone, such as `Mon 2026-02-02 06:00:00 CET`.
#[must_use]
pub fn on_clocks_of(zone: Tz, at: Timestamp) -> Option<String> {
    let local = ZoneRules::of(zone)
        .timestamp_millis_opt(i64::try_from(at.0).ok()?)
        .single()?;
    Some(local.format("%a %Y-%m-%d %H:%M:%S %Z").to_string())
}

#[cfg(test)]
mod tests;
