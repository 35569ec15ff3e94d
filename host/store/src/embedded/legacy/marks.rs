//! In formats 1 and 2 each keyspace has a row that names the last commit which wrote to it.

use serde::Deserialize;

use crate::tables::Space;

pub(super) const MARK_KEY: &[u8] = &[0xff];

/// The mark of every keyspace but meta.
#[derive(Default, Deserialize)]
pub(super) struct MarkRow {
    pub(super) commit: u64,
    pub(super) low: (u64, u64),
    pub(super) total: u64,
}

/// The mark of the meta keyspace: the truth with which all others are compared.
#[derive(Default, Deserialize)]
pub(super) struct MetaMarkRow {
    pub(super) commit: u64,
    /// The last commit of each keyspace, by its number; for meta, see [`MetaMarkRow::previous`].
    pub(super) spaces: Vec<u64>,
    pub(super) next_queue: u32,
}

impl MetaMarkRow {
    /// The commit of the mark that this one replaces, by which a missing batch shows. It stands in
    /// meta's own slot; a writer that does not know it repeats `commit` there.
    pub(super) fn previous(&self) -> Option<u64> {
        let slot = self.spaces.get(Space::Meta as usize).copied();
        slot.filter(|previous| *previous != self.commit)
    }

    /// Whether a rebuild wrote it, which sets all marks alike.
    pub(super) fn ends_rebuild(&self) -> bool {
        self.spaces.iter().all(|commit| *commit == self.commit)
    }
}
