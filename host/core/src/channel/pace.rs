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

    /// Records that a batch got no response, and halves the batch size limit if the same batch has
    /// failed before.
    ///
    /// A status query must succeed between two attempts. A repeated failure therefore suggests that
    /// the batch is too large, not that the connection is down.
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

/// Counts how often each destination queue was found full.
///
/// A destination that has used up its retries gets no more for the rest of the batch. Otherwise two
/// full destinations would alternately reset each other's count, and each round of retries would
/// deliver only one message.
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

    /// Records that a batch was delivered, either completely or up to a message for the full queue
    /// `cut_at`. Resets the retry counts, except for other destinations that have no retries left.
    pub fn delivered(&mut self, cut_at: Option<&QueueName>, retries: u32) {
        match cut_at {
            Some(cut_at) => self
                .times
                .retain(|(target, times)| target != cut_at && *times >= retries),
            None => *self = Self::default(),
        }
    }
}
