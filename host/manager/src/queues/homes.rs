//! Thread-safe state that records which manager stores each queue and which queues are being moved.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};

use oncue_core::code::Code;
use oncue_core::definition::{ProcessAttributes, QueueAttributes};
use oncue_core::home::Move;
use oncue_core::message::MessageId;
use oncue_core::names::{ManagerName, QueueName};
use oncue_core::quantity::number_of;
use oncue_core::time::Timestamp;
use oncue_core::trigger::HoldReason;
use oncue_store::{KnownKey, StoreError};
use parking_lot::RwLock;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

use super::route::scoped_key;
use super::{ManagerState, QueueState};
use crate::contract::error::ApiError;
use crate::contract::home::{HomeView, MoveView};

/// The state of a queue move in progress.
#[derive(Clone)]
pub(crate) struct Moving {
    /// The state of the queue move as last committed to the store. Only the scheduler updates it.
    pub(crate) record: Move,
    pub(crate) hindrance: Option<String>,
    /// The id of a scheduled message that this manager has transferred during the move.
    pub(crate) sent_run: Option<MessageId>,
    /// The time at which the move last made progress.
    pub(crate) since: Timestamp,
    /// The queues whose handlers are paused until this move ends, because they send requests to the
    /// moving queue and would get no reply.
    pub(crate) askers: BTreeSet<QueueName>,
}

/// A count of the messages that have left a queue for one manager, or that have returned from it.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Shipment {
    /// The id of the first of the consecutive moves to that manager.
    pub(crate) id: u64,
    pub(crate) messages: u64,
}

#[derive(Default)]
pub(crate) struct Homes {
    /// Whether any queue has had a `home` attribute since the host started. The attribute names the
    /// queue manager that stores the queue.
    ///
    /// While this is false, no queue can be moving between managers.
    pub(crate) used: AtomicBool,
    pub(crate) moves: RwLock<BTreeMap<QueueName, Moving>>,
    /// The destination of each queue's most recent outgoing move, whether or not the move
    /// completed, and the messages that have left for it.
    pub(crate) shipped_to: RwLock<BTreeMap<QueueName, (ManagerName, Shipment)>>,
    /// The queues whose deliveries are suspended after a restore. Each may have moved to another
    /// queue manager since the backup was taken.
    pub(crate) unconfirmed: RwLock<BTreeSet<QueueName>>,
    /// Notified when a move changes phase or ends.
    pub(crate) changed: Notify,
    pub(crate) forward_failures: super::forward_failures::ForwardFailures,
}

impl Homes {
    #[inline]
    pub(crate) fn is_used(&self) -> bool {
        self.used.load(Ordering::Acquire)
    }

    pub(crate) fn move_of(&self, queue: &QueueName) -> Option<Move> {
        Some(self.moves.read().get(queue)?.record.clone())
    }

    pub(crate) fn holds_puts(&self, queue: &QueueName) -> bool {
        self.move_of(queue).is_some_and(|it| it.phase.holds_puts())
    }

    /// Returns whether the move of any queue is blocking puts.
    pub(crate) fn holds_any_puts(&self) -> bool {
        let moves = self.moves.read();
        moves.values().any(|it| it.record.phase.holds_puts())
    }
}

#[cold]
pub(crate) fn moving(queue: &QueueName) -> ApiError {
    let text = format!(
        "queue \"{queue}\" is moving to another queue manager, so the request had no effect; try \
         again when the move has finished; \"oncue queue home {queue}\" shows its progress"
    );
    ApiError::new(Code::QueueMoving, text)
}

#[cold]
pub(crate) fn elsewhere(queue: &QueueName, home: &ManagerName) -> ApiError {
    let text = format!(
        "queue \"{queue}\" is stored at queue manager \"{home}\"; send the request to that queue \
         manager"
    );
    ApiError::new(Code::HomeElsewhere, text)
}

#[cold]
pub(crate) fn unconfirmed(queue: &QueueName) -> ApiError {
    let text = HoldReason::HomeUnconfirmed(queue.clone());
    ApiError::new(Code::HomeDisputed, text.to_string())
}

impl ManagerState {
    /// Returns an error if `queue` is suspended until its location is confirmed after a restore.
    ///
    /// The queue may have moved to another queue manager since the backup was taken. Without the
    /// suspension, both managers would deliver the same messages.
    #[inline]
    pub(crate) fn check_confirmed(&self, queue: &QueueName) -> Result<(), ApiError> {
        match self.homes.is_used() && self.homes.unconfirmed.read().contains(queue) {
            true => Err(unconfirmed(queue)),
            false => Ok(()),
        }
    }

    pub(crate) fn home_elsewhere(&self, queue: &QueueName) -> Option<ManagerName> {
        self.look_up(queue, |it| {
            it.attributes.load().home_elsewhere(&self.name).cloned()
        })?
    }

    /// Returns an error if `queue` is in the final phase of a move to another queue manager, during
    /// which it accepts no puts.
    ///
    /// Call this before routing a put from an application or from another queue manager.
    #[inline]
    pub(crate) fn check_no_switch(&self, queue: &QueueName) -> Result<(), ApiError> {
        match self.homes.is_used() && self.homes.holds_puts(&self.localized(queue)) {
            true => Err(moving(queue)),
            false => Ok(()),
        }
    }

    /// Fails if the queue is being moved to or from another manager. During a move, a message can
    /// exist on both managers, so other operations must not remove or change it.
    #[inline]
    pub(crate) fn check_no_move(&self, queue: &QueueName) -> Result<(), ApiError> {
        match self.homes.is_used() && self.homes.move_of(queue).is_some() {
            true => Err(moving(queue)),
            false => Ok(()),
        }
    }

    #[inline]
    pub(crate) fn check_home(
        &self,
        queue: &QueueName,
        attributes: &QueueAttributes,
    ) -> Result<(), ApiError> {
        attributes
            .home_elsewhere(&self.name)
            .map_or(Ok(()), |home| Err(elsewhere(queue, home)))
    }

    /// Keeps the queue `asker` from starting new tasks while the queue `target` moves to another
    /// queue manager. Returns false if `target` is not moving.
    ///
    /// Call this when a handler of `asker` waits for a reply from `target`. No reply can arrive
    /// until the move ends, so further tasks would get stuck too.
    pub(crate) fn hold_requester(&self, target: &QueueName, asker: &QueueName) -> bool {
        if !self.homes.is_used() {
            return false;
        }
        let (target, mut moves) = (self.localized(target), self.homes.moves.write());
        let moving = moves.get_mut(&target.local());
        let moving = moving.filter(|it| target.manager().is_none_or(|at| at == it.record.other));
        moving.map(|it| it.askers.insert(asker.clone())).is_some()
    }

    /// Returns whether a queue's move to another queue manager is waiting for the tasks of
    /// `process` to end, because they may use that queue.
    pub(crate) fn move_waits_for(&self, process: &ProcessAttributes) -> bool {
        let holds = |(queue, it): (_, &Moving)| it.record.phase.holds_process(process, queue);
        self.homes.is_used() && self.homes.moves.read().iter().any(holds)
    }

    /// Looks up an idempotency key for `queue`, both locally and on every transmission queue.
    pub(crate) fn find_key_on_any_route(
        &self,
        queue: &QueueName,
        key: &str,
    ) -> Result<Option<KnownKey>, StoreError> {
        // A put to a remote queue stores its key on the transmission queue for that manager.
        // `queue` may have moved since the original put, so any of them could have the key.
        let channels = self.channels.all();
        let abroad = channels
            .iter()
            .map(|it| (&it.queue, scoped_key(&queue.at(&it.name), key)));
        for (holder, key) in std::iter::once((queue, key.to_owned())).chain(abroad) {
            if let Some(known) = self.store.key(holder, &key, self.now())? {
                return Ok(Some(known));
            }
        }
        Ok(None)
    }

    /// Translates a queue name received from the queue manager `from` into the name to use on this
    /// manager.
    ///
    /// For example, `orders` becomes `orders@from`. A queue with a `home` attribute is not renamed,
    /// because it has the same name on every manager.
    pub(crate) fn name_here(&self, queue: &QueueName, from: &ManagerName) -> QueueName {
        match queue.is_remote() || self.has_home(queue) {
            true => self.localized(queue),
            false => queue.at(from),
        }
    }

    pub(crate) fn has_home(&self, queue: &QueueName) -> bool {
        self.look_up(queue, |it| it.attributes.load().home.is_some()) == Some(true)
    }

    pub(crate) fn home_view(&self, queue: &QueueState) -> HomeView {
        let moving = self.homes.moves.read().get(&queue.name).cloned();
        let other = self.home_elsewhere(&queue.name);
        let home = other
            .as_ref()
            .map_or(self.name.clone(), ToString::to_string);
        let moving = moving.map(
            |Moving {
                 record, hindrance, ..
             }| {
                let is_leaving = !record.phase.is_arriving();
                MoveView {
                    to: if is_leaving {
                        record.other.to_string()
                    } else {
                        self.name.clone()
                    },
                    phase: record.phase,
                    moved: record.messages,
                    left: is_leaving.then(|| queue.depth()),
                    hindrance,
                }
            },
        );
        let sentence = match (&moving, &other) {
            (Some(moving), _) => moving.describe(&home),
            (None, Some(other)) if queue.depth() > 0 => format!(
                "the queue is stored at queue manager \"{home}\". This queue manager still has \
                 {messages} to pass to the channel, which it does once no consumer has them leased \
                 and the disk has space. Meanwhile, {route}",
                messages = number_of(queue.depth(), "message"),
                route = self.describe_route(other)
            ),
            (None, Some(other)) => {
                format!(
                    "the queue is stored at queue manager \"{home}\"; {channel_status}",
                    channel_status = self.describe_route(other)
                )
            }
            (None, None) if self.check_confirmed(&queue.name).is_err() => {
                unconfirmed(&queue.name).message
            }
            (None, None) => format!("the queue is stored on this queue manager, \"{home}\""),
        };
        HomeView {
            queue: queue.name.clone(),
            home,
            is_here: other.is_none(),
            sentence,
            moving,
        }
    }

    fn describe_route(&self, home: &ManagerName) -> String {
        let Some(channel) = self.channels.get(home) else {
            return self.missing_channel(home).render(|_| false);
        };
        let depth = self.depth(&channel.queue);
        let state = channel.status.lock().word();
        format!(
            "the channel to that manager is {state}, with {messages} waiting",
            messages = number_of(depth, "message")
        )
    }
}
