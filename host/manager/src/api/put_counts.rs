//! Tracks the destination queues of a request's puts, and counts the puts even if the request is
//! cancelled during its commit.

use std::sync::Arc;

use oncue_core::unit_of_work::PutAnswer;
use oncue_store::Commit;

use super::handle::Handle;
use crate::queues::QueueState;
use crate::queues::declared::Reservations;

/// The destination queues of a request's puts, one per put. A request with a single put needs no
/// allocation.
#[derive(Default)]
pub(super) struct QueueStates {
    first: Option<Arc<QueueState>>,
    more: Vec<Arc<QueueState>>,
    /// The room that the request has reserved on AMQP-declared queues with a length limit. `None`
    /// if no destination queue was declared by an AMQP client.
    pub(super) reservations: Option<Reservations>,
}

impl QueueStates {
    pub(super) fn push(&mut self, queue_state: Arc<QueueState>) {
        match &self.first {
            None => self.first = Some(queue_state),
            Some(_) => self.more.push(queue_state),
        }
    }

    pub(super) fn each(&self, mut look: impl FnMut(&QueueState)) {
        for queue_state in self.first.iter().chain(&self.more) {
            look(queue_state);
        }
    }

    /// Increments the put counter of each destination queue, skipping puts that were duplicates.
    pub(super) fn count_puts(&self, answers: &[PutAnswer]) {
        for (queue_state, answer) in self.first.iter().chain(&self.more).zip(answers) {
            if !answer.repeated {
                queue_state.count_puts(1);
            }
        }
    }
}

/// A drop guard that updates the queues' put counters even if the request is cancelled during its
/// commit.
///
/// On drop, it hands the commit to a background task. The queue space reserved for the puts stays
/// reserved until the commit completes.
pub(super) struct PendingPuts<'a> {
    handle: &'a Handle,
    pub(super) queue_states: &'a mut QueueStates,
    pub(super) commit: Option<Commit>,
}

impl<'a> PendingPuts<'a> {
    pub(super) fn new(handle: &'a Handle, queue_states: &'a mut QueueStates) -> Self {
        Self {
            handle,
            queue_states,
            commit: None,
        }
    }

    /// Disables the cleanup that this guard runs on drop. Call it once the commit's result has been
    /// received.
    #[inline]
    pub(super) fn disarm(mut self) {
        self.commit = None;
    }

    #[cold]
    fn count_later(&mut self, commit: Commit) {
        let Ok(runtime) = tokio::runtime::Handle::try_current() else {
            return;
        };
        let (handle, queue_states) = (self.handle.clone(), std::mem::take(self.queue_states));
        runtime.spawn(async move {
            match commit.await {
                Ok(receipt) => {
                    queue_states.count_puts(&receipt.puts);
                    let repeated = receipt.puts.iter().filter(|it| it.repeated).count() as u64;
                    let counts = &handle.shared.metrics.applications;
                    counts.put.add(receipt.puts.len() as u64 - repeated);
                    counts.repeated.add(repeated);
                }
                Err(error) => handle.shared.note_refusal(&error),
            }
        });
    }
}

impl Drop for PendingPuts<'_> {
    #[inline]
    fn drop(&mut self) {
        if let Some(commit) = self.commit.take() {
            self.count_later(commit);
        }
    }
}
