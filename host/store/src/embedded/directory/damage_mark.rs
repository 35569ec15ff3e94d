//! The marker file that keeps a local store reported as damaged across restarts.
//!
//! The store finds damage only by reading, so a restarted host could otherwise look healthy. The
//! marker is a file of its own, because a damaged store may be unable to commit a row.

use std::sync::atomic::Ordering;

use super::{DAMAGE_FILE, DataDir};
use crate::disk::unless_missing;

const EARLIER_DAMAGE: &str = "corrupt data was found before the host restarted; stop the host and \
    run \"oncue verify\", which ends this alarm if the store is intact";

impl DataDir {
    /// Returns a description of the damage if the store is marked as damaged.
    pub(crate) fn marked_damage(&self) -> Option<String> {
        let is_marked = self.has_damage_mark.load(Ordering::Relaxed);
        is_marked.then(|| EARLIER_DAMAGE.to_owned())
    }

    /// Marks the store as damaged. If the file cannot be written, the next call tries again.
    pub(crate) fn mark_damage(&self) {
        if !self.is_real || self.has_damage_mark.load(Ordering::Relaxed) {
            return;
        }
        let created = self.disk.open(DAMAGE_FILE).and_then(|file| file.sync());
        match created.and_then(|()| self.disk.sync_directory()) {
            Ok(()) => self.has_damage_mark.store(true, Ordering::Relaxed),
            Err(error) => tracing::debug!(%error, "could not mark the store as damaged"),
        }
    }

    /// Removes the mark. Call this when the store was repaired, or was verified to be intact.
    pub(crate) fn clear_damage_mark(&self) {
        if !self.has_damage_mark.swap(false, Ordering::Relaxed) {
            return;
        }
        let removed = unless_missing(self.disk.remove(DAMAGE_FILE));
        if let Err(error) = removed.and_then(|()| self.disk.sync_directory()) {
            tracing::warn!(%error, "could not delete the marker file \"{DAMAGE_FILE}\", so the \
                next start raises the alarm store-damaged again");
        }
    }
}
