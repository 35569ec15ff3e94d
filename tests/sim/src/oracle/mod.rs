//! What the queues should hold, and what should happen next. Written from the manual: it shares
//! plain types with the product and no rule, and prefers a scan to an index.

mod fate;
mod rules;

use std::collections::BTreeMap;
use std::sync::Arc;

use oncue_core::message::{MessageId, Sequence};
use oncue_core::time::Millis;
use oncue_core::unit_of_work::Wait;

pub(crate) use self::fate::{Cause, Fate, Place, Standing, predict};
pub(crate) use self::rules::Rules;
use crate::plan::{DEAD_LETTERS, Letter, Queue, SERVED};

/// A committed message.
#[derive(Clone, Debug)]
pub(crate) struct Entry {
    pub(crate) id: MessageId,
    pub(crate) letter: Arc<Letter>,
    pub(crate) put_time: Millis,
    pub(crate) standing: Standing,
    /// Where a redrive puts it.
    pub(crate) came_from: Queue,
    /// The queue where it first failed, if it has failed again on a backout queue.
    pub(crate) first_from: Option<Queue>,
    pub(crate) is_dead_letter: bool,
    /// It expired as a dead letter.
    pub(crate) is_outlived: bool,
}

impl Entry {
    pub(crate) fn new(id: MessageId, letter: Arc<Letter>, queue: Queue, now: Millis) -> Self {
        let delayed = |delay| Place::Waiting(Wait::Delay, now + delay);
        let place = letter.delay.map_or(Place::Free, delayed);
        Self {
            id,
            put_time: now,
            standing: Standing {
                place,
                ..Standing::fresh(queue)
            },
            came_from: letter.queue,
            first_from: None,
            is_dead_letter: queue != letter.queue,
            is_outlived: false,
            letter,
        }
    }

    /// Returns how long after its put the message expires, or `None` if it never does.
    pub(crate) fn lifetime(&self) -> Option<Millis> {
        self.letter.expiry.filter(|_| !self.is_outlived)
    }

    pub(crate) fn has_expired(&self, now: Millis) -> bool {
        let life = self.lifetime();
        life.is_some_and(|life| self.put_time + life <= now)
    }

    /// What time alone does to it now.
    pub(crate) fn due(&self, now: Millis) -> Option<Cause> {
        match self.standing.place {
            Place::Leased(_, until) if now < until => None,
            _ if self.has_expired(now) && self.is_dead_letter => Some(Cause::Outlived),
            _ if self.has_expired(now) => Some(Cause::Expired),
            Place::Leased(..) => Some(Cause::LeaseOver),
            Place::Waiting(_, until) if until <= now => Some(Cause::Freed),
            _ => None,
        }
    }

    /// The lower is taken first.
    pub(crate) fn rank(&self, fifo: bool) -> (u8, Sequence) {
        let priority = if fifo { 0 } else { self.letter.priority };
        (u8::MAX - priority, self.id.sequence)
    }
}

/// What one unit of work does, all or nothing.
#[derive(Clone, Debug, Default)]
pub(crate) struct Effects {
    pub(crate) settles: Vec<(Sequence, Fate)>,
    /// The settled messages that are marked as expired dead letters.
    pub(crate) outlived: Vec<Sequence>,
    pub(crate) puts: Vec<Entry>,
    /// The plugins whose counter goes up, once for each mention.
    pub(crate) counts: Vec<Queue>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Oracle {
    pub(crate) messages: BTreeMap<Sequence, Entry>,
    /// Every label that was ever committed.
    pub(crate) committed: BTreeMap<String, MessageId>,
    pub(crate) counters: BTreeMap<Queue, u64>,
}

impl Oracle {
    /// Applies a unit; the error says what would happen twice.
    pub(crate) fn apply(&mut self, effects: &Effects) -> Result<(), String> {
        for (sequence, fate) in &effects.settles {
            let entry = self.messages.remove(sequence);
            let mut entry = entry.ok_or("a message is settled that is not there")?;
            if let Some(standing) = *fate {
                let has_expired = effects.outlived.contains(sequence);
                // An expired dead letter keeps its record when it moves.
                if standing.queue != entry.standing.queue && !has_expired {
                    if entry.is_dead_letter && standing.queue == DEAD_LETTERS {
                        entry.first_from = entry.first_from.or(Some(entry.came_from));
                    }
                    entry.first_from.take_if(|first| *first == standing.queue);
                    entry.came_from = entry.standing.queue;
                    entry.is_dead_letter = entry.came_from != DEAD_LETTERS;
                }
                entry.is_outlived |= has_expired;
                self.messages.insert(*sequence, Entry { standing, ..entry });
            }
        }
        for entry in &effects.puts {
            let label = &entry.letter.label;
            if !self.committed.contains_key(label) {
                if self.committed.values().any(|id| *id == entry.id) {
                    return Err(format!("{label} has the id of an earlier message"));
                }
                self.committed.insert(label.clone(), entry.id);
                self.messages.insert(entry.id.sequence, entry.clone());
            } else if !entry.letter.keyed {
                return Err(format!("{label} is put a second time"));
            }
        }
        for plugin in &effects.counts {
            *self.counters.entry(plugin).or_default() += 1;
        }
        Ok(())
    }

    pub(crate) fn on(&self, queue: Queue) -> impl Iterator<Item = &Entry> {
        let all = self.messages.values();
        all.filter(move |entry| entry.standing.queue == queue)
    }

    /// Returns whether every message has been handled, and none is left that will be deleted when
    /// it expires.
    pub(crate) fn is_drained(&self) -> bool {
        self.messages.values().all(|entry| {
            let is_kept = entry.is_dead_letter || entry.is_outlived;
            !SERVED.contains(&entry.standing.queue) && (is_kept || entry.letter.expiry.is_none())
        })
    }

    /// The other members of a message's group.
    pub(crate) fn group_of<'a>(&'a self, entry: &'a Entry) -> impl Iterator<Item = &'a Entry> {
        entry.letter.group.into_iter().flat_map(move |group| {
            self.on(entry.standing.queue)
                .filter(move |other| other.letter.group == Some(group) && other.id != entry.id)
        })
    }

    /// Whether it counts, supposing that no task holds it or a member of its group.
    pub(crate) fn is_ready(&self, entry: &Entry, now: Millis) -> bool {
        let holds_it = |other: &Entry| match other.standing.place {
            Place::Free => false,
            Place::Leased(..) => true,
            Place::Waiting(..) | Place::Parked => other.id < entry.id,
        };
        entry.standing.place == Place::Free
            && !entry.has_expired(now)
            && !self.group_of(entry).any(holds_it)
    }

    /// The messages that count from that priority on, supposing the same.
    pub(crate) fn counted(&self, queue: Queue, priority: u8, now: Millis) -> Vec<&Entry> {
        self.on(queue)
            .filter(|entry| entry.letter.priority >= priority && self.is_ready(entry, now))
            .collect()
    }
}
