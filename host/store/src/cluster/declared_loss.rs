//! Tracks whether `--accept-loss` stands for a loss of commits that no host has detected.
//!
//! A database that is restored from its own backup looks intact to hosts without a local copy. The
//! flag declares that loss only if the store had no live owner when this host started. Otherwise a
//! host that was started with the flag long ago would suspend the queues at an unattended failover.

use oncue_core::time::Timestamp;

use super::database::State;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum DeclaredLoss {
    /// The flag is not set, or the lease has not been read yet.
    #[default]
    Unknown,
    /// The flag applies while the lease has this epoch and heartbeat counter. The time is that of
    /// the last accepted loss.
    Pending(u64, u64, Timestamp),
    Over,
}

/// Why a declaration has ended before its host became the owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ending {
    /// The store was already in use or is new, or the loss has been recorded.
    Void,
    /// Another host has claimed the unused store first, and knows nothing of the loss.
    Overtaken,
}

impl DeclaredLoss {
    /// Handles a poll of the store by the host `nonce`, which has the flag. Returns why the
    /// declaration ends, if it does.
    pub(crate) fn observe(&mut self, state: &State, nonce: u64) -> Option<Ending> {
        let lease = &state.lease;
        if *self == Self::Unknown {
            *self = Self::Pending(lease.epoch, lease.beat, state.loss_accepted);
        }
        let Self::Pending(epoch, beat, accepted) = *self else {
            return None;
        };
        let is_foreign = lease.nonce != 0 && lease.nonce != nonce;
        if !is_foreign || (epoch, beat) == (lease.epoch, lease.beat) {
            return None;
        }
        *self = Self::Over;
        let is_known = state.loss.is_some() || state.loss_accepted != accepted;
        Some(match epoch != 0 && epoch != lease.epoch && !is_known {
            true => Ending::Overtaken,
            false => Ending::Void,
        })
    }

    pub(crate) fn is_pending(self) -> bool {
        matches!(self, Self::Pending(..))
    }
}
