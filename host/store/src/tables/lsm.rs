//! Tables on disk: one LSM tree for each keyspace, in a folder named after the keyspace.
//!
//! The trees have no background threads, so every failed write or sync is returned to its caller.

use std::cell::Cell;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use lsm_tree::compaction::Leveled;
use lsm_tree::{AbstractTree, AnyTree, Guard, InternalValue, IterGuardImpl, SeqNo, ValueType};
use parking_lot::{Mutex, RwLock};

use super::blocks::ChecksumCheck;
use super::inspection::{files_of, inspect_open};
use super::live_files::LiveFiles;
use super::lsm_config::{Shared, catch_failed_sync, to_io};
use super::{Pair, Pairs, Rows, Size, Slice, Space, Tables, files, removed, stamp};
use crate::disk::{failed, is_damage, sync_folder, unless_missing};

/// The size at which a compaction starts a new table, in bytes.
const TABLE_BYTES: u64 = 64 * 1024 * 1024;

/// The minimum size of a keyspace that is rewritten just to drop its deleted rows, in bytes.
const REWRITTEN_BYTES_MIN: u64 = 1024 * 1024;

/// The number of level-0 tables at which a tree is compacted.
const UNMERGED_USUAL: u8 = 8;
/// The number of level-0 tables at which flushes wait for a running compaction.
const UNMERGED_MANY: usize = 64;
/// The maximum number of level-0 tables in an LSM tree. At this limit, flushes fail until
/// compaction catches up.
///
/// The count must stay below 256, because `lsm-tree` stores it on disk in a single byte.
const UNMERGED_MAX: usize = 240;

/// An implementation of [`Tables`] with one LSM tree on disk for each keyspace.
pub struct LsmTables(Arc<Trees>);

struct Trees {
    trees: Vec<Tree>,
    shared: Shared,
    /// The LSM sequence number of each open snapshot. The row versions that these snapshots can see
    /// must be kept.
    pinned: Mutex<Vec<SeqNo>>,
}

struct Tree {
    rows: AnyTree,
    folder: PathBuf,
    live: LiveFiles,
    /// A lock that is held in shared mode while files are written, and exclusively while cleaning
    /// up after a failed write.
    writing: RwLock<()>,
    /// A lock that blocks writes while unused table files are deleted. Acquire it before `writing`.
    ///
    /// The cleanup checks that a key range is empty, and then deletes the range's files. Without
    /// this lock, a row written between those two steps would be lost.
    ingesting: Mutex<()>,
}

impl LsmTables {
    /// Opens the LSM trees in `folder`, creating any that are missing.
    pub fn open(folder: &Path, cache_bytes: u64) -> io::Result<Self> {
        let shared = Shared::new(cache_bytes);
        let mut trees = Vec::new();
        for space in Space::ALL {
            let folder = std::path::absolute(folder.join(space.name()))?;
            let rows = shared
                .open(&folder, space)
                .map_err(|error| named(space, error))?;
            let next = rows.get_highest_persisted_seqno().unwrap_or(0) + 1;
            shared.next.fetch_max(next);
            shared.visible.fetch_max(next);
            let live = LiveFiles::default();
            live.update(&rows);
            trees.push(Tree {
                rows,
                folder,
                live,
                writing: RwLock::default(),
                ingesting: Mutex::default(),
            });
        }
        sync_folder(folder)?;
        Ok(Self(Arc::new(Trees {
            trees,
            shared,
            pinned: Mutex::default(),
        })))
    }

    /// Verifies the checksums of a keyspace's files, reading at most `bytes_max` in total, and
    /// returns the first problem found.
    pub(crate) fn inspect(
        &self,
        space: Space,
        has_valid_checksum: ChecksumCheck,
        bytes_max: u64,
    ) -> io::Result<Option<files::Flaw>> {
        inspect_open(
            &self.0.tree(space).rows,
            space,
            has_valid_checksum,
            bytes_max,
        )
    }
}

fn named(space: Space, error: io::Error) -> io::Error {
    match is_damage(&error) {
        true => io::Error::new(
            error.kind(),
            format!("\"tables/{}\" is unreadable ({error})", space.name()),
        ),
        false => failed("I/O", &format!("tables/{}", space.name()))(error),
    }
}

impl Tree {
    fn version(&self) -> u64 {
        self.rows.current_version().id()
    }

    /// Runs a write on the tree. If it fails, the files that it created are deleted, because the
    /// disk may be full.
    fn change(&self, write: impl FnOnce(&AnyTree) -> lsm_tree::Result<()>) -> io::Result<()> {
        let before = files::of_rows(&self.folder)?;
        let writing = self.writing.read();
        let Err(error) = catch_failed_sync(|| write(&self.rows)) else {
            return Ok(());
        };
        drop(writing);
        let _alone = self.writing.write();
        // The next write would overwrite a manifest that may already be the current one on disk.
        if files::has_manifest(&self.folder, self.version() + 1)
            && files::current(&self.folder)
                .ok()
                .flatten()
                .is_none_or(|(id, _)| id != self.version())
        {
            return Err(io::Error::other(format!(
                "the list of table files was only partly written: {error}"
            )));
        }
        let used = files_of(&self.rows);
        for path in files::of_rows(&self.folder)? {
            if !before.contains(&path)
                && used.iter().all(|(used, _)| *used != path)
                && let Err(error) = unless_missing(std::fs::remove_file(&path))
            {
                // No manifest lists the file, so it is deleted when the tree is next opened.
                tracing::warn!(%error, file = %path.display(), "could not delete a partial table");
            }
        }
        Err(error)
    }
}

impl Trees {
    fn tree(&self, space: Space) -> &Tree {
        &self.trees[space as usize]
    }

    /// Returns the oldest sequence number that any reader or snapshot still needs.
    fn oldest_read(&self) -> SeqNo {
        let pinned = self.pinned.lock();
        pinned
            .iter()
            .copied()
            .min()
            .unwrap_or_else(|| self.shared.visible.get())
    }

    /// Returns whether a keyspace's LSM tree needs a major compaction, because at least half of its
    /// rows are deleted.
    fn is_mostly_removed(&self, space: Space) -> bool {
        // Normal compaction starts only when new tables are written, so it might never reclaim
        // these rows.
        // The store reclaims these two itself, because it must weigh their size against free space.
        if matches!(space, Space::Body | Space::Ready) || !self.pinned.lock().is_empty() {
            return false;
        }
        let (mut bytes, mut rows, mut tombstones) = (0, 0, 0);
        for table in self.tree(space).rows.current_version().iter_tables() {
            bytes += table.metadata.file_size;
            rows += table.metadata.item_count;
            tombstones += table.tombstone_count();
        }
        bytes >= REWRITTEN_BYTES_MIN && tombstones > 0 && tombstones * 3 >= rows
    }

    fn change(
        &self,
        space: Space,
        write: impl FnOnce(&AnyTree) -> lsm_tree::Result<()>,
    ) -> io::Result<()> {
        let tree = self.tree(space);
        tree.change(write).map_err(|error| named(space, error))?;
        tree.live.update(&tree.rows);
        // The change is durable either way, and the disk guard tries again.
        if let Err(error) = self.delete_replaced(tree) {
            tracing::warn!(%error, "could not delete an obsolete manifest file of the store's \
                tables; no data is affected, and the deletion will be retried");
        }
        Ok(())
    }

    /// Runs a compaction, which receives the oldest sequence number that it must keep. Returns
    /// `false` without running it if an obsolete manifest cannot be deleted.
    fn merge(
        &self,
        space: Space,
        compaction: impl FnOnce(&AnyTree, SeqNo) -> lsm_tree::Result<()>,
    ) -> io::Result<bool> {
        // A compaction deletes the manifests that are older than `oldest`, and a failure to do so
        // would look like a failed write. They are therefore deleted first.
        let oldest = self.oldest_read();
        if self.delete_replaced(self.tree(space)).is_err() {
            return Ok(false);
        }
        self.change(space, |tree| compaction(tree, oldest))?;
        Ok(true)
    }

    /// Deletes the old versions of a tree that no snapshot needs, along with the files that only
    /// they refer to.
    fn delete_replaced(&self, tree: &Tree) -> io::Result<()> {
        let oldest = self.oldest_read();
        let mut versions = tree.rows.get_version_history_lock();
        // Deleting files is slow and readers wait for this lock, so keep the files alive in
        // `replaced` until it is released.
        let replaced = versions.get_version_for_snapshot(0);
        let forgotten = versions.maintenance(&tree.folder, oldest);
        drop((versions, replaced));
        forgotten.map_err(|error| failed("unlink", &tree.folder.to_string_lossy())(to_io(error)))
    }

    fn get(&self, space: Space, key: &[u8], at: SeqNo) -> io::Result<Option<Slice>> {
        self.tree(space).rows.get(key, at).map_err(to_io)
    }

    fn scan(&self, space: Space, start: &[u8], end: &[u8], at: SeqNo) -> Pairs {
        Box::new(
            self.tree(space)
                .rows
                .range(start..end, at, None)
                .map(read_pair),
        )
    }
}

fn read_pair(guard: IterGuardImpl) -> io::Result<Pair> {
    let seen = Cell::new(None);
    let read = guard.into_inner_if(|key| {
        seen.set(Some(key.clone()));
        true
    });
    match (read, seen.take()) {
        (Ok((key, row)), _) => Ok((key, Ok(row.unwrap_or_else(Slice::empty)))),
        (Err(error), Some(key)) => Ok((key, Err(to_io(error)))),
        (Err(error), None) => Err(to_io(error)),
    }
}

impl Rows for LsmTables {
    fn get(&self, space: Space, key: &[u8]) -> io::Result<Option<Slice>> {
        self.0.get(space, key, SeqNo::MAX)
    }

    fn scan(&self, space: Space, start: &[u8], end: &[u8]) -> Pairs {
        self.0.scan(space, start, end, SeqNo::MAX)
    }
}

impl Tables for LsmTables {
    fn ingest(&self, space: Space, rows: &[(Slice, Option<Slice>)]) -> io::Result<()> {
        if self.0.tree(space).rows.l0_run_count() >= UNMERGED_MAX {
            let why = format!(
                "the store's table \"{}\" has too many table files, so writes to it must wait \
                 until compaction has merged them",
                space.name()
            );
            return Err(io::Error::new(io::ErrorKind::StorageFull, why));
        }
        let _ingesting = self.0.tree(space).ingesting.lock();
        // Write the rows the way a memtable flush does. The trees' own ingestion gives all blobs
        // the same number, and a flush that is repeated after a crash writes some blobs twice.
        let number = self.0.shared.next.next();
        let rows = rows.iter().cloned().map(|(key, row)| {
            Ok(match row {
                Some(row) => InternalValue::from_components(key, row, number, ValueType::Value),
                None => InternalValue::new_tombstone(key, number),
            })
        });
        self.0
            .change(space, |tree| match tree.flush_to_tables(rows)? {
                Some((tables, blobs)) => {
                    if blobs.as_ref().is_some_and(|blobs| !blobs.is_empty()) {
                        // The tree syncs the folder of its tables, but not the folder of its blob
                        // files.
                        sync_folder(&self.0.tree(space).folder.join(files::BLOBS))?;
                    }
                    tree.register_tables(&tables, blobs.as_deref(), None, &[], 0)
                }
                None => Ok(()),
            })
    }

    fn clear(&self, space: Space) -> io::Result<()> {
        self.0.change(space, AnyTree::clear)
    }

    fn snapshot(&self) -> Arc<dyn Rows> {
        let mut pinned = self.0.pinned.lock();
        let at = self.0.shared.visible.get();
        pinned.push(at);
        Arc::new(Snapshot {
            trees: self.0.clone(),
            at,
        })
    }

    fn version(&self, space: Space) -> u64 {
        self.0.tree(space).version()
    }

    fn set_newest_batch(&self, space: Space, batch: u64) -> io::Result<()> {
        stamp::write(&self.0.tree(space).folder, batch).map_err(|error| named(space, error))
    }

    fn newest_batch(&self, space: Space) -> io::Result<u64> {
        stamp::read(&self.0.tree(space).folder).map_err(|error| named(space, error))
    }

    fn size(&self, space: Space) -> Size {
        let version = self.0.tree(space).rows.current_version();
        let without_blobs = version.iter_levels().map(|level| level.size()).sum();
        Size {
            total: without_blobs + version.blob_files.on_disk_size(),
            without_blobs,
        }
    }

    fn compact(&self) -> io::Result<bool> {
        let strategy = Arc::new(
            Leveled::default()
                .with_l0_threshold(UNMERGED_USUAL)
                .with_table_target_size(TABLE_BYTES),
        );
        let mut merged = Ok(false);
        for space in Space::ALL {
            let before = self.version(space);
            let compact = |tree: &AnyTree, oldest| match self.0.is_mostly_removed(space) {
                true => tree.major_compact(TABLE_BYTES, oldest),
                false => tree.compact(strategy.clone(), oldest),
            };
            match self.0.merge(space, compact) {
                Ok(false) => {}
                Ok(true) => merged = merged.map(|any| any || self.version(space) != before),
                // Continue, so that the undamaged trees are still compacted.
                Err(error) if is_damage(&error) => merged = Err(error),
                Err(error) => return Err(error),
            }
        }
        merged
    }

    fn needs_compaction(&self) -> bool {
        self.0
            .trees
            .iter()
            .any(|tree| tree.rows.l0_run_count() >= UNMERGED_MANY)
    }

    fn reclaim(&self, space: Space) -> io::Result<bool> {
        if !self.0.pinned.lock().is_empty() {
            return Ok(false);
        }
        let rows = &self.0.tree(space).rows;
        let merge = |tree: &AnyTree, oldest| tree.major_compact(TABLE_BYTES, oldest);
        if rows.table_count() > 0 && !self.0.merge(space, merge)? {
            return Ok(false);
        }
        // The first pass found the unreferenced blobs, and a second pass drops them.
        Ok(rows.stale_blob_bytes() == 0 || self.0.merge(space, merge)?)
    }

    fn drop_removed(&self, space: Space) -> io::Result<()> {
        let tree = self.0.tree(space);
        for table in removed::candidates(&tree.rows) {
            let _ingesting = tree.ingesting.lock();
            if removed::can_drop(&tree.rows, &table).map_err(|error| named(space, to_io(error)))? {
                self.0
                    .change(space, |rows| rows.drop_range(removed::keys(&table)))?;
            }
        }
        Ok(())
    }

    fn delete_replaced(&self) -> io::Result<()> {
        self.0
            .trees
            .iter()
            .try_for_each(|tree| self.0.delete_replaced(tree))
    }

    fn has_lost_files(&self, files_max: usize) -> bool {
        self.0
            .trees
            .iter()
            .any(|tree| tree.live.has_loss(&tree.rows, &tree.folder, files_max))
    }

    fn interrupt(&self) {
        self.0.shared.interruption.raise();
    }
}

struct Snapshot {
    trees: Arc<Trees>,
    at: SeqNo,
}

impl Rows for Snapshot {
    fn get(&self, space: Space, key: &[u8]) -> io::Result<Option<Slice>> {
        self.trees.get(space, key, self.at)
    }

    fn scan(&self, space: Space, start: &[u8], end: &[u8]) -> Pairs {
        self.trees.scan(space, start, end, self.at)
    }
}

impl Drop for Snapshot {
    fn drop(&mut self) {
        let mut pinned = self.trees.pinned.lock();
        if let Some(place) = pinned.iter().position(|at| *at == self.at) {
            pinned.swap_remove(place);
        }
    }
}
