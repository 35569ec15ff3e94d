//! The background task that drives a queue's move to another manager. It runs on the manager that
//! the queue is leaving. It can be dropped at any time, because the next such task resumes from the
//! stored phase and asks the destination which messages have arrived.

use std::sync::Arc;
use std::time::Duration;

use oncue_core::canary::canary;
use oncue_core::channel::StopCause;
use oncue_core::channel::envelope::{self, Envelope};
use oncue_core::home::{Move, MovePhase, OutputHomes, PART_MESSAGES, Rounds};
use oncue_core::names::{ManagerName, QueueName};
use oncue_core::time::{Millis, Timestamp};
use oncue_store::{Browsed, MessageState, StoreError};
use tokio::sync::oneshot;

use super::safeguards::request_stall;
use crate::contract::channel::BATCH_BYTES;
use crate::contract::command::{Answer, Command};
use crate::contract::error::ApiError;
use crate::contract::home::{
    Cargo, HomeAnswer, HomeOrder, HomeRequest, MoveStep, Moved, PART_KEYS, Shipped,
};
use crate::contract::transfer::{Carried, CarriedKey, TransferAnswer};
use crate::queues::departed_keys::doubt_keys_of_departed;
use crate::queues::redriven::mark_redriven;
use crate::queues::{ManagerState, Phase, lost_marks};
use crate::tasks::channel::Sender;
use crate::tasks::request_marks::is_marked;

/// The minimum and maximum delay before retrying a failed step of a queue move, in milliseconds.
/// The delay doubles after each failure.
const PAUSES: (Millis, Millis) = (5, 1_000);

/// How long the final switchover of a queue to another manager may keep failing, in milliseconds.
/// Puts are blocked during the switchover, so it is abandoned after this time.
const SWITCH_PATIENCE: Millis = 5_000;

/// Sends another queue manager a request that checks or changes which manager stores a queue, and
/// returns the response.
pub(crate) async fn call(
    shared: &ManagerState,
    to: &ManagerName,
    request: HomeRequest,
) -> Result<HomeAnswer, String> {
    let checks_store = matches!(request, HomeRequest::Check(..));
    match exchange(shared, to, request, checks_store).await? {
        HomeAnswer::Refused(why) => Err(describe_refusal(to, &why)),
        answer => Ok(answer),
    }
}

fn describe_refusal(to: &ManagerName, why: &str) -> String {
    format!("queue manager \"{to}\" refused. At \"{to}\", {why}")
}

/// Does the same as [`call`], but returns a refusal as a response. With `checks_store`, the request
/// is sent only if the receiver still has the store that the channel knows.
pub(crate) async fn exchange(
    shared: &ManagerState,
    to: &ManagerName,
    request: HomeRequest,
    checks_store: bool,
) -> Result<HomeAnswer, String> {
    let channel = shared.channels.named(to).map_err(|error| error.message)?;
    let stop = channel.status.lock().progress.stop.clone();
    // A restore both stops the channel and can leave a queue with two homes. Comparisons change
    // nothing at the receiver, so only an operator's stop holds them back.
    let is_comparison = matches!(
        request,
        HomeRequest::Claims(_) | HomeRequest::Given(_) | HomeRequest::UnknownHomes(..)
    );
    if stop.is_some_and(|stop| !is_comparison || stop.cause == StopCause::Operator) {
        return Err(format!(
            "channel \"{to}\" is stopped; see \"oncue channel show {to}\""
        ));
    }
    // A paused or retrying channel has not stopped yet, and this store may be a test copy.
    if !is_comparison && channel.awaits_reset() {
        return Err(format!(
            "this queue manager's store was restored or repaired, so no queue can move until \
             channel \"{to}\" is reset. If this host is a test copy, do not reset the channel"
        ));
    }
    let is_step = matches!(request, HomeRequest::Step(..));
    let sender = Sender::new(shared, &channel);
    if checks_store {
        sender.check_receiver().await?;
        if is_step {
            sender.ask_for_home().await;
        }
    }
    match sender.request(None, Some(request)).await? {
        TransferAnswer::Home(refusal @ HomeAnswer::Refused(_)) => Ok(refusal),
        TransferAnswer::Home(answer) => {
            if is_step {
                channel.note_forwarding();
                sender.ask_for_home().await;
            }
            Ok(answer)
        }
        other => Err(sender.describe(&other)),
    }
}

/// Spawns `work` on the async runtime that handles connections to other queue managers. The work is
/// cancelled when this manager stops.
pub(super) fn beside_loop(
    shared: &Arc<ManagerState>,
    work: impl Future<Output = ()> + Send + 'static,
) {
    let Some(link) = &shared.channels.link else {
        return;
    };
    let shared = Arc::clone(shared);
    link.spawn(Box::pin(async move {
        tokio::select! {
            biased;
            () = shared.reached(Phase::Draining) => {}
            () = work => {}
        }
    }));
}

pub(super) fn spawn(shared: &Arc<ManagerState>, queue: &QueueName, id: u64, has_consumers: bool) {
    let mover = Mover {
        shared: Arc::clone(shared),
        queue: queue.clone(),
        rounds: Rounds::default(),
        keys_after: None,
        doubted_parts: None,
        checks_store: true,
        has_settled_part: false,
        has_consumers,
    };
    beside_loop(shared, mover.run(id));
}

enum MoveDelay {
    Wait(String),
    Fault(String),
}

impl From<StoreError> for MoveDelay {
    fn from(error: StoreError) -> Self {
        Self::Fault(error.to_string())
    }
}

struct Mover {
    shared: Arc<ManagerState>,
    queue: QueueName,
    rounds: Rounds,
    /// The last idempotency key that was sent to the destination manager, used as a paging cursor.
    ///
    /// It stays `None` until the final phase of the move has committed a batch. Until then, keys
    /// from earlier puts may not be visible in the store, and a cursor could skip them.
    keys_after: Option<String>,
    /// The number of parts that had been sent when their keys were last marked as doubtful.
    doubted_parts: Option<u64>,
    /// Whether the destination may have been restored or repaired since its last response.
    checks_store: bool,
    /// Whether a cancel has asked the destination about the last part that was sent.
    has_settled_part: bool,
    has_consumers: bool,
}

impl Mover {
    async fn run(mut self, id: u64) {
        let (mut pause, mut well_at) = (PAUSES.0, self.shared.now());
        while let Some(record) = self.shared.homes.move_of(&self.queue)
            && record.id == id
        {
            let step = self.step(&record).await;
            let now = self.shared.now();
            if !matches!(step, Err(MoveDelay::Fault(_))) {
                well_at = now;
            }
            let Err(MoveDelay::Wait(why) | MoveDelay::Fault(why)) = step else {
                pause = PAUSES.0;
                continue;
            };
            if matches!(record.phase, MovePhase::Pausing | MovePhase::Switching)
                && now.since(well_at) >= SWITCH_PATIENCE
            {
                // If this write fails, it is retried after the next error.
                let _ = self.advance(&record, None, Some(MovePhase::Copying)).await;
            }
            if let Some(moving) = self.shared.homes.moves.write().get_mut(&self.queue) {
                moving.hindrance = Some(why);
            }
            self.shared.clock.sleep(Duration::from_millis(pause)).await;
            pause = (pause * 2).min(PAUSES.1);
        }
    }

    async fn step(&mut self, record: &Move) -> Result<(), MoveDelay> {
        if record.phase == MovePhase::Cancelling {
            return self.cancel(record).await;
        }
        self.check_ready().await?;
        let is_resending = self.keys_after.as_ref().is_some_and(|it| !it.is_empty());
        if record.phase == MovePhase::Opening && (self.checks_store || is_resending) {
            self.resend_keys(record).await?;
            self.check_ready().await?;
        }
        let (mut next, mut last_key) = (Some(record.phase), None);
        let step = match (record.phase, self.keys_after.as_deref()) {
            (MovePhase::Pausing, _) => MoveStep::Flush,
            (MovePhase::Opening, _) => MoveStep::Open,
            (MovePhase::Switching, Some(after)) if self.depth() == 0 => {
                let step;
                (step, last_key) = self.keys(after).await?;
                step
            }
            _ => self.timed_part(record).await?,
        };
        let part = self.send(record, step).await?;
        match (record.phase, &part) {
            (MovePhase::Copying, Some(part)) => {
                let count = part.len() as u64;
                let left = self.depth().saturating_sub(count);
                if self.rounds.should_switch(record.messages + count, left) {
                    next = Some(MovePhase::Pausing);
                }
            }
            (MovePhase::Pausing, None) => next = Some(MovePhase::Switching),
            (MovePhase::Switching, None) if last_key.is_none() && self.depth() == 0 => {
                next = Some(MovePhase::Opening);
            }
            (MovePhase::Opening, None) => next = None,
            _ => {}
        }
        let keys_after = last_key.filter(|_| part.is_none()).unwrap_or_default();
        self.advance(record, part, next).await?;
        self.keys_after = (record.phase == MovePhase::Switching).then_some(keys_after);
        Ok(())
    }

    /// Fails while the move must wait, for example for a task or because of a pause.
    async fn check_ready(&mut self) -> Result<(), MoveDelay> {
        let users = self.ask(HomeOrder::Users).await;
        // The destination can be restored during a wait, without any request failing.
        self.checks_store |= !matches!(users, Ok(None));
        users?.map_or(Ok(()), |why| Err(MoveDelay::Wait(why)))
    }

    /// Sends all keys again, because the destination may have been restored to a state without
    /// them. It refuses them if it has already opened the queue.
    async fn resend_keys(&mut self, record: &Move) -> Result<(), MoveDelay> {
        loop {
            let after = self.keys_after.as_deref().unwrap_or_default();
            let (step, last_key) = self.keys(after).await?;
            let answer = self.request(record, step).await?;
            self.keys_after = last_key.filter(|_| matches!(answer, HomeAnswer::Done));
            if self.keys_after.is_none() {
                return Ok(());
            }
        }
    }

    /// Performs the next step of a cancel.
    ///
    /// The destination may have a part whose confirmation was lost. An empty part makes it confirm
    /// that part, which it does only while the move is open and it still has the messages.
    async fn cancel(&mut self, record: &Move) -> Result<(), MoveDelay> {
        if !self.has_settled_part {
            let empty = MoveStep::Part(Vec::new(), Cargo::default());
            if let HomeAnswer::Taken(part) = self.request(record, empty).await? {
                self.advance(record, Some(part), Some(record.phase)).await?;
            }
            self.has_settled_part = true;
            return Ok(());
        }
        // The response may list messages that have since returned or been lost, so it is ignored.
        self.send(record, MoveStep::Cancel).await?;
        // The messages return over a channel, which does not tell this queue if they are lost.
        self.doubt_keys().await?;
        self.advance(record, None, None).await
    }

    async fn request(
        &mut self,
        record: &Move,
        step: MoveStep<Cargo>,
    ) -> Result<HomeAnswer, MoveDelay> {
        let request = HomeRequest::Step(self.queue.clone(), record.clone(), step);
        let answer = exchange(&self.shared, &record.other, request, self.checks_store).await;
        self.checks_store = answer.is_err();
        answer.map_err(MoveDelay::Fault)
    }

    /// Sends one step, and returns the messages that the destination reports it has taken.
    async fn send(
        &mut self,
        record: &Move,
        step: MoveStep<Cargo>,
    ) -> Result<Option<Vec<Shipped>>, MoveDelay> {
        match self.request(record, step).await? {
            HomeAnswer::Taken(part) => Ok(Some(part)),
            HomeAnswer::Done => Ok(None),
            HomeAnswer::Waits(why) => {
                // A destination that has restarted asks for the keys again in this way.
                self.checks_store |= record.phase == MovePhase::Opening;
                // A part may wait for an operator, so puts must not stay blocked.
                match record.phase {
                    MovePhase::Switching => Err(MoveDelay::Fault(why)),
                    _ => Err(MoveDelay::Wait(why)),
                }
            }
            // A destination that disagrees about the move may have lost the earlier parts.
            HomeAnswer::Refused(why) => {
                if self.doubted_parts != Some(record.parts) {
                    self.doubt_keys().await?;
                    self.doubted_parts = Some(record.parts);
                }
                Err(MoveDelay::Fault(describe_refusal(&record.other, &why)))
            }
            _ => {
                let why = "the other queue manager sent an unexpected response to a step of the \
                     move; run the same version of oncue on both queue managers";
                Err(MoveDelay::Fault(why.to_owned()))
            }
        }
    }

    async fn doubt_keys(&self) -> Result<(), MoveDelay> {
        let marked = doubt_keys_of_departed(&self.shared, &self.queue).await;
        marked.map_err(|error| MoveDelay::Fault(error.message))
    }

    fn depth(&self) -> u64 {
        self.shared.depth(&self.queue)
    }

    /// Builds the next part. If a message has an expiry or a delay, the part gets a send time.
    async fn timed_part(&mut self, record: &Move) -> Result<MoveStep<Cargo>, MoveDelay> {
        let homes = match record.keeps_order {
            true => self.ask(HomeOrder::OutputHomes).await?,
            false => OutputHomes::new(),
        };
        let mut step = self.part(homes.clone())?;
        if let MoveStep::Part(_, cargo) = &step
            && cargo.messages.iter().any(|it| it.message.has_countdown())
            && let Some(channel) = self.shared.channels.get(&record.other)
            && channel.progress().stop.is_none()
        {
            let (asked, sender) = (self.shared.now(), Sender::new(&self.shared, &channel));
            let answer = sender.exchange(None).await;
            self.checks_store |= answer.is_err();
            answer.map_err(MoveDelay::Fault)?;
            // The request for the destination's time can itself be delayed.
            step = self.part(homes)?;
            if let MoveStep::Part(_, cargo) = &mut step {
                let clock = &channel.status.lock().receiver_clock;
                cargo.sent_by = clock.upper_bound(asked, self.shared.now());
            }
        }
        Ok(step)
    }

    fn part(&self, output_homes: OutputHomes) -> Result<MoveStep<Cargo>, MoveDelay> {
        let (mut shipped, mut cargo, mut bytes) = (Vec::new(), Cargo::default(), 0);
        cargo.output_homes = output_homes;
        let store = &self.shared.store;
        for found in store.earliest(&self.queue, PART_MESSAGES, BATCH_BYTES)? {
            let header = &found.message.header;
            let is_held = matches!(found.state, MessageState::InUnit | MessageState::Leased(_));
            bytes += header.size + header.property_bytes();
            if !shipped.is_empty() && (is_held || bytes > BATCH_BYTES) {
                break;
            }
            if is_held {
                return Err(MoveDelay::Wait(format!("message {} is in use", header.id)));
            }
            if is_marked(&**store, header.id)? {
                let why = request_stall(&self.shared, &self.queue, header.id);
                return Err(MoveDelay::Fault(why));
            }
            shipped.push(Shipped(header.id, header.put_time));
            cargo.messages.push(self.pack(found, self.shared.now())?);
        }
        Ok(MoveStep::Part(shipped, cargo))
    }

    fn pack(
        &self,
        Browsed { mut message, state }: Browsed,
        now: Timestamp,
    ) -> Result<Moved, StoreError> {
        let (store, attempts) = (&self.shared.store, message.attempts);
        let body = store.read_body(&message.body, 0, message.header.size)?;
        let (wait, due) = match state {
            MessageState::Waiting(wait, until) => (Some(wait), Some(until)),
            _ => (None, None),
        };
        if self.shared.must_report_expiry(&self.queue, &message.header) {
            mark_redriven(&mut message.header);
        }
        lost_marks::carry_over(&**store, &mut message.header);
        envelope::keep_correlation(&mut message.header);
        self.shared.qualify_reply_address(&mut message.header);
        let envelope = Envelope {
            ttl: None,
            to: self.queue.clone(),
            due,
            key: None,
            is_stray: false,
            is_new: false,
        };
        Ok(Moved {
            put_by: message.header.put_by.take(),
            message: Carried::new(message.header, &envelope, body, now)
                .with(message.dead_letter, now),
            backout_count: attempts.backout_count,
            interrupted_count: attempts.interrupted_count,
            deferred_for: attempts.deferred_since.map(|since| now.since(since)),
            wait,
            is_parked: state == MessageState::Parked,
        })
    }

    /// Reads the next page of the queue's idempotency keys, to send to the destination manager.
    /// Returns the step to send, and a cursor if more keys may follow.
    async fn keys(&self, after: &str) -> Result<(MoveStep<Cargo>, Option<String>), MoveDelay> {
        let scheduled_until = self.ask(HomeOrder::ScheduledUntil).await?;
        let mut keys = self.shared.store.keys(&self.queue, after, PART_KEYS)?;
        let now = self.shared.now();
        let last = keys.get(PART_KEYS - 1).map(|used| used.key.key.clone());
        keys.retain(|used| used.key.until > now);
        if canary("move-leaves-keys") {
            keys.clear();
        }
        let carried = keys.into_iter();
        let carried = carried.map(|used| (used.id, CarriedKey::new(used, now)));
        let windows = self.shared.queue_state(&self.queue).map(|state| {
            let current = state.attributes.load().idempotency_window;
            (self.shared.channels.windows).export(&self.queue, current, now)
        });
        let cargo = Cargo {
            keys: carried.map(|(id, key)| (key, id)).collect(),
            has_consumers: self.has_consumers,
            scheduled_until,
            windows,
            ..Cargo::default()
        };
        Ok((MoveStep::Keys(cargo), last))
    }

    async fn advance(
        &self,
        record: &Move,
        part: Option<Vec<Shipped>>,
        next: Option<MovePhase>,
    ) -> Result<(), MoveDelay> {
        self.ask(|queue, answer| HomeOrder::Advance(queue, record.clone(), part, next, answer))
            .await
    }

    async fn ask<T>(
        &self,
        order: impl FnOnce(QueueName, Answer<Result<T, ApiError>>) -> HomeOrder,
    ) -> Result<T, MoveDelay> {
        let (answer, wait) = oneshot::channel();
        let command = Command::Home(order(self.queue.clone(), answer));
        // A rejected command drops its reply channel, which is handled below.
        let _ = self.shared.inbox.command(command);
        match wait.await {
            Ok(answer) => answer.map_err(|error| MoveDelay::Fault(error.message)),
            Err(_) => Err(MoveDelay::Wait("this queue manager is busy".to_owned())),
        }
    }
}
