//! Each owner of a shared store has an auditor of its own, as one that is deposed may still run.

use std::sync::Arc;

use super::{Auditor, Contents};
use crate::oracle::{Effects, Entry};

impl Auditor {
    /// The auditor of the next owner, which has `found` that in the store. Of the units that are
    /// `unanswered` here, the first may be there as one batch.
    pub(crate) fn heir(&self, unanswered: &[Effects], found: &Contents) -> Self {
        let with = |count: usize| {
            let mut heir = Self {
                is_shared: true,
                epoch: self.epoch,
                oracle: self.oracle.clone(),
                rules: self.rules.clone(),
                ordered: self.ordered.clone(),
                in_doubt: self.in_doubt.clone(),
                letters: self.letters.clone(),
                leases: self.leases.clone(),
                ..Self::new(self.setup, Arc::clone(&self.clock), self.trace.is_some())
            };
            if count > 0 {
                heir.in_doubt.push(batch_of(&unanswered[..count], found));
            }
            heir.store_opened(found);
            heir
        };
        let mut guesses = (0..=unanswered.len()).map(with);
        let fitting = guesses.find(|heir| heir.verdict().is_ok());
        fitting.unwrap_or_else(|| with(0))
    }

    /// Adds the handler calls that a `later` owner has made. A host that was deposed before it
    /// started may find them in that owner's list of in-flight messages.
    pub(crate) fn learn_calls(&mut self, later: &Self) {
        for (sequence, (_, calls)) in &mut self.letters {
            let theirs = later.letters.get(sequence).map_or(0, |(_, calls)| *calls);
            *calls = theirs.max(*calls);
        }
    }

    /// The host may have lost the store, so calls that fail under its tasks need not be charged.
    pub(crate) fn lease_lapses(&mut self) {
        self.process.refusals += 1;
    }

    /// Takes over what the auditor of a host has found, counted and noted.
    pub(crate) fn hear(&mut self, host: usize, other: &mut Self) {
        if let (Some(all), Some(its)) = (&mut self.trace, &mut other.trace) {
            let lines = its.drain(..).filter(|_| self.finding.get().is_none());
            all.extend(lines.map(|line| line.replacen("ms   ", &format!("ms    host {host}:"), 1)));
        }
        while let Some((situation, times)) = other.reached.pop_first() {
            *self.reached.entry(situation).or_default() += times;
        }
        if let Some(finding) = other.finding.get() {
            self.fail(finding.promise, format!("host {host}: {}", finding.detail));
        }
    }
}

/// Leaves out the puts that left no trace: one that a task works on may wait for the next batch.
fn batch_of(units: &[Effects], found: &Contents) -> Vec<Effects> {
    let has_waited = |put: &Entry| {
        let mut settles = units.iter().flat_map(|unit| &unit.settles);
        !put.letter.volatile
            && !found.has(put.id)
            && !settles.any(|(sequence, _)| *sequence == put.id.sequence)
    };
    let is_in = |unit: &&Effects| unit.puts.is_empty() || !unit.puts.iter().all(has_waited);
    units.iter().filter(is_in).cloned().collect()
}
