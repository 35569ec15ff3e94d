//! Keeps a follower from loading a damaged base snapshot.

use std::io;

use super::base_snapshot::WANTED;
use crate::cluster::{BaseSnapshot, SharedLog};

#[derive(Default)]
pub(super) struct BaseCheck {
    /// The header of a base snapshot that was found to be damaged. A corrected header differs from
    /// it, and is verified again.
    damaged: Option<BaseSnapshot>,
}

impl BaseCheck {
    pub(super) fn reject(&mut self, base: &BaseSnapshot) {
        self.damaged = Some(*base);
    }

    /// Fails if the snapshot `base` is damaged, lacks a part, or has a position that the database
    /// does not confirm. Call this before loading the snapshot.
    ///
    /// No checksum covers the position. A copy that adopted a wrong one would skip commits, or
    /// report that the database has lost them.
    pub(super) fn verify(&mut self, log: &SharedLog, base: &BaseSnapshot) -> io::Result<()> {
        self.check(log, base)?;
        let number = base.position.number;
        if log.connection.lock().has_gap(number, number)? {
            self.reject(base);
        } else if self.damaged.take().is_some() {
            // The request may name a damaged entry number, which no snapshot would reach.
            log.member.note(WANTED, None);
        }
        self.check(log, base)
    }

    /// Fails if the snapshot `base` was found to be damaged. In that case, it also asks the host
    /// that owns the store to write a new snapshot.
    pub(super) fn check(&self, log: &SharedLog, base: &BaseSnapshot) -> io::Result<()> {
        if self.damaged != Some(*base) {
            return Ok(());
        }
        let next = base.position.number.saturating_add(1);
        log.member.note(WANTED, Some(next.to_string()));
        Err(io::Error::other(
            "the base snapshot in the database is damaged; wait for the host that owns the store \
             to write a new snapshot. If no host owns it, start one that has a local copy of the \
             store. Restore a backup only if there is no such host",
        ))
    }
}
