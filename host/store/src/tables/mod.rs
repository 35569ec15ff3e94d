//! The tables to which the memtable is flushed: sorted rows in keyspaces. They have no journal,
//! because they only receive rows that are already durable in the log.
//!
//! Corruption is reported as an error of kind `InvalidData`.

mod blocks;
pub(crate) mod files;
mod inspection;
mod live_files;
mod lsm;
mod lsm_config;
mod map;
mod removed;
mod salvage;
mod space;
mod stamp;

use std::io;
use std::sync::Arc;

pub use lsm_tree::Slice;

pub(crate) use self::inspection::{find_misplaced, inspect};
pub use self::lsm::LsmTables;
pub(crate) use self::lsm_config::to_io;
pub use self::map::MapTables;
pub(crate) use self::salvage::salvage;
pub use self::space::Space;

/// A key and its value. A large value is stored apart from its key, so reading it can fail
/// separately.
pub type Pair = (Slice, io::Result<Slice>);

/// An iterator over rows in key order, which ends at its first error.
pub type Pairs = Box<dyn DoubleEndedIterator<Item = io::Result<Pair>> + Send>;

/// Read access to rows in keyspaces.
pub trait Rows: Send + Sync {
    fn get(&self, space: Space, key: &[u8]) -> io::Result<Option<Slice>>;

    /// Iterates over the rows with keys in `start..end`, as of the time of this call. `end` must be
    /// greater than `start`.
    fn scan(&self, space: Space, start: &[u8], end: &[u8]) -> Pairs;
}

/// The disk space that a keyspace uses in bytes, including deleted rows that have not been
/// compacted away.
#[derive(Clone, Copy, Debug, Default)]
pub struct Size {
    pub total: u64,
    /// The size in bytes without the blob files, which hold large values.
    pub without_blobs: u64,
}

/// Read and write access to rows in keyspaces. One thread may ingest while another compacts.
pub trait Tables: Rows {
    /// Writes rows atomically and durably. They must be sorted by key, and a value of `None`
    /// deletes its key.
    fn ingest(&self, space: Space, rows: &[(Slice, Option<Slice>)]) -> io::Result<()>;

    /// Deletes all rows of a keyspace without reading them.
    fn clear(&self, space: Space) -> io::Result<()>;

    /// Returns a view of the current rows that ignores later writes.
    fn snapshot(&self) -> Arc<dyn Rows>;

    /// Returns a counter that increases with each write to a keyspace.
    ///
    /// Each flush records the counter. A lower value at startup shows that the keyspace's files are
    /// older than that flush.
    fn version(&self, space: Space) -> u64;

    /// Saves the number of the newest write-ahead log batch whose rows may have been flushed to a
    /// keyspace. Recovery uses it to detect tables that are newer than the log.
    fn set_newest_batch(&self, _space: Space, _batch: u64) -> io::Result<()> {
        Ok(())
    }

    /// Returns the number of the newest write-ahead log batch whose rows may have been flushed to a
    /// keyspace, as saved by [`Self::set_newest_batch`].
    ///
    /// If the saved number was lost or damaged, the result may be too low.
    fn newest_batch(&self, _space: Space) -> io::Result<u64> {
        Ok(0)
    }

    fn size(&self, space: Space) -> Size;

    /// Runs one round of compaction. Returns `false` if there was nothing to compact.
    fn compact(&self) -> io::Result<bool> {
        Ok(false)
    }

    /// Returns whether so many tables await compaction that no more should be ingested.
    fn needs_compaction(&self) -> bool {
        false
    }

    /// Rewrites a keyspace to free the space of deleted rows. Returns `false` if an open snapshot
    /// prevents that.
    fn reclaim(&self, _space: Space) -> io::Result<bool> {
        Ok(true)
    }

    /// Deletes the files of a keyspace that contain only deleted rows. Unlike a rewrite, this needs
    /// no free disk space.
    fn drop_removed(&self, _space: Space) -> io::Result<()> {
        Ok(())
    }

    /// Deletes obsolete table files that no open snapshot needs any more.
    fn delete_replaced(&self) -> io::Result<()> {
        Ok(())
    }

    /// Returns `true` if a file that the tables need was certainly deleted, truncated or replaced.
    ///
    /// Checks at most `files_max` data files of each keyspace, and the next call continues with the
    /// following files. This may block while a flush or compaction syncs its manifest.
    fn has_lost_files(&self, _files_max: usize) -> bool {
        false
    }

    /// Makes the running compaction and all later ones fail promptly, so that the store can close.
    fn interrupt(&self) {}
}
