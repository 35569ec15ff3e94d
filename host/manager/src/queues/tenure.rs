//! Thread-safe state of this manager's term as the owner of a shared store.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use oncue_store::{StopReason, StoreStatus};

use super::{ManagerState, Phase};
use crate::contract::cluster::{Member, Role};
use crate::contract::hosts::{HostsView, hosts_view};

pub(crate) struct OwnerTerm {
    member: Arc<Member>,
    /// Whether this queue manager has lost ownership of the shared store.
    ///
    /// The flag is never cleared. If the same host regains ownership, it starts a new queue manager
    /// instance.
    is_over: AtomicBool,
}

impl OwnerTerm {
    pub(super) fn new(member: Arc<Member>) -> Self {
        Self {
            member,
            is_over: AtomicBool::new(false),
        }
    }

    fn is_lapsed(&self) -> bool {
        self.is_over.load(Ordering::Acquire) || !self.member.is_confirmed()
    }

    fn has_ended(&self) -> bool {
        self.is_over.load(Ordering::Acquire)
            || (!self.member.is_confirmed() && *self.member.role().borrow() != Role::Owning)
    }
}

impl ManagerState {
    pub(crate) fn member(&self) -> Option<&Arc<Member>> {
        self.tenure.as_ref().map(|tenure| &tenure.member)
    }

    pub(crate) fn hosts(&self) -> HostsView {
        match self.member() {
            Some(member) => hosts_view(member),
            None => HostsView::alone(&self.name),
        }
    }

    /// Returns whether this host's lease on the shared store has expired, so that another host may
    /// now own the store. This checks the clock directly. After the process has been paused, the
    /// store's own status can briefly be out of date.
    #[inline]
    pub(crate) fn is_lease_lapsed(&self) -> bool {
        self.tenure.as_ref().is_some_and(OwnerTerm::is_lapsed)
    }

    /// Returns whether this host has lost or is giving up ownership of a shared store. Requests
    /// should then go to the host that takes over.
    #[inline]
    pub(crate) fn has_moved(&self) -> bool {
        let tenure = self.tenure.as_ref();
        tenure.is_some_and(|tenure| tenure.has_ended() || self.phase() == Phase::Cancelling)
    }

    /// Returns the store's status, including a stall, or a lease expiry that the store has not
    /// noticed yet.
    pub(crate) fn store_status(&self) -> StoreStatus {
        let mut status = self.store.status();
        let lapse = self.is_lease_lapsed().then_some(StopReason::Unconfirmed);
        let stall = self.store.is_stalled().then_some(StopReason::Stalled);
        status.stopped = status.stopped.or(lapse).or(stall);
        status
    }

    pub(super) fn note_store_stop(&self, why: Option<StopReason>) {
        if let (Some(tenure), Some(StopReason::Moved | StopReason::Closed)) = (&self.tenure, why) {
            tenure.is_over.store(true, Ordering::Release);
            self.stop.notify_waiters();
        }
    }
}
