//! The roster: the status that hosts publish to each other through the database. It is
//! informational, and no safety property depends on it.

use std::collections::BTreeMap;
use std::time::Duration;

use oncue_core::time::Timestamp;

use super::database::State;
use super::member::Identity;

/// The prefix of the problem description ([`HostReport::trouble`]) of a host that is up to date,
/// but should own the store only as a last resort.
pub(super) const UNFIT: &str = "unfit: ";

/// Returns whether a [`HostReport::trouble`] text means that the host has caught up with the log
/// but is unfit to own the store.
#[must_use]
pub fn reports_unfit(trouble: &str) -> bool {
    // Released versions report this only through a prefix of the text, so there is no field to
    // check.
    trouble.starts_with(UNFIT)
}

/// The name of the entry in [`HostReport::notes`] that advertises AMQP support.
///
/// Hosts that lack AMQP support cannot decode the store's exchanges, client-declared queues or AMQP
/// message properties.
pub(super) const AMQP_NOTE: &str = "amqp";

/// The value of the [`AMQP_NOTE`] entry in a host's status report that means "the store contains
/// AMQP data".
pub(super) const AMQP_IN_USE: &str = "in-use";

/// The status that a host publishes about itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HostReport {
    /// A random id that each process chooses at startup.
    pub nonce: u64,
    pub identity: Identity,
    /// The number of the last log entry in the host's local copy.
    pub applied: u64,
    /// The time since the host's local copy last contained all acknowledged commits.
    pub lag: Duration,
    /// Why the host cannot take over the shared store right now, or `None` if it can.
    pub trouble: Option<String>,
    /// The time of the report, on the host's own clock.
    pub now: Timestamp,
    /// Key-value status information for the other hosts, such as current problems and supported
    /// features. Set with [`Member::note`](super::Member::note).
    pub notes: BTreeMap<String, String>,
}

impl HostReport {
    /// Returns the host's explanation of the problem `condition`, or `None` if the host does not
    /// report that problem.
    #[must_use]
    pub fn cause_of(&self, condition: Condition) -> Option<&str> {
        self.notes.get(condition.note()).map(String::as_str)
    }
}

/// An ongoing problem that a host reports to the other hosts of a shared store. The host that owns
/// the store raises an alarm for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    /// The host has a problem, so failover should prefer other hosts. For example, it is
    /// unreachable or is missing a required secret.
    HostUnfit,
    /// The database rejects commits.
    DatabaseRefusing,
    /// More than one of the configured database servers accepts writes (split brain).
    DatabaseSplit,
    /// PostgreSQL's `VACUUM` cannot reclaim the space of deleted rows.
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
    /// The time of the host's last report, on the database's clock.
    pub seen: Timestamp,
}

/// The reason why a shared store has a new owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// The store had no owner before.
    First,
    /// The previous owner named this host as its successor.
    Handover,
    /// The previous owner shut down cleanly.
    Released,
    /// The previous owner sent no heartbeat for the whole duration of its lease.
    LeaseExpired,
    /// The same process became the owner again. It had to give up the store, but reclaimed it
    /// before any other host did.
    Resumed,
    /// The previous owner gave up the store because its local disk failed.
    OwnerFailed,
}

impl Reason {
    /// The successor that an owner names in the lease to report [`Self::OwnerFailed`]. No host can
    /// have this name, so older versions treat the lease as released.
    pub(crate) const FAILURE_MARK: &str = "(owner failed)";

    pub const ALL: [Self; 6] = [
        Self::First,
        Self::Handover,
        Self::Released,
        Self::LeaseExpired,
        Self::Resumed,
        Self::OwnerFailed,
    ];

    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::First => "first",
            Self::Handover => "handover",
            Self::Released => "released",
            Self::LeaseExpired => "lease-expired",
            Self::Resumed => "resumed",
            Self::OwnerFailed => "owner-failed",
        }
    }

    #[must_use]
    pub const fn is_planned(self) -> bool {
        !matches!(self, Self::LeaseExpired | Self::Resumed | Self::OwnerFailed)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Takeover {
    pub epoch: u64,
    /// The time of the change of owner, on the database's clock.
    pub at: Timestamp,
    /// The name of the previous owner, or an empty string for the store's first owner.
    pub from: String,
    pub to: String,
    /// The reason for the change of owner, as returned by [`Reason::name`]. It is a string because
    /// a newer version of oncue may record a reason that this version does not know.
    pub reason: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Roster {
    pub state: State,
    /// The hosts, sorted by name. A dead host stays listed for an hour, or until a host with its
    /// name starts.
    pub hosts: Vec<HostRow>,
    /// The last 100 changes of owner, newest first.
    pub takeovers: Vec<Takeover>,
}

impl Roster {
    /// Returns whether `host` has reported its status recently. The timeout is the duration of the
    /// store's ownership lease.
    #[must_use]
    pub fn is_alive(&self, host: &HostRow) -> bool {
        Duration::from_millis(self.state.now.since(host.seen)) <= self.state.lease.length
    }

    /// Returns the followers that could become the owner now, least lagging first.
    #[must_use]
    pub fn candidates(&self) -> Vec<&HostReport> {
        self.followers(|trouble| trouble.is_none())
    }

    /// Returns the followers that are up to date but have reported themselves unfit to own the
    /// store. They take over only if no healthy follower does.
    #[must_use]
    pub fn last_resorts(&self) -> Vec<&HostReport> {
        self.followers(|trouble| trouble.is_some_and(reports_unfit))
    }

    /// Returns whether a host's version is too old to open the store.
    #[must_use]
    pub fn is_too_old(&self, host: &HostReport) -> bool {
        let mut notes = self
            .hosts
            .iter()
            .filter_map(|it| it.report.notes.get(AMQP_NOTE));
        !host.notes.contains_key(AMQP_NOTE) && notes.any(|note| note == AMQP_IN_USE)
    }

    fn followers(&self, wanted: impl Fn(Option<&str>) -> bool) -> Vec<&HostReport> {
        let lease = &self.state.lease;
        let alive = self.hosts.iter().filter(|host| self.is_alive(host));
        let mut found: Vec<_> = alive
            .map(|host| &host.report)
            .filter(|it| it.nonce != lease.nonce && it.lag < lease.length)
            .filter(|it| wanted(it.trouble.as_deref()) && !self.is_too_old(it))
            .collect();
        found.sort_by_key(|it| it.lag);
        found
    }
}
