//! An in-memory record of each message's parent (the message whose handler put it) and outcome.
//!
//! Each message uses one separately locked entry of a fixed-size table, indexed by its sequence
//! number. A later message overwrites the entry. The history of a message that fails or is deferred
//! is copied to a second table, where successful traffic cannot evict it. A failed message's
//! ancestors are copied too.

use std::collections::{BTreeMap, VecDeque};
use std::sync::OnceLock;

use oncue_core::lineage::{Event, EventKind};
use oncue_core::message::{Header, Message, MessageId};
use oncue_core::names::QueueName;
use oncue_core::time::{Skew, Timestamp};
use parking_lot::Mutex;

/// The number of entries in the table of recent messages' histories. The full table takes 4 MiB.
const SLOTS: usize = 32_768;

/// The number of history table entries that are allocated at once, when the first of them is used.
const BLOCK: usize = 64;

/// The capacity of the long-lived history table, which holds the histories of failed messages and
/// of the messages that led to them. The full table takes at most 5 MiB.
const MAX_KEPT: usize = 8_192;

/// The maximum number of events kept per message. The oldest are dropped.
const MAX_EVENTS: usize = 8;

/// The maximum number of ancestors kept with a failed message.
const MAX_ANCESTORS: usize = 32;

/// The history of one message: its put and its final event.
#[derive(Clone, Debug)]
pub(crate) struct Entry {
    id: MessageId,
    parent: Option<MessageId>,
    /// Whether the message's put is durable. It is false while the put can still be rolled back.
    is_durable: bool,
    /// The queue that the message was put to.
    pub(crate) queue: QueueName,
    pub(crate) put_time: Timestamp,
    pub(crate) hop_count: u8,
    pub(crate) end: Option<Event>,
}

impl Entry {
    fn new(queue: &QueueName, header: &Header) -> Self {
        Self {
            id: header.id,
            parent: None,
            is_durable: true,
            queue: queue.clone(),
            put_time: header.put_time,
            hop_count: header.hop_count,
            end: None,
        }
    }

    /// Builds an entry from a message that is on `queue`.
    pub(crate) fn of(queue: &QueueName, message: &Message) -> Self {
        let origin = message.dead_letter.as_ref().map(|record| &record.queue);
        Self::new(origin.unwrap_or(queue), &message.header)
    }
}

type Slot = Mutex<Option<Entry>>;

#[derive(Default)]
struct Kept {
    messages: BTreeMap<MessageId, (Entry, Vec<Event>)>,
    oldest_first: VecDeque<MessageId>,
}

impl Kept {
    fn keep(&mut self, entry: Entry) -> &mut (Entry, Vec<Event>) {
        if !self.messages.contains_key(&entry.id) {
            if self.oldest_first.len() == MAX_KEPT
                && let Some(oldest) = self.oldest_first.pop_front()
            {
                self.messages.remove(&oldest);
            }
            self.oldest_first.push_back(entry.id);
        }
        self.messages.entry(entry.id).or_insert((entry, Vec::new()))
    }
}

pub(crate) struct History {
    blocks: Box<[OnceLock<Box<[Slot]>>]>,
    /// The histories of failed messages and of the messages that led to them. To avoid deadlock,
    /// never lock this while an entry of the recent-messages table is locked.
    kept: Mutex<Kept>,
}

impl Default for History {
    fn default() -> Self {
        Self {
            blocks: (0..SLOTS / BLOCK).map(|_| OnceLock::new()).collect(),
            kept: Mutex::default(),
        }
    }
}

impl History {
    fn slot(&self, id: MessageId) -> &Slot {
        let index = (id.sequence.0 % SLOTS as u64) as usize;
        let empty = || (0..BLOCK).map(|_| Slot::default()).collect();
        &self.blocks[index / BLOCK].get_or_init(empty)[index % BLOCK]
    }

    fn recent(&self, id: MessageId) -> Option<Entry> {
        let slot = self.slot(id).lock();
        slot.as_ref()
            .filter(|entry| entry.id == id && entry.is_durable)
            .cloned()
    }

    /// Records a put made while handling `parent`. The entry is invisible until [`Self::confirm`]
    /// is called.
    pub(crate) fn put(&self, queue: &QueueName, header: &Header, parent: Option<MessageId>) {
        *self.slot(header.id).lock() = Some(Entry {
            parent,
            is_durable: false,
            ..Entry::new(queue, header)
        });
    }

    /// Marks a recorded put as durable.
    pub(crate) fn confirm(&self, id: MessageId) {
        if let Some(entry) = &mut *self.slot(id).lock() {
            entry.is_durable |= entry.id == id;
        }
    }

    /// Copies a message's history to the long-lived table, so that it is not lost when a newer
    /// message overwrites it in the table of recent messages.
    pub(crate) fn keep(&self, id: MessageId) {
        if let Some(entry) = self.recent(id) {
            self.kept.lock().keep(entry);
        }
    }

    /// Adds an event to the history of a message on `queue`. `skew` is the offset that converted
    /// the message's timestamps to wall-clock time.
    pub(crate) fn note(&self, queue: &QueueName, message: &Message, skew: Skew, event: Event) {
        let id = message.header.id;
        let mut slot = self.slot(id).lock();
        slot.take_if(|other| other.id != id);
        let entry = slot.get_or_insert_with(|| Entry {
            put_time: skew.to_steady(message.header.put_time),
            ..Entry::of(queue, message)
        });
        entry.is_durable = true;
        if event.kind.is_end() {
            entry.end = Some(event);
            drop(slot);
            if (message.attempts.backout_count > 0 || message.dead_letter.is_some())
                && let Some((entry, _)) = self.kept.lock().messages.get_mut(&id)
            {
                entry.end = Some(event);
            }
        } else {
            let entry = entry.clone();
            drop(slot);
            self.record_failure_event(entry, event);
        }
    }

    /// Records the final event in a message's history, for a caller that no longer has the message
    /// itself. `entry` is the history entry that was built from the message earlier.
    pub(crate) fn note_end(&self, entry: &Entry, has_failed: bool, event: Event) {
        let mut slot = self.slot(entry.id).lock();
        slot.take_if(|other| other.id != entry.id);
        let known = slot.get_or_insert_with(|| entry.clone());
        (known.is_durable, known.end) = (true, Some(event));
        drop(slot);
        if has_failed && let Some((kept, _)) = self.kept.lock().messages.get_mut(&entry.id) {
            kept.end = Some(event);
        }
    }

    #[cold]
    fn record_failure_event(&self, entry: Entry, event: Event) {
        let parent_of = |child: &Entry| self.recent(child.parent?);
        let ancestors = std::iter::successors(parent_of(&entry), parent_of);
        let mut kept = self.kept.lock();
        if event.kind != EventKind::Deferred {
            for ancestor in ancestors.take(MAX_ANCESTORS) {
                let end = ancestor.end;
                let (known, _) = kept.keep(ancestor);
                known.end = known.end.or(end);
            }
        }
        let (_, events) = kept.keep(entry);
        let repeated = events.pop_if(|last| last.kind == event.kind);
        if events.len() == MAX_EVENTS {
            events.remove(0);
        }
        let count = repeated.map_or(1, |last| last.count.saturating_add(1));
        events.push(Event { count, ..event });
    }

    /// Returns a message's history entry and its intermediate events, if they are still in memory.
    pub(crate) fn of(&self, id: MessageId) -> Option<(Entry, Vec<Event>)> {
        let recent = self.recent(id);
        let Some((mut entry, events)) = self.kept.lock().messages.get(&id).cloned() else {
            return Some((recent?, Vec::new()));
        };
        entry.end = entry.end.or(recent.and_then(|recent| recent.end));
        Some((entry, events))
    }

    /// Returns a map from each message to its parent.
    pub(crate) fn parents(&self) -> BTreeMap<MessageId, MessageId> {
        let link = |entry: &Entry| Some((entry.id, entry.parent.filter(|_| entry.is_durable)?));
        let slots = self.blocks.iter().filter_map(OnceLock::get).flatten();
        let mut links: Vec<_> = slots
            .filter_map(|slot| link(slot.lock().as_ref()?))
            .collect();
        links.extend(
            self.kept
                .lock()
                .messages
                .values()
                .filter_map(|(entry, _)| link(entry)),
        );
        links.into_iter().collect()
    }
}
