//! Backups in a form that knows no engine; `host/docs/design/backup-format.md` describes it.
//!
//! A store gives a [`Snapshot`], a [`Backup`] turns that into bytes, and a [`Reader`] turns bytes
//! into checked records again.

mod frame;
mod load;
mod reader;
mod record;
mod writer;

pub use frame::FileError;
pub use load::RestoreError;
pub(crate) use load::{Target, load};
pub use reader::Reader;
pub use record::{Contents, Key, MessageRecord, Record, Status, Summary};
pub use writer::Backup;

use crate::StoreError;

/// Where a walk over a snapshot stands. Only the store knows what the parts mean; the default is
/// the beginning.
#[derive(Clone, Debug, Default)]
pub struct Position {
    pub section: usize,
    pub key: Vec<u8>,
    /// Bytes of the value at `key` that were given already.
    pub offset: u64,
}

/// Takes a record and its data; answers whether it has room for another.
pub type Emit<'a> = &'a mut dyn FnMut(&Record, &[u8]) -> bool;

/// All that was durable in a store at one moment. It keeps memory and disk from being reused.
pub trait Snapshot: Send {
    /// What it holds, in numbers.
    fn contents(&self) -> Contents;

    /// Gives records until `emit` is full, definitions first, and the same ones whenever it is
    /// asked again. Answers where to go on, or `None` at the end.
    ///
    /// # Errors
    /// A failed read.
    fn read(&self, from: Position, emit: Emit<'_>) -> Result<Option<Position>, StoreError>;
}
