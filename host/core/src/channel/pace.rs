//! What a sender learns from tries that fail. None of it is durable.

use super::Position;
use crate::message::Sequence;
use crate::names::QueueName;

/// How many messages the way carries at once. A proxy's limit or a slow line would else refuse the
/// same batch for ever.
#[derive(Clone, Copy, Debug, Default)]
pub struct BatchSize {
    /// `None` while the channel's attribute holds.
    fitting: Option<usize>,
    failed: Option<Position>,
}

impl BatchSize {
    /// The most messages of the next request; `most` is the channel's attribute.
    #[must_use]
    pub fn limit(&self, most: u32) -> usize {
        self.fitting.unwrap_or(usize::MAX).min(most as usize)
    }

    /// A batch was not answered. A question was answered between two tries of the same one, so
    /// the second failure is not that of the link.
    pub fn failed(&mut self, batch: Position, messages: usize) {
        if self.failed.replace(batch) == Some(batch) || self.fitting.is_some() {
            self.fitting = Some((messages / 2).max(1));
        }
    }

    /// Grows slowly, since each failure costs a delay.
    pub fn delivered(&mut self, most: u32) {
        let grown = self.fitting.map(|fitting| fitting + fitting / 8 + 1);
        self.fitting = grown.filter(|grown| *grown < most as usize);
    }
}

/// How often each target was found full. Retries that are used up stay so for all members of that
/// batch, or two full targets in turn would let one message pass for each round of retries.
#[derive(Clone, Debug, Default)]
pub struct FullTargets {
    /// At most one entry for each of those members.
    times: Vec<(QueueName, u32)>,
    /// The last of them.
    through: Option<Sequence>,
}

impl FullTargets {
    /// The target of the first message of a batch, whose members are `first` to `last`, is full.
    pub fn found(&mut self, target: QueueName, first: Sequence, last: Sequence) {
        if self.through < Some(first) {
            (self.times, self.through) = (Vec::new(), Some(last));
        }
        match self.times.iter_mut().find(|(known, _)| *known == target) {
            Some((_, times)) => *times = times.saturating_add(1),
            None => self.times.push((target, 1)),
        }
    }

    /// The targets that get no more retries in a batch that begins with `first`.
    #[must_use]
    pub fn used_up(&self, first: Sequence, retries: u32) -> Vec<QueueName> {
        let times = self.times.iter().filter(|_| self.through >= Some(first));
        let used_up = times.filter(|(_, times)| *times >= retries);
        used_up.map(|(target, _)| target.clone()).collect()
    }

    /// A batch has arrived, up to a message for `cut_at`. That target gets its retries again.
    pub fn delivered(&mut self, cut_at: Option<&QueueName>, retries: u32) {
        match cut_at {
            Some(cut_at) => self
                .times
                .retain(|(target, times)| target != cut_at && *times >= retries),
            None => *self = Self::default(),
        }
    }
}
