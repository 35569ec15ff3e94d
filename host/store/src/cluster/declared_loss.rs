//! Tracks whether `--accept-loss` stands for a loss of commits that no host has detected.
//!
//! A database that is restored from its own backup looks intact to hosts without a local copy. The
//! flag declares that loss unless another host keeps the store while this one starts. Otherwise a
//! host that was started with the flag long ago would suspend the queues at an unattended failover.

use oncue_core::time::Millis;

use super::database::Lease;
use super::roster::{Reason, Roster};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum DeclaredLoss {
    /// The flag is not set, or the lease has not been read yet.
    #[default]
    Unknown,
    /// The flag applies while the lease has this epoch and heartbeat counter.
    Pending(u64, u64),
    Over,
}

impl DeclaredLoss {
    /// Handles a poll of the lease by the host `nonce`, which has the flag. Returns true if the
    /// declaration ends, because another host is using the store.
    pub(crate) fn observe(&mut self, lease: &Lease, nonce: u64) -> bool {
        let seen = Self::Pending(lease.epoch, lease.beat);
        if *self == Self::Unknown {
            *self = seen;
        }
        let is_foreign = lease.nonce != 0 && lease.nonce != nonce;
        let ends = self.is_pending() && *self != seen && is_foreign;
        if ends {
            *self = Self::Over;
        }
        ends
    }

    pub(crate) fn is_pending(self) -> bool {
        matches!(self, Self::Pending(..))
    }
}

/// Returns whether another host has claimed the unused store since this host started, `uptime` ago,
/// without recording or accepting a loss.
pub(super) fn is_overtaken(roster: &Roster, uptime: Millis) -> bool {
    let state = &roster.state;
    let is_recent = |time| state.now.since(time) <= uptime;
    let recent = roster.takeovers.iter().filter(|it| is_recent(it.at));
    // A restored lease can name a successor, so a handover is no proof of a live owner.
    let unused = [
        Reason::Released,
        Reason::LeaseExpired,
        Reason::Handover,
        Reason::OwnerFailed,
    ]
    .map(Reason::name);
    let first = recent.min_by_key(|it| it.epoch);
    first.is_some_and(|it| unused.contains(&it.reason.as_str()))
        && state.loss.is_none()
        && !is_recent(state.loss_accepted)
}
