//! The in-memory index: queues and their counts, the first rows of each on-disk index, and the
//! messages in flight.
//!
//! Its size depends on the number of queues, the messages in flight and the window limits, never on
//! the number of messages on disk. It always reflects the last applied batch, so rows of a batch
//! that is still being written are not visible. Commits change it through `batch/apply.rs`.

pub(super) mod backlog;
mod browse;
pub(super) mod by_lane;
pub(super) mod cache;
mod damaged;
mod discarded;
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
use oncue_core::quick_hash::QuickMap;
use oncue_core::time::Timestamp;
use oncue_core::unit_of_work::OwnerId;

use self::cache::MessageCache;
use self::damaged::DamagedMessages;
use self::group::Group;
use self::message::{HeldMessage, MessageInfo, Placement, own_counts};
use self::queue_numbers::QueueNumbers;
use self::recent::RecentSequences;
use self::window::Window;
use super::batch::shares::Usage;
use super::engine::{Engine, View};
use super::format::codec::{Address, IndexRow, Location};
use super::format::layout::{self, Key, QueueNo, Space};
use crate::{ChangeSink, KnownKey, StoreError};

/// The approximate limit on index rows cached for all queues together. Each row takes about 150
/// bytes.
const LOADED_ROWS_MAX: usize = 512 * 1024;

/// The number of rows that each on-disk index may cache while the store is over its total cache
/// limit.
const NARROW_ROWS: usize = 16;

/// A message that is kept only in memory, with its body.
#[derive(Clone, Debug)]
pub(crate) struct NonPersistentMessage {
    pub(crate) info: MessageInfo,
    pub(crate) placement: Placement,
    pub(crate) header: Header,
    pub(crate) body: Bytes,
    pub(crate) dead_letter: Option<Box<DeadLetter>>,
}

/// All non-persistent messages, with their timers, lease tokens and idempotency keys.
#[derive(Debug, Default)]
pub(crate) struct NonPersistent {
    pub(crate) messages: QuickMap<u64, NonPersistentMessage>,
    pub(crate) due: BTreeSet<(u64, u64)>,
    pub(crate) tokens: HashMap<u128, u64>,
    pub(crate) bytes: u64,
    pub(crate) keys: HashMap<(QueueNo, String), (KnownKey, Timestamp)>,
    pub(crate) key_ends: BTreeSet<(Timestamp, QueueNo, String)>,
}

/// The in-memory state for one priority of one queue: the first entries of each on-disk message
/// index, and the non-persistent messages.
#[derive(Debug, Default)]
pub(crate) struct Lane {
    pub(crate) ready: Window<u64, IndexRow>,
    pub(crate) requeued: Window<u64, IndexRow>,
    pub(crate) member: Window<u64, IndexRow>,
    /// The available non-persistent messages, by sequence number.
    pub(crate) non_persistent: BTreeMap<u64, IndexRow>,
}

/// Identifies one of the on-disk indexes of available messages.
///
/// - `Ready` lists new messages that could be delivered as soon as they were put.
/// - `Requeued` lists messages that became available later, and the next message of each group.
/// - `Member` lists messages that wait behind others in their group.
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
    /// The queue's current counts, including in-flight and non-persistent messages.
    pub(crate) counts: SparseCounts,
    /// The queue's counts as they would be after a restart: persistent messages only, with none in
    /// flight.
    pub(crate) durable: SparseCounts,
    pub(crate) lanes: [Option<Box<Lane>>; PRIORITIES],
    /// The queue's non-persistent messages, as `(MAX_PRIORITY - priority, sequence number)`. They
    /// therefore sort as a browse lists them: highest priority first, then oldest first.
    pub(crate) non_persistent: BTreeSet<(u8, u64)>,
    /// Whether the queue's index cursors have unsaved changes. A cursor is the position at which
    /// scans of an index start, past the entries of consumed messages.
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

/// The store's in-memory state: queues, cached index rows and the messages in flight.
pub(crate) struct Index {
    /// The queues by number. They are boxed because a hash table allocates up to twice as many
    /// slots as it uses.
    pub(crate) queues: QuickMap<QueueNo, Box<Queue>>,
    pub(crate) numbers: QueueNumbers,
    /// The queue that was last looked up by name. Checking it first avoids locking the name map,
    /// which all producers share.
    latest_named: Cell<QueueNo>,
    pub(crate) held: QuickMap<u64, HeldMessage>,
    pub(crate) groups: HashMap<Key, Group>,
    /// For each task or other consumer, the keys of the message groups from which it has taken
    /// messages.
    pub(crate) groups_by_owner: QuickMap<OwnerId, BTreeSet<Key>>,
    pub(crate) due: Window<(u64, u64), Address>,
    pub(crate) expiry: Window<(u64, u64), Address>,
    pub(crate) non_persistent: NonPersistent,
    /// A view for reading the on-disk rows. It is consistent with this in-memory index, because
    /// both reflect the same commits.
    pub(crate) view: View,
    /// The number and total body size of the stored messages in all queues.
    pub(crate) stored: StoredTotals,
    pub(crate) usage: Usage,
    pub(crate) suspects_in_flight: usize,
    /// The number of messages that were redelivered after a crash and have been in flight for too
    /// long.
    ///
    /// Messages that were in flight during a crash are normally redelivered one at a time. An
    /// overdue message no longer holds up the next one.
    pub(crate) suspects_overdue: usize,
    /// The highest sequence number that was put since the store was opened.
    pub(crate) highest_put: u64,
    /// The sequence numbers of recently put messages. Each message id contains a sequence number,
    /// so this set can often rule out a duplicate id without a disk read.
    pub(crate) recent: RecentSequences,
    pub(crate) cached: MessageCache,
    pub(crate) damaged: DamagedMessages,
    /// The cutoff for idempotency keys. A key whose expiry time is at or before the cutoff is
    /// ignored, even if it has not been deleted yet.
    pub(crate) keys_expired_at: Timestamp,
    /// Whether a background cleanup is deleting expired idempotency keys from disk.
    ///
    /// If not, such keys are deleted only as part of other commits.
    pub(crate) sweeps_keys: bool,
    /// The latest expiry time among the expired messages that are waiting for deletion and hidden
    /// from delivery scans.
    ///
    /// Those messages still count towards their queue's depth. They are all gone once every message
    /// that expired by this time has been deleted.
    pub(crate) expired_hidden: Option<Timestamp>,
    /// The number of entries to cache from the start of each on-disk message index. A lower limit
    /// applies when the store as a whole has cached too many.
    window_rows: usize,
    /// The number of index rows currently cached for all queues.
    loaded_rows: usize,
    pub(crate) sink: Option<Arc<dyn ChangeSink>>,
    pending_changes: BTreeMap<QueueNo, Counts>,
}

/// Message totals over all queues. They are maintained incrementally, because the disk space check
/// reads them often.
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
            usage: Usage::default(),
            suspects_in_flight: 0,
            suspects_overdue: 0,
            highest_put: 0,
            recent: RecentSequences::default(),
            cached: MessageCache::default(),
            damaged: DamagedMessages::default(),
            keys_expired_at: Timestamp(0),
            sweeps_keys: false,
            expired_hidden: None,
            window_rows: window_rows.max(1),
            loaded_rows: 0,
            sink: None,
            pending_changes: BTreeMap::new(),
        }
    }

    /// Returns the current limit on the entries to cache from each on-disk message index.
    ///
    /// The limit drops when the total number of cached entries is high. This keeps memory use low
    /// in a store with many queues.
    pub(crate) fn window_rows(&self) -> usize {
        match self.loaded_rows < LOADED_ROWS_MAX {
            true => self.window_rows,
            false => self.window_rows.min(NARROW_ROWS),
        }
    }

    /// Applies `change` to the cache (window) of the on-disk index `kind`, for one queue and
    /// priority. Also updates the store-wide count of cached rows.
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

    /// Adds `delta` to a queue's counts. The next [`Index::emit_changes`] reports the change.
    pub(crate) fn count(&mut self, number: QueueNo, delta: &Counts) {
        self.queue(number).counts += delta;
        *self.pending_changes.entry(number).or_default() += delta;
    }

    /// Reports the accumulated changes of queue counts to the attached [`ChangeSink`].
    pub(crate) fn emit_changes(&mut self) {
        // Popping entries one by one keeps the map's node, which each take would otherwise
        // allocate.
        while let Some((number, delta)) = self.pending_changes.pop_first() {
            if let Some(sink) = &self.sink
                && let Some(queue) = self.queues.get(&number)
                && !delta.is_zero()
            {
                sink.changed(&queue.name, &delta);
            }
        }
    }

    /// Marks a message as in flight for `owner`. While in flight, the message is not delivered
    /// again, and its expiry and other timers are suspended.
    ///
    /// Fails without any change if the state of the message's group cannot be loaded from disk.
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

    /// Removes a message from the set of in-flight messages and returns it. Unless the message was
    /// deleted, the caller must index it again.
    pub(crate) fn end_hold(&mut self, sequence: u64) -> Option<HeldMessage> {
        let held = self.held.remove(&sequence)?;
        self.suspects_in_flight -= usize::from(held.placement.is_suspect());
        self.remove_group_holder(held.owner, &held.info, &held.placement);
        Some(held)
    }

    /// Returns an in-flight message to its previous state and position in its queue.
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
            // Only the window from which the message was taken accepts it back.
            for kind in [IndexKind::Ready, IndexKind::Requeued, IndexKind::Member] {
                self.change_window((info.queue, info.priority, kind), |window| {
                    window.give_back(sequence, row.clone(), limit);
                });
            }
        }
    }

    /// Removes a non-persistent message from the delivery and timer indexes.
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

    /// Adds a non-persistent message to the delivery and timer indexes and to its group.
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
