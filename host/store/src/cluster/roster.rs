//! What hosts tell each other through the database. It is for people: no safety rests on it.

use std::collections::BTreeMap;
use std::time::Duration;

use oncue_core::time::Timestamp;

use super::database::State;
use super::member::Identity;

/// Starts the `trouble` of a host whose copy is ready, but that would not serve properly.
pub const UNFIT: &str = "unfit: ";

/// What a host says of itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HostReport {
    /// Drawn by each process.
    pub nonce: u64,
    pub identity: Identity,
    /// The last entry in its copy.
    pub applied: u64,
    /// How long ago its copy had all that was acknowledged.
    pub lag: Duration,
    /// Why it could not take over now.
    pub trouble: Option<String>,
    /// By its own clock.
    pub now: Timestamp,
    /// See [`Member::note`](super::Member::note).
    pub notes: BTreeMap<String, String>,
}

impl HostReport {
    /// Returns the cause that the host reports for a condition.
    #[must_use]
    pub fn cause_of(&self, condition: Condition) -> Option<&str> {
        self.notes.get(condition.note()).map(String::as_str)
    }
}

/// A lasting problem that a host reports in a note, so that the owner can raise an alarm.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    /// The host would not serve properly as the owner.
    HostUnfit,
    /// The database rejects commits.
    DatabaseRefusing,
    /// More than one of the listed servers accepts writes.
    DatabaseSplit,
    /// Vacuum cannot reclaim deleted rows.
    DatabaseBloat,
}

impl Condition {
    pub const ALL: [Self; 4] = [
        Self::HostUnfit,
        Self::DatabaseRefusing,
        Self::DatabaseSplit,
        Self::DatabaseBloat,
    ];

    pub(super) const fn note(self) -> &'static str {
        match self {
            Self::HostUnfit => "host-unfit",
            Self::DatabaseRefusing => "database-refusing",
            Self::DatabaseSplit => "database-split",
            Self::DatabaseBloat => "database-bloat",
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostRow {
    pub report: HostReport,
    /// By the database's clock.
    pub seen: Timestamp,
}

/// Why the store has a new owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// It had none yet.
    First,
    /// The last one named a successor.
    Handover,
    /// The last one stopped in order.
    Released,
    /// The last one was silent for its whole lease.
    LeaseExpired,
    /// The last one had to give up, and nobody else has claimed it since.
    Resumed,
}

impl Reason {
    pub const ALL: [Self; 5] = [
        Self::First,
        Self::Handover,
        Self::Released,
        Self::LeaseExpired,
        Self::Resumed,
    ];

    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::First => "first",
            Self::Handover => "handover",
            Self::Released => "released",
            Self::LeaseExpired => "lease-expired",
            Self::Resumed => "resumed",
        }
    }

    #[must_use]
    pub const fn is_planned(self) -> bool {
        !matches!(self, Self::LeaseExpired | Self::Resumed)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Takeover {
    pub epoch: u64,
    /// By the database's clock.
    pub at: Timestamp,
    /// Empty for the first.
    pub from: String,
    pub to: String,
    /// A [`Reason::name`], of this version or a later one.
    pub reason: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Roster {
    pub state: State,
    /// By name. One that has died stays for an hour, or until its name comes back.
    pub hosts: Vec<HostRow>,
    /// The last hundred, the newest first.
    pub takeovers: Vec<Takeover>,
}

impl Roster {
    /// Whether a host was heard within the length of the lease.
    #[must_use]
    pub fn is_alive(&self, host: &HostRow) -> bool {
        Duration::from_millis(self.state.now.since(host.seen)) <= self.state.lease.length
    }

    /// The followers that could take over now, the best first.
    #[must_use]
    pub fn candidates(&self) -> Vec<&HostReport> {
        self.followers(|trouble| trouble.is_none())
    }

    /// Returns the followers that are unfit, and otherwise could take over now.
    #[must_use]
    pub fn last_resorts(&self) -> Vec<&HostReport> {
        self.followers(|trouble| trouble.is_some_and(|it| it.starts_with(UNFIT)))
    }

    fn followers(&self, wanted: impl Fn(Option<&str>) -> bool) -> Vec<&HostReport> {
        let lease = &self.state.lease;
        let alive = self.hosts.iter().filter(|host| self.is_alive(host));
        let mut found: Vec<_> = alive
            .map(|host| &host.report)
            .filter(|it| it.nonce != lease.nonce && it.lag < lease.length)
            .filter(|it| wanted(it.trouble.as_deref()))
            .collect();
        found.sort_by_key(|it| it.lag);
        found
    }
}
