//! The hosts of a store as people see them. A follower can make this view too: it needs no manager.

use oncue_core::quantity::number_of;
use oncue_core::time::{Millis, Skew, Timestamp};
use serde::{Serialize, Serializer};

use super::cluster::{Condition, HostRow, Member, Reason, Role, Roster, Takeover};

/// A clock that is further from the database's is pointed out, milliseconds.
const CLOCK_TOLERANCE: Millis = 5_000;

/// Failed connections between hosts that a view lists.
const MAX_UNREACHED: usize = 10;

/// The note in which a host says why it could not forward to the process with this nonce.
#[must_use]
pub fn unreached_note(nonce: u64) -> String {
    format!("unreached-{nonce}")
}

#[derive(Clone, Debug, Default, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct HostsView {
    pub shared: bool,
    /// Who owns the store and who could take over, in a line.
    pub summary: String,
    /// `None` while the host that answers knows of no living owner.
    pub owner: Option<String>,
    pub answered_by: String,
    /// Why that host cannot read the database. The lists are then as it read them last.
    pub database_error: Option<String>,
    /// The owner first, the silent ones last.
    pub hosts: Vec<HostView>,
    /// Which running host could not forward to which, and why.
    pub unreached: Vec<String>,
    /// The newest first.
    pub takeovers: Vec<TakeoverView>,
    /// The conditions that running hosts report, with their causes.
    #[serde(skip)]
    pub causes: Vec<(Condition, String)>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum HostRole {
    #[default]
    Owner,
    Follower,
    /// Not heard for the length of the lease.
    Silent,
}

impl HostRole {
    pub const ALL: [Self; 3] = [Self::Owner, Self::Follower, Self::Silent];

    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Owner => "owner",
            Self::Follower => "follower",
            Self::Silent => "silent",
        }
    }
}

impl Serialize for HostRole {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.as_str())
    }
}

#[derive(Clone, Debug, Default, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct HostView {
    pub name: String,
    pub url: Option<String>,
    pub version: String,
    pub role: HostRole,
    pub can_take_over: bool,
    /// Why a follower cannot.
    pub trouble: Option<String>,
    /// How long ago a follower's copy was complete.
    pub lag: Option<Millis>,
    /// Milliseconds that its clock is ahead of the database's.
    pub clock_offset: i64,
    /// How long ago it was heard.
    pub heard_age: Millis,
}

#[derive(Clone, Debug, Serialize)]
pub struct TakeoverView {
    pub time: Timestamp,
    /// `None` for the first owner.
    pub from: Option<String>,
    pub to: String,
    pub reason: String,
    pub planned: bool,
    /// The reason in words; empty for one of a later version.
    pub detail: &'static str,
}

impl HostsView {
    /// Of a host whose store is its own.
    #[must_use]
    pub fn alone(name: &str) -> Self {
        Self {
            summary: "one host; its store is not shared".to_owned(),
            owner: Some(name.to_owned()),
            answered_by: name.to_owned(),
            hosts: vec![HostView {
                name: name.to_owned(),
                version: env!("CARGO_PKG_VERSION").to_owned(),
                ..HostView::default()
            }],
            ..Self::default()
        }
    }

    /// By the roster as it was read last. It does not wait for the database.
    #[must_use]
    pub fn of(member: &Member) -> Self {
        let mut roster = Roster::clone(&member.roster().unwrap_or_default());
        let lease = &mut roster.state.lease;
        // The role is newer than the roster, by up to a beat.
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
        let mut view = Self {
            shared: true,
            summary: String::new(),
            owner: member.is_confirmed().then_some(name).or(holder).cloned(),
            answered_by: name.clone(),
            database_error,
            hosts,
            unreached: unreached(&roster),
            causes: causes(&roster),
            takeovers: roster.takeovers.into_iter().map(TakeoverView::of).collect(),
        };
        view.summary = view.summarise();
        view
    }

    pub fn with_role(&self, role: HostRole) -> impl Iterator<Item = &HostView> {
        self.hosts.iter().filter(move |host| host.role == role)
    }

    /// How many followers could take over.
    #[must_use]
    pub fn candidates(&self) -> u64 {
        self.hosts.iter().filter(|host| host.can_take_over).count() as u64
    }

    fn summarise(&self) -> String {
        if let Some(error) = &self.database_error {
            return format!("{} cannot reach the database: {error}", self.answered_by);
        }
        let owner = self.owner.as_deref().unwrap_or("no host");
        let followers = match self.candidates() {
            0 => "no follower".to_owned(),
            count => number_of(count, "follower"),
        };
        let silent = match self.with_role(HostRole::Silent).count() {
            0 => String::new(),
            count => format!("; {} silent", number_of(count as u64, "host")),
        };
        let apart = match self.unreached.len() {
            0 => "",
            _ => "; not all hosts reach each other",
        };
        format!("{owner} owns the store; {followers} can take over{silent}{apart}")
    }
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

fn causes(roster: &Roster) -> Vec<(Condition, String)> {
    let alive = roster.hosts.iter().filter(|row| roster.is_alive(row));
    let of_hosts = alive.flat_map(|row| {
        Condition::ALL.into_iter().filter_map(move |condition| {
            let (name, cause) = (&row.report.identity.name, row.report.cause_of(condition)?);
            Some((condition, format!("host \"{name}\": {cause}")))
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
    let mut hosts: Vec<_> = rows.map(|row| HostView::of(row, roster)).collect();
    hosts.sort_by_key(|host| host.role);
    hosts
}

impl HostView {
    fn of(row: &HostRow, roster: &Roster) -> Self {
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
        let trouble = report.trouble.as_deref().unwrap_or("its copy is behind");
        Self {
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

    #[must_use]
    pub fn is_clock_off(&self) -> bool {
        self.clock_offset.unsigned_abs() > CLOCK_TOLERANCE
    }
}

impl TakeoverView {
    fn of(takeover: Takeover) -> Self {
        let reason = Reason::ALL
            .into_iter()
            .find(|it| it.name() == takeover.reason);
        Self {
            time: takeover.at,
            from: Some(takeover.from).filter(|name| !name.is_empty()),
            to: takeover.to,
            reason: takeover.reason,
            planned: reason.is_some_and(Reason::is_planned),
            detail: match reason {
                Some(Reason::First) => "the store had no owner yet",
                Some(Reason::Handover) => "the owner handed the store over",
                Some(Reason::Released) => "the owner stopped in order",
                Some(Reason::LeaseExpired) => "the owner died, froze or lost the database",
                Some(Reason::Resumed) => "the owner had to give up, and came back first",
                None => "",
            },
        }
    }
}
