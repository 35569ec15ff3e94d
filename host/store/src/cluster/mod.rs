//! A store that hosts share: one owns it and appends to a log in a database, the others follow
//! that log into a copy of their own. `docs/design/shared-store.md` has the reasons.
//!
//! | file | what it does |
//! |---|---|
//! | `database` | the statements that a database must answer |
//! | `member`, `roster` | this host among the others, whatever its role |
//! | `candidate` | when a follower may claim |
//! | `mark` | by which a loss in the database is noticed |
//! | `refusal` | a database that refuses commits |
//! | `shared_log`, `tenure` | the log as followers read it and as its owner writes it |
//!
//! [`Follower`](crate::embedded::Follower) keeps the copy, and becomes the store.

mod candidate;
mod database;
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
pub use self::mark::origin_of_copy;
pub use self::member::{Identity, LEASE, Member, Presence, Role};
pub use self::roster::{Condition, HostReport, HostRow, Reason, Roster, Takeover, UNFIT};
pub(crate) use self::shared_log::{Mismatch, SharedLog};
