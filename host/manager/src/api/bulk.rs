//! Operations on all messages of a queue. They run as a series of small units of work, so that
//! other clients can use the store in between.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use oncue_core::channel::envelope;
use oncue_core::code::Code;
use oncue_core::message::{DeadLetter, DeadLetterReason, Message, Sequence};
use oncue_core::names::QueueName;
use oncue_core::quantity::number_of;
use oncue_core::time::Timestamp;
use oncue_core::unit_of_work::{Disposition, Put, Settle, Unit};
use oncue_store::{Browsed, MessageState, Page, Select, StoreError, Take};

use super::dead_letters::group_of;
use super::handle::{Handle, Messages};
use super::messages::{ClaimedMessages, is_in_flight};
use super::pending_puts::{RedrivenKeys, pending_key};
use super::scan::Scan;
use crate::contract::channel::BATCH_BYTES;
use crate::contract::error::ApiError;
use crate::contract::original_put::FirstId;
use crate::queues::lost_marks::note_redrive;
use crate::queues::pending::settlement;
use crate::queues::redriven::mark_redriven;
use crate::queues::{Phase, QueueState, Settler};
use crate::tasks::request_marks::deletion_if_marked;

/// The number of messages per unit of work in a bulk operation.
pub(super) const BULK_PAGE: usize = 250;

impl Handle {
    /// Returns the period from the monotonic time `began` until now, converted to wall-clock time
    /// for comparison with message timestamps.
    pub(super) fn wall_period_since(&self, began: Timestamp) -> Period {
        Period {
            after: self.shared.to_wall(began),
            until: self.shared.wall(),
        }
    }

    /// Returns the next page of a scan through all messages of a queue.
    pub(super) fn bulk_page(
        &self,
        queue: &QueueName,
        cursor: Option<String>,
    ) -> Result<Page, ApiError> {
        self.messages().browse(queue, cursor, BULK_PAGE, false)
    }

    /// Yields to other tasks between two pages of a bulk operation. Fails if the host is stopping.
    pub(super) async fn give_way(&self) -> Result<(), ApiError> {
        tokio::task::yield_now().await;
        match self.shared.phase() {
            Phase::Running | Phase::HandingOver => Ok(()),
            _ => Err(self.refusal(ApiError::new(
                Code::Draining,
                "the queue manager is stopping; repeat the request for the remaining messages \
                 after it restarts",
            ))),
        }
    }

    /// Applies to each message in `page` its [`Disposition`], such as a move or a removal, and
    /// commits the changes. Messages in flight are skipped. Returns the number of messages changed.
    ///
    /// If a dead letter cannot be moved, its source queue and group are added to `busy_groups`.
    /// Later dead letters of those groups are not moved. Pass the same set for every page.
    pub(super) async fn settle_page<'a>(
        &self,
        queue: &QueueName,
        page: impl Iterator<Item = (&'a Browsed, Disposition)>,
        busy_groups: &mut BTreeSet<(QueueName, String)>,
    ) -> Result<u64, ApiError> {
        let mut unit = BulkUnit::new(self, queue);
        let mut done = 0;
        // A page is ordered by priority. Sort it by sequence, because messages for another manager
        // get new ids and their groups must stay in order.
        let mut page = Vec::from_iter(page);
        page.sort_by_key(|(browsed, _)| browsed.message.header.id.sequence);
        for (browsed, mut disposition) in page {
            let id = browsed.message.header.id;
            let is_move = matches!(disposition, Disposition::Move { .. });
            let record = browsed.message.dead_letter.as_deref().filter(|_| is_move);
            let group = record.and_then(|it| group_of(&browsed.message, it));
            // The group counts as busy until this message has been added to the unit.
            if let Some(group) = &group
                && !busy_groups.insert(group.clone())
            {
                continue;
            }
            let in_flight = is_in_flight(browsed.state);
            let store = &self.shared.store;
            if !in_flight && let Some(message) = store.take_any(unit.held.owner, queue, id)? {
                if is_move && marks(&message) != marks(&browsed.message) {
                    // It expired or was resent after the redrive chose it.
                    store.release(unit.held.owner, &[(queue.clone(), id.sequence)]);
                    continue;
                }
                if let Disposition::Requeue(attempts) = &mut disposition {
                    // The message may have failed again since it was browsed.
                    *attempts = message.attempts;
                }
                unit.settle(message, disposition);
                unit.route_last()?;
                if let Some(group) = &group {
                    busy_groups.remove(group);
                }
            }
            if unit.put_bytes >= BATCH_BYTES {
                let full = std::mem::replace(&mut unit, BulkUnit::new(self, queue));
                done += full.commit().await?;
            }
        }
        Ok(done + unit.commit().await?)
    }
}

impl Messages<'_> {
    /// Removes all messages that were put before the call and are not in flight, and returns their
    /// number.
    ///
    /// # Errors
    /// `unknown-queue`, `draining`, or a failed write. Messages removed before the error stay
    /// removed, and the error reports how many.
    pub async fn clear(self, queue: &QueueName) -> Result<u64, ApiError> {
        self.clear_messages(queue, false).await
    }

    /// Removes a queue's messages like [`Self::clear`]. If `ready_only` is set, removes only the
    /// messages that are ready for delivery.
    pub(super) async fn clear_messages(
        self,
        queue: &QueueName,
        ready_only: bool,
    ) -> Result<u64, ApiError> {
        let state = self.handle.queue_state(queue)?;
        // Restored messages sort first. A damaged message must not prevent the clear.
        if self.shared.guards_restores()
            && let Ok(oldest) = self.shared.store.earliest(queue, 1, 0)
            && let Some(oldest) = oldest.first()
        {
            self.shared.warn_of_removal(queue, oldest.message.header.id);
        }
        let _mark = ClearMark::on(Arc::clone(&state));
        let mut clear = Clear {
            handle: self.handle,
            queue,
            state: &state,
            end: self.shared.store.next_id().sequence,
            began: self.shared.now(),
            ready_only,
            removed: 0,
            damaged: 0,
        };
        let skips_overflow = self.shared.claim_overflow(&state).await?;
        let mut result = clear.run().await;
        if skips_overflow && result.is_ok() {
            result = self.shared.check_overflow_gone(&state);
        }
        match result {
            Ok(()) => Ok(clear.removed),
            Err(error) => Err(interrupted(error, queue, clear.removed)),
        }
    }
}

/// Returns the `(expired, resent)` flags of a dead letter, or `None` if the message is not a dead
/// letter.
fn marks(message: &Message) -> Option<(bool, bool)> {
    let record = message.dead_letter.as_ref()?;
    Some((record.expired, record.resent))
}

/// Adds to `error` that a bulk operation on `queue` stopped after `done` messages. Also logs the
/// error, because the client may have disconnected. Does nothing if `done` is 0.
pub(super) fn interrupted(mut error: ApiError, queue: &QueueName, done: u64) -> ApiError {
    if done > 0 {
        // A delete passes on the error of its last clear, which has a count of its own.
        let changed = done.saturating_add(error.changed_messages.into());
        if error.code == Code::StoreMoved {
            // `store-moved` would make the client repeat the whole request.
            let fact = "another host took over the shared store during the operation; repeat the \
                request for the remaining messages";
            error = ApiError::new(Code::Draining, fact);
        }
        let done = number_of(done, "message");
        let cause = error.public_message();
        error.advice = None;
        error.changed_messages = u32::try_from(changed).unwrap_or(u32::MAX);
        error.message = format!("the operation on queue \"{queue}\" stopped after {done}: {cause}");
        tracing::warn!("{error}");
    }
    error
}

/// Fails if a bulk operation had to skip damaged messages. Call it after the readable messages have
/// been processed, so that damage does not block them.
pub(super) fn check_none_damaged(queue: &QueueName, damaged: u64) -> Result<(), ApiError> {
    if damaged == 0 {
        return Ok(());
    }
    let text = format!(
        "skipped {messages} on queue \"{queue}\", and processed only the readable messages; stop \
         the host and run \"oncue verify\" on its data directory",
        messages = number_of(damaged, "damaged message")
    );
    Err(ApiError::new(Code::StoreCorrupt, text))
}

/// The interval from the start of a bulk operation until now. The operation skips messages that
/// were dead-lettered in this interval.
///
/// The interval has an end so that a dead letter with a wrong, future timestamp is not skipped
/// forever.
#[derive(Clone, Copy)]
pub(super) struct Period {
    after: Timestamp,
    until: Timestamp,
}

impl Period {
    /// Returns whether `record` shows that its message was dead-lettered within this time interval.
    pub(super) fn covers(self, record: Option<&DeadLetter>) -> bool {
        // The sequence number cannot tell, because dead-lettering does not change it.
        record.is_some_and(|record| self.after < record.time && record.time <= self.until)
    }
}

/// A guard that keeps dead letters from being redriven to a queue while the queue is being cleared.
///
/// A redriven message keeps its original sequence number. The clear would mistake it for an old
/// message and remove it.
struct ClearMark(Arc<QueueState>);

impl ClearMark {
    fn on(queue: Arc<QueueState>) -> Self {
        queue.clears.fetch_add(1, Ordering::SeqCst);
        Self(queue)
    }
}

impl Drop for ClearMark {
    fn drop(&mut self) {
        self.0.clears.fetch_sub(1, Ordering::SeqCst);
    }
}

pub(super) fn is_being_cleared(queue: &QueueState) -> bool {
    queue.clears.load(Ordering::SeqCst) > 0
}

struct Clear<'a> {
    handle: &'a Handle,
    queue: &'a QueueName,
    state: &'a QueueState,
    /// The sequence number of the first message put after the clear operation began. Messages from
    /// this number upward are kept.
    end: Sequence,
    /// The start time of the clear. Messages that became dead letters later are kept.
    began: Timestamp,
    ready_only: bool,
    removed: u64,
    /// The number of damaged messages that the latest scan skipped.
    damaged: u64,
}

impl Clear<'_> {
    async fn run(&mut self) -> Result<(), ApiError> {
        while self.remove_oldest_ready().await? == BULK_PAGE as u64 {
            self.handle.give_way().await?;
        }
        // Repeat, because a scan can miss a message that becomes due or becomes the head of its
        // group.
        while self.remove_browsed().await? > 0 {}
        if self.state.depth() > 0 {
            // Another clear may be removing the remaining messages. The store commits in order.
            let earlier = self.handle.shared.store.commit(Unit::default()).await;
            earlier.map_err(|error| self.handle.refusal(ApiError::from(error)))?;
        }
        check_none_damaged(self.queue, self.damaged)
    }

    /// Removes one batch of the oldest ready messages, and returns how many were removed.
    async fn remove_oldest_ready(&mut self) -> Result<u64, ApiError> {
        // Taking messages is cheaper than browsing for them, because each is read once and outside
        // the store's lock.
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
            // Leave damaged messages to the browse, which counts them.
            Err(StoreError::Corrupt(_)) => return Ok(0),
            taken => taken?,
        };
        let mut kept = Vec::new();
        let meanwhile = Period {
            after: self.began,
            until: shared.now(),
        };
        for message in taken {
            let sequence = message.header.id.sequence;
            if sequence < self.end
                && !shared.is_overdue(self.state, &message)
                && !meanwhile.covers(message.dead_letter.as_deref())
            {
                unit.settle(message, Disposition::Remove);
            } else {
                kept.push((self.queue.clone(), sequence));
            }
        }
        shared.store.release(take.owner, &kept);
        let removed = unit.commit().await?;
        self.removed += removed;
        Ok(removed)
    }

    /// Scans the queue once, removes the messages that predate the clear operation, and returns
    /// their number. If `ready_only` is set, only messages that are ready for delivery are removed.
    async fn remove_browsed(&mut self) -> Result<u64, ApiError> {
        let (before, end) = (self.removed, self.end);
        self.damaged = 0;
        let mut scan = Scan::new(self.handle, self.queue);
        while let Some(mut page) = scan.next_page().await? {
            self.damaged += page.damaged;
            let meanwhile = self.handle.wall_period_since(self.began);
            page.messages.retain(|Browsed { message, state, .. }| {
                message.header.id.sequence < end
                    && (!self.ready_only || *state == MessageState::Ready)
                    && !self.handle.shared.is_overdue(self.state, message)
                    && !meanwhile.covers(message.dead_letter.as_deref())
            });
            let removals = page.messages.iter().map(|it| (it, Disposition::Remove));
            let busy = &mut BTreeSet::new();
            self.removed += self.handle.settle_page(self.queue, removals, busy).await?;
        }
        Ok(self.removed - before)
    }
}

/// A batch of messages that a bulk operation has taken from one queue, each with the action to
/// apply to it. Dropping the batch without committing it returns the messages to the queue.
struct BulkUnit<'a> {
    queue: &'a QueueName,
    held: ClaimedMessages<'a>,
    settles: Vec<(Message, Disposition)>,
    /// The new messages to put. If the store cannot move a message directly, for example to another
    /// queue manager, the original is removed and a copy is added here.
    puts: Vec<Put>,
    put_bytes: u64,
    keys: RedrivenKeys,
    is_redrive: bool,
}

impl<'a> BulkUnit<'a> {
    fn new(handle: &'a Handle, queue: &'a QueueName) -> Self {
        Self {
            queue,
            held: ClaimedMessages::new(handle),
            settles: Vec::new(),
            puts: Vec::new(),
            put_bytes: 0,
            keys: RedrivenKeys::default(),
            is_redrive: false,
        }
    }

    fn settle(&mut self, message: Message, disposition: Disposition) {
        let place = (self.queue.clone(), message.header.id.sequence);
        self.held.places.push(place);
        self.settles.push((message, disposition));
    }

    /// Converts the most recently added move into a removal and a new put, if the store cannot move
    /// the message directly.
    ///
    /// Also stores the message's idempotency key, if the original put did not.
    fn route_last(&mut self) -> Result<(), ApiError> {
        // A new put is needed to send the message to another queue manager, to restore its delay,
        // or to change its priority or time to live as an AMQP-declared queue may require.
        let shared = &self.held.handle.shared;
        if let Some((message, disposition)) = self.settles.last_mut()
            && let Disposition::Move { to, record, .. } = disposition
        {
            self.is_redrive = true;
            let redriven = &shared.failing.redriven;
            if is_set_aside_from(message, to) {
                // The other messages that a reset set aside get new ids when they are addressed
                // again. With its old id, this one would overtake them.
                let mut put = shared.replacement(message, to.clone())?;
                put.dead_letter = record.take();
                FirstId::carry_over(&message.header, &mut put.header);
                redriven.add(to, &put.header, shared.now());
                self.put_bytes += put.header.size;
                self.puts.push(put);
                *disposition = Disposition::Remove;
                return Ok(());
            }
            let Ok(route) = shared.route(to) else {
                redriven.add(to, &message.header, shared.now());
                return Ok(self.keys.record(shared, to, message, None)?);
            };
            let is_remote = route.remote().is_some();
            let replacement = if is_remote {
                let mut put = shared.replacement(message, to.clone())?;
                let letter = message.dead_letter.as_ref();
                put.due = letter.and_then(|it| it.due_after(shared.now()));
                put.key = pending_key(message).cloned();
                mark_redriven(&mut put.header);
                // If the channel sets the message aside again, it gets an id behind the later dead
                // letters of its group.
                FirstId::carry_over(&message.header, &mut put.header);
                Some(put)
            } else {
                let mut put = shared.declared_replacement(&route.queue, message)?;
                self.keys.record(shared, to, message, put.as_mut())?;
                put
            };
            let Some(mut put) = replacement else {
                redriven.add(to, &message.header, shared.now());
                return Ok(());
            };
            put.dead_letter = record.take();
            // The message's time to live has begun, so addressing it must not restart that time.
            let expires = put.header.expires.take();
            route.address(&mut put);
            put.header.expires = expires;
            if is_remote {
                // A route to `QUEUE@MANAGER` forwards no key, but a redrive must. The key may have
                // been meant for the queue's home, wherever that is now.
                if route.attributes.home.is_none() {
                    put.key = pending_key(message).cloned();
                    envelope::enclose_key(&mut put);
                }
                put.key = None;
                self.keys.record(shared, to, message, Some(&mut put))?;
            }
            redriven.add(&put.queue, &put.header, shared.now());
            self.put_bytes += put.header.size;
            self.puts.push(put);
            *disposition = Disposition::Remove;
        }
        Ok(())
    }

    async fn commit(self) -> Result<u64, ApiError> {
        let Self {
            queue,
            held,
            settles,
            puts,
            keys,
            is_redrive,
            ..
        } = self;
        let count = settles.len() as u64;
        if count > 0 {
            let shared = &held.handle.shared;
            let settle = |(message, disposition): &(Message, Disposition)| Settle {
                queue: queue.clone(),
                sequence: message.header.id.sequence,
                disposition: disposition.clone(),
            };
            let mut unit = settlement(held.owner, settles.iter().map(settle).collect());
            unit.puts = puts;
            unit.adopted = keys.adopted;
            let can_expire = |(message, disposition): &(Message, Disposition)| {
                matches!(disposition, Disposition::Move { .. }) && message.header.expires.is_some()
            };
            if settles.iter().any(can_expire)
                || unit.puts.iter().any(|it| it.header.expires.is_some())
            {
                unit.records
                    .push(shared.failing.redriven.record(shared.now()));
            }
            for (message, disposition) in &settles {
                if matches!(disposition, Disposition::Remove) {
                    let deletion = deletion_if_marked(&*shared.store, message.header.id)?;
                    unit.writes.extend(deletion);
                }
            }
            shared.check_no_move(queue)?;
            if is_redrive {
                let headers = settles.iter().map(|(message, _)| &message.header);
                unit.writes.extend(note_redrive(shared, headers));
            }
            shared.store.commit(unit).await?;
            shared.settled(queue, held.places.iter().map(|(_, sequence)| *sequence));
            for (message, disposition) in &settles {
                shared.remember(queue, message, disposition, Settler::Operator);
            }
            held.settled();
        }
        Ok(count)
    }
}

/// Returns whether the reset of a channel set `message` aside from the transmission queue `queue`,
/// and left it addressed.
fn is_set_aside_from(message: &Message, queue: &QueueName) -> bool {
    let record = message.dead_letter.as_ref();
    record.is_some_and(|it| it.reason == DeadLetterReason::InDoubt && it.queue == *queue)
        && envelope::target(&message.header).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_interrupted_operation_reports_how_many_messages_it_changed() {
        let queue = QueueName::dead_letter();
        for code in [Code::StoreBusy, Code::StoreMoved] {
            let after = |done| interrupted(ApiError::new(code, "failed"), &queue, done);
            assert_eq!(after(0).changed_messages, 0);
            assert_eq!(after(3).changed_messages, 3);
            assert_eq!(interrupted(after(3), &queue, 4).changed_messages, 7);
        }
    }
}
