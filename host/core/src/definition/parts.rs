//! The parts of compound attributes: `schedule`, tables such as `config`, and lists.
//!
//! A manifest or an operator always sets such an attribute as a whole. This module finds the parts
//! that are lost when a new value replaces the old one, and builds the whole value that results
//! from changing one part.

use super::fault::Fault;
use super::raw::{Raw, cut_text};
use crate::schedule::Schedule;

const SCHEDULE: &str = "schedule";

/// The attributes whose values are tables. One entry of such a table can be set on its own, as in
/// `schedule.cron`.
const TABLES: [&str; 3] = [SCHEDULE, "config", "grants.environment"];

/// The name of the nested table of message properties in a schedule.
const PROPERTIES: &str = "properties";

/// The maximum number of removed entries to list in a warning. The warning is given when a new
/// value for a list or table attribute omits existing entries.
const MAX_NAMED: usize = 20;

/// Splits a nested attribute name at its first dot, so that `schedule.cron` becomes `("schedule",
/// "cron")`.
///
/// Returns `None` unless the first part names an attribute that has nested keys.
#[must_use]
pub fn split_part(name: &str) -> Option<(&'static str, &str)> {
    TABLES
        .into_iter()
        .find_map(|table| Some((table, name.strip_prefix(table)?.strip_prefix('.')?)))
}

/// Returns the entries of a table attribute as name-value pairs. A schedule that is written as a
/// string is split into its `cron` and `zone` entries.
fn entries(attribute: &str, value: &Raw) -> Vec<(String, Raw)> {
    match value {
        Raw::Table(entries) => entries.clone(),
        Raw::Text(text) if attribute == SCHEDULE => {
            let Ok(Schedule { cron, zone, .. }) = Schedule::parse(text) else {
                return Vec::new();
            };
            let mut entries = vec![("cron".to_owned(), Raw::Text(cron))];
            if zone != chrono_tz::Tz::UTC {
                entries.push(("zone".to_owned(), Raw::text(zone.name())));
            }
            entries
        }
        _ => Vec::new(),
    }
}

/// Sets or removes one key of a table-valued attribute, such as `cron` in `schedule`, and returns
/// the new table without validating it.
///
/// `value` is the current table and `part` is the key. `text` is the key's new value, or `None` to
/// remove the key.
///
/// # Errors
/// Fails if the key to remove does not exist.
pub fn with_part(
    attribute: &str,
    value: &Raw,
    part: &str,
    text: Option<&str>,
) -> Result<Raw, Fault> {
    let mut parts = entries(attribute, value);
    let property = part.strip_prefix(PROPERTIES);
    let property = property.and_then(|rest| rest.strip_prefix('.'));
    let (name, new) = match property.filter(|_| attribute == SCHEDULE) {
        Some(key) => {
            let all = value.get(PROPERTIES).unwrap_or(&Raw::Null);
            let all = with_part(PROPERTIES, all, key, text);
            (
                PROPERTIES,
                Some(all.map_err(|fault| fault.under(&[SCHEDULE]))?),
            )
        }
        None => (part, text.map(Raw::text)),
    };
    if new.is_none() && parts.iter().all(|(known, _)| known != name) {
        let path = format!("{attribute}.{part}");
        return Err(Fault::new(&path, "is not set, so it cannot be removed"));
    }
    parts.retain(|(known, _)| known != name);
    parts.extend(new.map(|new| (name.to_owned(), new)));
    Ok(Raw::Table(parts))
}

/// Returns a `(key, label)` pair for each element of a list or table value. The key is for
/// comparing elements, and the label is for display.
///
/// Labels omit values that may be confidential, such as those of `config` entries, environment
/// variables and message properties.
fn named_parts(attribute: &str, value: &Raw) -> Vec<(String, String)> {
    if let Raw::List(items) = value {
        let named = |item: &Raw| (item.to_string(), item.shown());
        return items.iter().map(named).collect();
    }
    let mut parts = Vec::new();
    for (name, value) in entries(attribute, value) {
        if let Raw::Table(inner) = &value {
            let names = inner.iter().map(|(key, _)| format!("{name}.{key}"));
            parts.extend(names.map(|name| (name.clone(), cut_text(&name))));
        } else if attribute == SCHEDULE {
            let shown = format!("{name} = {}", value.shown());
            parts.push((name, shown));
        } else {
            let shown = cut_text(&name);
            parts.push((name, shown));
        }
    }
    parts
}

/// Returns a warning for each list or table attribute that loses entries in a change.
///
/// `before` and `after` hold all attribute values before and after the change. `is_set` selects the
/// attributes to check, by name.
#[must_use]
pub fn dropped_parts(
    before: &[(&'static str, Raw)],
    after: &[(&'static str, Raw)],
    is_set: impl Fn(&str) -> bool,
) -> Vec<String> {
    let mut warnings = Vec::new();
    for ((attribute, old), (_, new)) in before.iter().zip(after) {
        if old == new || !is_set(attribute) {
            continue;
        }
        let kept = named_parts(attribute, new);
        let mut dropped = named_parts(attribute, old);
        dropped.retain(|(part, _)| kept.iter().all(|(other, _)| other != part));
        if dropped.is_empty() {
            continue;
        }
        let named = bounded_list(&Vec::from_iter(dropped.into_iter().map(|(_, shown)| shown)));
        let hint = match *attribute {
            _ if kept.is_empty() => String::new(),
            SCHEDULE => "; to change one field and keep the schedule's other fields, name the \
                field, as in schedule.cron=VALUE"
                .to_owned(),
            table if TABLES.contains(&table) => {
                format!("; to change one entry, pass {table}.KEY=VALUE to the command")
            }
            _ => "; list every entry that should stay".to_owned(),
        };
        let prefix = dropped_parts_prefix(attribute);
        warnings.push(format!("{prefix} {named}{hint}"));
    }
    warnings
}

/// Returns each table attribute in which `effective` differs from an entry of `manifest`, with the
/// keys of those entries as a list for display. Both arguments hold all attribute values.
#[must_use]
pub fn overridden_parts(
    manifest: &[(&'static str, Raw)],
    effective: &[(&'static str, Raw)],
) -> Vec<(&'static str, String)> {
    let mut overridden = Vec::new();
    for ((attribute, wanted), (_, actual)) in manifest.iter().zip(effective) {
        if !TABLES.contains(attribute) {
            continue;
        }
        let (mut parts, actual) = (entries(attribute, wanted), entries(attribute, actual));
        parts.retain(|part| !actual.contains(part));
        let keys = Vec::from_iter(parts.iter().map(|(key, _)| cut_text(key)));
        if !keys.is_empty() {
            overridden.push((*attribute, bounded_list(&keys)));
        }
    }
    overridden
}

/// Joins the first [`MAX_NAMED`] labels, and counts the others.
fn bounded_list(labels: &[String]) -> String {
    let (named, others) = labels.split_at(labels.len().min(MAX_NAMED));
    match others.len() {
        0 => named.join(", "),
        more => format!("{} and {more} more", named.join(", ")),
    }
}

/// Returns the opening words of the warning about entries removed from `attribute` (see
/// [`dropped_parts`]).
///
/// Clients use this prefix to recognise the warning, because the API returns warnings as plain
/// strings.
#[must_use]
pub fn dropped_parts_prefix(attribute: &str) -> String {
    format!("\"{attribute}\" was replaced as a whole, which dropped")
}
