//! Systems other than Linux do not tell who has a file open: it counts as whole when it has rested.

use std::path::PathBuf;

/// The writers of one directory, of which none is known.
pub(crate) struct Writers;

impl Writers {
    pub(crate) fn new(_directory: PathBuf) -> Self {
        Self
    }

    pub(crate) fn is_writing(&self, _file: &str) -> bool {
        false
    }

    pub(crate) fn watch_link(&mut self, _file: &str) {}

    pub(crate) fn catch_up(&mut self) {}
}
