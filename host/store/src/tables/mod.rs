//! What the log folds into: ordered rows in keyspaces. Tables have no journal; they are only given
//! what is durable in the log already.
//!
//! Damage is an error of the kind `InvalidData`.

mod blocks;
pub(crate) mod files;
mod inspection;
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

/// A key and its row. A large row stands apart from its key, and may be unreadable alone.
pub type Pair = (Slice, io::Result<Slice>);

/// Rows in the order of their keys. It ends at its first error.
pub type Pairs = Box<dyn DoubleEndedIterator<Item = io::Result<Pair>> + Send>;

/// Rows to read.
pub trait Rows: Send + Sync {
    fn get(&self, space: Space, key: &[u8]) -> io::Result<Option<Slice>>;

    /// The rows from `start` until before `end`, which is greater, as they are at this call.
    fn scan(&self, space: Space, start: &[u8], end: &[u8]) -> Pairs;
}

/// Bytes on disk, those of removed rows included.
#[derive(Clone, Copy, Debug, Default)]
pub struct Size {
    pub total: u64,
    /// Without the files of large rows.
    pub without_blobs: u64,
}

/// Rows to read and write. One thread ingests, and one compacts.
pub trait Tables: Rows {
    /// Writes rows durably, all or none. They are sorted by key; `None` deletes.
    fn ingest(&self, space: Space, rows: &[(Slice, Option<Slice>)]) -> io::Result<()>;

    /// Drops all rows of a keyspace without reading them.
    fn clear(&self, space: Space) -> io::Result<()>;

    /// The present rows, whatever is written later.
    fn snapshot(&self) -> Arc<dyn Rows>;

    /// A number that rises with each write, by which files of an earlier time are noticed.
    fn version(&self, space: Space) -> u64;

    /// Records that the keyspace may hold rows of the log's batches up to this number.
    fn set_newest_batch(&self, _space: Space, _batch: u64) -> io::Result<()> {
        Ok(())
    }

    /// Returns the number that [`Self::set_newest_batch`] has recorded, or a lower one.
    fn newest_batch(&self, _space: Space) -> io::Result<u64> {
        Ok(0)
    }

    fn size(&self, space: Space) -> Size;

    /// Merges some files; false when none need it.
    fn compact(&self) -> io::Result<bool> {
        Ok(false)
    }

    /// Whether so many files wait to be merged that no more should be ingested.
    fn needs_compaction(&self) -> bool {
        false
    }

    /// Rewrites a keyspace without what was removed; false while a snapshot needs that.
    fn reclaim(&self, _space: Space) -> io::Result<bool> {
        Ok(true)
    }

    /// Drops the files of a keyspace whose rows were all removed. It needs no room.
    fn drop_removed(&self, _space: Space) -> io::Result<()> {
        Ok(())
    }

    /// Deletes the files that were kept for snapshots which have ended.
    fn delete_replaced(&self) -> io::Result<()> {
        Ok(())
    }

    /// Has the present compaction and all later ones fail soon, as the store closes.
    fn interrupt(&self) {}
}
