//! The rows that are in the log and not yet in the tables. A message that comes and goes while its
//! rows are here never reaches the tables.
//!
//! A key has one entry, with its newest row. So a fold may write rows that are newer than its
//! position, which does no harm: they are durable, and replaying the log sets them again.

use std::collections::{BTreeMap, btree_map};
use std::ops::Bound::{Excluded, Included, Unbounded};

use oncue_core::canary::canary;

use crate::embedded::format::changes::Change;
use crate::embedded::format::codec::{Row, RowKey};
use crate::log::Position;
use crate::tables::Space;

/// A key and its row; `None` hides the row in the tables.
pub(crate) type Item = (RowKey, Option<Row>);

/// A key behind its first 16 bytes as numbers, which decide most comparisons at once.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct SortKey(u64, u64, RowKey);

impl SortKey {
    fn new(key: RowKey) -> Self {
        let mut front = [0; 16];
        let length = key.len().min(front.len());
        front[..length].copy_from_slice(&key[..length]);
        let front = u128::from_be_bytes(front);
        Self((front >> 64) as u64, front as u64, key)
    }
}

#[derive(Clone)]
struct Entry {
    row: Option<Row>,
    /// The first batch whose change of this key no fold has taken.
    since: u64,
    state: EntryState,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum EntryState {
    /// The tables have no row of this key.
    New,
    /// They may have an older one.
    Changed,
    /// A fold has taken this very row.
    Taken,
}

/// Where a batch comes from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Source {
    Appended,
    /// A fold that was cut short may have written any of its rows.
    Replayed,
}

#[derive(Clone, Default)]
pub(crate) struct Memtable {
    spaces: [BTreeMap<SortKey, Entry>; Space::ALL.len()],
    /// Of the newest batch.
    pub(crate) end: Position,
    /// Counts the times that rows went to the tables: an older scan of those lacks them.
    pub(crate) evictions: u64,
}

/// Whether rows of a keyspace are only ever written under keys that have none.
pub(crate) fn is_written_once(space: Space) -> bool {
    matches!(space, Space::Body | Space::Ready)
}

impl Memtable {
    pub(crate) fn apply(
        &mut self,
        number: u64,
        changes: impl Iterator<Item = Change>,
        source: Source,
    ) {
        let mut is_new = source == Source::Appended;
        if canary("replayed-rows-cancel") {
            is_new = true;
        }
        for ((space, key), row) in changes {
            match self.spaces[space as usize].entry(SortKey::new(key)) {
                btree_map::Entry::Vacant(slot) => {
                    let state = match is_new && row.is_some() && is_written_once(space) {
                        true => EntryState::New,
                        false => EntryState::Changed,
                    };
                    slot.insert(Entry {
                        row,
                        since: number,
                        state,
                    });
                }
                btree_map::Entry::Occupied(mut slot) => match slot.get().state {
                    EntryState::New if row.is_none() => drop(slot.remove()),
                    EntryState::New | EntryState::Changed => slot.get_mut().row = row,
                    EntryState::Taken => {
                        *slot.get_mut() = Entry {
                            row,
                            since: number,
                            state: EntryState::Changed,
                        }
                    }
                },
            }
        }
    }

    /// `None` when the tables have to be asked.
    pub(crate) fn get(&self, space: Space, key: &[u8]) -> Option<Option<Row>> {
        let entry = self.spaces[space as usize].get(&SortKey::new(key.into()))?;
        Some(entry.row.clone())
    }

    /// From `start` until before `end`, which is not less.
    pub(crate) fn range(
        &self,
        space: Space,
        start: &[u8],
        end: &[u8],
    ) -> impl DoubleEndedIterator<Item = Item> {
        self.spaces[space as usize]
            .range(SortKey::new(start.into())..SortKey::new(end.into()))
            .map(|(key, entry)| (key.2.clone(), entry.row.clone()))
    }

    /// The greatest key that a fold up to batch `number` has to take.
    pub(crate) fn last_due(&self, space: Space, number: u64) -> Option<RowKey> {
        let mut entries = self.spaces[space as usize].iter();
        entries
            .rfind(|(_, entry)| entry.since <= number)
            .map(|(key, _)| key.2.clone())
    }

    /// Looks at `max` keys behind `after` and up to `last`, and takes those for a fold that have
    /// been changed since batch `number` or earlier. Answers the last key that it looked at.
    pub(crate) fn take(
        &mut self,
        space: Space,
        (after, last): (Option<RowKey>, &RowKey),
        number: u64,
        max: usize,
        taken: &mut Vec<Item>,
    ) -> Option<RowKey> {
        let start = after.map_or(Unbounded, |key| Excluded(SortKey::new(key)));
        let keys = (start, Included(SortKey::new(last.clone())));
        let mut scanned = None;
        for (key, entry) in self.spaces[space as usize].range_mut(keys).take(max) {
            scanned = Some(key);
            if entry.since <= number {
                entry.state = EntryState::Taken;
                taken.push((key.2.clone(), entry.row.clone()));
            }
        }
        scanned.map(|key| key.2.clone())
    }

    /// The tables have these rows, which one call has taken. What has changed since stays.
    ///
    /// One walk instead of a search for each key: every read and every commit waits meanwhile.
    pub(crate) fn evict(&mut self, space: Space, taken: &[Item]) {
        let (Some((first, _)), Some((last, _))) = (taken.first(), taken.last()) else {
            return;
        };
        self.evictions += 1;
        let range = SortKey::new(first.clone())..=SortKey::new(last.clone());
        // A fold that failed may have left other entries marked as taken. These are all still
        // here: only a fold removes an entry that was ever taken.
        let mut keys = taken.iter().map(|(key, _)| key).peekable();
        self.spaces[space as usize]
            .extract_if(range, |key, entry| {
                let was_written = keys.next_if_eq(&&key.2).is_some();
                if canary("fold-evicts-newer-rows") {
                    return was_written;
                }
                was_written && entry.state == EntryState::Taken
            })
            .for_each(drop);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flush_evicts_neither_newer_rows_nor_those_that_a_failed_flush_took() {
        let key = |byte: u8| RowKey::from([byte]);
        let write = |memtable: &mut Memtable, number, keys: &[u8]| {
            let rows = keys
                .iter()
                .map(|it| ((Space::State, key(*it)), Some(key(*it))));
            memtable.apply(number, rows, Source::Appended);
        };
        let take = |memtable: &mut Memtable, number| {
            let mut taken = Vec::new();
            memtable.take(Space::State, (None, &key(9)), number, 9, &mut taken);
            taken
        };
        let mut memtable = Memtable::default();
        write(&mut memtable, 1, &[1, 3, 5]);
        write(&mut memtable, 2, &[2]);
        let _failed = take(&mut memtable, 2);
        let flushed = take(&mut memtable, 1);
        write(&mut memtable, 3, &[3, 4]);
        memtable.evict(Space::State, &flushed);
        let left = memtable
            .range(Space::State, &[0], &[9])
            .map(|(key, _)| key[0]);
        assert_eq!(left.collect::<Vec<_>>(), [2, 3, 4]);
    }
}
