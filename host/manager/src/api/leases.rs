//! Gets by external consumers, which receive messages under a lease and settle them by the lease's
//! token.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use oncue_core::backout::Trouble;
use oncue_core::code::Code;
use oncue_core::message::{Message, MessageId};
use oncue_core::message_limits::fitting_metadata;
use oncue_core::names::QueueName;
use oncue_core::quantity::format_millis_mixed;
use oncue_core::time::{Millis, Timestamp};
use oncue_core::unit_of_work::{Disposition, LeaseToken, Settle};
use oncue_store::{Select, Take};

use super::handle::Leases;
use super::lease_commit::LeaseCommit;
use super::messages::ClaimedMessages;
use crate::contract::error::ApiError;
use crate::contract::port::MAX_WAIT;
use crate::contract::put::MAX_DELAY;
use crate::contract::random::Random;
use crate::contract::status::Leased;
use crate::observe::metrics::By;
use crate::observe::traces::consumer::ConsumerAction;
use crate::queues::consumer_trace::ConsumerStep;
use crate::queues::lease_end::consumer_failed;
use crate::queues::pending::settlement;
use crate::queues::{ManagerState, Phase, QueueState, Settler};

/// The maximum number of messages in one get.
pub const MAX_GET: u32 = 1000;

/// The maximum stored length of a nack's reason in bytes, the same as for a handler's error.
pub(super) const MAX_REASON: usize = 4 << 10;

/// The minimum lease duration, in milliseconds.
pub const MIN_LEASE: Millis = 100;

/// The maximum lease duration (12 hours), in milliseconds.
pub const MAX_LEASE: Millis = 12 * 3_600_000;

/// The default lease duration, in milliseconds.
pub const DEFAULT_LEASE: Millis = 30_000;

/// The parameters of an external consumer's get.
#[derive(Clone, Debug)]
pub struct GetRequest {
    /// The queue to get from.
    pub queue: QueueName,
    /// Milliseconds to wait for a first message; at most [`MAX_WAIT`].
    pub wait: Millis,
    /// The maximum number of messages to return, up to [`MAX_GET`].
    pub max: u32,
    /// The lease duration in milliseconds, from [`MIN_LEASE`] to [`MAX_LEASE`].
    pub lease: Millis,
    /// Selects only the message with this id.
    pub id: Option<MessageId>,
    /// Selects only messages with this correlation id.
    pub correlation_id: Option<String>,
}

/// A guard that counts a client as a consumer of a queue while its get request waits for a message.
/// A get by message id or correlation id is not counted.
struct OpenInput<'a> {
    shared: &'a Arc<ManagerState>,
    queue_state: &'a Arc<QueueState>,
}

impl<'a> OpenInput<'a> {
    fn new(shared: &'a Arc<ManagerState>, queue_state: &'a Arc<QueueState>) -> Self {
        queue_state.waiting_inputs.fetch_add(1, Ordering::SeqCst);
        shared.mark(queue_state);
        Self {
            shared,
            queue_state,
        }
    }
}

impl Drop for OpenInput<'_> {
    fn drop(&mut self) {
        let (state, now) = (self.queue_state, self.shared.now());
        state.last_input_closed.store(now.0, Ordering::SeqCst);
        state.waiting_inputs.fetch_sub(1, Ordering::SeqCst);
        self.shared.mark(self.queue_state);
    }
}

impl<'a> Leases<'a> {
    /// Gets messages under leases, or returns an empty list if none arrives in time. Dropping the
    /// future releases any messages that it took.
    ///
    /// # Errors
    /// `unknown-queue`, `queue-locked` for an exclusive queue, `get-disabled`, `wait-too-long`, an
    /// invalid lease duration, `store-corrupt`, or a failed write.
    pub async fn get(self, request: GetRequest) -> Result<Vec<Leased>, ApiError> {
        self.get_within(request, u64::MAX).await
    }

    /// Gets messages whose bodies total at most `max_bytes`. A larger message is returned alone.
    ///
    /// # Errors
    /// Same as [`Leases::get`].
    pub async fn get_within(
        self,
        request: GetRequest,
        max_bytes: u64,
    ) -> Result<Vec<Leased>, ApiError> {
        let queue_state = self.handle.queue_state(&request.queue)?;
        if (queue_state.declared.as_ref()).is_some_and(|it| it.owner.is_some()) {
            return Err(super::declared::locked(&request.queue));
        }
        check(&request)?;
        let selective = request.id.is_some() || request.correlation_id.is_some();
        let _open =
            (!selective && request.wait > 0).then(|| OpenInput::new(self.shared, &queue_state));
        // An open input already keeps the queue in use while the get waits.
        let unseen_wait = if selective { request.wait } else { 0 };
        self.shared.renew_for_get(&queue_state, unseen_wait);
        let wait = Duration::from_millis(request.wait);
        let taken = if request.wait == 0 {
            self.try_take(&queue_state, &request, max_bytes)?
        } else {
            let taking = self.take_waiting(&queue_state, &request, max_bytes);
            let taken = self.shared.clock.timeout(wait, taking).await;
            taken.unwrap_or(Ok(None))?
        };
        if !selective {
            self.shared.note_poll(&queue_state);
        }
        let Some((held, messages)) = taken else {
            if !selective {
                queue_state.note_empty_get(self.shared.now());
            }
            self.shared.check_undamaged(&request.queue)?;
            return Ok(Vec::new());
        };
        self.lease(held, messages, &request, selective).await
    }

    async fn take_waiting(
        self,
        queue_state: &Arc<QueueState>,
        request: &GetRequest,
        max_bytes: u64,
    ) -> Result<Option<(ClaimedMessages<'a>, Vec<Message>)>, ApiError> {
        loop {
            let mut arrival = std::pin::pin!(queue_state.arrivals.notified());
            let mut stop = std::pin::pin!(self.shared.stop.notified());
            arrival.as_mut().enable();
            stop.as_mut().enable();
            if queue_state.is_gone() {
                return Err(ApiError::unknown_queue(&queue_state.name));
            }
            if let Some(taken) = self.try_take(queue_state, request, max_bytes)? {
                return Ok(Some(taken));
            }
            if self.shared.phase() >= Phase::Draining {
                return Ok(None);
            }
            tokio::select! {
                biased;
                () = arrival => {}
                () = stop => {}
            }
        }
    }

    fn try_take(
        self,
        queue_state: &Arc<QueueState>,
        request: &GetRequest,
        max_bytes: u64,
    ) -> Result<Option<(ClaimedMessages<'a>, Vec<Message>)>, ApiError> {
        self.handle.check_owner()?;
        let attributes = queue_state.attributes.load();
        if attributes.get {
            self.shared.check_home(&queue_state.name, &attributes)?;
            self.shared.check_no_move(&queue_state.name)?;
            self.shared.check_confirmed(&queue_state.name)?;
        } else {
            if request.id.is_none() && request.correlation_id.is_none() {
                // A refused consumer still shows that the messages are not meant to wait.
                self.shared.note_poll(queue_state);
            }
            return Err(super::handle::get_disabled(&queue_state.name));
        }
        if let (Some(id), Some(_)) = (request.id, &request.correlation_id) {
            let found = self.shared.store.find(&queue_state.name, id)?;
            if found.is_none_or(|one| one.message.header.correlation_id != request.correlation_id) {
                return Ok(None);
            }
        }
        let owner = self.shared.new_owner();
        let take = Take {
            queue: queue_state.name.clone(),
            owner,
            select: match (&request.id, &request.correlation_id) {
                (Some(id), _) => Select::Id(*id),
                (None, Some(correlation)) => Select::Correlation(correlation.clone()),
                (None, None) => Select::Next,
            },
            max: request.max.clamp(1, MAX_GET) as usize,
            fifo: attributes.delivery == oncue_core::definition::Delivery::Fifo,
            skip_suspects: false,
            now: self.shared.now(),
        };
        let mut messages = self.shared.store.take(&take)?;
        if messages.is_empty() {
            return Ok(None);
        }
        let mut places: Vec<_> = messages
            .iter()
            .map(|m| (queue_state.name.clone(), m.header.id.sequence))
            .collect();
        let fitting = fitting(&messages, max_bytes);
        if fitting < messages.len() {
            messages.truncate(fitting);
            self.shared.store.release(owner, &places.split_off(fitting));
        }
        let held = ClaimedMessages {
            handle: self.handle,
            owner,
            places,
        };
        Ok(Some((held, messages)))
    }

    async fn lease(
        self,
        held: ClaimedMessages<'_>,
        messages: Vec<Message>,
        request: &GetRequest,
        selective: bool,
    ) -> Result<Vec<Leased>, ApiError> {
        // A move may have begun, and read these messages, just before they were taken.
        self.shared.check_no_move(&request.queue)?;
        let began = self.shared.trace_time();
        let until = self.shared.now().after(request.lease);
        let leased: Vec<Leased> = messages
            .into_iter()
            .map(|message| Leased {
                token: new_token(&self.shared.random, selective),
                until,
                message,
            })
            .collect();
        let settles = leased
            .iter()
            .map(|one| Settle {
                queue: request.queue.clone(),
                sequence: one.message.header.id.sequence,
                disposition: Disposition::Lease {
                    until,
                    token: one.token,
                    selective,
                    attempts: one.message.attempts,
                },
            })
            .collect();
        let unit = settlement(held.owner, settles);
        let commit = LeaseCommit {
            commit: Some(self.shared.store.commit(unit)),
            held,
            lock: None,
            new_leases: leased.iter().map(|one| one.token).collect(),
        };
        commit.finish().await.map_err(|error| self.refusal(error))?;
        let counts = &self.shared.metrics.applications;
        counts.got.add(leased.len() as u64);
        for one in &leased {
            let step = ConsumerStep {
                queue: &request.queue,
                message: &one.message,
                step: ConsumerAction::Receive,
                disposition: None,
                began,
                caller: self.handle.caller,
            };
            step.emit(self.shared);
        }
        Ok(self.shared.to_wall(leased))
    }

    /// Acknowledges a leased message, which removes it permanently.
    ///
    /// # Errors
    /// `unknown-lease` if the lease was already settled, or expired and was revoked.
    pub async fn ack(self, token: LeaseToken) -> Result<(), ApiError> {
        self.settle_lease(token, Some(ConsumerAction::Ack), |_, _| Disposition::Remove)
            .await
    }

    /// Returns a leased message to its queue for a retry, and counts a failed attempt. A message
    /// that reaches the backout threshold moves to the backout queue instead.
    ///
    /// `delay` overrides the queue's retry delay, in milliseconds. The result is `true` if the
    /// message will expire before the retry.
    ///
    /// # Errors
    /// Same as [`Leases::ack`].
    pub async fn nack(
        self,
        token: LeaseToken,
        reason: Option<String>,
        delay: Option<Millis>,
    ) -> Result<bool, ApiError> {
        if let Some(delay) = delay.filter(|delay| *delay > MAX_DELAY) {
            let text = format!(
                "delay is {}; at most {} is allowed",
                format_millis_mixed(delay),
                format_millis_mixed(MAX_DELAY)
            );
            return Err(ApiError::new(Code::InvalidParameter, text));
        }
        let mut expires_first = false;
        self.settle_lease(token, Some(ConsumerAction::Nack), |queue, message| {
            let why = reason.as_deref().unwrap_or("nacked by the consumer");
            let trouble = Trouble::Nack(why[..why.floor_char_boundary(MAX_REASON)].to_owned());
            let next = consumer_failed(self.shared, queue, message, &trouble, delay);
            if let Some(Disposition::Later { until, .. }) = &next {
                expires_first = message.header.expires.is_some_and(|time| time <= *until);
            }
            next.unwrap_or(Disposition::Requeue(message.attempts))
        })
        .await?;
        Ok(expires_first)
    }

    /// Extends a lease and returns its new expiry time.
    ///
    /// # Errors
    /// Same as [`Leases::ack`], or an invalid lease duration.
    pub async fn extend(self, token: LeaseToken, lease: Millis) -> Result<Timestamp, ApiError> {
        check_lease(lease)?;
        let until = self.shared.now().after(lease);
        self.settle_lease(token, None, |_, message| Disposition::Lease {
            until,
            token,
            selective: is_selective(token),
            attempts: message.attempts,
        })
        .await?;
        Ok(self.shared.to_wall(until))
    }

    /// Returns whether the leased message is stored on this queue manager. A forced move of a queue
    /// to another manager can leave leased messages behind.
    pub async fn holds(self, queue: &QueueName, token: LeaseToken) -> bool {
        if self.shared.depth(queue) == 0 {
            return false;
        }
        let (store, owner) = (&self.shared.store, self.shared.new_owner());
        let _lock = self.handle.lease_locks.lock(token).await;
        let taken = store.take_leased(owner, token);
        taken.is_ok_and(|(queue, message)| {
            store.release(owner, &[(queue, message.header.id.sequence)]);
            true
        })
    }

    async fn settle_lease(
        self,
        token: LeaseToken,
        step: Option<ConsumerAction>,
        decide: impl FnOnce(&QueueName, &Message) -> Disposition,
    ) -> Result<(), ApiError> {
        let began = self.shared.trace_time();
        let owner = self.shared.new_owner();
        let lock = self.handle.lease_locks.lock(token).await;
        let taken = self.shared.store.take_leased(owner, token);
        let (queue, message) = taken.map_err(|error| self.refusal(error))?;
        let sequence = message.header.id.sequence;
        let held = ClaimedMessages {
            handle: self.handle,
            owner,
            places: vec![(queue.clone(), sequence)],
        };
        let disposition = decide(&queue, &message);
        let done = disposition.clone();
        self.shared.look_up(&queue, |state| {
            state.settled([sequence]);
            if matches!(done, Disposition::Remove) {
                state.note_success();
            }
        });
        let settle = Settle {
            queue: queue.clone(),
            sequence,
            disposition,
        };
        let unit = settlement(owner, vec![settle]);
        let commit = LeaseCommit {
            commit: Some(self.shared.store.commit(unit)),
            held,
            lock: Some(lock),
            new_leases: Vec::new(),
        };
        commit.finish().await.map_err(|error| self.refusal(error))?;
        self.shared.metrics.settled(By::Application, &done);
        self.shared
            .remember(&queue, &message, &done, Settler::Consumer);
        if let Some(step) = step {
            let step = ConsumerStep {
                queue: &queue,
                message: &message,
                step,
                disposition: Some(&done),
                began,
                caller: self.handle.caller,
            };
            step.emit(self.shared);
        }
        Ok(())
    }

    /// Requeues leased messages that never reached the client. This runs in the background, and
    /// does not count as a failed attempt.
    pub fn release(self, tokens: Vec<LeaseToken>) {
        if tokens.is_empty() {
            return;
        }
        let handle = self.handle.clone();
        // Without a runtime the leases cannot be released here, and simply expire.
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(async move {
                for token in tokens {
                    let give_back =
                        |_: &QueueName, message: &Message| Disposition::Requeue(message.attempts);
                    let step = Some(ConsumerAction::Release);
                    if let Err(error) = handle.leases().settle_lease(token, step, give_back).await {
                        tracing::debug!(%error,
                            "could not release a lease; its message becomes available when the \
                             lease expires");
                    }
                }
            });
        }
    }
}

/// Returns how many messages from the start of the slice fit into one response. The first message
/// always counts, even if it is too large.
fn fitting(messages: &[Message], max_bytes: u64) -> usize {
    if messages.len() == 1 {
        return 1;
    }
    let messages = &messages[..fitting_metadata(messages)];
    let mut bytes = 0;
    let fits = |message: &&Message| {
        bytes += message.body.len();
        bytes <= max_bytes
    };
    messages.iter().take_while(fits).count().max(1)
}

/// Creates an unguessable lease token with 127 random bits.
///
/// The lowest bit stores `selective`, which is set if the consumer fetched the message by id or
/// correlation id.
fn new_token(random: &Random, selective: bool) -> LeaseToken {
    // Extending a lease rewrites the lease's record, and recovers the flag from the token.
    LeaseToken(random.secret() & !1 | u128::from(selective))
}

fn is_selective(token: LeaseToken) -> bool {
    token.0 & 1 == 1
}

fn check(request: &GetRequest) -> Result<(), ApiError> {
    if request.wait > MAX_WAIT {
        let text = format!(
            "wait is {wait} but the maximum is {max}; repeat the get to wait longer",
            wait = format_millis_mixed(request.wait),
            max = format_millis_mixed(MAX_WAIT)
        );
        return Err(ApiError::new(Code::WaitTooLong, text));
    }
    if request.max == 0 || request.max > MAX_GET {
        let text = format!(
            "parameter max is {max}, but must be from 1 to {MAX_GET}",
            max = request.max
        );
        return Err(ApiError::new(Code::InvalidParameter, text));
    }
    check_lease(request.lease)
}

fn check_lease(lease: Millis) -> Result<(), ApiError> {
    if (MIN_LEASE..=MAX_LEASE).contains(&lease) {
        return Ok(());
    }
    let [lease, min, max] = [lease, MIN_LEASE, MAX_LEASE].map(format_millis_mixed);
    let text = format!("the lease duration is {lease}, but must be from {min} to {max}");
    Err(ApiError::new(Code::InvalidParameter, text))
}
