//! A store wrapper that records every commit. Tests judge a handler by what was committed, not by
//! what the handler or the queue manager reports.
//!
//! The wrapped in-memory store does all the work. To inject a redelivery, the wrapper refuses one
//! commit as a state conflict. The manager then rolls back the unit and delivers the message again.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use oncue_core::unit_of_work::{Disposition, Put, Settle, StateWrite, Unit};
use oncue_store::memory::MemoryStore;
use oncue_store::wrapper::Wrapper;
use oncue_store::{Commit, CommitError, Store};
use parking_lot::Mutex;

use super::probe::InjectedFault;

/// The puts, message removals and state writes of one store commit, recorded for a handler test.
#[derive(Clone, Debug, Default)]
pub(super) struct Committed {
    /// Whether the commit is a handler's unit of work.
    pub(super) by_handler: bool,
    /// The messages that this commit put on queues. The producer may be a handler, an application
    /// or the queue manager.
    pub(super) puts: Vec<Put>,
    /// The messages that the commit removed, moved or returned to their queue.
    pub(super) settles: Vec<Settle>,
    /// The commit's writes to key-value state.
    pub(super) writes: Vec<StateWrite>,
}

/// An in-memory store that records its commits and can refuse one of them.
pub(super) struct LedgerStore {
    behind: MemoryStore,
    committed: Mutex<Vec<Committed>>,
    injected: InjectedFault,
    /// The number of the handler's commits that removed messages from a queue.
    done: AtomicUsize,
    was_injected: AtomicBool,
}

impl LedgerStore {
    /// Wraps the store `behind` to record its commits. If `injected` is `Redeliver(n)`, the wrapper
    /// refuses the handler's nth commit that consumes messages.
    pub(super) fn new(behind: MemoryStore, injected: InjectedFault) -> Self {
        Self {
            behind,
            committed: Mutex::default(),
            injected,
            done: AtomicUsize::new(0),
            was_injected: AtomicBool::new(false),
        }
    }

    /// Returns the commits made so far, in order.
    pub(super) fn committed(&self) -> Vec<Committed> {
        self.committed.lock().clone()
    }

    /// Returns whether the store has deliberately refused a commit, which makes the manager deliver
    /// the message again.
    pub(super) fn was_injected(&self) -> bool {
        self.was_injected.load(Ordering::SeqCst)
    }

    /// Returns the number of handler commits that removed messages from a queue. A commit that was
    /// refused to inject a fault is counted too.
    pub(super) fn done(&self) -> usize {
        self.done.load(Ordering::SeqCst)
    }
}

/// Returns whether `unit` is a handler's unit of work that removes messages from a queue.
fn consumes_messages(unit: &Unit) -> bool {
    let done = |settle: &Settle| settle.disposition == Disposition::Remove;
    is_handler_unit(unit) && unit.settles.iter().any(done)
}

fn is_handler_unit(unit: &Unit) -> bool {
    unit.owner.is_some() && unit.key_taken_is_conflict
}

/// Returns whether `unit` completes a handler's work whose database transaction has committed. The
/// manager makes such a unit after an injected redelivery, and checks its own records in it.
fn is_recovered_unit(unit: &Unit) -> bool {
    unit.owner.is_some() && !unit.reads.is_empty()
}

impl Wrapper for LedgerStore {
    fn inner(&self) -> &dyn Store {
        &self.behind
    }

    fn on_commit(&self, unit: Unit) -> Commit {
        let number = match consumes_messages(&unit) {
            true => self.done.fetch_add(1, Ordering::SeqCst) + 1,
            false => 0,
        };
        if number > 0 && self.injected == InjectedFault::Redeliver(number) {
            self.was_injected.store(true, Ordering::SeqCst);
            let what = "a redelivery injected by the test".to_owned();
            return Commit::refused(&unit, CommitError::Conflict(what));
        }
        let mut noted = Committed {
            by_handler: is_handler_unit(&unit) || is_recovered_unit(&unit),
            puts: unit.puts.clone(),
            settles: unit.settles.clone(),
            writes: unit.writes.clone(),
        };
        // Holding the lock keeps the records in commit order. The in-memory store does not block.
        let mut committed = self.committed.lock();
        let answer = self.behind.commit(unit).wait();
        if let Ok(receipt) = &answer {
            // A put that repeats an idempotency key creates no message.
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
        let store = LedgerStore::new(MemoryStore::new(1, 0), InjectedFault::Redeliver(1));
        assert!(store.pipelines());
    }
}
