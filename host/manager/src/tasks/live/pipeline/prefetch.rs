//! Buffers the messages that a task has taken from the store but not yet given to its handler.

use std::collections::VecDeque;

use oncue_core::message::Message;

use super::Pipeline;
use crate::tasks::task::Task;

impl Pipeline {
    pub(crate) fn prefetched_count(&self) -> usize {
        self.state.lock().prefetched.len()
    }

    /// Returns copies of the first `most` prefetched messages.
    pub(crate) fn peek_prefetched(&self, most: usize) -> Vec<Message> {
        self.state
            .lock()
            .prefetched
            .iter()
            .take(most)
            .cloned()
            .collect()
    }

    /// Adds messages to the task's prefetch buffer. They must have been taken from the store with
    /// the id from [`Self::owner`].
    pub(crate) fn add_prefetched(&self, messages: Vec<Message>) {
        let mut state = self.state.lock();
        if state.prefetched.is_empty() {
            // The conversion reuses the vector's allocation and copies nothing.
            state.prefetched = VecDeque::from(messages);
        } else {
            state.prefetched.extend(messages);
        }
    }

    /// Returns the next prefetched message. A message that has expired meanwhile is released, so
    /// that the scheduler can expire it.
    pub(crate) fn next_prefetched(&self, task: &Task) -> Option<Message> {
        loop {
            let message = self.state.lock().prefetched.pop_front()?;
            let expires = message.header.expires;
            if expires.is_none_or(|time| time > task.shared.now()) {
                return Some(message);
            }
            let place = (task.queue_state.name.clone(), message.header.id.sequence);
            task.shared.store.release(self.owner(), &[place]);
        }
    }

    pub(crate) fn release_prefetched(&self, task: &Task) {
        let mut state = self.state.lock();
        if state.prefetched.is_empty() {
            return;
        }
        let (owner, ahead) = (state.owner, std::mem::take(&mut state.prefetched));
        drop(state);
        let place = |message: &Message| (task.queue_state.name.clone(), message.header.id.sequence);
        let places: Vec<_> = ahead.iter().map(place).collect();
        task.shared.store.release(owner, &places);
    }
}
