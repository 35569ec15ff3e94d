//! Handles suspects, which are messages that were in flight when the host crashed.
//!
//! Suspects are retried one at a time, so that a second crash identifies its cause, and no other
//! message overtakes them. A queue whose next message is a suspect backs off while another suspect
//! is in flight. This module ends that back-off as soon as the other suspect is settled.

use std::collections::{BTreeMap, BTreeSet};

use oncue_core::backout::{self, Case, Culprit, Decision, Trouble};
use oncue_core::canary::canary;
use oncue_core::message::{Message, MessageId};
use oncue_core::names::QueueName;
use oncue_core::time::{Millis, Timestamp};
use oncue_core::unit_of_work::{OwnerId, Settle};
use oncue_store::MessageState;

use super::catalog::Catalog;
use super::context::Context;
use super::machines::Machines;
use crate::contract::error::ApiError;
use crate::queues::ManagerState;
use crate::queues::databases::intent::Doubt;
use crate::queues::in_flight::Mark;
use crate::queues::pending::settlement;

/// How often a blocked queue checks whether it may retry a message that was in flight during a
/// crash, in milliseconds. Polling is needed because the scheduler is not woken when the preceding
/// such message is settled.
pub(crate) const LOOK_PERIOD: Millis = 20;

/// How long a message that was in flight during a crash is retried on its own, in milliseconds.
/// After this time, the next such message may start too. The limit does not apply after a repeated
/// crash.
const TURN: Millis = 3_000;

/// The time limit for retrying one message on its own after it was in flight during a crash. When
/// the limit expires, the next such message may start too.
#[derive(Clone, Copy, Debug, Default)]
enum SuspectTurn {
    /// No message that is suspected of causing a crash was being retried at the last check.
    #[default]
    Free,
    Until(Timestamp),
    /// There is no time limit, because the host crashed again while retrying a suspected message. A
    /// crash can be blamed on a message only if no other suspected message was running.
    Unlimited,
}

/// Ensures that suspects, the messages that were in flight during a crash, are retried one at a
/// time.
#[derive(Default)]
pub(crate) struct Suspects {
    /// The queues that must wait because their next message is suspected of causing a crash, and
    /// another suspected message is being retried.
    pub(super) blocked: BTreeSet<QueueName>,
    turn: SuspectTurn,
}

impl Suspects {
    /// Enforces the time limit for retrying a message that is suspected of causing a crash. Once
    /// the limit has expired, the next suspected message may be retried concurrently.
    pub(super) fn limit_turn(&mut self, shared: &ManagerState, now: Timestamp) {
        self.turn = match self.turn {
            SuspectTurn::Unlimited => return,
            _ if !shared.store.has_suspect_in_flight() => SuspectTurn::Free,
            SuspectTurn::Free => SuspectTurn::Until(now.after(TURN)),
            SuspectTurn::Until(end) if now < end => return,
            SuspectTurn::Until(_) => {
                shared.store.mark_suspects_overdue();
                SuspectTurn::Free
            }
        };
    }

    /// Adds a queue to the waiting list if a message that is suspected of causing a crash is being
    /// retried. Call this when the queue's task got no message, because suspected messages are
    /// delivered only one at a time.
    pub(super) fn wait_if_blocked(&mut self, shared: &ManagerState, queue: &QueueName) {
        if shared.store.has_suspect_in_flight() {
            self.blocked.insert(queue.clone());
        }
    }

    /// Lets the next waiting queue start a task, once no message that is suspected of causing a
    /// crash is being retried.
    pub(super) fn admit_next(&mut self, cx: &mut Context, machines: &Machines) {
        if self.blocked.is_empty() {
            return;
        }
        if cx.shared.store.has_suspect_in_flight() {
            // The suspect's handler may be waiting for a reply from a queue that is blocked by the
            // suspect.
            for target in cx.tasks.waits.values() {
                if self.blocked.contains(target) {
                    machines.make_way(cx, target);
                }
            }
        } else if let Some(queue) = self.blocked.pop_first()
            && let Some(entry) = cx.catalog.queues.get_mut(&queue)
        {
            entry.gate.clear_hold();
            cx.ready.push(&queue);
        }
    }

    /// Marks the messages that were in flight during a crash as suspected of causing it. If a
    /// message was already suspected and was the only such message in flight, it also gets a failed
    /// attempt. For a message in `doubts`, this is postponed until the outcome of its database
    /// transaction has been looked up.
    pub(super) async fn recover(
        &mut self,
        catalog: &Catalog,
        random: &mut fastrand::Rng,
        in_flight: &[Mark],
        doubts: &mut BTreeMap<MessageId, Doubt>,
    ) -> Result<(), ApiError> {
        let shared = &catalog.shared;
        let owner = shared.new_owner();
        let taken = take_unsettled(catalog, owner, in_flight)?;
        let attempts: Vec<_> = taken.iter().map(|(_, message)| message.attempts).collect();
        if attempts.iter().any(|one| one.interrupted_count > 0) {
            self.turn = SuspectTurn::Unlimited;
        }
        let charges = backout::charged_by_interruption(&attempts);
        let (mut settles, mut released) = (Vec::new(), Vec::new());
        for ((queue, message), charged) in taken.into_iter().zip(charges) {
            let Some(queue_state) = shared.queue_state(queue) else {
                continue;
            };
            let attributes = queue_state.attributes.load();
            let case = Case {
                queue,
                attributes: &attributes,
                attempts: message.attempts,
                culprit: &Culprit::default(),
                room: crate::queues::dead_letters::room(shared, &attributes),
                now: shared.now(),
                random: random.u64(..),
            };
            let sequence = message.header.id.sequence;
            let decision = backout::after_failure(&case, &Trouble::Interrupted { charged });
            let decision = decision.inheriting(&message);
            match (decision, doubts.get_mut(&message.header.id)) {
                (Decision::Settle(disposition), None) => settles.push(Settle {
                    queue: queue.clone(),
                    sequence,
                    disposition,
                }),
                (Decision::Settle(disposition), Some(doubt)) => {
                    doubt.if_absent = Some(disposition);
                    released.push((queue.clone(), sequence));
                }
                (Decision::Release, _) => released.push((queue.clone(), sequence)),
            }
        }
        if !settles.is_empty() {
            tracing::warn!(
                messages = settles.len(),
                "the host crashed with messages in flight; they will be handled one at a time, in \
                 case one of them caused the crash"
            );
        }
        shared.store.release(owner, &released);
        shared.store.commit(settlement(owner, settles)).await?;
        Ok(())
    }
}

/// Takes the messages in `in_flight` whose outcome was not committed before the crash.
fn take_unsettled<'a>(
    catalog: &Catalog,
    owner: OwnerId,
    in_flight: &'a [Mark],
) -> Result<Vec<(&'a QueueName, Message)>, ApiError> {
    let (shared, mut taken) = (&catalog.shared, Vec::new());
    for mark @ Mark { queue, id, .. } in in_flight {
        if canary("suspects-forgotten") {
            break;
        }
        if catalog.queues.get(queue).is_none() {
            continue;
        }
        let mut is_unsettled = is_free(shared, queue, *id)?;
        if canary("settled-message-suspected") {
            is_unsettled = true;
        }
        if !is_unsettled || (shared.member().is_some() && is_used_up(shared, mark)?) {
            continue;
        }
        if let Some(message) = shared.store.take_any(owner, queue, *id)? {
            taken.push((queue, message));
        }
    }
    Ok(taken)
}

/// Returns whether a message listed in the crash recovery file was still being handled when the
/// host crashed.
///
/// The file can be out of date, because an entry is removed shortly after the message's outcome is
/// committed. A message that is now gone, delayed or leased had already been handled.
pub(super) fn is_free(
    shared: &ManagerState,
    queue: &QueueName,
    id: MessageId,
) -> Result<bool, ApiError> {
    let state = shared.store.find(queue, id)?.map(|found| found.state);
    Ok(state.is_some_and(|it| matches!(it, MessageState::Ready | MessageState::GroupHeld)))
}

/// Returns whether this entry for an in-flight message is obsolete. It is if the message is gone,
/// or if another host has already recorded the crash on the message.
pub(super) fn is_used_up(shared: &ManagerState, mark: &Mark) -> Result<bool, ApiError> {
    let found = shared.store.find(&mark.queue, mark.id)?;
    Ok(found.is_none_or(|it| it.message.attempts.interrupted_count as u8 != mark.interrupted))
}
