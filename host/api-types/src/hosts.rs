//! The hosts of a store, and changes of its owner.

use oncue_core::alarm::Alarm;
use oncue_core::time::Timestamp;
use serde::Serialize;

api_types! {
    /// The hosts that share a store, and the store's recent changes of owner.
    #[derive(Default)]
    pub struct HostsView as Hosts {
        /// Whether the store is shared. It is false for a host with a local store.
        pub shared: bool,
        /// A one-line summary of which host owns the store and which hosts could take over.
        pub summary: String,
        /// The name of the host that currently owns (runs) the store. Null if the responding host
        /// knows of no live owner.
        pub owner: Option<String>,
        /// The name of the host that produced this response.
        pub answered_by: String,
        /// The error that prevents the responding host from reading the shared database, if any.
        /// When it is set, the other fields show the last known state.
        pub database_error: Option<String>,
        /// Up to 256 hosts, with the owner first and unresponsive hosts last.
        pub hosts: Vec<HostView>,
        /// Up to 10 descriptions of connectivity problems. Each names a running host that cannot
        /// forward requests to another host, and gives the reason.
        pub unreached: Vec<String>,
        /// The last 100 or fewer times that a host took over the store, newest first.
        pub takeovers: Vec<TakeoverView>,
    } internal {
        /// The alarms that running hosts have reported, each with a description of its cause.
        pub causes: Vec<(Alarm, String)>,
    }

    /// One of the hosts that use a store.
    #[derive(Default)]
    pub struct HostView as Host {
        /// The host's name.
        pub name: String,
        /// The URL at which other hosts reach this host.
        pub url: Option<String>,
        /// The version of oncue that the host runs.
        pub version: String,
        /// The host's role. The `owner` runs the store, and a `follower` is on standby. A `silent`
        /// host has sent no heartbeat for longer than the ownership lease lasts.
        pub role: HostRole as String,
        /// Whether this is a standby host that is ready to take over the store now.
        pub can_take_over: bool,
        /// The reason why this standby host cannot take over the store, if any.
        pub trouble: Option<String>,
        /// The replication lag of a standby host: the time since its copy of the store was last up
        /// to date, in milliseconds.
        pub lag: Option<u64>,
        /// How far the host's clock is ahead of the database's clock, in milliseconds.
        pub clock_offset: i64,
        /// The time since the host's last heartbeat, in milliseconds.
        pub heard_age: u64,
    }

    /// A change of the shared store's owner.
    pub struct TakeoverView as Takeover {
        /// The time of the change, according to the database's clock.
        pub time: Timestamp as u64,
        /// The name of the previous owner, if there was one.
        pub from: Option<String>,
        /// The name of the new owner.
        pub to: String,
        /// The reason for the change: `first`, `handover`, `released`, `lease-expired`,
        /// `resumed` or `owner-failed`.
        pub reason: String,
        /// Whether the previous owner released the store in an orderly way, as opposed to failing.
        pub planned: bool,
        /// A human-readable description of the reason.
        pub detail: &'static str as String,
    }

    /// The result of a completed handover of a shared store.
    pub struct Handover {
        /// The name of the previous owner.
        pub from: String,
        /// The name of the new owner, which is now serving requests.
        pub to: String,
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum HostRole {
    #[default]
    Owner,
    Follower,
    /// The host has stopped sending heartbeats. Its last heartbeat is older than the lease timeout
    /// that is used for failover.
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

/// How far a host's clock may differ from the database's clock before the difference is reported,
/// in milliseconds.
const CLOCK_TOLERANCE: u64 = 5_000;

impl HostsView {
    /// Returns the view for a single host with a local store.
    #[must_use]
    pub fn alone(name: &str) -> Self {
        Self {
            summary: "a single host with a local store".to_owned(),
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

    pub fn with_role(&self, role: HostRole) -> impl Iterator<Item = &HostView> {
        self.hosts.iter().filter(move |host| host.role == role)
    }

    /// Returns the number of standby hosts that are ready to take over the store.
    #[must_use]
    pub fn candidates(&self) -> u64 {
        self.hosts.iter().filter(|host| host.can_take_over).count() as u64
    }
}

impl HostView {
    #[must_use]
    pub fn is_clock_off(&self) -> bool {
        self.clock_offset.unsigned_abs() > CLOCK_TOLERANCE
    }
}
