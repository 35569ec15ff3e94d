//! Stands between manager and store: tells the auditor what passes, and holds answers back.

use std::collections::VecDeque;
use std::sync::Arc;

use oncue_core::message::Message;
use oncue_core::unit_of_work::{Receipt, Unit};
use oncue_store::embedded::EmbeddedStore;
use oncue_store::wrapper::Wrapper;
use oncue_store::{Commit, CommitAnswer, CommitError, MessageState, Store};
use parking_lot::Mutex;

use crate::auditor::{SharedAuditor, Submitted};
use crate::oracle::Effects;
use crate::plan::name;

pub(crate) struct Witness {
    pub(super) store: EmbeddedStore,
    pub(super) auditor: SharedAuditor,
    under_way: Mutex<Vec<(Commit, Submitted, CommitAnswer)>>,
    held_back: Mutex<VecDeque<(CommitAnswer, Result<Receipt, CommitError>)>>,
}

impl Witness {
    pub(crate) fn new(store: EmbeddedStore, auditor: SharedAuditor) -> Arc<Self> {
        Arc::new(Self {
            store,
            auditor,
            under_way: Mutex::default(),
            held_back: Mutex::default(),
        })
    }

    pub(crate) fn unanswered(&self) -> Vec<Effects> {
        let under_way = self.under_way.lock();
        under_way
            .iter()
            .map(|(_, unit, _)| unit.effects.clone())
            .collect()
    }

    pub(crate) fn has_units(&self) -> bool {
        !self.under_way.lock().is_empty()
    }

    /// Takes the store's answers to the auditor.
    pub(crate) fn collect(&self) {
        let mut under_way = self.under_way.lock();
        if under_way.is_empty() {
            return;
        }
        let mut answers = Vec::new();
        for (mut commit, unit, sender) in std::mem::take(&mut *under_way) {
            let Some(answer) = commit.try_answer() else {
                under_way.push((commit, unit, sender));
                continue;
            };
            self.held_back.lock().push_back((sender, answer.clone()));
            answers.push((unit, answer));
        }
        self.auditor.lock().answered(answers);
    }

    /// One step of everything that an answer waits for.
    pub(super) fn catch_up(&self) {
        self.store.step_committer();
        self.collect();
        self.deliver();
    }

    pub(super) fn has_answers(&self) -> bool {
        !self.held_back.lock().is_empty()
    }

    /// Gives the oldest answer to whoever waits for it.
    pub(super) fn deliver(&self) {
        if let Some((sender, answer)) = self.held_back.lock().pop_front() {
            sender.send(answer);
        }
    }
}

impl Wrapper for Witness {
    fn inner(&self) -> &dyn Store {
        &self.store
    }

    fn after_take(&self, taken: &[Message]) {
        self.auditor.lock().taken(taken, &|entry| {
            let found = self.store.find(&name(entry.standing.queue), entry.id);
            matches!(found, Ok(Some(found)) if found.state == MessageState::InUnit)
        });
    }

    fn on_commit(&self, unit: Unit) -> Commit {
        let submitted = self.auditor.lock().submitted(&unit);
        let (sender, commit) = Commit::pending(&unit);
        self.under_way
            .lock()
            .push((self.store.commit(unit), submitted, sender));
        commit
    }
}
