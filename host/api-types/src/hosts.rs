//! The hosts of a store, and changes of its owner.

use oncue_core::alarm::Alarm;
use oncue_core::time::Timestamp;
use serde::Serialize;

api_types! {
    /// The hosts of the store.
    #[derive(Default)]
    pub struct HostsView as Hosts {
        /// False for a host whose store is its own.
        pub shared: bool,
        /// Who owns the store and who could take over, in a line.
        pub summary: String,
        /// Null while the host that answers knows of no living owner.
        pub owner: Option<String>,
        /// The host that answers.
        pub answered_by: String,
        /// Why it cannot read the database. The lists are then as it read them last.
        pub database_error: Option<String>,
        /// The owner first, the silent ones last; up to 256.
        pub hosts: Vec<HostView>,
        /// Which running host could not forward to which, and why; up to 10.
        pub unreached: Vec<String>,
        /// The newest first, up to 100.
        pub takeovers: Vec<TakeoverView>,
    } internal {
        /// The alarms for conditions that running hosts report, with their causes.
        pub causes: Vec<(Alarm, String)>,
    }

    /// One host.
    #[derive(Default)]
    pub struct HostView as Host {
        /// Its name.
        pub name: String,
        /// Where other hosts reach it.
        pub url: Option<String>,
        /// Its program's version.
        pub version: String,
        /// `owner`, `follower`, or `silent` when it was not heard for the length of the lease.
        pub role: HostRole as String,
        /// It is a follower that could become the owner now.
        pub can_take_over: bool,
        /// Why a follower could not.
        pub trouble: Option<String>,
        /// Milliseconds since a follower's copy was last complete.
        pub lag: Option<u64>,
        /// Milliseconds that its clock is ahead of the database's.
        pub clock_offset: i64,
        /// Milliseconds since it was heard.
        pub heard_age: u64,
    }

    /// A change of owner.
    pub struct TakeoverView as Takeover {
        /// By the database's clock.
        pub time: Timestamp as u64,
        /// The owner before, if there was one.
        pub from: Option<String>,
        /// The new owner.
        pub to: String,
        /// `first`, `handover`, `released`, `lease-expired` or `resumed`.
        pub reason: String,
        /// False when the owner before did not give the store up in order.
        pub planned: bool,
        /// The reason in words.
        pub detail: &'static str as String,
    }

    /// A change of owner that has been made.
    pub struct Handover {
        /// The host that owned the store.
        pub from: String,
        /// The host that owns it, and serves.
        pub to: String,
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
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

/// A clock that is further from the database's is pointed out, milliseconds.
const CLOCK_TOLERANCE: u64 = 5_000;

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

    pub fn with_role(&self, role: HostRole) -> impl Iterator<Item = &HostView> {
        self.hosts.iter().filter(move |host| host.role == role)
    }

    /// How many followers could take over.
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
