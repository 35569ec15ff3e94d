//! Builds the view of the hosts that share a store. This needs no running queue manager, so standby
//! hosts can build the view too.

pub use oncue_api_types::{HostRole, HostView, HostsView, TakeoverView};
use oncue_core::alarm::Alarm;
use oncue_core::quantity::number_of;
use oncue_core::time::{Millis, Skew, Timestamp};

use super::cluster::{Condition, HostRow, Member, Reason, Role, Roster, Takeover};

/// The maximum number of host-to-host connection failures shown in a status report.
const MAX_UNREACHED: usize = 10;

/// Returns the key for a "peer is unreachable" entry in a host's status report. `nonce` is the
/// random id of the peer's process.
#[must_use]
pub fn unreached_note(nonce: u64) -> String {
    format!("unreached-{nonce}")
}

/// Returns the alarm to raise for a problem that a host of a shared store reports.
#[must_use]
pub const fn alarm_of(condition: Condition) -> Alarm {
    match condition {
        Condition::HostUnfit => Alarm::HostUnfit,
        Condition::DatabaseRefusing => Alarm::DatabaseRefusing,
        Condition::DatabaseSplit => Alarm::DatabaseSplit,
        Condition::DatabaseBloat => Alarm::DatabaseBloat,
    }
}

/// Returns the hosts that share the store. Uses the cached host list and does not query the
/// database.
#[must_use]
pub fn hosts_view(member: &Member) -> HostsView {
    let mut roster = Roster::clone(&member.roster().unwrap_or_default());
    let lease = &mut roster.state.lease;
    // The roster can be up to one heartbeat older than this host's role.
    match *member.role().borrow() {
        Role::Owning if member.is_confirmed() => lease.nonce = member.nonce(),
        Role::Following { nonce, .. } => lease.nonce = nonce,
        _ => {}
    }
    if lease.length.is_zero() {
        lease.length = member.lease();
    }
    let (name, database_error) = (&member.identity().name, member.unreachable());
    let hosts = hosts_of(&roster);
    let holder = hosts.first().filter(|host| host.role == HostRole::Owner);
    let holder = holder
        .filter(|_| database_error.is_none())
        .map(|host| &host.name);
    let mut view = HostsView {
        shared: true,
        summary: String::new(),
        owner: member.is_confirmed().then_some(name).or(holder).cloned(),
        answered_by: name.clone(),
        database_error,
        hosts,
        unreached: unreached(&roster),
        causes: causes(&roster),
        takeovers: takeover_views(roster.takeovers, roster.state.loss_accepted),
    };
    view.summary = summarise(&view);
    view
}

fn summarise(view: &HostsView) -> String {
    if let Some(error) = &view.database_error {
        return format!(
            "{host} cannot reach the database: {error}",
            host = view.answered_by
        );
    }
    let owner = view.owner.as_deref().unwrap_or("no host");
    let followers = match view.candidates() {
        0 => "no follower".to_owned(),
        count => number_of(count, "follower"),
    };
    let silent = match view.with_role(HostRole::Silent).count() {
        0 => String::new(),
        count => format!("; {} silent", number_of(count as u64, "host")),
    };
    let apart = match view.unreached.len() {
        0 => "",
        _ => "; not all hosts can reach each other",
    };
    format!("{owner} owns the store; {followers} can take over{silent}{apart}")
}

fn unreached(roster: &Roster) -> Vec<String> {
    let alive: Vec<_> = roster
        .hosts
        .iter()
        .filter(|row| roster.is_alive(row))
        .collect();
    let mut found = Vec::new();
    for to in &alive {
        let key = unreached_note(to.report.nonce);
        found.extend(alive.iter().filter_map(|from| {
            let why = from.report.notes.get(&key)?;
            Some(format!("from \"{}\": {why}", from.report.identity.name))
        }));
        found.truncate(MAX_UNREACHED);
    }
    found
}

fn causes(roster: &Roster) -> Vec<(Alarm, String)> {
    let alive = roster.hosts.iter().filter(|row| roster.is_alive(row));
    let of_hosts = alive.flat_map(|row| {
        Condition::ALL.into_iter().filter_map(move |condition| {
            let (name, cause) = (&row.report.identity.name, row.report.cause_of(condition)?);
            Some((alarm_of(condition), format!("host \"{name}\": {cause}")))
        })
    });
    of_hosts.collect()
}

fn hosts_of(roster: &Roster) -> Vec<HostView> {
    let is_replaced = |row: &HostRow| {
        let name = &row.report.identity.name;
        let mut namesakes = roster
            .hosts
            .iter()
            .filter(|it| it.report.identity.name == *name);
        !roster.is_alive(row) && namesakes.any(|it| it.seen > row.seen)
    };
    let rows = roster.hosts.iter().filter(|row| !is_replaced(row));
    let mut hosts: Vec<_> = rows.map(|row| host_view(row, roster)).collect();
    hosts.sort_by_key(|host| host.role);
    hosts
}

fn host_view(row: &HostRow, roster: &Roster) -> HostView {
    let report = &row.report;
    let role = match roster.is_alive(row) {
        false => HostRole::Silent,
        true if report.nonce == roster.state.lease.nonce => HostRole::Owner,
        true => HostRole::Follower,
    };
    let follows = role == HostRole::Follower;
    let can_take_over = roster
        .candidates()
        .iter()
        .any(|it| it.nonce == report.nonce);
    let trouble = match roster.is_too_old(report) {
        true => {
            "the follower's version of oncue cannot open a store that uses exchanges or AMQP; \
             upgrade the follower"
        }
        false => report
            .trouble
            .as_deref()
            .unwrap_or("its copy of the shared store is behind"),
    };
    HostView {
        name: report.identity.name.clone(),
        url: Some(report.identity.url.clone()),
        version: report.identity.version.clone(),
        role,
        can_take_over,
        trouble: (follows && !can_take_over).then(|| trouble.to_owned()),
        lag: follows.then_some(report.lag.as_millis() as Millis),
        clock_offset: Skew::between(row.seen, report.now).0,
        heard_age: roster.state.now.since(row.seen),
    }
}

/// Describes `takeovers`, which are sorted newest first. `loss_accepted` is the time at which an
/// owner last accepted a loss of commits.
fn takeover_views(takeovers: Vec<Takeover>, loss_accepted: Timestamp) -> Vec<TakeoverView> {
    let mut views: Vec<_> = takeovers.into_iter().map(takeover_view).collect();
    // A host accepts a loss just after it takes over, and the database's clock times both events.
    let accepting = views.iter_mut().find(|it| it.time <= loss_accepted);
    if let Some(view) = accepting.filter(|it| it.reason == Reason::LeaseExpired.name()) {
        view.detail = "the database lost commits, and an operator accepted the loss";
    }
    views
}

fn takeover_view(takeover: Takeover) -> TakeoverView {
    let reason = Reason::ALL
        .into_iter()
        .find(|it| it.name() == takeover.reason);
    TakeoverView {
        time: takeover.at,
        from: Some(takeover.from).filter(|name| !name.is_empty()),
        to: takeover.to,
        reason: takeover.reason,
        planned: reason.is_some_and(Reason::is_planned),
        detail: match reason {
            Some(Reason::First) => "the store had no owner yet",
            Some(Reason::Handover) => "the owner handed the store over",
            Some(Reason::Released) => "the owner shut down cleanly",
            Some(Reason::LeaseExpired) => {
                "the host that owned the store crashed, froze or lost its database connection"
            }
            Some(Reason::Resumed) => {
                "the owner did not change: its lease on the store lapsed, but it acquired the \
                 lease again before another host took over"
            }
            Some(Reason::OwnerFailed) => "the owner gave up the store because its disk failed",
            None => "",
        },
    }
}
