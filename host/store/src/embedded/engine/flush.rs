//! Moves rows from the overlay to the tables.
//!
//! Each keyspace is written by itself. Meta comes last and carries the row that says how far the
//! fold has gone, so a fold that is cut short is simply done again from the log.

use std::io;

use oncue_core::canary::canary;
use parking_lot::{RwLock, RwLockWriteGuard};

use super::memtable::{Item, Memtable, is_written_once};
use crate::embedded::format::codec::{FlushRow, encode};
use crate::embedded::format::layout::FLUSH_KEY;
use crate::fail_point;
use crate::log::{Log, Position};
use crate::tables::{Space, Tables};

/// Entries that are taken or evicted before commits and reads get their turn.
const LOCKED_TOGETHER: usize = 512;

pub(crate) struct Flush<'a> {
    pub(crate) memtable: &'a RwLock<Memtable>,
    pub(crate) tables: &'a dyn Tables,
    pub(crate) log: &'a dyn Log,
    pub(crate) position: Position,
    pub(crate) salt: u32,
}

impl Flush<'_> {
    /// Writes all that the log holds up to the position, if that takes no more than `room` bytes.
    pub(crate) fn run(&self, mut room: u64) -> io::Result<()> {
        let mut spaces = Space::ALL;
        if canary("fold-position-first") {
            spaces.reverse();
        }
        for space in spaces {
            let taken = self.take(space);
            let mut rows = taken.concat();
            rows.retain(|(key, row)| row.is_some() || self.must_delete(space, key));
            let bytes = rows
                .iter()
                .map(|(key, row)| key.len() + row.as_ref().map_or(0, |row| row.len()));
            room = room
                .checked_sub(bytes.sum::<usize>() as u64)
                .ok_or(io::ErrorKind::StorageFull)?;
            if space == Space::Meta {
                rows.insert(
                    rows.partition_point(|(key, _)| **key < *FLUSH_KEY),
                    self.flush_row(),
                );
            }
            if !rows.is_empty() {
                let newest = self.memtable.read().end.number;
                self.log.before_flush()?;
                self.tables.set_newest_batch(space, newest)?;
                self.tables.ingest(space, &rows)?;
                fail_point::abort_at(fail_point::FLUSH_ABORT);
            }
            for some in &taken {
                let mut memtable = self.memtable.write();
                memtable.evict(space, some);
                RwLockWriteGuard::unlock_fair(memtable);
            }
        }
        Ok(())
    }

    /// The rows to write, in the portions in which they are evicted too.
    fn take(&self, space: Space) -> Vec<Vec<Item>> {
        let mut taken = Vec::new();
        let Some(last) = self.memtable.read().last_due(space, self.position.number) else {
            return taken;
        };
        // Bodies that came a little late go along. Then the tables of two folds do not overlap,
        // and compaction need not rewrite them.
        let number = if space == Space::Body {
            u64::MAX
        } else {
            self.position.number
        };
        let mut after = None;
        loop {
            // Before the lock: a list that grows is copied, to pages that may be new.
            let mut some = Vec::with_capacity(LOCKED_TOGETHER);
            let mut memtable = self.memtable.write();
            after = memtable.take(space, (after, &last), number, LOCKED_TOGETHER, &mut some);
            RwLockWriteGuard::unlock_fair(memtable);
            if !some.is_empty() {
                taken.push(some);
            }
            if after.is_none() {
                return taken;
            }
        }
    }

    /// Whether the tables may have a row of that key. Where rows cancel in the overlay, they do.
    fn must_delete(&self, space: Space, key: &[u8]) -> bool {
        if canary("fold-forgets-deletes") {
            return false;
        }
        is_written_once(space) || !matches!(self.tables.get(space, key), Ok(None))
    }

    fn flush_row(&self) -> Item {
        let newest = self.memtable.read().end.number;
        let row = FlushRow {
            salt: self.salt,
            position: self.position,
            newest,
            versions: Space::ALL.map(|space| self.tables.version(space)).to_vec(),
        };
        (FLUSH_KEY.into(), Some(encode(Space::Meta, FLUSH_KEY, &row)))
    }
}
