//! Publishes a stream of messages in order, without waiting for each commit.
//!
//! Many messages share a unit of work, and the units form a [`Chain`]. If the store refuses a unit,
//! it therefore refuses all later ones too, and the publisher can submit them again in order. It
//! halves the units until the message that caused the refusal is alone, so that no other message
//! fails with it.

use std::collections::VecDeque;
use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use oncue_core::code::Code;
use oncue_core::time::Timestamp;
use oncue_core::unit_of_work::{Chain, Receipt, Unit};
use oncue_store::{Commit, CommitError};
use parking_lot::Mutex;

use super::copies::{Copies, Verdict, forget_queue};
use super::handle::{Exchanges, Handle};
use crate::contract::clock::Sleep;
use crate::contract::error::ApiError;
use crate::contract::routing::{Published, Routed};
use crate::queues::channel::late_arrivals::{Backlog, LatePuts};

/// The number of messages at which a publisher stops adding to one commit. A message counts once
/// for each destination queue.
const UNIT_MESSAGES: usize = 1024;

/// The batch size of a publisher, in bytes. No more messages are added to a unit of work once it
/// reaches this size. A message counts once for each destination queue.
const UNIT_BYTES: u64 = 4 << 20;

/// The number of unconfirmed messages at which [`Publisher::has_room`] returns false. A message
/// counts once for each destination queue.
const PENDING_COPIES: usize = 8 * UNIT_MESSAGES;

/// The total size of unconfirmed messages, in bytes, at which [`Publisher::has_room`] returns
/// false. A message counts once for each destination queue.
const PENDING_BYTES: u64 = 4 * UNIT_BYTES;

/// How long to wait when the store's write queue is full.
const BUSY_PAUSE: Duration = Duration::from_millis(2);

/// How long a publisher waits before retrying, if the store is full or a destination queue is being
/// handed over to another queue manager.
const LONG_PAUSE: Duration = Duration::from_millis(100);

/// A message being published, whose result has not been returned to the caller yet.
struct Entry {
    routed: Routed,
    /// The number of copies of this message and their total size in bytes, measured when the
    /// publisher accepted it. There is one copy per destination queue. A message with no
    /// destination counts as one copy.
    weight: (usize, u64),
    state: State,
}

enum State {
    Unsent,
    /// The message has been submitted to the store, and the result of the commit is not known yet.
    Sent(Verdict),
    Done(Result<Verdict, ApiError>),
}

/// A batch of published messages that the store is committing as one unit of work.
struct Flight {
    commit: Commit,
    /// The messages in this commit, numbered in the order in which they were passed to
    /// [`Publisher::push`].
    entries: Range<usize>,
    copies: Copies,
    /// The messages to report if the commit succeeds. A full store refuses many attempts first.
    late: Option<LatePuts>,
}

/// Publishes messages in order and reports one result for each. Dropping it abandons the messages
/// that have no result yet, which may or may not be stored.
pub struct Publisher {
    handle: Handle,
    putter: Option<String>,
    entries: VecDeque<Entry>,
    /// The sequence number of the oldest message whose result has not been returned yet.
    /// [`Self::push`] numbers messages consecutively.
    first: usize,
    /// The sequence number of the next message to submit to the store.
    next: usize,
    weight: (usize, u64),
    flights: VecDeque<Flight>,
    chain: Chain,
    /// The maximum number of messages in the next commit.
    ///
    /// The limit shrinks after errors such as a full queue or a busy store, and doubles after each
    /// success. Commits are pipelined only while it is at its maximum, [`UNIT_MESSAGES`].
    unit_limit: usize,
    /// The backoff timer. No messages are submitted to the store until it fires. The mutex only
    /// makes the type `Sync`.
    pause: Option<Mutex<Sleep<'static>>>,
    backlog: Backlog,
}

impl Drop for Publisher {
    fn drop(&mut self) {
        for flight in self.flights.drain(..) {
            flight.copies.abandon(&self.handle, flight.commit);
        }
    }
}

impl Exchanges<'_> {
    /// Creates a publisher whose messages name `putter` as their sender.
    #[must_use]
    pub fn publisher(self, putter: Option<String>) -> Publisher {
        Publisher {
            handle: self.handle.clone(),
            putter,
            entries: VecDeque::new(),
            first: 0,
            next: 0,
            weight: (0, 0),
            flights: VecDeque::new(),
            chain: Chain::default(),
            unit_limit: UNIT_MESSAGES,
            pause: None,
            backlog: Backlog::default(),
        }
    }
}

impl Publisher {
    /// Adds a message behind all earlier ones. [`Self::flush`] submits it.
    pub fn push(&mut self, routed: Routed) {
        let weight = (routed.queues.len().max(1), routed.bytes());
        self.weight = (self.weight.0 + weight.0, self.weight.1 + weight.1);
        self.entries.push_back(Entry {
            routed,
            weight,
            state: State::Unsent,
        });
    }

    /// Records that the next messages may already have waited for `wait`, so that their idempotency
    /// keys may have expired.
    pub fn note_wait(&mut self, wait: Duration) {
        let (now, wait) = (
            self.handle.shared.now(),
            wait.as_secs().saturating_mul(1_000),
        );
        (self.backlog).note_delay(Timestamp(now.0.saturating_sub(wait)), now);
    }

    /// Returns the number of messages whose result has not been returned yet.
    #[must_use]
    pub fn pending(&self) -> usize {
        self.entries.len()
    }

    /// Returns whether the publisher can take more messages. If not, the caller should collect
    /// results before it pushes more.
    #[must_use]
    pub fn has_room(&self) -> bool {
        self.weight.0 < PENDING_COPIES && self.weight.1 < PENDING_BYTES
    }

    /// Submits the messages added by [`Self::push`] to the store. If earlier messages are waiting
    /// for a retry, later ones are held back to preserve the order.
    pub fn flush(&mut self) {
        if self.flights.is_empty() && self.chain.is_cut() {
            (self.chain, self.next) = (Chain::default(), self.first);
        }
        while self.next < self.first + self.entries.len()
            && self.pause.is_none()
            && !self.chain.is_cut()
            && (self.flights.is_empty() || self.unit_limit == UNIT_MESSAGES)
        {
            self.submit_unit();
        }
    }

    /// Polls for finished publishes, and appends their outcomes to `results` in publish order.
    /// Returns `Pending` if there are none yet.
    ///
    /// Polling also submits new messages to the store and retries failed commits.
    pub fn poll_results(&mut self, cx: &mut Context<'_>, results: &mut Vec<Published>) -> Poll<()> {
        loop {
            self.flush();
            if !self.poll_flight(cx) && !self.poll_pause(cx) {
                break;
            }
        }
        let before = results.len();
        while let Some(entry) = self
            .entries
            .pop_front_if(|it| matches!(it.state, State::Done(_)))
        {
            self.first += 1;
            self.weight = (
                self.weight.0 - entry.weight.0,
                self.weight.1 - entry.weight.1,
            );
            if let State::Done(result) = entry.state {
                results.push(self.result(entry.routed, result));
            }
        }
        self.next = self.next.max(self.first);
        if results.len() == before {
            return Poll::Pending;
        }
        (self.backlog).note_results(!self.entries.is_empty(), self.handle.shared.now());
        Poll::Ready(())
    }

    fn result(&self, routed: Routed, result: Result<Verdict, ApiError>) -> Published {
        match result {
            Ok(verdict) => self.handle.published(routed, verdict, false),
            Err(error) => {
                self.handle.shared.metrics.applications.refused.add(1);
                Published::Refused(self.handle.refusal(error))
            }
        }
    }

    fn submit_unit(&mut self) {
        let mut unit = Unit {
            refuse_when_busy: true,
            chain: Some(self.chain.clone()),
            ..Unit::default()
        };
        let (mut copies, start) = (Copies::default(), self.next);
        let (mut messages, mut bytes, mut must_wait) = (0, 0, false);
        for entry in self.entries.range_mut(start - self.first..) {
            if messages >= self.unit_limit
                || unit.puts.len() >= UNIT_MESSAGES
                || bytes >= UNIT_BYTES
                || copies.is_full()
            {
                break;
            }
            if let State::Unsent = entry.state {
                let putter = self.putter.as_deref();
                let added = copies.add(&self.handle, &mut entry.routed, putter, &mut unit);
                entry.state = match added {
                    Ok(verdict) => State::Sent(verdict),
                    Err(error) if error.code == Code::QueueMoving => {
                        must_wait = true;
                        break;
                    }
                    Err(error) => State::Done(Err(error)),
                };
                (messages, bytes) = (messages + 1, bytes + entry.weight.1);
            }
            self.next += 1;
        }
        let (entries, shared) = (start..self.next, &self.handle.shared);
        let delay = self.backlog.note_pending(shared.now());
        let late = delay.map(|began| shared.mark_late_puts(began, &mut unit));
        if unit.puts.is_empty()
            && (messages == 0 || !self.handle.shared.has_pending_deletion_mark())
        {
            copies.count_drops(&self.handle);
            self.resolve(entries, |_, verdict| State::Done(Ok(verdict)));
        } else {
            let commit = copies.submit(&self.handle, unit);
            self.flights.push_back(Flight {
                commit,
                entries,
                copies,
                late,
            });
        }
        if must_wait {
            self.wait(LONG_PAUSE);
        }
    }

    /// Applies the outcome of a commit to the messages whose numbers are in the range `entries`.
    ///
    /// `next` is called for each message that is still awaiting the commit, and returns the
    /// message's new state.
    fn resolve(&mut self, entries: Range<usize>, mut next: impl FnMut(&Routed, Verdict) -> State) {
        let range = self.positions(entries);
        for entry in self.entries.range_mut(range) {
            if let State::Sent(verdict) = &mut entry.state {
                entry.state = next(&entry.routed, std::mem::take(verdict));
            }
        }
    }

    /// Converts a range of message sequence numbers to indexes into `self.entries`.
    fn positions(&self, entries: Range<usize>) -> Range<usize> {
        // The start of the range may already have left `entries`, because a message that was
        // refused before the commit can finish ahead of the rest of its batch.
        entries.start.saturating_sub(self.first)..entries.end.saturating_sub(self.first)
    }

    /// Polls the oldest commit in progress, and handles its result if it has finished. Returns
    /// whether a commit finished.
    fn poll_flight(&mut self, cx: &mut Context<'_>) -> bool {
        let polled = self.flights.front_mut();
        let Some(Poll::Ready(result)) = polled.map(|it| Pin::new(&mut it.commit).poll(cx)) else {
            return false;
        };
        if let Some(flight) = self.flights.pop_front() {
            self.land(flight, result);
        }
        true
    }

    fn land(&mut self, flight: Flight, result: Result<Receipt, CommitError>) {
        let Flight {
            entries,
            copies,
            late,
            ..
        } = flight;
        match result {
            Ok(receipt) => {
                copies.committed(&self.handle, &receipt);
                self.handle.shared.report_committed(late);
                self.unit_limit = (self.unit_limit * 2).min(UNIT_MESSAGES);
                self.resolve(entries, |_, verdict| State::Done(Ok(verdict)));
            }
            Err(error) => {
                self.chain.cut();
                if self.prepares_retry(entries.clone(), &error) {
                    return self.resolve(entries, |_, _| State::Unsent);
                }
                let handle = self.handle.clone();
                self.resolve(entries, |routed, _| {
                    State::Done(Err(handle.publish_error(Some(routed), error.clone())))
                });
            }
        }
    }

    /// Prepares to retry the messages in `entries` after their commit failed. Returns `false` if
    /// `error` cannot be fixed by a retry.
    ///
    /// Depending on the error, this removes a deleted destination queue, starts a backoff timer or
    /// halves the batch size.
    #[cold]
    fn prepares_retry(&mut self, entries: Range<usize>, error: &CommitError) -> bool {
        let (mut count, mut had_queue) = (0, false);
        let range = self.positions(entries);
        if let CommitError::ShareFull { queue, .. } = error {
            let entries = self.entries.range_mut(range.clone());
            let sent = entries.filter(|it| matches!(it.state, State::Sent(_)));
            let messages = sent.map(|it| &mut it.routed);
            if self.handle.shared.drop_subscribed_copies(queue, messages) {
                return true;
            }
        }
        for entry in self.entries.range_mut(range) {
            count += usize::from(matches!(entry.state, State::Sent(_)));
            if let CommitError::UnknownQueue(queue) = error {
                had_queue |= forget_queue(&mut entry.routed, queue);
            }
        }
        match error {
            CommitError::Undone => return true,
            CommitError::UnknownQueue(_) if had_queue => return true,
            CommitError::Busy { .. } => self.wait(BUSY_PAUSE),
            CommitError::Full | CommitError::ShareFull { .. } => {
                self.handle.shared.note_refusal(error);
                self.wait(LONG_PAUSE);
            }
            CommitError::UnknownQueue(_)
            | CommitError::QueueFull { .. }
            | CommitError::KeyReused { .. }
            | CommitError::KeyInDoubt { .. }
            | CommitError::TooLarge { .. }
                if count > 1 => {}
            _ => return false,
        }
        self.unit_limit = (count / 2).max(1);
        true
    }

    fn wait(&mut self, time: Duration) {
        let clock = Arc::clone(&self.handle.shared.clock);
        let sleep: Sleep<'static> = Box::pin(async move { clock.sleep(time).await });
        self.pause = Some(Mutex::new(sleep));
    }

    /// Polls the timer that delays a retry. If the timer has fired, clears it and returns true.
    fn poll_pause(&mut self, cx: &mut Context<'_>) -> bool {
        let has_ended = |sleep: &mut Mutex<Sleep<'_>>| sleep.get_mut().as_mut().poll(cx).is_ready();
        self.pause.take_if(has_ended).is_some()
    }
}
