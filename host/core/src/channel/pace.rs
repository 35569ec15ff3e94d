//! The adjustments that a channel's sender makes after failed deliveries. They are not persisted.

use super::Position;
use crate::message::Sequence;
use crate::names::QueueName;

/// An adaptive limit on the number of messages per request. Without it, a proxy's size limit or a
/// slow connection could fail the same batch forever.
#[derive(Clone, Copy, Debug, Default)]
pub struct BatchSize {
    /// The reduced limit, or `None` while the channel's `batch` attribute applies.
    fitting: Option<usize>,
    failed: Option<Position>,
}

impl BatchSize {
    /// Returns the maximum number of messages in the next request. `most` is the channel's `batch`
    /// attribute.
    #[must_use]
    pub fn limit(&self, most: u32) -> usize {
        self.fitting.unwrap_or(usize::MAX).min(most as usize)
    }

    /// Records that a batch got no response, and halves the limit if the same batch has failed
    /// before. A status query succeeds between two attempts, so a repeated failure points to the
    /// batch and not the connection.
    pub fn failed(&mut self, batch: Position, messages: usize) {
        if self.failed.replace(batch) == Some(batch) || self.fitting.is_some() {
            self.fitting = Some((messages / 2).max(1));
        }
    }

    /// Raises the limit after a successful delivery. It grows slowly, because each failure costs a
    /// retry delay.
    pub fn delivered(&mut self, most: u32) {
        let grown = self.fitting.map(|fitting| fitting + fitting / 8 + 1);
        self.fitting = grown.filter(|grown| *grown < most as usize);
    }
}

/// Counts how often each destination queue was found full. Once a destination's retries are used
/// up, that holds for the rest of the batch. Otherwise two full destinations would take turns, and
/// only one message would pass per round of retries.
#[derive(Clone, Debug, Default)]
pub struct FullTargets {
    /// The count per destination, with at most one entry per message of the batch.
    times: Vec<(QueueName, u32)>,
    /// The last message of the batch that the counts apply to.
    through: Option<Sequence>,
}

impl FullTargets {
    /// Records that the destination of a batch's first message is full. The batch spans `first` to
    /// `last`.
    pub fn found(&mut self, target: QueueName, first: Sequence, last: Sequence) {
        if self.through < Some(first) {
            (self.times, self.through) = (Vec::new(), Some(last));
        }
        match self.times.iter_mut().find(|(known, _)| *known == target) {
            Some((_, times)) => *times = times.saturating_add(1),
            None => self.times.push((target, 1)),
        }
    }

    /// Returns the destinations that have no retries left for a batch starting at `first`.
    #[must_use]
    pub fn used_up(&self, first: Sequence, retries: u32) -> Vec<QueueName> {
        let times = self.times.iter().filter(|_| self.through >= Some(first));
        let used_up = times.filter(|(_, times)| *times >= retries);
        used_up.map(|(target, _)| target.clone()).collect()
    }

    /// Records that a batch was delivered up to a message for the queue `cut_at`, and resets that
    /// destination's retries.
    pub fn delivered(&mut self, cut_at: Option<&QueueName>, retries: u32) {
        match cut_at {
            Some(cut_at) => self
                .times
                .retain(|(target, times)| target != cut_at && *times >= retries),
            None => *self = Self::default(),
        }
    }
}
