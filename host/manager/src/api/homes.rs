//! Queries and changes a queue's home, which is the queue manager that stores its messages. Also
//! handles other managers' requests about homes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use oncue_core::channel::StopCause;
use oncue_core::code::Code;
use oncue_core::definition::{ChannelAttributes, QueueAttributes};
use oncue_core::home::{Move, MovePhase, Needs};
use oncue_core::message::Attempts;
use oncue_core::names::{ManagerName, QueueName};
use oncue_core::time::Timestamp;
use oncue_core::unit_of_work::{Adopted, Past, Unit, UsedKey};

use super::channel_sender::ChannelSender;
use super::handle::Homes;
use crate::contract::channel::SenderRights;
use crate::contract::command::Command;
use crate::contract::error::ApiError;
use crate::contract::home::{
    Agreement, Cargo, HomeAnswer, HomeOrder, HomeRequest, HomeView, MoveOrder, MoveStep,
};
use crate::contract::original_put::FirstId;
use crate::contract::put::MAX_TEXT;
use crate::queues::departed_keys::doubt_keys_of_departed;
use crate::scheduler::consumed::consumed_row;
use crate::scheduler::dead_letter_alarms::ReceivedDeadLetters;
use crate::scheduler::homes::mover::{call, exchange};
use crate::scheduler::homes::output_homes::overtaking_outputs;

/// The maximum time that a client's put is held back during the final switchover of a queue that is
/// moving to another queue manager.
pub const SWITCH_WAIT: Duration = Duration::from_secs(5);

impl Homes<'_> {
    /// Returns whether any queue has a `home` attribute, which names the queue manager that stores
    /// the queue's messages. The check is cheap.
    #[inline]
    #[must_use]
    pub fn in_use(self) -> bool {
        self.shared.homes.is_used()
    }

    /// Returns the manager that stores the queue (its home), or `None` if the queue is stored
    /// locally.
    #[must_use]
    pub fn elsewhere(self, queue: &QueueName) -> Option<ManagerName> {
        self.shared.home_elsewhere(queue)
    }

    /// Returns this manager's definition of a queue, but only if its `home` attribute is set. That
    /// attribute names the queue manager that stores the queue's messages.
    #[must_use]
    pub fn queue_with_home(self, queue: &QueueName) -> Option<Arc<QueueAttributes>> {
        let attributes = self.shared.look_up(queue, |it| it.attributes.load_full());
        attributes.filter(|it| it.home.is_some())
    }

    /// Raises `keys-unchecked` if a put with a key, which is about to be forwarded to the home of
    /// `queue`, may have waited too long while this host was suspended.
    pub fn note_keyed_forward(self, queue: &QueueName, own: &QueueAttributes) {
        (self.shared).report_suspended_forward(queue, own.idempotency_window);
    }

    /// Returns the attributes of the channel to use for forwarding client requests to `manager`.
    ///
    /// # Errors
    /// Returns an error message for the client if the channel is not defined, leads to another
    /// manager, or needs an operator's reset after a restore or repair of either store.
    pub fn channel_to(self, manager: &ManagerName) -> Result<ChannelAttributes, String> {
        // Requiring the reset keeps a backup that was restored for testing from getting or putting
        // production messages.
        let Some(channel) = self.shared.channels.get(manager) else {
            return Err(self.no_channel_to(manager));
        };
        if channel.awaits_reset() {
            return Err(format!(
                "requests cannot be forwarded until channel \"{manager}\" is reset, because this \
                 host's store was restored or repaired. If this host is a test copy, do not reset \
                 the channel. Otherwise, leave the channel running until it detects the change and \
                 stops by itself, then run \"oncue channel reset {manager}\""
            ));
        }
        // A receiver that runs an earlier release does not check a forwarded request's addressee.
        if let Some(stop) = &channel.status.lock().progress.stop
            && matches!(
                stop.cause,
                StopCause::WrongManager | StopCause::ReceiverRestored
            )
        {
            return Err(format!("channel \"{manager}\" is stopped {}", stop.detail));
        }
        Ok(channel.attributes())
    }

    /// Returns the error message that says that no channel to `manager` is defined.
    #[must_use]
    pub fn no_channel_to(self, manager: &ManagerName) -> String {
        self.shared.no_channel(manager)
    }

    /// Returns the queue managers that store one of this manager's queues, but to which no channel
    /// is defined. Each is mapped to one of the affected queues.
    #[must_use]
    pub fn unreachable(self) -> BTreeMap<ManagerName, QueueName> {
        let mut homes = BTreeMap::new();
        self.shared.each_queue_state(|queue| {
            if let Some(home) = queue.attributes.load().home_elsewhere(&self.shared.name) {
                homes.insert(home.clone(), queue.name.clone());
            }
        });
        homes.retain(|home, _| self.shared.channels.get(home).is_none());
        homes
    }

    /// Translates a local queue name into the name that other managers use for that queue.
    #[must_use]
    pub fn remote_name(self, queue: &QueueName) -> QueueName {
        match ManagerName::new(&self.shared.name) {
            Ok(own) if !queue.is_remote() && !self.shared.has_home(queue) => queue.at(&own),
            _ => queue.clone(),
        }
    }

    /// Fails if `queue` is stored on another queue manager. Call this before an operation that
    /// cannot be forwarded.
    ///
    /// A queue that still has local messages passes, so that the operation can act on them.
    ///
    /// # Errors
    /// `home-elsewhere`.
    pub fn check_held_here(self, queue: &QueueName) -> Result<(), ApiError> {
        let empty = self.shared.queue_state(queue).filter(|it| it.depth() == 0);
        empty.map_or(Ok(()), |it| {
            self.shared.check_home(queue, &it.attributes.load())
        })
    }

    /// Waits up to [`SWITCH_WAIT`] for `queues` to accept puts again. A queue briefly refuses puts
    /// while it is being handed over to another queue manager.
    pub async fn wait_for_switch(self, queues: &[QueueName]) {
        let homes = &self.shared.homes;
        let is_switching = |queue| self.shared.check_no_switch(queue).is_err();
        let is_held = || queues.iter().any(is_switching);
        let over = async {
            loop {
                let changed = homes.changed.notified();
                if !is_held() {
                    return;
                }
                changed.await;
            }
        };
        if is_held() {
            self.shared.clock.timeout(SWITCH_WAIT, over).await;
        }
    }

    /// Returns the manager that stores a queue, and the progress of any move to another manager.
    ///
    /// # Errors
    /// `unknown-queue`.
    pub fn get(self, queue: &QueueName) -> Result<HomeView, ApiError> {
        Ok(self.shared.home_view(&*self.handle.queue_state(queue)?))
    }

    /// Starts moving a queue to another manager, and waits until the move is recorded durably. The
    /// call is idempotent.
    ///
    /// # Errors
    /// `unknown-queue`, `unknown-channel`, `home-elsewhere`, or `move-refused` with the fix.
    pub async fn move_queue(
        self,
        queue: QueueName,
        order: MoveOrder,
    ) -> Result<HomeView, ApiError> {
        if order.force && order.to.as_str() == self.shared.name {
            doubt_keys_of_departed(self.shared, &queue).await?;
        }
        if !order.force
            && self.elsewhere(&queue).as_ref() == Some(&order.to)
            && self.shared.homes.move_of(&queue).is_none()
        {
            self.confirm_home(&queue, &order.to).await?;
        }
        let mut agreement = None;
        loop {
            let agreed = agreement.take();
            let command = |answer| HomeOrder::Move(queue.clone(), order.clone(), agreed, answer);
            let needs = self.try_ask(|answer| Command::Home(command(answer)));
            let Some(needs) = needs.await? else {
                return self.get(&queue);
            };
            let asked = self.ask_new_home(&queue, &order.to, needs).await;
            agreement = Some(asked.map_err(|why| {
                let text = format!("queue \"{queue}\" cannot move: {why}");
                // The cause is the channel's error, or a description of the other queue manager.
                let summary = format!(
                    "queue \"{queue}\" cannot move, because queue manager \"{to}\" refused it or \
                     could not be reached",
                    to = order.to
                );
                ApiError::restricted(Code::MoveRefused, summary, text)
            })?);
        }
    }

    /// Fails unless `home` confirms that it stores `queue`. The local record is outdated if the
    /// queue has moved on from there.
    async fn confirm_home(self, queue: &QueueName, home: &ManagerName) -> Result<(), ApiError> {
        let claim = HomeRequest::Claims(vec![queue.clone()]);
        let cause = match exchange(self.shared, home, claim, true).await {
            Ok(HomeAnswer::Disputed(stored)) if stored.contains(queue) => return Ok(()),
            Ok(_) => "the queue may have moved on".to_owned(),
            Err(why) => why,
        };
        let summary = format!(
            "nothing was moved. This queue manager's record says that \"{home}\" stores queue \
             \"{queue}\", but \"{home}\" has not confirmed it. Run \"oncue queue home {queue}\" \
             there, and send the command to the queue's current home"
        );
        let text = format!("{summary}. Cause: {cause}");
        Err(ApiError::restricted(Code::HomeElsewhere, summary, text))
    }

    async fn ask_new_home(
        self,
        queue: &QueueName,
        to: &ManagerName,
        needs: Needs,
    ) -> Result<Agreement, String> {
        let precautions = needs.precautions.clone().unwrap_or_default();
        let turn = match call(self.shared, to, HomeRequest::Check(queue.clone(), needs)).await? {
            HomeAnswer::Fits(_) if precautions.are_essential() => {
                return Err(format!(
                    "queue manager \"{to}\" runs an older release, which could lose a restriction \
                     that is set on this queue (paused, turned off, disabled or pinned to an \
                     earlier plugin version). Upgrade \"{to}\", or lift the restriction here first"
                ));
            }
            HomeAnswer::Fits(turn) | HomeAnswer::FitsSafely(turn) => turn,
            _ => {
                return Err(
                    "the check before the move failed. The other queue manager sent an unexpected \
                     response. Run the same version of oncue on both queue managers"
                        .to_owned(),
                );
            }
        };
        let safeguards = precautions.safeguards;
        Ok(Agreement { turn, safeguards })
    }

    /// Handles another queue manager's request to move a queue here, or to confirm which manager
    /// stores a queue. The sender's name has already been verified.
    pub(super) async fn answer_home(
        self,
        rights: &SenderRights,
        from: &ManagerName,
        request: HomeRequest,
    ) -> Result<HomeAnswer, ApiError> {
        let shared = self.shared;
        match request {
            HomeRequest::Claims(mut queues) => {
                queues.retain(|queue| rights.queues.has(queue) && self.disputes(queue, from));
                Ok(HomeAnswer::Disputed(queues))
            }
            HomeRequest::Given(mut queues) => {
                queues.retain(|queue| {
                    rights.queues.has(queue) && shared.home_elsewhere(queue).as_ref() == Some(from)
                });
                Ok(HomeAnswer::Disputed(queues))
            }
            HomeRequest::UnknownHomes(mut queues, known) => {
                let is_unknown = |home: ManagerName| home != *from && !known.contains(&home);
                // The sender has lost its record of this move, and may have lost the moved
                // messages.
                let is_arriving = |it: Move| it.other == *from && it.phase.is_arriving();
                queues.retain(|queue| match rights.queues.has(queue) {
                    true => {
                        shared.home_elsewhere(queue).is_some_and(is_unknown)
                            || shared.homes.move_of(queue).is_some_and(is_arriving)
                    }
                    // Leaving the queue out would end the sender's hold. The response must not
                    // reveal whether the queue exists here.
                    false => shared.homes.is_used(),
                });
                Ok(HomeAnswer::Disputed(queues))
            }
            HomeRequest::Check(queue, _) | HomeRequest::Step(queue, ..)
                if !rights.queues.has(&queue) =>
            {
                let cure = format!(
                    "the token of \"{from}\" lacks the right \"transfer\" on the queue; grant that \
                     right"
                );
                Ok(HomeAnswer::Refused(cure))
            }
            HomeRequest::Check(queue, _) if !rights.forwards.has(&queue) => {
                Ok(HomeAnswer::Refused(format!(
                    "the token of \"{from}\" may not forward client requests, which it must do for \
                     the queue's clients after the move. Grant the token the rights \"put\", \
                     \"get\" and \"browse\" on the queue"
                )))
            }
            HomeRequest::Check(queue, needs) => {
                let homes = needs.precautions.as_ref().map(|it| &it.output_homes);
                let found = homes.map(|it| overtaking_outputs(shared, (from, rights), it));
                match found.transpose()?.flatten() {
                    Some(why) => Ok(HomeAnswer::Refused(why)),
                    None => self.check_arrival(from, &queue, needs).await,
                }
            }
            HomeRequest::Step(queue, record, step) => {
                self.receive_step(rights, from, queue, record, step).await
            }
        }
    }

    /// Checks whether `queue` can move here from the queue manager `from`, and prepares it if so.
    async fn check_arrival(
        self,
        from: &ManagerName,
        queue: &QueueName,
        needs: Needs,
    ) -> Result<HomeAnswer, ApiError> {
        let order = |answer| HomeOrder::Check(queue.clone(), from.clone(), needs, answer);
        let answer = self.try_ask(|answer| Command::Home(order(answer))).await?;
        // The move then replaces each key that the current home still knows.
        if matches!(answer, HomeAnswer::Fits(_) | HomeAnswer::FitsSafely(_)) {
            doubt_keys_of_departed(self.shared, queue).await?;
        }
        Ok(answer)
    }

    /// Applies one step of a queue's move from the queue manager `from` to this one.
    async fn receive_step(
        self,
        rights: &SenderRights,
        from: &ManagerName,
        queue: QueueName,
        mut record: Move,
        step: MoveStep<Cargo>,
    ) -> Result<HomeAnswer, ApiError> {
        let shared = self.shared;
        let sender = ChannelSender {
            shared,
            rights,
            from,
        };
        let unpack = |cargo| self.unpack(&sender, &queue, cargo);
        let (mut dead_letters, mut scheduled_until) = (ReceivedDeadLetters::default(), None);
        let step = match step {
            MoveStep::Part(shipped, cargo) if shipped.len() != cargo.messages.len() => {
                return Err(malformed());
            }
            MoveStep::Part(shipped, cargo) => {
                if let Some(why) = overtaking_outputs(shared, (from, rights), &cargo.output_homes)?
                {
                    return Ok(HomeAnswer::Waits(why));
                }
                let mut unit = unpack(cargo)?;
                dead_letters = ReceivedDeadLetters::record(shared, &mut unit);
                MoveStep::Part(shipped, unit)
            }
            MoveStep::Keys(cargo) => {
                scheduled_until = cargo.scheduled_until;
                if let Some((theirs, state)) = cargo.windows.zip(shared.queue_state(&queue))
                    && (shared.homes.move_of(&queue)).is_some_and(|it| it.other == *from)
                {
                    let own = state.attributes.load().idempotency_window;
                    (shared.channels.windows).import(&queue, theirs, own, shared.now());
                }
                let consumed = cargo.has_consumers.then(|| consumed_row(&queue));
                let mut unit = unpack(cargo)?;
                unit.records.extend(consumed);
                MoveStep::Keys(unit)
            }
            MoveStep::Flush => MoveStep::Flush,
            MoveStep::Open => MoveStep::Open,
            MoveStep::Cancel => MoveStep::Cancel,
        };
        record.other = from.clone();
        let order = |answer| Command::Home(HomeOrder::Step(queue.clone(), record, step, answer));
        let answer = self.try_ask(order).await?;
        dead_letters.report(shared);
        // The source repeats the step if this fails.
        if let (HomeAnswer::Done, Some(last)) = (&answer, scheduled_until) {
            let order = |answer| Command::Home(HomeOrder::AdoptSchedule(queue, last, answer));
            self.try_ask(order).await?;
        }
        Ok(answer)
    }

    /// Returns whether this queue manager and the manager `by` both believe that they store
    /// `queue`. Call this when `by` reports that it stores the queue.
    fn disputes(self, queue: &QueueName, by: &ManagerName) -> bool {
        // There is no conflict if this manager is just completing a move of the queue to `by`.
        let is_handed_over = |it: Move| it.other == *by && it.phase == MovePhase::Opening;
        self.shared.queue_state(queue).is_some()
            && self.shared.home_elsewhere(queue).is_none()
            && !self.shared.homes.move_of(queue).is_some_and(is_handed_over)
    }

    /// Builds the unit of work that stores the messages and idempotency keys received in a queue
    /// move.
    ///
    /// The queue's limits are not enforced, because the previous queue manager already accepted
    /// these messages.
    fn unpack(
        self,
        sender: &ChannelSender<'_>,
        queue: &QueueName,
        cargo: Cargo,
    ) -> Result<Box<Unit>, ApiError> {
        let (now, mut puts, mut adopted) = (self.shared.now(), Vec::new(), Adopted::default());
        for moved in cargo.messages {
            let (mut put, _) = sender.put_of(&moved.message, now)?;
            // The sender was the queue's home, so its record of each message's origin is trusted.
            sender.check_extra_keys(&put)?;
            sender.check_reply_to(&put)?;
            put.queue = queue.clone();
            put.header.put_by = moved.put_by.filter(|name| name.len() <= MAX_TEXT);
            let first = FirstId::of(moved.message.id, &moved.message.properties);
            first.with_inexact_time().store(&mut put.header);
            adopted.pasts.push(Past {
                attempts: Attempts {
                    backout_count: moved.backout_count,
                    interrupted_count: moved.interrupted_count,
                    deferred_since: moved
                        .deferred_for
                        .map(|age| Timestamp(now.0.saturating_sub(age))),
                },
                waits: moved.wait.zip(put.due),
                is_parked: moved.is_parked,
            });
            puts.push(put);
        }
        if let Some((state, last)) = self.shared.queue_state(queue).zip(puts.last()) {
            let consumers = &self.shared.consumers;
            consumers.note_moved_in(&state, last.header.id.sequence);
        }
        for (key, id) in cargo.keys {
            let is_durable = !key.is_non_persistent;
            if let Some(key) = key.here(now) {
                adopted.keys.push((
                    queue.clone(),
                    UsedKey {
                        key,
                        id,
                        is_durable,
                    },
                ));
            }
        }
        Ok(Box::new(Unit {
            puts,
            adopted: Some(Box::new(adopted)),
            ..Unit::default()
        }))
    }
}

fn malformed() -> ApiError {
    ApiError::new(
        Code::InvalidMessage,
        "the request does not contain a valid batch of messages for a queue move; run the same \
         version of oncue on both queue managers",
    )
}
