//! The owners in the order of their claims, which need not be that in which they start and end.

use std::collections::BTreeMap;
use std::sync::Arc;

use oncue_store::embedded::EmbeddedStore;

use crate::auditor::{Contents, SharedAuditor};
use crate::host::Witness;

/// One host's time as the owner.
struct Turn {
    host: usize,
    auditor: SharedAuditor,
    /// What the store held when it began.
    found: Contents,
}

pub(super) struct Succession {
    judge: SharedAuditor,
    /// By epoch.
    turns: BTreeMap<u64, Turn>,
    /// Of those whose store is open.
    witnesses: BTreeMap<u64, Arc<Witness>>,
}

impl Succession {
    pub(super) fn new(judge: SharedAuditor) -> Self {
        Self {
            judge,
            turns: BTreeMap::new(),
            witnesses: BTreeMap::new(),
        }
    }

    /// The store must hold what the owner before has committed.
    pub(super) fn begin(
        &mut self,
        (epoch, host): (u64, usize),
        store: EmbeddedStore,
        found: Contents,
    ) -> Arc<Witness> {
        let before = self.turns.range(..epoch).next_back();
        let witness = before.and_then(|(epoch, _)| self.witnesses.get(epoch));
        let unanswered = witness.map_or(Vec::new(), |witness| witness.unanswered());
        let last = before.map_or(&self.judge, |(_, turn)| &turn.auditor);
        let mut heir = last.lock().heir(&unanswered, &found);
        for (_, later) in self.turns.range(epoch..) {
            heir.learn_calls(&later.auditor.lock());
        }
        if witness.is_some() {
            heir.reach("deposed owner still runs");
        }
        let auditor = Arc::new(heir.into());
        let witness = Witness::new(store, Arc::clone(&auditor));
        self.witnesses.insert(epoch, Arc::clone(&witness));
        self.turns.insert(
            epoch,
            Turn {
                host,
                auditor,
                found,
            },
        );
        witness
    }

    /// What it has answered since it was deposed must be true of what the next owner found.
    pub(super) fn end(&mut self, epoch: u64) {
        self.listen();
        self.witnesses.remove(&epoch);
        let turn = &self.turns[&epoch];
        if let Some((_, next)) = self.turns.range(epoch + 1..).next()
            && let Err(finding) = turn.auditor.lock().heir(&[], &next.found).verdict()
        {
            let (host, detail) = (turn.host, finding.detail);
            let detail = format!("by the answers of the deposed host {host}, {detail}");
            self.judge.lock().fail(finding.promise, detail);
        }
    }

    /// Takes the stores' answers to their auditors, and what those say to the judge.
    pub(super) fn listen(&self) {
        for (epoch, witness) in &self.witnesses {
            witness.collect();
            let turn = &self.turns[epoch];
            self.judge.lock().hear(turn.host, &mut turn.auditor.lock());
        }
    }
}
