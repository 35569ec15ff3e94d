//! Reads all messages of a queue in pages. A scan either reaches the end of the queue or fails.

use oncue_core::code::Code;
use oncue_core::names::QueueName;
use oncue_store::Page;

use super::handle::Handle;
use crate::contract::error::ApiError;

/// The number of messages that a scan may read beyond the queue's initial depth. This ends the scan
/// of a queue that is filled faster than it is read.
const MAX_GROWTH: u64 = 10_000_000;

pub(super) struct Scan<'a> {
    handle: &'a Handle,
    queue: &'a QueueName,
    cursor: Option<String>,
    progress: Progress,
}

impl<'a> Scan<'a> {
    pub(super) fn new(handle: &'a Handle, queue: &'a QueueName) -> Self {
        let depth = handle.shared.depth(queue);
        Self {
            handle,
            queue,
            cursor: None,
            progress: Progress { depth, read: 0 },
        }
    }

    /// Returns the next page, or `None` after the last one. Yields to other tasks between pages.
    pub(super) async fn next_page(&mut self) -> Result<Option<Page>, ApiError> {
        if self.progress.read > 0 {
            if self.cursor.is_none() {
                return Ok(None);
            }
            self.progress.check(self.queue)?;
            self.handle.give_way().await?;
        }
        let mut page = self.handle.bulk_page(self.queue, self.cursor.take())?;
        self.cursor = page.next.take();
        self.progress.read += page.messages.len().max(1) as u64;
        Ok(Some(page))
    }
}

struct Progress {
    /// The queue's depth when the scan began.
    depth: u64,
    /// The number of messages read. An empty page counts as one.
    read: u64,
}

impl Progress {
    /// Fails if the scan of `queue` may not continue.
    fn check(&self, queue: &QueueName) -> Result<(), ApiError> {
        if self.read.saturating_sub(self.depth) < MAX_GROWTH {
            return Ok(());
        }
        tracing::warn!(%queue, "stopped scanning a queue that is filled faster than it is read");
        // The caller may have no right to the queue, so only the log names it.
        let text = format!(
            "the request must read a whole queue, but that queue received more than {MAX_GROWTH} \
             messages meanwhile; slow its producers down, and repeat the request"
        );
        Err(ApiError::new(Code::MessageInUse, text))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scan_is_limited_by_the_growth_of_a_queue_and_not_by_its_depth() {
        let depth = 3 * MAX_GROWTH;
        let check = |read| Progress { depth, read }.check(&QueueName::dead_letter());
        assert!(check(depth + MAX_GROWTH - 1).is_ok());
        assert!(check(depth + MAX_GROWTH).is_err());
    }
}
