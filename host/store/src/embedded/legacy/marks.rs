//! The commit markers of formats 1 and 2. Each keyspace has a row that names the last commit that
//! wrote to it.

use serde::Deserialize;

use crate::tables::Space;

pub(super) const MARK_KEY: &[u8] = &[0xff];

/// The legacy row that records the last commit to a keyspace other than `Meta`.
#[derive(Default, Deserialize)]
pub(super) struct MarkRow {
    pub(super) commit: u64,
    pub(super) low: (u64, u64),
    pub(super) total: u64,
}

/// The legacy row that records the last commit to the store. The markers of all other keyspaces are
/// checked against it.
#[derive(Default, Deserialize)]
pub(super) struct MetaMarkRow {
    pub(super) commit: u64,
    /// The last commit to each keyspace, indexed by keyspace number. For the `Meta` entry, see
    /// [`MetaMarkRow::previous`].
    pub(super) spaces: Vec<u64>,
    pub(super) next_queue: u32,
}

impl MetaMarkRow {
    /// Returns the number of the previous commit, which is used to detect a missing batch. It is
    /// stored in the `Meta` entry of `spaces`. Returns `None` if that entry equals `commit`, which
    /// means that the number was unknown.
    pub(super) fn previous(&self) -> Option<u64> {
        let slot = self.spaces.get(Space::Meta as usize).copied();
        slot.filter(|previous| *previous != self.commit)
    }

    /// Returns whether a repair wrote this marker. A repair gives all keyspaces the same commit
    /// number.
    pub(super) fn ends_rebuild(&self) -> bool {
        self.spaces.iter().all(|commit| *commit == self.commit)
    }
}
