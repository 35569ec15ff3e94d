//! The scheduler's state for queue homes (the managers that store queues) and for moves between
//! managers. The rules are in [`oncue_core::home`].

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use oncue_core::alarm::Alarm;
use oncue_core::home::{Move, Safeguards};
use oncue_core::message::Sequence;
use oncue_core::names::{ManagerName, QueueName};
use oncue_core::time::{Millis, Timestamp};
use oncue_core::unit_of_work::{RecordChange, RecordKind, Unit};
use serde::{Deserialize, Serialize};

use super::alarms::Subject;
use super::context::Context;
use super::rows::delete_row;
use crate::contract::home::Shipped;
use crate::queues::homes::Shipment;
use crate::queues::{ManagerState, own_name};

mod arriving;
mod backouts;
mod claims;
mod commands;
mod forwarding;
pub(super) mod holds;
mod leaving;
pub(crate) mod mover;
pub(crate) mod output_homes;
mod precautions;
mod restarts;
mod restored;
mod safeguards;
mod settings;
pub(super) mod strays;

const ROW_PREFIX: &str = oncue_store::doubt_rows::MOVE_PREFIX;

/// The maximum number of concurrent queue moves per manager. Each move keeps one batch in memory.
const MAX_MOVES: usize = 64;

/// The time without progress after which a queue move raises an alarm, in milliseconds.
const STALLED: Millis = 60_000;

/// The stored record of a queue that is moving or has moved.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
struct MoveRow {
    current: Option<Move>,
    /// The number of times that this queue has been moved to this manager. Move requests carry this
    /// number, so a stale request from an earlier move can be rejected.
    turn: u64,
    /// The ids of the messages in the latest batch of an incoming queue move. The sender keeps a
    /// batch until it learns that the batch arrived, so these ids are needed to detect duplicates.
    last: Vec<Shipped>,
    /// The id that this manager's store had when the latest incoming move began. A restore or a
    /// repair changes that id, and may lose messages that the source believes to be here.
    #[serde(skip_serializing_if = "Option::is_none")]
    origin: Option<u32>,
    /// Whether an incoming move has stored a part, but no idempotency keys since.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    awaits_keys: bool,
    /// The destination of the last move, if this manager was the sender.
    shipped_to: Option<ManagerName>,
    /// The messages that have left for `shipped_to`. No more than these can return from there.
    #[serde(skip_serializing_if = "Option::is_none")]
    shipment: Option<Shipment>,
    /// The source of the latest move that brought messages here, and the time of its last part. No
    /// younger message came with that move.
    #[serde(skip_serializing_if = "Option::is_none")]
    received: Option<(ManagerName, Timestamp)>,
    /// A snapshot of the queue's pauses and limits, taken when it last began moving to another
    /// manager. Used to detect changes that an operator makes during the move.
    safeguards: Safeguards,
    /// The settings with which the current outgoing move began.
    #[serde(skip_serializing_if = "Option::is_none")]
    settings: Option<settings::MoveSettings>,
    /// Whether the queue is suspended until the other managers confirm that this manager still owns
    /// it.
    ///
    /// This is set after a restore from a backup, because the queue may have moved to another
    /// manager since the backup was taken. See [`restored`].
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    is_unconfirmed: bool,
}

impl MoveRow {
    /// Records the destination of a new outgoing move. If it is unchanged, the count of messages
    /// continues, because those of the previous move may still be on their way back.
    fn set_destination(&mut self, to: &ManagerName) {
        if self.shipped_to.replace(to.clone()).as_ref() != Some(to) {
            self.shipment = None;
        }
    }

    /// Returns the record that remains once an incoming move has finished.
    fn opened(self) -> Self {
        Self {
            turn: self.turn + 1,
            received: self.received,
            ..Self::default()
        }
    }
}

/// Tracks queues that are moving to or from this manager. Also tracks disagreements with other
/// managers about who stores a queue.
#[derive(Default)]
pub(crate) struct HomeTable {
    rows: BTreeMap<QueueName, MoveRow>,
    /// The cutoff sequence number for each queue that is moving between managers.
    ///
    /// To preserve order, the move waits until the channels have sent all messages below the cutoff
    /// that were put to the queue or by its handler.
    flush_ends: BTreeMap<QueueName, Sequence>,
    restarted: restarts::RestartedMoves,
    claims: claims::Claims,
    forwarding: forwarding::ForwardingAlarms,
    /// When the scheduler began waiting for other managers to confirm queue ownership after a
    /// restore from a backup. An alarm is raised if the wait is too long.
    unconfirmed_since: Option<Timestamp>,
    /// Whether the scheduler has already tried to save this manager's name in the store. The saved
    /// name is used to detect a rename.
    is_name_kept: bool,
}

impl HomeTable {
    fn row(&self, queue: &QueueName) -> MoveRow {
        self.rows.get(queue).cloned().unwrap_or_default()
    }

    /// Returns the time at which a move from `source` last brought messages of `queue` here, unless
    /// a later move has brought others.
    fn received_until(&self, queue: &QueueName, source: &ManagerName) -> Option<Timestamp> {
        let (from, until) = self.rows.get(queue)?.received.as_ref()?;
        (from == source).then_some(*until)
    }

    /// Returns the record of an outgoing move with its transfer marked as begun, or `None` if the
    /// record needs no change.
    fn with_transfer_begun(&self, queue: &QueueName) -> Option<MoveRow> {
        let mut row = self.row(queue);
        let settings = row.settings.as_mut().filter(|it| !it.has_begun)?;
        settings.has_begun = true;
        Some(row)
    }

    /// Returns the store change that deletes the saved state of a queue's moves between managers,
    /// if there is any. Used when the queue is deleted.
    pub(crate) fn deletion(&self, queue: &QueueName) -> Option<RecordChange> {
        self.rows
            .contains_key(queue)
            .then(|| delete_row(RecordKind::Host, format!("{ROW_PREFIX}{queue}")))
    }

    /// Updates the records of which manager stores `queue` and whether it is moving, after the
    /// queue was defined, altered or deleted.
    pub(super) fn update_queue(&mut self, cx: &mut Context, queue: &QueueName, now: Timestamp) {
        match cx.catalog.queues.get(queue) {
            None if self.rows.remove(queue).is_some() => {
                note_shipment(&cx.shared, queue, None);
                cx.shared.homes.unconfirmed.write().remove(queue);
            }
            Some(entry) if entry.attributes.home.is_some() => {
                cx.shared.homes.used.store(true, Ordering::Release);
                self.claims.check_soon(now);
                if entry.attributes.home_elsewhere(&cx.shared.name).is_none() {
                    self.keep_name(cx);
                }
            }
            _ => {}
        }
    }

    /// Saves this manager's name in the store, so that it stays the same across restarts.
    ///
    /// Queue definitions refer to the manager that stores them by name. Under a new name, this
    /// manager would treat its own queues as remote and forward their messages.
    fn keep_name(&mut self, cx: &mut Context) {
        if !std::mem::replace(&mut self.is_name_kept, true)
            && let Some(write) = own_name::keep(&cx.shared)
        {
            let unit = Unit {
                writes: vec![write],
                ..Unit::default()
            };
            cx.commits.submit(unit, None);
        }
    }

    pub(super) fn sweep(&mut self, cx: &mut Context, now: Timestamp) {
        if !cx.shared.homes.is_used() || cx.catalog.host.draining {
            return;
        }
        self.check_inherited_disputes(cx, now);
        self.compare_claims(cx, now);
        self.check_unconfirmed(cx, now);
        self.forwarding.check(cx, now);
        let moves = cx.shared.homes.moves.read().clone();
        for (queue, moving) in moves {
            let state = cx.shared.queue_state(&queue);
            // A restart resets the timer, but only a step of the move clears the alarm.
            let key = (Subject::Queue(queue.clone()), Alarm::MoveStalled);
            let was_stalled = cx.alarms.is_listed(&key) || cx.alarms.was_raised(&queue, key.1);
            let state = state.filter(|_| was_stalled || now.since(moving.since) >= STALLED);
            let view = state.map(|state| cx.shared.home_view(&state));
            let text = view.map(|view| format!("queue \"{queue}\" is stalled: {}", view.sentence));
            cx.set_queue_alarm(&queue, Alarm::MoveStalled, text, now);
        }
    }
}

fn note_shipment(shared: &ManagerState, queue: &QueueName, to: Option<(ManagerName, Shipment)>) {
    let mut shipped_to = shared.homes.shipped_to.write();
    match to {
        Some(to) => shipped_to.insert(queue.clone(), to),
        None => shipped_to.remove(queue),
    };
}
