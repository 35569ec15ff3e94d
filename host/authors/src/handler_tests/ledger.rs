//! The workshop's own ledger: a store that notes what was committed, so that what a handler did is
//! judged by what became durable and not by what the handler or the manager says of it.
//!
//! Everything is done by the memory store behind it. It can refuse one commit as a state conflict:
//! the manager then undoes the unit and the handler has the same message again.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use oncue_core::unit_of_work::{Disposition, Put, Settle, StateWrite, Unit};
use oncue_store::memory::MemoryStore;
use oncue_store::wrapper::Wrapper;
use oncue_store::{Commit, CommitError, Store};
use parking_lot::Mutex;

use super::probe::FaultOrder;

/// What one commit made durable, as far as handlers have to do with it.
#[derive(Clone, Debug, Default)]
pub(super) struct Committed {
    /// It is a handler's unit of work.
    pub(super) by_handler: bool,
    /// Messages put, by handlers, applications and the manager.
    pub(super) puts: Vec<Put>,
    /// What became of messages.
    pub(super) settles: Vec<Settle>,
    /// State written.
    pub(super) writes: Vec<StateWrite>,
}

/// A memory store that notes what it commits.
pub(super) struct LedgerStore {
    behind: MemoryStore,
    committed: Mutex<Vec<Committed>>,
    order: FaultOrder,
    /// Commits of a handler that ended well.
    done: AtomicUsize,
    struck: AtomicBool,
}

impl LedgerStore {
    /// An empty store that refuses what `order` says.
    pub(super) fn new(behind: MemoryStore, order: FaultOrder) -> Self {
        Self {
            behind,
            committed: Mutex::default(),
            order,
            done: AtomicUsize::new(0),
            struck: AtomicBool::new(false),
        }
    }

    /// What was committed so far, in order.
    pub(super) fn committed(&self) -> Vec<Committed> {
        self.committed.lock().clone()
    }

    /// True when the commit was refused that was to be.
    pub(super) fn has_struck(&self) -> bool {
        self.struck.load(Ordering::SeqCst)
    }

    /// Commits of a handler that ended well, the refused one too.
    pub(super) fn done(&self) -> usize {
        self.done.load(Ordering::SeqCst)
    }
}

/// A handler's unit that takes messages off their queues.
fn ends_well(unit: &Unit) -> bool {
    let done = |settle: &Settle| settle.disposition == Disposition::Remove;
    is_handlers(unit) && unit.settles.iter().any(done)
}

fn is_handlers(unit: &Unit) -> bool {
    unit.owner.is_some() && unit.key_taken_is_conflict
}

impl Wrapper for LedgerStore {
    fn inner(&self) -> &dyn Store {
        &self.behind
    }

    fn on_commit(&self, unit: Unit) -> Commit {
        let number = match ends_well(&unit) {
            true => self.done.fetch_add(1, Ordering::SeqCst) + 1,
            false => 0,
        };
        if number > 0 && self.order == FaultOrder::Redeliver(number) {
            self.struck.store(true, Ordering::SeqCst);
            let what = "the workshop's redelivery".to_owned();
            return Commit::refused(&unit, CommitError::Conflict(what));
        }
        let mut noted = Committed {
            by_handler: is_handlers(&unit),
            puts: unit.puts.clone(),
            settles: unit.settles.clone(),
            writes: unit.writes.clone(),
        };
        // The lock is held so that the order of the notes is that of the commits; a memory store
        // answers at once.
        let mut committed = self.committed.lock();
        let answer = self.behind.commit(unit).wait();
        if let Ok(receipt) = &answer {
            // A repeat under its key is no new message.
            let mut repeated = receipt.puts.iter().map(|put| put.repeated);
            noted.puts.retain(|_| repeated.next() != Some(true));
            committed.push(noted);
        }
        Commit::done(answer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn handlers_are_tested_on_the_pipelined_path_that_a_host_takes() {
        let store = LedgerStore::new(MemoryStore::new(1, 0), FaultOrder::Redeliver(1));
        assert!(store.pipelines());
    }
}
