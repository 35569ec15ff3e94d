//! Turns off batching for a handler that gets from or browses its own queue.
//!
//! A batch holds its messages in one unit of work. The handler would not see them on the queue, and
//! a get could return a message ahead of an earlier one of its group that the batch still holds.

use oncue_core::names::QueueName;

use super::session::LiveSession;
use crate::contract::port::PortError;

impl LiveSession {
    /// Returns whether the task's component is known to read its own queue.
    pub(super) fn reads_own_queue(&self) -> bool {
        let reader = self.queue_state.self_reader.lock();
        reader.as_deref() == Some(self.spec.component.digest.as_str())
    }

    /// Notes that the handler reads `queue`.
    ///
    /// # Errors
    /// Cancels the call if `queue` is its own and its unit of work holds other calls' messages.
    pub(super) fn check_read_in_batch(&self, queue: &QueueName) -> Result<(), PortError> {
        let spec = &self.spec;
        if spec.attributes.batch <= 1
            || *queue != spec.queue
            || spec.component.style.works_the_queue()
        {
            return Ok(());
        }
        *self.queue_state.self_reader.lock() = Some(spec.component.digest.as_str().into());
        let unit = self.unit.lock();
        let own = 1 + unit.call_reads.gets as usize;
        if unit.taken.iter().filter(|it| !it.is_reply).count() <= own {
            return Ok(());
        }
        Err(PortError::Cancelled(
            "the handler reads its own queue, so this message is retried alone and later messages \
             are not batched; no failed attempt is counted. Set batch = 1 to avoid this retry"
                .to_owned(),
        ))
    }
}
