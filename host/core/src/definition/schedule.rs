//! The `schedule` attribute, written as a cron string or, with further options, as a table.

use std::collections::{BTreeMap, BTreeSet};

use super::collection::TextTable;
use super::fault::Reader;
use super::kind::ValueKind;
use super::limits::{MAX_KEY, MAX_VALUE};
use super::raw::Raw;
use crate::schedule::{Missed, Overlap, Schedule, zone};

/// Reads and writes the `schedule` attribute. An empty value means that there is no schedule.
pub(super) struct OptionalSchedule;

/// The keys allowed in the table form of the `schedule` attribute, formatted for error messages.
const MEMBERS: &str = "cron, zone, missed, overlap, body, content-type and properties";

impl ValueKind<Option<Box<Schedule>>> for OptionalSchedule {
    fn accepts(&self) -> String {
        format!(
            "a cron expression with a time zone, a table with the keys {MEMBERS}, or \"\" \
             for no schedule"
        )
    }

    fn read(&self, raw: &Raw, reader: &mut Reader) -> Option<Option<Box<Schedule>>> {
        match raw {
            Raw::Text(text) if text.is_empty() => Some(None),
            Raw::Text(text) => match Schedule::parse(text) {
                Ok(schedule) => Some(Some(Box::new(schedule))),
                Err(why) => {
                    reader.fault(why);
                    None
                }
            },
            Raw::Table(entries) => read_table(entries, reader).map(|read| Some(Box::new(read))),
            _ => self.refuse(raw, reader),
        }
    }

    fn write(&self, value: &Option<Box<Schedule>>) -> Raw {
        let Some(schedule) = value else {
            return Raw::text("");
        };
        let utc = schedule.zone == chrono_tz::Tz::UTC;
        let plain = Schedule::new(&schedule.cron, schedule.zone);
        if plain.is_ok_and(|plain| plain == **schedule) {
            return Raw::Text(match utc {
                true => schedule.cron.clone(),
                false => format!("{} {}", schedule.cron, schedule.zone),
            });
        }
        let mut entries = vec![("cron".to_owned(), Raw::text(schedule.cron.as_str()))];
        let mut add = |name: &str, value: Raw| entries.push((name.to_owned(), value));
        if !utc {
            add("zone", Raw::text(schedule.zone.name()));
        }
        if schedule.missed != Missed::Once {
            add("missed", Raw::text(schedule.missed.as_str()));
        }
        if schedule.overlap != Overlap::Allow {
            add("overlap", Raw::text(schedule.overlap.as_str()));
        }
        if !schedule.body.is_empty() {
            add("body", Raw::text(schedule.body.as_str()));
        }
        if let Some(content_type) = &schedule.content_type {
            add("content-type", Raw::text(content_type.as_str()));
        }
        if !schedule.properties.is_empty() {
            add("properties", PROPERTIES.write(&schedule.properties));
        }
        Raw::Table(entries)
    }
}

const PROPERTIES: TextTable = TextTable { environment: false };

/// Reads a string of at most `max` bytes.
fn text<'a>(value: &'a Raw, max: usize, reader: &mut Reader) -> Option<&'a str> {
    match value {
        Raw::Text(text) if text.len() <= max => return Some(text),
        Raw::Text(text) => reader.fault(format!("has {} bytes; use at most {max}", text.len())),
        _ => reader.fault(format!("is {}; use a string", value.shown())),
    }
    None
}

/// Reads one of the keywords in `words`. On an error, reports it and returns the default.
fn word<T: Copy + Default>(value: &Raw, words: &[(&str, T)], reader: &mut Reader) -> T {
    let Some(given) = text(value, MAX_KEY, reader) else {
        return T::default();
    };
    if let Some((_, found)) = words.iter().find(|(known, _)| *known == given) {
        return *found;
    }
    let known = Vec::from_iter(words.iter().map(|(word, _)| format!("\"{word}\"")));
    reader.fault(format!("is {}; use {}", value.shown(), known.join(" or ")));
    T::default()
}

/// Returns an error message if `cron` ends with a time zone, which only the string form allows.
fn misplaced_zone(cron: &str) -> Option<String> {
    let name = zone(cron.split_whitespace().next_back()?).ok()?.name();
    Some(format!(
        "ends with a time zone; remove it, and set schedule.zone to \"{name}\""
    ))
}

fn read_table(entries: &[(String, Raw)], reader: &mut Reader) -> Option<Schedule> {
    let before = reader.count();
    let mut cron = None;
    let mut in_zone = chrono_tz::Tz::UTC;
    let (mut missed, mut overlap) = (Missed::Once, Overlap::Allow);
    let (mut body, mut content_type) = (String::new(), None);
    let mut properties = BTreeMap::new();
    let mut seen = BTreeSet::new();
    for (name, value) in entries {
        let twice = !seen.insert(name);
        reader.within_key(name, |reader| match name.as_str() {
            _ if twice => reader.fault("is given twice; remove one"),
            "cron" => cron = text(value, MAX_KEY, reader).map(str::to_owned),
            "zone" => match text(value, MAX_KEY, reader).map(zone) {
                Some(Ok(zone)) => in_zone = zone,
                Some(Err(why)) => reader.fault(why),
                None => {}
            },
            "missed" => missed = word(value, Missed::WORDS, reader),
            "overlap" => overlap = word(value, Overlap::WORDS, reader),
            "body" => {
                body = text(value, MAX_VALUE, reader)
                    .unwrap_or_default()
                    .to_owned()
            }
            "content-type" => {
                content_type = text(value, MAX_KEY, reader)
                    .filter(|text| !text.is_empty())
                    .map(str::to_owned);
            }
            "properties" => properties = PROPERTIES.read(value, reader).unwrap_or_default(),
            _ => reader.fault(format!("is not part of a schedule; use {MEMBERS}")),
        });
    }
    let schedule = match cron.as_deref().map(|cron| Schedule::new(cron, in_zone)) {
        Some(Ok(schedule)) => Some(schedule),
        Some(Err(why)) => {
            let why = cron.as_deref().and_then(misplaced_zone).unwrap_or(why);
            reader.within_key("cron", |reader| reader.fault(why));
            None
        }
        None => {
            if !entries.iter().any(|(name, _)| name == "cron") {
                reader.fault("has no cron expression; add one");
            }
            None
        }
    };
    let schedule = schedule.filter(|_| reader.count() == before)?;
    Some(Schedule {
        missed,
        overlap,
        body,
        content_type,
        properties,
        ..schedule
    })
}
