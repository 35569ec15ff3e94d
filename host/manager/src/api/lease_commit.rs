//! Commits that give, extend or settle leases. While one is written the store does not find the
//! lease by its token, so whatever comes next for that lease must wait for the commit's end.

use std::collections::BTreeSet;
use std::mem::take;
use std::sync::Arc;

use oncue_core::unit_of_work::LeaseToken;
use oncue_store::{Commit, CommitError};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::messages::ClaimedMessages;

/// The tokens of the leases that are being changed: at most one for each commit under way.
#[derive(Default)]
pub(super) struct LeaseLocks {
    locked: Mutex<BTreeSet<u128>>,
    unlocked: Notify,
}

/// The sole right to change a lease, until it is dropped.
pub(super) struct LeaseLock {
    locks: Arc<LeaseLocks>,
    token: LeaseToken,
}

impl LeaseLocks {
    pub(super) async fn lock(self: &Arc<Self>, token: LeaseToken) -> LeaseLock {
        loop {
            let unlocked = self.unlocked.notified();
            if self.locked.lock().insert(token.0) {
                return LeaseLock {
                    locks: Arc::clone(self),
                    token,
                };
            }
            unlocked.await;
        }
    }
}

impl Drop for LeaseLock {
    fn drop(&mut self) {
        self.locks.locked.lock().remove(&self.token.0);
        self.locks.unlocked.notify_waiters();
    }
}

/// A commit under way. It keeps its messages and its lock to its end, even if its caller leaves.
pub(super) struct LeaseCommit<'a> {
    /// `None` once it is answered.
    pub(super) commit: Option<Commit>,
    pub(super) held: ClaimedMessages<'a>,
    /// Dropped after `held`, so that the next in line finds the message free.
    pub(super) lock: Option<LeaseLock>,
    /// The leases that it gives: released unless the caller learns of them.
    pub(super) new_leases: Vec<LeaseToken>,
}

impl LeaseCommit<'_> {
    pub(super) async fn finish(mut self) -> Result<(), CommitError> {
        if let Some(commit) = &mut self.commit {
            let answer = commit.await;
            self.commit = None;
            answer?;
        }
        self.held.places.clear();
        self.new_leases.clear();
        Ok(())
    }
}

impl Drop for LeaseCommit<'_> {
    fn drop(&mut self) {
        let new_leases = take(&mut self.new_leases);
        let Some(commit) = self.commit.take() else {
            self.held.handle.release_leases(new_leases);
            return;
        };
        let Ok(runtime) = tokio::runtime::Handle::try_current() else {
            return;
        };
        let (handle, owner) = (self.held.handle.clone(), self.held.owner);
        let (places, lock) = (take(&mut self.held.places), self.lock.take());
        runtime.spawn(async move {
            if commit.await.is_err() {
                handle.shared.store.release(owner, &places);
            }
            drop(lock);
            handle.release_leases(new_leases);
        });
    }
}
