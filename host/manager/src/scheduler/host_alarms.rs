//! Alarms about the hosts of a shared store, which the store's owner raises.

use std::collections::BTreeMap;

use oncue_core::alarm::Alarm;
use oncue_core::quantity::format_duration;
use oncue_core::time::{Millis, Timestamp};
use oncue_store::StopReason;
use oncue_store::cluster::{Condition, Member, reports_unfit};

use super::alarms::Subject;
use super::context::Context;
use crate::contract::hosts::{HostRole, HostsView, alarm_of, hosts_view};
use crate::contract::plugin::UNSHARED;

/// Raises the alarms about the hosts of a shared store, once their causes have persisted long
/// enough.
#[derive(Default)]
pub(crate) struct HostAlarms {
    /// When the cause of each alarm began.
    onsets: BTreeMap<Alarm, Timestamp>,
}

/// The time allowed for a standby host to restart and catch up before an alarm is raised. The unit
/// is the duration of the active host's lease on the store.
const RESTART_LEASES: u64 = 6;

/// The delay before raising an alarm about a silent host or a duplicate host name. The unit is the
/// duration of the active host's lease on the store.
///
/// The cluster's membership list can be out of date for this long after a host or the database
/// comes back.
const ROSTER_LEASES: u64 = 2;

/// How long the failover alarm stays active, in milliseconds.
const TAKEOVER_TIME: Millis = 3_600_000;

/// The maximum number of hosts named in one alarm.
const MAX_NAMED: usize = 10;

impl HostAlarms {
    /// Raises or clears the alarms about the hosts of a shared store.
    pub(super) fn check(&mut self, cx: &mut Context, stopped: Option<StopReason>, now: Timestamp) {
        let Some(member) = cx.shared.member().filter(|_| !cx.shared.has_moved()) else {
            return;
        };
        let (view, lease) = (hosts_view(member), member.lease().as_millis() as Millis);
        let unshared = unshared(member);
        let is_away = stopped == Some(StopReason::Unconfirmed);
        let away = (is_away || view.database_error.is_some()).then(|| {
            let (host, why) = (&view.answered_by, view.database_error.as_deref());
            let why = why.unwrap_or(
                "the database has not confirmed this host's lease on the store, so another host \
                 may have taken over",
            );
            format!("host \"{host}\" cannot reach the database: {why}")
        });
        let is_stale = away.is_some();
        let grace = if is_away { 0 } else { lease };
        self.set_after(cx, Alarm::DatabaseUnreachable, away, grace, now);
        if is_stale {
            return;
        }
        let unreached = listed(view.unreached.iter().cloned());
        let wall = cx.shared.to_wall(now);
        let causes = [
            (Alarm::NoFollower, no_follower(&view), RESTART_LEASES),
            (Alarm::HostLagging, lagging(&view), RESTART_LEASES),
            (Alarm::FilesUnshared, unshared, 1),
            (Alarm::HostSilent, silent(&view), ROSTER_LEASES),
            (Alarm::HostUnreachable, unreached, RESTART_LEASES),
            (Alarm::DuplicateHostName, namesakes(&view), ROSTER_LEASES),
            (Alarm::UnplannedTakeover, unplanned(&view, wall), 0),
        ];
        for (alarm, cause, leases) in causes {
            self.set_after(cx, alarm, cause, leases * lease, now);
        }
        for condition in Condition::ALL {
            let (alarm, leases) = (alarm_of(condition), leases_before_alarm(condition));
            let causes = view.causes.iter().filter(|(its, _)| *its == alarm);
            let cause = listed(causes.map(|(_, cause)| cause.clone()));
            self.set_after(cx, alarm, cause, leases * lease, now);
        }
    }

    /// Raises an alarm once its cause has persisted for `grace`, and clears the alarm when the
    /// cause is gone.
    fn set_after(
        &mut self,
        cx: &mut Context,
        alarm: Alarm,
        cause: Option<String>,
        grace: Millis,
        now: Timestamp,
    ) {
        if cause.is_none() {
            self.onsets.remove(&alarm);
        } else if now.since(*self.onsets.entry(alarm).or_insert(now)) < grace {
            return;
        }
        cx.set_alarm(Subject::Host, alarm, cause, now);
    }
}

/// Returns the number of lease periods for which `condition` must persist before its alarm is
/// raised. The lease is the one that gives a host ownership of the shared store.
fn leases_before_alarm(condition: Condition) -> u64 {
    match condition {
        Condition::HostUnfit | Condition::DatabaseBloat => 2,
        Condition::DatabaseRefusing | Condition::DatabaseSplit => 1,
    }
}

fn listed(facts: impl Iterator<Item = String>) -> Option<String> {
    facts
        .take(MAX_NAMED)
        .reduce(|all, fact| format!("{all}; {fact}"))
}

fn no_follower(view: &HostsView) -> Option<String> {
    let owner = &view.answered_by;
    (view.candidates() == 0).then(|| {
        format!(
            "host \"{owner}\" owns the store, and no follower could take over if that host failed"
        )
    })
}

fn lagging(view: &HostsView) -> Option<String> {
    listed(view.hosts.iter().filter_map(|host| {
        let why = host.trouble.as_ref().filter(|it| !reports_unfit(it))?;
        let (name, lag) = (&host.name, format_duration(host.lag?));
        Some(format!(
            "host \"{name}\" cannot take over: {why} (lag {lag})"
        ))
    }))
}

fn unshared(member: &Member) -> Option<String> {
    let roster = member.roster()?;
    let alive = roster.hosts.iter().filter(|row| roster.is_alive(row));
    listed(alive.filter_map(|row| {
        let mut notes = row.report.notes.iter();
        let (_, why) = notes.find(|(key, _)| key.starts_with(UNSHARED))?;
        Some(format!("host \"{}\": {why}", row.report.identity.name))
    }))
}

fn silent(view: &HostsView) -> Option<String> {
    listed(view.with_role(HostRole::Silent).map(|host| {
        let (name, age) = (&host.name, format_duration(host.heard_age));
        format!("host \"{name}\" has been silent for {age}")
    }))
}

fn namesakes(view: &HostsView) -> Option<String> {
    let mut urls: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for host in &view.hosts {
        urls.entry(&host.name)
            .or_default()
            .extend(host.url.as_deref());
    }
    urls.retain(|_, urls| urls.len() > 1);
    listed(urls.iter().map(|(name, urls)| {
        let urls = urls.join(" and ");
        format!(
            "the hosts at {urls} share the name \"{name}\", but each host of a shared store \
             needs its own name"
        )
    }))
}

fn unplanned(view: &HostsView, wall: Timestamp) -> Option<String> {
    let all = view.takeovers.iter();
    let mut recent = all.filter(|it| !it.planned && wall.0.abs_diff(it.time.0) < TAKEOVER_TIME);
    let last = recent.next()?;
    let (to, from) = (&last.to, last.from.as_deref().unwrap_or_default());
    let more = match recent.count() {
        0 => String::new(),
        count => format!("; {count} more within the hour"),
    };
    Some(format!(
        "host \"{to}\" took over from \"{from}\": {} [{}]; any non-persistent messages and \
         non-durable queues were lost{more}",
        last.detail, last.reason
    ))
}

/// Raises `volatile-receiver` once another queue manager depends on a volatile host.
pub(super) fn check_volatile_alarm(cx: &mut Context, now: Timestamp) {
    if let Some(detail) = cx.shared.volatility.alarm() {
        cx.set_alarm(Subject::Host, Alarm::VolatileReceiver, Some(detail), now);
    }
}
