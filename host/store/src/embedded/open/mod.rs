//! Opens a store: checks its tables, replays its log and loads the in-memory index.

pub(super) mod copies;
pub(super) mod load;
pub(super) mod recovery;
pub(super) mod trees;
