//! Turns off batching for a handler whose results would depend on it.
//!
//! A batch holds its input messages and its puts in one unit of work. A get or a browse would miss
//! both, a get could return a message ahead of an earlier one of its group, and a request would
//! overtake the puts of earlier calls.

use oncue_core::names::QueueName;

use super::session::LiveSession;
use crate::contract::port::PortError;

impl LiveSession {
    /// Returns whether batching has been turned off for the task's component.
    pub(super) fn is_unbatched(&self) -> bool {
        let unbatched = self.shared.unbatched.lock();
        (unbatched.get(&self.spec.process)).is_some_and(|it| **it == *self.spec.component.digest)
    }

    /// Checks that the handler's batch hides nothing on `queue` from a get, a browse or a count.
    ///
    /// # Errors
    /// Cancels the call otherwise, so that it is repeated alone.
    pub(super) fn check_read_in_batch(&self, queue: &QueueName) -> Result<(), PortError> {
        if self.may_batch() && *queue == self.spec.queue {
            let unit = self.unit.lock();
            let own = 1 + unit.call_reads.gets as usize;
            let has_others = unit.taken.iter().filter(|it| !it.is_reply).count() > own;
            drop(unit);
            if has_others {
                return Err(self.unbatch());
            }
        }
        self.check_earlier_puts(queue)
    }

    /// Checks that a request to `queue` overtakes no uncommitted work of the batch's earlier calls.
    /// The responder may share the handler's state or database.
    ///
    /// # Errors
    /// Cancels the call otherwise, so that it is repeated alone.
    pub(super) fn check_request_in_batch(&self, queue: &QueueName) -> Result<(), PortError> {
        let unit = self.unit.lock();
        let first = unit.taken.first().map(|it| it.delivered.message.header.id);
        let has_data = self.sql.is_some() || !(unit.reads.is_empty() && unit.writes.is_empty());
        let may_overtake = self.may_batch() && first != unit.input && has_data;
        drop(unit);
        match may_overtake {
            true => Err(self.unbatch()),
            false => self.check_earlier_puts(queue),
        }
    }

    fn check_earlier_puts(&self, queue: &QueueName) -> Result<(), PortError> {
        if !self.may_batch() {
            return Ok(());
        }
        let unit = self.unit.lock();
        let mut earlier = unit.puts.iter().take(unit.call_reads.earlier_puts);
        let has_put = earlier.any(|put| put.queue == *queue);
        drop(unit);
        match has_put {
            true => Err(self.unbatch()),
            false => Ok(()),
        }
    }

    fn may_batch(&self) -> bool {
        self.spec.attributes.batch > 1 && !self.spec.component.style.works_the_queue()
    }

    #[cold]
    fn unbatch(&self) -> PortError {
        if !self.is_unbatched() {
            let (process, digest) = (self.spec.process.clone(), &self.spec.component.digest);
            (self.shared.unbatched.lock()).insert(process, digest.as_str().into());
            tracing::info!(queue = %self.spec.queue, process = %self.spec.process,
                "batching is turned off, because the handler reads or sends requests to a queue \
                 that its batch also uses; set batch = 1 to avoid one repeated call at each start");
        }
        self.unit.lock().call_reads.must_run_alone = true;
        PortError::Cancelled("the call is repeated outside its batch".to_owned())
    }

    /// Returns whether the current call was cancelled so that it can be repeated alone.
    pub(super) fn must_run_alone(&self) -> bool {
        self.unit.lock().call_reads.must_run_alone
    }
}
