//! Checks a shared store's database settings and hosts.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;

use oncue_core::alarm::Alarm;
use oncue_manager::contract::hosts::HostsView;
use oncue_postgres::{Check, Postgres};

use super::line::Line;
use crate::config::Config;
use crate::{home, store_settings};

/// Checks that the store settings are consistent with each other and with the data directory.
/// Returns an error line for the `oncue doctor` report if they are not.
pub(super) fn start(config: &Config) -> Option<Line> {
    let failure = match config.optional("store") {
        Some(_) => store_settings::check(config)
            .and_then(|_| home::copy_path(Path::new(config.text("data-dir"))))
            .err(),
        None if config.is_on("volatile") => None,
        None => home::check_local_store(config).err(),
    }?;
    let cure = "Correct the settings first, because a host cannot start with them.";
    Some(Line::fail("store", failure.message, cure))
}

/// Checks the PostgreSQL database. Returns no findings if the store is not shared.
pub(super) fn database(config: &Config) -> Vec<Line> {
    let Some(url) = config.optional("store") else {
        return Vec::new();
    };
    let line = |check: Check| match check.cure {
        Some(cure) if check.stops_hosts() => Line::fail(check.name, check.fact, cure),
        Some(cure) => Line::warn(check.name, check.fact, cure),
        None => Line::ok(check.name, check.fact),
    };
    match Postgres::new(url, config.duration("store-lease")).and_then(|it| it.checks()) {
        Ok(checks) => checks.into_iter().map(line).collect(),
        Err(error) => {
            let cure = match error.kind() {
                io::ErrorKind::InvalidInput | io::ErrorKind::Unsupported => {
                    "No host can use the store until this is fixed."
                }
                _ => {
                    "Check the database, the network and the setting \"store\". Hosts wait until \
                     the database is reachable."
                }
            };
            vec![Line::fail("database", error.to_string(), cure)]
        }
    }
}

/// Checks that the hosts sharing a store can reach each other, can take over in a failover, and
/// have accurate clocks.
///
/// Returns lines for the `oncue doctor` report, or none if the list of hosts could not be
/// refreshed.
pub(super) fn hosts(view: &HostsView) -> Vec<Line> {
    const NAME: &str = "hosts";
    if view.database_error.is_some() {
        return Vec::new();
    }
    let mut lines = vec![if view.shared && view.candidates() == 0 {
        let cure = "Start another host on this store, or run \"oncue hosts\" to see why none can \
                    take over.";
        Line::warn(NAME, &view.summary, cure)
    } else {
        Line::ok(NAME, &view.summary)
    }];
    if !view.unreached.is_empty() {
        let (fact, cure) = (view.unreached.join("; "), Alarm::HostUnreachable.cure(""));
        lines.push(Line::warn("host connections", fact, cure));
    }
    for (alarm, cause) in &view.causes {
        lines.push(match alarm {
            Alarm::HostUnfit => Line::warn("host fitness", cause, Alarm::HostUnfit.cure("")),
            Alarm::DatabaseRefusing => {
                Line::fail("database writes", cause, Alarm::DatabaseRefusing.cure(""))
            }
            // The database checks already report these conditions.
            _ => continue,
        });
    }
    let off = view.hosts.iter().filter(|host| host.is_clock_off());
    let off: Vec<_> = off.map(|host| host.name.as_str()).collect();
    if !off.is_empty() {
        let fact = format!(
            "the clocks of these hosts are out of sync with the database: {hosts}",
            hosts = off.join(", ")
        );
        let cure = "Run a time service on every machine. Messages and schedules use the \
                    database's clock, while tokens, logs and handlers use the host's.";
        lines.push(Line::warn("host clocks", fact, cure));
    }
    let versions: BTreeSet<_> = view
        .hosts
        .iter()
        .map(|host| host.version.as_str())
        .collect();
    if versions.len() > 1 {
        let cure = "Finish upgrading all hosts. Until then, a host that runs an older version \
             may take over the store.";
        lines.push(Line::warn(
            "host versions",
            Vec::from_iter(versions).join(", "),
            cure,
        ));
    }
    lines
}

#[cfg(test)]
mod tests {
    use oncue_manager::contract::hosts::HostView;

    use super::*;

    #[test]
    fn a_missing_follower_a_wrong_clock_and_mixed_versions_are_warnings() {
        let warned = |view: &HostsView| -> Vec<_> {
            hosts(view)
                .into_iter()
                .filter(|it| !it.cure.is_empty())
                .map(|it| it.name)
                .collect()
        };
        let mut view = HostsView::alone("a");
        assert!(warned(&view).is_empty());
        view.shared = true;
        view.hosts.push(HostView {
            clock_offset: -60_000,
            ..HostView::default()
        });
        assert_eq!(warned(&view), ["hosts", "host clocks", "host versions"]);
    }
}
