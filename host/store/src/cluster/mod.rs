//! The protocol of a store that several hosts share. One host owns the store and appends to a log
//! in a database, and the others replicate that log into local copies.
//! `host/docs/design/shared-store.md` explains the design.
//!
//! | Module | Purpose |
//! |---|---|
//! | `database` | the operations that a database must provide |
//! | `member`, `roster` | this host's membership, and the list of all hosts |
//! | `candidate` | decides when a follower may claim the lease |
//! | `mark` | detects commits that the database has lost |
//! | `refusal` | tracks a database that refuses commits |
//! | `shared_log`, `term` | the log as followers read it and as the owner writes it |
//!
//! [`Follower`](crate::embedded::Follower) maintains the local copy, and turns it into the store.

mod candidate;
mod database;
mod declared_loss;
mod mark;
mod member;
mod refusal;
mod roster;
mod shared_log;
mod term;

pub(crate) use self::candidate::Candidate;
pub use self::database::{
    BaseSnapshot, Beat, Claim, Connection, Database, Entry, Lease, Rejected, State,
};
pub(crate) use self::declared_loss::DeclaredLoss;
pub(crate) use self::mark::Mark;
pub use self::mark::origin_of_copy;
pub use self::member::{Identity, LEASE, MAX_LEASE, Member, Presence, Role};
pub use self::roster::{Condition, HostReport, HostRow, Reason, Roster, Takeover, reports_unfit};
pub(crate) use self::shared_log::{Mismatch, SharedLog};
