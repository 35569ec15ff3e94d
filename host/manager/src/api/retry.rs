//! Ending the retry delays of a whole queue.

use oncue_core::names::QueueName;
use oncue_core::unit_of_work::{Disposition, Wait};
use oncue_store::MessageState;

use super::Handle;
use super::bulk::{BULK_PAGE, MAX_BULK_PAGES, interrupted};
use crate::contract::error::ApiError;

impl Handle {
    /// Makes every message that waits for a retry ready, with its backout count; answers how many.
    /// The queue is walked once, so one that fails again meanwhile waits as usual.
    ///
    /// # Errors
    /// `unknown-queue`, `draining`, or a store that does not write.
    pub async fn retry_now(&self, queue: &QueueName) -> Result<u64, ApiError> {
        let mut retried = 0;
        match self.retry_pages(queue, &mut retried).await {
            Ok(()) => Ok(retried),
            Err(error) => Err(interrupted(error, queue, retried)),
        }
    }

    async fn retry_pages(&self, queue: &QueueName, retried: &mut u64) -> Result<(), ApiError> {
        let mut cursor = None;
        for _ in 0..MAX_BULK_PAGES {
            let mut page = self.browse(queue, cursor, BULK_PAGE, false)?;
            page.messages
                .retain(|found| matches!(found.state, MessageState::Waiting(Wait::Retry, _)));
            let ready: Vec<_> = page
                .messages
                .iter()
                .map(|found| (found, Disposition::Requeue(found.message.attempts)))
                .collect();
            *retried += self.settle_page(queue, ready.into_iter()).await?;
            cursor = page.next;
            if cursor.is_none() {
                break;
            }
            self.give_way().await?;
        }
        Ok(())
    }
}
