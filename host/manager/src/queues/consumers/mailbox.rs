//! The part of a receiver that other threads see: its credit, and the messages that have been
//! assigned to it but not yet collected.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, Waker};

use oncue_core::canary::canary;
use oncue_core::declared::Length;
use oncue_core::message::{Body, Message};
use oncue_core::message_limits::metadata_bytes;
use oncue_core::names::QueueName;
use oncue_core::time::{Millis, Timestamp};
use parking_lot::Mutex;

use super::budget::Account;
use super::consumer::Consumer;
use super::held::{HELD_BYTES, Held};
use crate::contract::consumer::{Client, ConsumerEvent, ConsumerId, ConsumerState, Spawner};

/// The size of a client's send buffer, in bytes. An overflow buffer can extend it (see
/// [`RESERVE_BYTES`]).
///
/// Buffered messages are unavailable to other consumers, so this limits how much a stalled client
/// can tie up.
const BUFFER_BYTES: u64 = 256 << 10;

/// The size of a client's overflow buffer, in bytes.
///
/// When the main send buffer is full, the overflow buffer takes messages that might expire or be
/// dropped if they stayed on their queue. It is counted separately, so that those messages cannot
/// starve the client's other queues.
const RESERVE_BYTES: u64 = 32 << 20;

/// The maximum number of messages in a client's overflow send buffer.
///
/// Queue limits do not apply to buffered messages. Without this cap, a stalled client with
/// unlimited prefetch could accumulate thousands of small messages.
const RESERVE_MESSAGES: u64 = 256;

/// The number of messages that a client may hold even if its memory quota is used up.
///
/// All clients with the same access token share one quota. Without this minimum, a stalled client
/// could block the healthy ones.
const GUARANTEED_MESSAGES: u64 = 64;

/// The initial delay between deliveries of suspected poison messages to the same client, in
/// milliseconds. It applies while the client still holds an earlier suspect.
///
/// A message is suspect if its last consumer lost the connection while holding it. The delay
/// doubles with each further connection loss.
///
/// The delay must be finite, because a client such as Celery may deliberately hold a message for
/// hours, which would block the queue.
const ISOLATION: Millis = 1_000;

/// The maximum exponent for the backoff between deliveries of suspected poison messages. The
/// backoff starts at [`ISOLATION`] and doubles.
const MAX_DOUBLINGS: u8 = 9;

/// A message or event that is waiting to be sent to a client.
#[allow(
    clippy::large_enum_variant,
    reason = "nearly every entry is a message, which a box would make slower"
)]
pub(crate) enum Mail {
    Message(Held, Message, Space),
    Event(Box<ConsumerEvent>),
}

/// The kind of buffer space that an unsent message occupies: the client's main send buffer
/// (`Buffer`) or its overflow buffer (`Reserve`).
pub(crate) enum Space {
    Buffer,
    Reserve,
}

pub(crate) struct Mailbox {
    pub(super) number: u64,
    pub(crate) client: Client,
    pub(crate) user: String,
    pub(crate) spawn: Spawner,
    pub(super) account: Arc<Account>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    mail: VecDeque<Mail>,
    /// The bytes used in the main send buffer. Messages in the overflow buffer are counted in
    /// `reserve` instead.
    buffered_bytes: u64,
    /// The number and total size of the messages in the overflow buffer, which is used once the
    /// main send buffer is full.
    reserve: Length,
    /// The number of messages that the client is responsible for. A message counts from when it
    /// enters the mailbox until it is removed from its queue or returned to it.
    held: u64,
    /// The prefetch limit that the receiver's consumers share, or 0 for no limit.
    shared_prefetch: u32,
    /// The number of unacknowledged messages that count against the prefetch limit shared by the
    /// client's consumers.
    unacked: u32,
    /// Whether one of this client's consumers was skipped because of a client-wide limit, such as
    /// the shared prefetch limit.
    ///
    /// If so, delivery must be retried on all of the client's queues once the client can accept
    /// more messages.
    was_passed_over: bool,
    /// The number of suspected poison messages that the client holds. A message is suspect if its
    /// previous consumer lost the connection while holding it.
    suspects: u32,
    isolated_until: Timestamp,
    /// The number of this client's batches of acknowledgements, requeues and rejections that are
    /// still being committed. The client's next get waits for them, so that it sees their effect.
    ///
    /// Batches that the client does not wait for are not counted.
    settling: u32,
    /// The number of batches of acknowledgements or rejections whose commit is being retried after
    /// a temporary error, such as a full store.
    stalled: u32,
    is_closed: bool,
    reader: Option<Waker>,
    settler: Option<Waker>,
}

/// Describes a queue's next messages, so that the dispatcher can check whether a consumer can
/// accept them.
#[derive(Clone, Copy)]
pub(super) struct Offer {
    /// The estimated memory needed to buffer one message for sending, in bytes. See [`size_of`].
    pub(super) size: u64,
    /// The current time if the next message is a suspected poison message, or `None` otherwise.
    ///
    /// The time is needed because deliveries of such messages to a client are rate-limited.
    pub(super) suspect_at: Option<Timestamp>,
    /// Whether a time to live or a length limit might discard the messages if they stay on the
    /// queue.
    pub(super) is_perishable: bool,
}

/// Returns the memory that a message occupies while it waits in a mailbox.
pub(super) fn size_of(message: &Message) -> u64 {
    HELD_BYTES + message.body.len() + metadata_bytes(message)
}

impl State {
    fn prefetch_credit(&self, to: &Consumer) -> u64 {
        let mut room = to.credit().unwrap_or(0);
        if self.shared_prefetch > 0 && !to.auto_ack && !canary("shared-prefetch-ignored") {
            let credit = self.shared_prefetch.saturating_sub(self.unacked);
            room = room.min(credit.into());
        }
        room
    }

    /// Returns how many more messages of `size` bytes fit in the client's overflow buffer, within
    /// the memory quota of `account`.
    fn reserve_room(&self, account: &Account, size: u64) -> u64 {
        let bytes = RESERVE_BYTES.saturating_sub(self.reserve.bytes);
        let messages = bytes.min(account.spare_bytes()).div_ceil(size);
        messages.min(RESERVE_MESSAGES - self.reserve.messages)
    }

    fn room(&self, account: &Account, to: &Consumer, offer: Offer) -> Result<u64, ConsumerState> {
        let room = self.prefetch_credit(to);
        if room == 0 {
            return Err(ConsumerState::AtPrefetch);
        }
        let mut fitting = BUFFER_BYTES
            .saturating_sub(self.buffered_bytes)
            .div_ceil(offer.size);
        if offer.is_perishable {
            fitting += self.reserve_room(account, offer.size);
        }
        if fitting == 0 {
            return Err(ConsumerState::NotReading);
        }
        if self.suspects > 0
            && offer
                .suspect_at
                .is_some_and(|now| now < self.isolated_until)
        {
            return Err(ConsumerState::Isolating);
        }
        if !account.has_room() {
            let is_guaranteed = self.buffered_bytes == 0 && self.held < GUARANTEED_MESSAGES;
            return is_guaranteed.then_some(1).ok_or(ConsumerState::AtShare);
        }
        Ok(room.min(fitting))
    }

    /// Releases the space that `message` occupies in the main or overflow send buffer, and returns
    /// the number of bytes freed.
    #[inline]
    fn free(&mut self, message: &Message, space: &Space) -> u64 {
        let size = size_of(message);
        match space {
            Space::Buffer => self.buffered_bytes -= size,
            Space::Reserve => {
                self.reserve.messages -= 1;
                self.reserve.bytes -= size;
            }
        }
        size
    }

    fn hold(&mut self, held: &Held, now: Timestamp) {
        self.held += 1;
        if let Some(consumer) = held.creditor() {
            consumer.unacked.fetch_add(1, Ordering::SeqCst);
            self.unacked += 1;
        }
        if let Some(past) = held.past.filter(|_| held.is_suspect()) {
            self.suspects += 1;
            self.isolated_until = now.after(ISOLATION << (past.losses - 1).min(MAX_DOUBLINGS));
        }
    }
}

/// Methods for the thread that distributes a queue's messages.
impl Mailbox {
    /// Returns how many messages like `offer` the given consumer can accept now, or the reason why
    /// it can accept none.
    pub(super) fn room(&self, to: &Consumer, offer: Offer) -> Result<u64, ConsumerState> {
        // Checked before locking, because a queue can have thousands of consumers without credit.
        to.credit().ok_or(ConsumerState::AtPrefetch)?;
        let mut state = self.state.lock();
        let room = state.room(&self.account, to, offer);
        state.was_passed_over |= room.is_err();
        room
    }

    /// Returns how many more messages the consumer may receive under its prefetch limits. Memory
    /// limits are not checked.
    pub(super) fn prefetch_credit(&self, to: &Consumer) -> u64 {
        to.credit()
            .map_or(0, |_| self.state.lock().prefetch_credit(to))
    }

    /// Buffers a message for delivery to a consumer. Returns false if the consumer cannot accept
    /// the message that `offer` describes.
    ///
    /// `take` is called to obtain the message once it has been accepted. The caller must wake any
    /// waker that is added to `to_wake`.
    pub(super) fn assign(
        &self,
        (to, offer, now): (&Consumer, Offer, Timestamp),
        to_wake: &mut Vec<Waker>,
        take: impl FnOnce() -> Option<(Held, Message)>,
    ) -> bool {
        let mut state = self.state.lock();
        if state.room(&self.account, to, offer).is_err() {
            state.was_passed_over = true;
            return false;
        }
        if let Some((held, message)) = take() {
            state.hold(&held, now);
            let space = if state.buffered_bytes < BUFFER_BYTES {
                state.buffered_bytes += offer.size;
                Space::Buffer
            } else {
                state.reserve = state.reserve.with(offer.size);
                Space::Reserve
            };
            self.account.charge(HELD_BYTES + offer.size);
            state.mail.push_back(Mail::Message(held, message, space));
            to_wake.extend(state.reader.take());
        }
        true
    }

    /// Reports an event to the client, after the messages that are already in the mailbox.
    pub(crate) fn report(&self, event: ConsumerEvent) {
        let mut state = self.state.lock();
        if state.is_closed {
            return;
        }
        state.mail.push_back(Mail::Event(Box::new(event)));
        let reader = state.reader.take();
        drop(state);
        reader.into_iter().for_each(Waker::wake);
    }
}

/// Methods for the client's side of the mailbox, which collects the buffered messages and events.
impl Mailbox {
    pub(super) fn new(
        number: u64,
        client: Client,
        (user, account): (String, Arc<Account>),
        spawn: Spawner,
    ) -> Self {
        Self {
            number,
            client,
            account,
            user,
            spawn,
            state: Mutex::default(),
        }
    }

    /// Takes the next messages and events to send to the client, stopping once the messages total
    /// at least `max_bytes`. Returns `Poll::Pending` if there are none.
    pub(crate) fn poll_mail(&self, cx: &Context<'_>, max_bytes: u64) -> Poll<Vec<Mail>> {
        let mut state = self.state.lock();
        if state.mail.is_empty() {
            state.reader = Some(cx.waker().clone());
            // An idle receiver should not keep the buffer of its busiest moment.
            state.mail.shrink_to(16);
            return Poll::Pending;
        }
        let (mut taken, mut bytes) = (Vec::with_capacity(state.mail.len()), 0);
        while bytes < max_bytes.max(1)
            && let Some(mail) = state.mail.pop_front()
        {
            if let Mail::Message(_, message, space) = &mail {
                bytes += state.free(message, space);
            }
            taken.push(mail);
        }
        self.account.refund(bytes);
        Poll::Ready(taken)
    }

    /// Returns whether a message for the consumer is waiting to be collected.
    pub(crate) fn has_mail_for(&self, id: ConsumerId) -> bool {
        self.state.lock().mail.iter().any(|mail| match mail {
            Mail::Message(held, ..) => held.consumer.as_ref().is_some_and(|it| it.id == id),
            Mail::Event(_) => false,
        })
    }

    /// Returns the number of buffered messages from `queue` whose bodies are not in memory. Those
    /// bodies are read from the store only when the messages are sent.
    pub(super) fn unsent_bodies(&self, queue: &QueueName) -> u64 {
        let needs_body = |mail: &&Mail| match mail {
            Mail::Message(held, message, _) => {
                matches!(message.body, Body::Stored { .. }) && held.queue() == queue
            }
            Mail::Event(_) => false,
        };
        self.state.lock().mail.iter().filter(needs_body).count() as u64
    }

    /// Removes and returns the buffered messages from `queue` that have not yet been sent to the
    /// client.
    pub(super) fn withdraw(&self, queue: &QueueName) -> Vec<Held> {
        let (mut state, mut withdrawn) = (self.state.lock(), Vec::new());
        for mail in std::mem::take(&mut state.mail) {
            match mail {
                Mail::Message(held, message, space) if held.queue() == queue => {
                    self.account.refund(state.free(&message, &space));
                    withdrawn.push(held);
                }
                other => state.mail.push_back(other),
            }
        }
        withdrawn
    }

    /// Closes and empties the mailbox. Returns the buffered messages, which were never sent to the
    /// client. Events that are reported afterwards are dropped.
    pub(super) fn close(&self) -> Vec<Held> {
        let mut state = self.state.lock();
        state.is_closed = true;
        self.account
            .refund(std::mem::take(&mut state.buffered_bytes));
        self.account
            .refund(std::mem::take(&mut state.reserve).bytes);
        let unsent = |mail| match mail {
            Mail::Message(held, ..) => Some(held),
            Mail::Event(_) => None,
        };
        let mail = std::mem::take(&mut state.mail);
        mail.into_iter().filter_map(unsent).collect()
    }

    pub(crate) fn is_within_share(&self) -> bool {
        self.account.has_room()
    }

    /// Returns whether the client's memory quota allows it to get another message. A client that
    /// holds fewer than [`GUARANTEED_MESSAGES`] messages may always get one.
    pub(crate) fn may_get(&self) -> bool {
        self.account.has_room() || self.state.lock().held < GUARANTEED_MESSAGES
    }

    /// Records that the client holds a message that it fetched with a get, and charges the message
    /// to the client's memory quota.
    pub(crate) fn hold(&self, held: &Held, now: Timestamp) {
        self.state.lock().hold(held, now);
        self.account.charge(HELD_BYTES);
    }

    pub(crate) fn held(&self) -> u64 {
        self.state.lock().held
    }

    pub(super) fn shared_prefetch(&self) -> u32 {
        self.state.lock().shared_prefetch
    }

    pub(crate) fn set_shared_prefetch(&self, prefetch: u32) {
        self.state.lock().shared_prefetch = prefetch;
    }

    /// Returns whether any of this client's consumers was skipped because of a client-wide limit,
    /// such as the shared prefetch limit. Clears the flag.
    ///
    /// If this returns true, the caller should retry delivery on the client's queues.
    pub(crate) fn take_passed_over(&self) -> bool {
        std::mem::take(&mut self.state.lock().was_passed_over)
    }

    /// Returns `Poll::Ready` once the client's earlier acknowledgements and rejections have
    /// finished committing. The client's next get must wait for this.
    ///
    /// Outcomes that were submitted with `is_awaited` set to false are not waited for.
    pub(crate) fn poll_settled(&self, cx: &Context<'_>) -> Poll<()> {
        let mut state = self.state.lock();
        if state.settling == 0 {
            return Poll::Ready(());
        }
        state.settler = Some(cx.waker().clone());
        Poll::Pending
    }
}

/// Bookkeeping for messages that the client acknowledges, rejects or requeues.
impl Mailbox {
    /// Stops counting `messages` as unacknowledged or as suspected poison messages in the
    /// client-wide totals, so that the client can receive more.
    pub(super) fn restore_shared_credit<'a>(&self, messages: impl Iterator<Item = &'a Held>) {
        let mut state = self.state.lock();
        for held in messages {
            state.unacked -= u32::from(held.creditor().is_some());
            state.suspects -= u32::from(held.is_suspect());
        }
    }

    /// Frees one slot in the prefetch limit that all of this client's subscriptions share.
    pub(super) fn restore_one_shared_credit(&self) {
        self.state.lock().unacked -= 1;
    }

    /// Releases the memory that was charged for tracking the given number of deliveries. Call this
    /// once those messages have been removed or requeued.
    pub(super) fn forget(&self, messages: usize) {
        self.state.lock().held -= messages as u64;
        self.account.refund(messages as u64 * HELD_BYTES);
    }

    /// Wakes the client's task to retry delivery, if an earlier delivery was skipped because the
    /// client had no capacity.
    ///
    /// Call this after freeing capacity, such as prefetch slots.
    pub(super) fn wake_if_passed_over(&self) {
        let mut state = self.state.lock();
        let was_passed_over = state.was_passed_over;
        let reader = state.reader.take_if(|_| was_passed_over);
        drop(state);
        reader.into_iter().for_each(Waker::wake);
    }

    pub(super) fn is_closed(&self) -> bool {
        self.state.lock().is_closed
    }

    /// Returns whether a commit of the client's acknowledgements or rejections is being retried
    /// after a temporary error, such as a full store.
    pub(crate) fn is_stalled(&self) -> bool {
        self.state.lock().stalled > 0
    }

    pub(super) fn begin_stall(&self) {
        let mut state = self.state.lock();
        state.stalled += 1;
        // A receiver that is already waiting for the commit must learn of the stall.
        let settler = state.settler.take();
        drop(state);
        settler.into_iter().for_each(Waker::wake);
    }

    pub(super) fn end_stall(&self) {
        self.state.lock().stalled -= 1;
    }

    pub(super) fn begin_settling(&self) {
        self.state.lock().settling += 1;
    }

    pub(super) fn end_settling(&self) {
        let mut state = self.state.lock();
        state.settling -= 1;
        let is_done = state.settling == 0;
        let settler = state.settler.take_if(|_| is_done);
        drop(state);
        settler.into_iter().for_each(Waker::wake);
    }
}
