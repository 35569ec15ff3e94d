//! Work on all messages of a queue. It is done in small units of work, one at a time, so that the
//! store's lock, its committer and the caller's thread serve everybody else in between.

use oncue_core::code::Code;
use oncue_core::message::Sequence;
use oncue_core::names::QueueName;
use oncue_core::quantity::number_of;
use oncue_core::unit_of_work::{Disposition, Settle, Unit};
use oncue_store::{Browsed, MessageState, Select, StoreError, Take};

use super::Handle;
use super::messages::ClaimedMessages;
use crate::contract::error::ApiError;
use crate::queues::Phase;

/// Messages of one unit.
pub(super) const BULK_PAGE: usize = 250;

/// Pages of one walk through a queue, which may grow meanwhile: ten million messages.
pub(super) const MAX_BULK_PAGES: usize = 40_000;

impl Handle {
    /// Removes all messages that were put before the call and that nobody holds; answers how
    /// many.
    ///
    /// # Errors
    /// `unknown-queue`, `draining`, or a store that does not write. What was removed until then is
    /// gone, and the error says how much.
    pub async fn clear(&self, queue: &QueueName) -> Result<u64, ApiError> {
        self.queue_state(queue)?;
        let mut clear = Clear {
            handle: self,
            queue,
            end: self.shared.store.next_id().sequence,
            removed: 0,
        };
        match clear.run().await {
            Ok(()) => Ok(clear.removed),
            Err(error) => Err(interrupted(error, queue, clear.removed)),
        }
    }

    /// Between two pages: lets others run, and ends the work when the host stops.
    pub(super) async fn give_way(&self) -> Result<(), ApiError> {
        tokio::task::yield_now().await;
        match self.shared.phase() {
            Phase::Running => Ok(()),
            _ => Err(ApiError::new(
                Code::Draining,
                "the queue manager is stopping; ask again for the rest when it runs",
            )),
        }
    }

    /// Settles those of a page's messages that nobody holds, in one unit; answers how many.
    pub(super) async fn settle_page<'a>(
        &self,
        queue: &QueueName,
        page: impl Iterator<Item = (&'a Browsed, Disposition)>,
    ) -> Result<u64, ApiError> {
        let mut unit = BulkUnit::new(self, queue);
        for (browsed, disposition) in page {
            let id = browsed.message.header.id;
            let in_flight = matches!(
                browsed.state,
                MessageState::InUnit | MessageState::Leased(_)
            );
            let store = &self.shared.store;
            if !in_flight && store.take_any(unit.held.owner, queue, id)?.is_some() {
                unit.settle(id.sequence, disposition);
            }
        }
        unit.commit().await
    }
}

/// The error of work that got part of the way. Logged too: whoever asked may have left.
pub(super) fn interrupted(mut error: ApiError, queue: &QueueName, done: u64) -> ApiError {
    if done > 0 {
        let done = number_of(done, "message");
        error.message = format!("the work on queue \"{queue}\" ended after {done}: {error}");
        tracing::warn!("{error}");
    }
    error
}

struct Clear<'a> {
    handle: &'a Handle,
    queue: &'a QueueName,
    /// Messages from here on were put after the clear was asked for, and stay.
    end: Sequence,
    removed: u64,
}

impl Clear<'_> {
    async fn run(&mut self) -> Result<(), ApiError> {
        while self.remove_oldest_ready().await? == BULK_PAGE as u64 {
            self.handle.give_way().await?;
        }
        // A message may slip behind a walk: it falls due, or the head of its group is removed.
        while self.remove_browsed().await? > 0 {}
        Ok(())
    }

    /// The cheap way, for what is ready: a take reads each message once, outside the store's lock.
    async fn remove_oldest_ready(&mut self) -> Result<u64, ApiError> {
        let shared = &self.handle.shared;
        let mut unit = BulkUnit::new(self.handle, self.queue);
        let take = Take {
            queue: self.queue.clone(),
            owner: unit.held.owner,
            select: Select::Next,
            max: BULK_PAGE,
            fifo: true,
            skip_suspects: true,
            now: shared.now(),
        };
        let taken = match shared.store.take(&take) {
            // A browse passes over a damaged message, and logs it.
            Err(StoreError::Corrupt(_)) => return Ok(0),
            taken => taken?,
        };
        let mut newer = Vec::new();
        for message in taken {
            match message.header.id.sequence {
                sequence if sequence < self.end => unit.settle(sequence, Disposition::Remove),
                sequence => newer.push((self.queue.clone(), sequence)),
            }
        }
        shared.store.release(take.owner, &newer);
        let removed = unit.commit().await?;
        self.removed += removed;
        Ok(removed)
    }

    /// One walk through messages of every state.
    async fn remove_browsed(&mut self) -> Result<u64, ApiError> {
        let (before, end) = (self.removed, self.end);
        let mut cursor = None;
        for _ in 0..MAX_BULK_PAGES {
            let mut page = self.handle.browse(self.queue, cursor, BULK_PAGE, false)?;
            page.messages
                .retain(|browsed| browsed.message.header.id.sequence < end);
            let removals = page
                .messages
                .iter()
                .zip(std::iter::repeat(Disposition::Remove));
            self.removed += self.handle.settle_page(self.queue, removals).await?;
            cursor = page.next;
            if cursor.is_none() {
                break;
            }
            self.handle.give_way().await?;
        }
        Ok(self.removed - before)
    }
}

/// Taken messages of one queue and what becomes of them. Given back unless it commits.
struct BulkUnit<'a> {
    queue: &'a QueueName,
    held: ClaimedMessages<'a>,
    settles: Vec<Settle>,
}

impl<'a> BulkUnit<'a> {
    fn new(handle: &'a Handle, queue: &'a QueueName) -> Self {
        let held = ClaimedMessages {
            handle,
            owner: handle.shared.new_owner(),
            places: Vec::new(),
        };
        Self {
            queue,
            held,
            settles: Vec::new(),
        }
    }

    fn settle(&mut self, sequence: Sequence, disposition: Disposition) {
        self.held.places.push((self.queue.clone(), sequence));
        self.settles.push(Settle {
            queue: self.queue.clone(),
            sequence,
            disposition,
        });
    }

    async fn commit(self) -> Result<u64, ApiError> {
        let Self {
            queue,
            held,
            settles,
        } = self;
        let count = settles.len() as u64;
        if count > 0 {
            let shared = &held.handle.shared;
            let unit = Unit {
                owner: Some(held.owner),
                settles,
                ..Unit::default()
            };
            shared.store.commit(unit).await?;
            shared.settled(queue, held.places.iter().map(|(_, sequence)| *sequence));
            held.settled();
        }
        Ok(count)
    }
}
