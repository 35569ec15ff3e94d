//! The messages of one queue, with their indexes and counts. Only `insert` and `remove` keep these
//! consistent.

use std::collections::{BTreeSet, HashMap};
use std::ops::Bound;

use super::entry::{MessageEntry, Outside};
use super::group::{MemberState, ModelGroup};
use super::order::{Key, PriorityOrder, merged, of_priority};
use super::{KnownKey, Selection, State, Want};
use crate::message::{MAX_PRIORITY, MessageId, Sequence};
use crate::queue::Counts;
use crate::quick_hash::QuickMap;
use crate::time::Timestamp;
use crate::unit_of_work::OwnerId;

/// A remembered idempotency key.
#[derive(Clone, Copy, Debug)]
pub(super) struct Remembered {
    pub(super) stands_for: KnownKey,
    pub(super) is_durable: bool,
    pub(super) until: Timestamp,
}

/// The available messages that share one correlation id. The common case of a single message is
/// stored inline to save memory.
#[derive(Clone, Debug)]
enum Bearers {
    One(Key),
    Many(PriorityOrder),
}

impl Bearers {
    fn insert(&mut self, key: Key) {
        match self {
            Self::One(first) => {
                let mut order = PriorityOrder::default();
                order.insert(*first);
                order.insert(key);
                *self = Self::Many(order);
            }
            Self::Many(order) => order.insert(key),
        }
    }

    /// Removes a message from this set of messages with the same correlation id. Returns true if it
    /// was the last one.
    fn remove(&mut self, key: Key) -> bool {
        match self {
            Self::One(first) => *first == key,
            Self::Many(order) => {
                order.remove(key);
                order.is_empty()
            }
        }
    }
}

#[derive(Clone, Debug, Default)]
pub(super) struct Contents {
    /// The messages, boxed so that growing a large map does not move them.
    entries: QuickMap<Sequence, Box<MessageEntry>>,
    /// An ordered index of all messages, for browsing. Few queues are browsed, so it is built on
    /// first use and dropped when the queue is empty.
    everything: Option<BTreeSet<Key>>,
    /// The messages that can be delivered now to any task or consumer. A message group has at most
    /// one message here, because groups are delivered in order.
    open: PriorityOrder,
    /// The messages in `open`, indexed by correlation id.
    ///
    /// Few queues need this index, and resizing it is slow, so it is built on first use and dropped
    /// when the queue is empty.
    correlated: Option<HashMap<String, Bearers>>,
    /// The messages reserved for each task or consumer.
    ///
    /// While a task or consumer is processing a message from a message group, only it may take the
    /// group's next message.
    own: QuickMap<OwnerId, BTreeSet<Key>>,
    /// An index that lets [`Self::oldest`] search messages in message groups. For each group and
    /// priority, it holds the oldest ready message.
    firsts: BTreeSet<Key>,
    groups: HashMap<String, ModelGroup>,
    pub(super) keys: HashMap<String, Remembered>,
    pub(super) counts: Counts,
    /// The change in `counts` since the last call to `Model::drain_changes`.
    untold: Counts,
    /// Whether the queue is already on the model's list of changed queues.
    pub(super) is_touched: bool,
}

impl Contents {
    pub(super) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(super) fn get(&self, sequence: Sequence) -> Option<&MessageEntry> {
        self.entries.get(&sequence).map(AsRef::as_ref)
    }

    pub(super) fn entry(&self, sequence: Sequence) -> &MessageEntry {
        self.get(sequence)
            .expect("an index names only messages that are there")
    }

    /// Iterates over all messages, in no particular order.
    pub(super) fn all(&self) -> impl Iterator<Item = &MessageEntry> {
        self.entries.values().map(AsRef::as_ref)
    }

    pub(super) fn find(&self, id: MessageId) -> Option<&MessageEntry> {
        self.get(id.sequence)
            .filter(|entry| entry.message.header.id == id)
    }

    pub(super) fn state(&self, entry: &MessageEntry) -> State {
        let held = |group: &String| !self.groups[group].is_ready(entry.sequence());
        match entry.own_state() {
            State::Ready if entry.message.header.group.as_ref().is_some_and(held) => {
                State::GroupHeld
            }
            state => state,
        }
    }

    /// Iterates in delivery order over the messages that a task or consumer could take next. The
    /// caller must still filter out expired messages and those that were in flight during a crash.
    pub(super) fn candidates<'a>(
        &'a self,
        want: &Want<'a>,
    ) -> Box<dyn Iterator<Item = Sequence> + 'a> {
        let own = self.own.get(&want.owner);
        let own_keys = || own.into_iter().flatten().copied();
        match want.selection {
            Selection::Next if own.is_none() && !want.fifo => {
                Box::new(self.open.by_priority.iter().map(|key| key.1))
            }
            Selection::Next => Box::new(merged(Some(&self.open), own_keys().collect(), want.fifo)),
            Selection::NextOfIdleGroups => {
                Box::new(merged(Some(&self.open), Vec::new(), want.fifo))
            }
            Selection::Id(id) => {
                let may = |key| {
                    self.open.by_priority.contains(&key)
                        || own.is_some_and(|own| own.contains(&key))
                };
                let found = self.find(id).filter(|entry| may(entry.key()));
                Box::new(found.map(MessageEntry::sequence).into_iter())
            }
            Selection::Correlation(wanted) => {
                let bears = |key: &Key| {
                    let header = &self.entry(key.1).message.header;
                    header.correlation_id.as_deref() == Some(wanted)
                };
                let mut keys: Vec<_> = own_keys().filter(bears).collect();
                let correlated = self.correlated.as_ref();
                let correlated = correlated.expect("who takes so has had it made");
                let order = match correlated.get(wanted) {
                    Some(Bearers::One(key)) => {
                        keys.push(*key);
                        None
                    }
                    Some(Bearers::Many(order)) => Some(order),
                    None => None,
                };
                Box::new(merged(order, keys, want.fifo))
            }
        }
    }

    pub(super) fn oldest(&self, from_priority: u8) -> Option<Timestamp> {
        let firsts = (from_priority..=MAX_PRIORITY).flat_map(|priority| {
            let alone = of_priority(&self.open.by_priority, priority).next();
            let grouped = of_priority(&self.firsts, priority).next();
            alone.into_iter().chain(grouped)
        });
        firsts
            .map(|key| self.entry(key.1).message.header.put_time)
            .min()
    }

    pub(super) fn insert(&mut self, entry: Box<MessageEntry>) {
        let (key, member_state) = (entry.key(), entry.member_state());
        if let Some(everything) = &mut self.everything {
            everything.insert(key);
        }
        let group = entry.message.header.group.clone();
        self.count(&entry, 1);
        self.entries.insert(key.1, entry);
        match group {
            Some(name) => {
                self.groups
                    .entry(name.clone())
                    .or_default()
                    .insert(key, member_state);
                self.relist(&name);
            }
            None if member_state == MemberState::Free => self.open(key),
            None => {}
        }
    }

    pub(super) fn remove(&mut self, sequence: Sequence) -> Box<MessageEntry> {
        let entry = self.entry(sequence);
        let (key, member_state) = (entry.key(), entry.member_state());
        match entry.message.header.group.clone() {
            Some(name) => {
                self.groups
                    .entry(name.clone())
                    .or_default()
                    .remove(key, member_state);
                self.relist(&name);
            }
            None if member_state == MemberState::Free => self.close(key),
            None => {}
        }
        if let Some(everything) = &mut self.everything {
            everything.remove(&key);
        }
        let entry = self
            .entries
            .remove(&sequence)
            .expect("it was looked up above");
        if self.entries.is_empty() {
            (self.everything, self.correlated) = (None, None);
        }
        self.count(&entry, -1);
        entry
    }

    /// Marks a message as taken by the task or consumer `holder`, or releases it if `holder` is
    /// `None`.
    ///
    /// Returns the message's old and new entries for the store-wide indexes, which the caller must
    /// update.
    pub(super) fn hold(
        &mut self,
        sequence: Sequence,
        holder: Option<OwnerId>,
    ) -> (Outside, Outside) {
        let entry = self.entries.get_mut(&sequence);
        let entry = entry.expect("an index names only messages that are there");
        let before = entry.outside();
        if entry.message.header.group.is_some() {
            let mut entry = self.remove(sequence);
            entry.holder = holder;
            let after = entry.outside();
            self.insert(entry);
            return (before, after);
        }
        // Without a group, only this message's own index entry changes.
        let (key, was_free) = (entry.key(), entry.member_state() == MemberState::Free);
        for counts in [&mut self.counts, &mut self.untold] {
            entry.count(counts, entry.own_state(), -1);
        }
        entry.holder = holder;
        for counts in [&mut self.counts, &mut self.untold] {
            entry.count(counts, entry.own_state(), 1);
        }
        let (after, is_free) = (entry.outside(), entry.member_state() == MemberState::Free);
        match (was_free, is_free) {
            (true, false) => self.close(key),
            (false, true) => self.open(key),
            _ => {}
        }
        (before, after)
    }

    /// Adds a message to the queue's counts if `sign` is 1, or subtracts it if `sign` is -1.
    fn count(&mut self, entry: &MessageEntry, sign: i64) {
        // For a free message in a message group, only the bytes are counted here. Whether the
        // message is ready or blocked depends on the rest of its group, so `relist` counts it.
        let is_counted =
            entry.message.header.group.is_none() || entry.member_state() != MemberState::Free;
        for counts in [&mut self.counts, &mut self.untold] {
            counts.bytes += sign * entry.bytes();
            if is_counted {
                entry.count(counts, entry.own_state(), sign);
            }
        }
    }

    /// Updates the indexes and counts after the messages of a group have changed.
    fn relist(&mut self, name: &str) {
        let group = self
            .groups
            .get_mut(name)
            .expect("the caller has changed it");
        let new = group.list();
        let old = std::mem::replace(&mut group.listed, new.clone());
        if group.is_empty() {
            self.groups.remove(name);
        }
        for counts in [&mut self.counts, &mut self.untold] {
            let ready = counts.ready.iter_mut();
            for (count, (new, old)) in ready.zip(new.ready.iter().zip(old.ready)) {
                *count += new - old;
            }
            counts.group_held += new.held - old.held;
        }
        if new.open != old.open {
            old.open.into_iter().for_each(|key| self.close(key));
            new.open.into_iter().for_each(|key| self.open(key));
        }
        if new.own != old.own {
            if let Some((owner, key)) = old.own
                && let Some(keys) = self.own.get_mut(&owner)
            {
                keys.remove(&key);
                if keys.is_empty() {
                    self.own.remove(&owner);
                }
            }
            if let Some((owner, key)) = new.own {
                self.own.entry(owner).or_default().insert(key);
            }
        }
        if new.firsts != old.firsts {
            for key in &old.firsts {
                self.firsts.remove(key);
            }
            self.firsts.extend(new.firsts);
        }
    }

    /// Builds the sorted index of all messages, if it does not exist yet. [`Self::behind`] needs
    /// this index to browse the queue.
    pub(super) fn line_up(&mut self) {
        let all = || self.entries.values().map(|entry| entry.key()).collect();
        self.everything.get_or_insert_with(all);
    }

    /// Iterates over the messages after a position, in browse order.
    pub(super) fn behind(&self, place: Bound<Key>) -> impl Iterator<Item = &Key> {
        let everything = self.everything.as_ref();
        let everything = everything.expect("the caller has built the index with line_up");
        everything.range((place, Bound::Unbounded))
    }

    /// Builds the correlation id index if it does not exist yet.
    pub(super) fn correlate(&mut self) {
        if self.correlated.is_some() {
            return;
        }
        let mut correlated = HashMap::new();
        for key in &self.open.by_priority {
            if let Some(id) = &self.entry(key.1).message.header.correlation_id {
                bear(&mut correlated, id, *key);
            }
        }
        self.correlated = Some(correlated);
    }

    fn open(&mut self, key: Key) {
        self.open.insert(key);
        if let Some(correlated) = &mut self.correlated
            && let Some(id) = &self.entries[&key.1].message.header.correlation_id
        {
            bear(correlated, id, key);
        }
    }

    fn close(&mut self, key: Key) {
        self.open.remove(key);
        if let Some(correlated) = &mut self.correlated
            && let Some(id) = &self.entries[&key.1].message.header.correlation_id
            && let Some(bearers) = correlated.get_mut(id)
            && bearers.remove(key)
        {
            correlated.remove(id);
        }
    }

    /// Returns how the queue's message counts have changed since the last call.
    pub(super) fn take_untold(&mut self) -> Counts {
        std::mem::take(&mut self.untold)
    }

    /// Recomputes the counts directly from the messages, without using the indexes.
    pub(super) fn recount(&self) -> Counts {
        let mut sum = Counts::default();
        for entry in self.all() {
            let others = || {
                let group = entry.message.header.group.as_ref();
                self.all().filter(move |other| {
                    group.is_some() && other.message.header.group.as_ref() == group
                })
            };
            let held = others().any(|other| match other.member_state() {
                MemberState::Free => false,
                MemberState::InFlight(_) => true,
                MemberState::SetBack => other.sequence() < entry.sequence(),
            });
            let state = match entry.own_state() {
                State::Ready if held => State::GroupHeld,
                state => state,
            };
            entry.count(&mut sum, state, 1);
            sum.bytes += entry.bytes();
        }
        sum
    }
}

/// Adds a message to the correlation id index.
fn bear(correlated: &mut HashMap<String, Bearers>, id: &str, key: Key) {
    match correlated.get_mut(id) {
        Some(bearers) => bearers.insert(key),
        None => {
            correlated.insert(id.to_owned(), Bearers::One(key));
        }
    }
}
