//! Reports the last error of a message that is waiting for a retry, and ends retry delays early.

use std::collections::BTreeSet;

use oncue_core::message::Message;
use oncue_core::names::QueueName;
use oncue_core::unit_of_work::{Disposition, Wait};
use oncue_store::{Browsed, MessageState};

use super::bulk::{check_none_damaged, interrupted};
use super::handle::Messages;
use super::scan::Scan;
use crate::contract::error::ApiError;
use crate::contract::failures::LastFailure;

impl Messages<'_> {
    /// Returns the error of the last failed attempt on a message, if the error is still in memory.
    /// A dead letter's error is in its dead-letter record instead.
    #[must_use]
    pub fn last_error(self, message: &Message, state: MessageState) -> Option<LastFailure> {
        // A failure during a target's outage is not counted as an attempt.
        let has_failed = message.attempts.backout_count > 0
            || matches!(state, MessageState::Waiting(Wait::Retry, _));
        if !has_failed || message.dead_letter.is_some() {
            return None;
        }
        let mut error = self.shared.failing.last_errors.of(message.header.id)?;
        error.time = self.shared.to_wall(error.time);
        Some(error)
    }

    /// Ends the retry delay of every message on the queue, keeping its backout count, and returns
    /// the number of messages. A message that fails again during the call waits as usual.
    ///
    /// # Errors
    /// `unknown-queue`, `draining`, or a failed write.
    pub async fn retry_now(self, queue: &QueueName) -> Result<u64, ApiError> {
        let mut retried = 0;
        match self.retry_pages(queue, &mut retried).await {
            Ok(()) => Ok(retried),
            Err(error) => Err(interrupted(error, queue, retried)),
        }
    }

    async fn retry_pages(self, queue: &QueueName, retried: &mut u64) -> Result<(), ApiError> {
        let mut damaged = 0;
        let mut scan = Scan::new(self.handle, queue);
        while let Some(page) = scan.next_page().await? {
            damaged += page.damaged;
            let is_retry =
                |it: &&Browsed| matches!(it.state, MessageState::Waiting(Wait::Retry, _));
            let waiting = page.messages.iter().filter(is_retry);
            let ready =
                Vec::from_iter(waiting.map(|it| (it, Disposition::Requeue(it.message.attempts))));
            let (ready, busy) = (ready.into_iter(), &mut BTreeSet::new());
            *retried += self.handle.settle_page(queue, ready, busy).await?;
        }
        check_none_damaged(queue, damaged)
    }
}
