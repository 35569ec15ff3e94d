//! What the store knows in memory: queues with their counts, the fronts of the indexes, who holds
//! what.
//!
//! Its size follows queues, messages in flight and window bounds, never the number of messages on
//! disk. It is exactly as new as `view`, the engine's snapshot taken when the last batch was
//! applied: rows that a batch under way has written are not met. Neighbours: `group.rs` (groups),
//! `select.rs` (takes and claims), `look.rs` (single messages), `apply.rs` (what commits change).

pub(super) mod browse;
pub(super) mod cache;
mod due;
mod fill;
pub(super) mod group;
pub(super) mod lookup;
pub(super) mod message;
pub(super) mod queue_numbers;
mod recent;
pub(super) mod select;
pub(super) mod window;

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use bytes::Bytes;
use oncue_core::message::{DeadLetter, Header, PRIORITIES};
use oncue_core::names::QueueName;
use oncue_core::queue::{Counts, SparseCounts};
use oncue_core::quick_hash::{QuickMap, QuickSet};
use oncue_core::time::Timestamp;
use oncue_core::unit_of_work::OwnerId;

use self::cache::MessageCache;
use self::group::Group;
use self::message::{HeldMessage, MessageInfo, Placement, own_counts};
use self::queue_numbers::QueueNumbers;
use self::recent::RecentSequences;
use self::window::Window;
use super::engine::{Engine, View};
use super::format::codec::{Address, IndexRow, Location};
use super::format::layout::{self, Key, QueueNo, Space};
use crate::{ChangeSink, KnownKey, StoreError};

/// Rows in memory in all windows of lanes together, about; each takes some 150 bytes.
const LOADED_ROWS_MAX: usize = 512 * 1024;

/// What a window may hold when there are more.
const NARROW_ROWS: usize = 16;

/// A message that is not persistent.
#[derive(Clone, Debug)]
pub(crate) struct NonPersistentMessage {
    pub(crate) info: MessageInfo,
    pub(crate) placement: Placement,
    pub(crate) header: Header,
    pub(crate) body: Bytes,
    pub(crate) dead_letter: Option<Box<DeadLetter>>,
}

/// All that is not persistent.
#[derive(Debug, Default)]
pub(crate) struct NonPersistent {
    pub(crate) messages: QuickMap<u64, NonPersistentMessage>,
    pub(crate) due: BTreeSet<(u64, u64)>,
    pub(crate) tokens: HashMap<u128, u64>,
    pub(crate) bytes: u64,
    pub(crate) keys: HashMap<(QueueNo, String), (KnownKey, Timestamp)>,
    pub(crate) key_ends: BTreeSet<(Timestamp, QueueNo, String)>,
}

/// The indexes of one queue and priority.
#[derive(Debug, Default)]
pub(crate) struct Lane {
    pub(crate) ready: Window<u64, IndexRow>,
    pub(crate) requeued: Window<u64, IndexRow>,
    pub(crate) member: Window<u64, IndexRow>,
    /// Free messages that are not persistent.
    pub(crate) non_persistent: BTreeMap<u64, IndexRow>,
}

/// An index of a lane that is on disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum IndexKind {
    Ready,
    Requeued,
    Member,
}

impl Lane {
    pub(crate) fn window(&mut self, kind: IndexKind) -> &mut Window<u64, IndexRow> {
        match kind {
            IndexKind::Ready => &mut self.ready,
            IndexKind::Requeued => &mut self.requeued,
            IndexKind::Member => &mut self.member,
        }
    }
}

#[derive(Debug)]
pub(crate) struct Queue {
    pub(crate) name: QueueName,
    /// As everybody sees them.
    pub(crate) counts: SparseCounts,
    /// Of persistent messages, as if nobody had taken any: what a restart would find.
    pub(crate) durable: SparseCounts,
    pub(crate) lanes: [Option<Box<Lane>>; PRIORITIES],
    /// Every message that is not persistent, in the order of a browse.
    pub(crate) non_persistent: BTreeSet<(u8, u64)>,
    /// The row on disk has older cursors than memory.
    pub(crate) stale: bool,
}

impl Queue {
    pub(crate) fn new(name: QueueName) -> Self {
        Self {
            name,
            counts: SparseCounts::default(),
            durable: SparseCounts::default(),
            lanes: [const { None }; PRIORITIES],
            non_persistent: BTreeSet::new(),
            stale: false,
        }
    }

    pub(crate) fn lane(&mut self, priority: u8) -> &mut Lane {
        let slot = self
            .lanes
            .get_mut(usize::from(priority))
            .expect("priorities were bounded at the put");
        slot.get_or_insert_default()
    }

    pub(crate) fn has_lane(&self, priority: u8) -> bool {
        self.lanes
            .get(usize::from(priority))
            .is_some_and(Option::is_some)
    }
}

/// Everything in memory.
pub(crate) struct Index {
    /// Boxed: a table has room for twice as many as there are.
    pub(crate) queues: QuickMap<QueueNo, Box<Queue>>,
    pub(crate) numbers: QueueNumbers,
    /// A guess at the next name that is looked up. It spares the lock that all putters share.
    latest_named: Cell<QueueNo>,
    pub(crate) held: QuickMap<u64, HeldMessage>,
    pub(crate) groups: HashMap<Key, Group>,
    /// The groups of which each owner holds members.
    pub(crate) groups_by_owner: QuickMap<OwnerId, BTreeSet<Key>>,
    pub(crate) due: Window<(u64, u64), Address>,
    pub(crate) expiry: Window<(u64, u64), Address>,
    pub(crate) non_persistent: NonPersistent,
    /// The engine as of the last batch that was applied here.
    pub(crate) view: View,
    /// Messages on disk and the bytes of their bodies, in all queues together.
    pub(crate) stored: StoredTotals,
    pub(crate) suspects_in_flight: usize,
    /// So many of those hold up no other.
    pub(crate) suspects_overdue: usize,
    /// The highest sequence put since the store was opened.
    pub(crate) highest_put: u64,
    /// The latest of them.
    pub(crate) recent: RecentSequences,
    pub(crate) cached: MessageCache,
    /// Messages whose rows cannot be read: takes and claims pass over them, looking at them says
    /// why.
    pub(crate) damaged: QuickSet<u64>,
    /// Keys that end at or before it are forgotten.
    pub(crate) keys_expired_at: Timestamp,
    /// Even a batch that writes nothing else removes the rows of forgotten keys.
    pub(crate) sweeps_keys: bool,
    /// Takes have hidden ready messages that expired at or before this time.
    pub(crate) expired_hidden: Option<Timestamp>,
    /// Rows that each window may hold while there is room.
    window_rows: usize,
    /// Rows in the windows of lanes.
    loaded_rows: usize,
    pub(crate) sink: Option<Arc<dyn ChangeSink>>,
    pending_changes: BTreeMap<QueueNo, Counts>,
}

/// Sums that the disk guard asks for too often to walk the queues.
#[derive(Clone, Copy, Default)]
pub(crate) struct StoredTotals {
    pub(crate) messages: i64,
    pub(crate) bytes: i64,
}

impl StoredTotals {
    pub(crate) fn add(&mut self, counts: &Counts) {
        self.messages = self.messages.saturating_add(counts.depth());
        self.bytes = self.bytes.saturating_add(counts.bytes);
    }
}

impl Index {
    pub(crate) fn new(view: View, window_rows: usize) -> Self {
        Self {
            queues: QuickMap::default(),
            numbers: QueueNumbers::default(),
            latest_named: Cell::new(QueueNo::MAX),
            held: QuickMap::default(),
            groups: HashMap::new(),
            groups_by_owner: QuickMap::default(),
            due: Window::default(),
            expiry: Window::default(),
            non_persistent: NonPersistent::default(),
            view,
            stored: StoredTotals::default(),
            suspects_in_flight: 0,
            suspects_overdue: 0,
            highest_put: 0,
            recent: RecentSequences::default(),
            cached: MessageCache::default(),
            damaged: QuickSet::default(),
            keys_expired_at: Timestamp(0),
            sweeps_keys: false,
            expired_hidden: None,
            window_rows: window_rows.max(1),
            loaded_rows: 0,
            sink: None,
            pending_changes: BTreeMap::new(),
        }
    }

    /// Rows that a window may hold now. When all windows together hold many, each keeps little more
    /// than the next take needs: many queues must not bring all their messages into memory.
    pub(crate) fn window_rows(&self) -> usize {
        match self.loaded_rows < LOADED_ROWS_MAX {
            true => self.window_rows,
            false => self.window_rows.min(NARROW_ROWS),
        }
    }

    /// Changes a lane's window, and keeps count of the rows in memory.
    pub(crate) fn change_window(
        &mut self,
        (number, priority, kind): (QueueNo, u8, IndexKind),
        change: impl FnOnce(&mut Window<u64, IndexRow>),
    ) {
        let window = self.queue(number).lane(priority).window(kind);
        let before = window.loaded();
        change(window);
        let after = window.loaded();
        self.loaded_rows = (self.loaded_rows + after).saturating_sub(before);
    }

    pub(crate) fn queue(&mut self, number: QueueNo) -> &mut Queue {
        self.queues
            .get_mut(&number)
            .map(Box::as_mut)
            .expect("a queue with messages cannot be deleted")
    }

    pub(crate) fn number(&self, name: &QueueName) -> Option<QueueNo> {
        let latest = self.latest_named.get();
        if self.queues.get(&latest).is_some_and(|it| it.name == *name) {
            return Some(latest);
        }
        let number = self.numbers.get(name)?;
        self.latest_named.set(number);
        Some(number)
    }

    /// Changes a queue's counts; the sink hears of it at the next [`Index::emit_changes`].
    pub(crate) fn count(&mut self, number: QueueNo, delta: &Counts) {
        self.queue(number).counts += delta;
        *self.pending_changes.entry(number).or_default() += delta;
    }

    /// Tells the sink what has changed since the last time.
    pub(crate) fn emit_changes(&mut self) {
        // One by one: the map then keeps its node, which each take would allocate anew.
        while let Some((number, delta)) = self.pending_changes.pop_first() {
            if let Some(sink) = &self.sink
                && let Some(queue) = self.queues.get(&number)
                && !delta.is_zero()
            {
                sink.changed(&queue.name, &delta);
            }
        }
    }

    /// Takes a message for `owner`: out of what can be taken and of what can come due.
    ///
    /// # Errors
    /// When the group's row cannot be read. Nothing has changed then.
    pub(crate) fn hold(
        &mut self,
        engine: &Engine,
        owner: OwnerId,
        info: MessageInfo,
        placement: Placement,
    ) -> Result<(), StoreError> {
        self.load_group(engine, &info)?;
        let mut delta = own_counts(&info, None);
        delta -= &own_counts(&info, Some(placement.location));
        self.count(info.queue, &delta);
        if info.persistent {
            self.cached.remove(info.sequence);
            self.mark_taken(&info, &placement);
        } else {
            self.unindex_non_persistent(&info, &placement);
        }
        self.add_group_holder(owner, &info, &placement);
        self.suspects_in_flight += usize::from(placement.is_suspect());
        self.recount_group_of(engine, &info);
        let sequence = info.sequence;
        self.held.insert(
            sequence,
            HeldMessage {
                owner,
                committing: false,
                info,
                placement,
            },
        );
        Ok(())
    }

    /// Ends a hold. The message is in no index until somebody puts it into one.
    pub(crate) fn end_hold(&mut self, sequence: u64) -> Option<HeldMessage> {
        let held = self.held.remove(&sequence)?;
        self.suspects_in_flight -= usize::from(held.placement.is_suspect());
        self.remove_group_holder(held.owner, &held.info, &held.placement);
        Some(held)
    }

    /// Gives a taken message back, as it was and where it was.
    pub(crate) fn release(&mut self, engine: &Engine, sequence: u64) {
        let Some(HeldMessage {
            info, placement, ..
        }) = self.end_hold(sequence)
        else {
            return;
        };
        let mut delta = own_counts(&info, Some(placement.location));
        delta -= &own_counts(&info, None);
        self.count(info.queue, &delta);
        if info.persistent {
            self.mark_given_back(&info, &placement);
        } else {
            self.index_non_persistent(&info, &placement);
        }
        self.recount_group_of(engine, &info);
    }

    pub(crate) fn timed(&mut self, space: Space) -> &mut Window<(u64, u64), Address> {
        if space == Space::Due {
            &mut self.due
        } else {
            &mut self.expiry
        }
    }

    fn mark_taken(&mut self, info: &MessageInfo, placement: &Placement) {
        let sequence = info.sequence;
        if let Some((space, time)) = placement.due(info) {
            self.timed(space).take(time);
        }
        let free = placement.location == Location::Free;
        let Some(name) = &info.group else {
            if free {
                let kind = match placement.placed {
                    true => IndexKind::Requeued,
                    false => IndexKind::Ready,
                };
                self.change_window((info.queue, info.priority, kind), |window| {
                    window.take(sequence);
                });
            }
            return;
        };
        let group = self
            .groups
            .get_mut(&layout::group_counts(info.queue, name))
            .expect("it was loaded");
        if !free {
            if !matches!(placement.location, Location::Leased { .. }) {
                group.blocking.take(sequence);
            }
            return;
        }
        group.free.take(sequence);
        let is_head = group
            .group_counts
            .open()
            .is_some_and(|(head, _)| head == sequence);
        let kind = match is_head {
            true => IndexKind::Requeued,
            false => IndexKind::Member,
        };
        self.change_window((info.queue, info.priority, kind), |window| {
            window.take(sequence);
        });
    }

    fn mark_given_back(&mut self, info: &MessageInfo, placement: &Placement) {
        let (sequence, limit) = (info.sequence, self.window_rows());
        if let Some((space, time)) = placement.due(info) {
            self.timed(space).give_back(time, info.address(), limit);
        }
        let row = placement.index_row(info);
        if let Some(name) = &info.group {
            let group = self
                .groups
                .get_mut(&layout::group_counts(info.queue, name))
                .expect("it was loaded");
            group.blocking.give_back(sequence, (), limit);
            group.free.give_back(sequence, row.clone(), limit);
        }
        if placement.location == Location::Free {
            // Only the index that had it takes it back.
            for kind in [IndexKind::Ready, IndexKind::Requeued, IndexKind::Member] {
                self.change_window((info.queue, info.priority, kind), |window| {
                    window.give_back(sequence, row.clone(), limit);
                });
            }
        }
    }

    /// Takes a non-persistent message out of what can be taken or come due.
    pub(crate) fn unindex_non_persistent(&mut self, info: &MessageInfo, placement: &Placement) {
        if let Some((_, time)) = placement.due(info) {
            self.non_persistent.due.remove(&time);
        }
        if placement.location == Location::Free {
            self.queue(info.queue)
                .lane(info.priority)
                .non_persistent
                .remove(&info.sequence);
        }
    }

    /// Puts a non-persistent message where it can be taken or come due.
    pub(crate) fn index_non_persistent(&mut self, info: &MessageInfo, placement: &Placement) {
        if let Some((_, time)) = placement.due(info) {
            self.non_persistent.due.insert(time);
        }
        if placement.location == Location::Free {
            let row = placement.index_row(info);
            self.queue(info.queue)
                .lane(info.priority)
                .non_persistent
                .insert(info.sequence, row);
        }
        self.join_group_non_persistent(info, placement);
    }
}
