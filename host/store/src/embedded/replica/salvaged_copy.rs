//! Opens a host's copy of a shared store without its database, so that it can be backed up.
//!
//! A copy has no log, and its tables need not agree with each other. They are therefore linked into
//! a temporary store, which is repaired. The copy itself is not changed.

use std::collections::HashSet;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use oncue_core::names::QueueName;
use oncue_core::time::Timestamp;
use oncue_core::unit_of_work::{RecordChange, RecordKind, Unit};

use super::salvaged_losses;
use crate::cluster::Mark;
use crate::disk::unless_missing;
use crate::embedded::directory::{DataDir, Marker, NEW_TABLES_FOLDER, TABLES_FOLDER};
use crate::embedded::engine::Engine;
use crate::embedded::engine::layers::Extent;
use crate::embedded::format::codec::FlushRow;
use crate::embedded::format::layout::{FLUSH_KEY, Space};
use crate::embedded::legacy::copy::copy_folder;
use crate::embedded::open::recovery;
use crate::embedded::open::trees;
use crate::embedded::{EmbeddedOptions, EmbeddedStore, OpenError};
use crate::log::{HIGH_WATER_FILE, segment_name};
use crate::{CommitError, Store as _};

/// A temporary standalone store for backing up a shared store without its database.
///
/// It is built from one host's replica, which stays locked while this value exists.
pub struct SalvagedCopy {
    store: EmbeddedStore,
    warnings: Vec<String>,
    loss_accepted: Option<Timestamp>,
    _scratch: Scratch,
    _original: DataDir,
}

/// A temporary folder that is deleted when this value is dropped.
struct Scratch(PathBuf);

impl SalvagedCopy {
    /// Builds a temporary standalone store from the replica in `path`, without connecting to the
    /// database.
    ///
    /// The replica's files are hard-linked and the indexes are rebuilt, so only the indexes take
    /// extra disk space.
    ///
    /// # Errors
    /// Fails if the replica is in use or was never completed, or on an I/O error.
    pub fn open(path: &Path, options: &EmbeddedOptions) -> Result<Self, OpenError> {
        let original = DataDir::acquire(path, options)?;
        original.refuse_own_log()?;
        let disk = |error| original.disk_error(error);
        let incomplete = || {
            let what = "this host's copy of the store is incomplete, because the host stopped \
                while loading it from the database, so try another host's copy first";
            original.beyond_repair(what.to_owned())
        };
        if !path.join(TABLES_FOLDER).exists() {
            return Err(incomplete());
        }
        let scratch = Scratch(path.join(NEW_TABLES_FOLDER));
        link_tables(path, &scratch.0).map_err(disk)?;
        let mut is_one_moment = false;
        let end = match read_flush_row(&scratch.0, options) {
            Ok(Some(flushed)) => {
                // Create an empty log that starts where the tables end.
                let number = flushed.position.number;
                File::create(scratch.0.join(segment_name(number + 1))).map_err(disk)?;
                is_one_moment = flushed.newest == number;
                format!("entry {number}")
            }
            Ok(None) if original.has(Marker::Rebuilding).map_err(disk)? => return Err(incomplete()),
            Ok(None) | Err(OpenError::Damaged { .. } | OpenError::BeyondRepair { .. }) => {
                "an unknown entry".to_owned()
            }
            Err(error) => return Err(error),
        };
        let repairing = EmbeddedOptions {
            accept_loss: true,
            ..options.clone()
        };
        let store = EmbeddedStore::open(&scratch.0, repairing)?;
        let mut warnings = vec![format!(
            "this data may be outdated. It comes from one host's copy of a shared store, which \
             ends at {end} of the shared log. Messages put after that point are missing. Messages \
             handled after that point have reappeared. If the database still has the store and \
             has lost no commits, back up through a running host instead. Otherwise keep this \
             backup, which may hold the only copy of some messages"
        )];
        if original.has_diverged() {
            let warning = "this copy of the store is outdated. It stopped replicating when the \
                database lost commits. It lacks everything committed since then, even if it \
                appears to be further ahead than other hosts' copies. If you restore it, messages \
                handled since the loss are handled again";
            warnings.push(warning.to_owned());
        }
        if !is_one_moment {
            let warning = "this host's copy of the store may contain partly applied commits, \
                because its tables may not all have been saved at the same point. For example, a \
                handled message may be gone, but its handler's output may be missing";
            warnings.push(warning.to_owned());
        }
        warnings.extend(salvaged_losses::warnings(&store));
        Ok(Self {
            store,
            warnings,
            loss_accepted: last_accepted_loss(&original).map_err(disk)?,
            _scratch: scratch,
            _original: original,
        })
    }

    /// Defines each queue that has messages but has lost its definition, so that a backup can
    /// include those messages. `placeholder` returns the record that defines such a queue, which
    /// must pause it unless it is a system queue. Call this before reading [`Self::warnings`].
    ///
    /// # Errors
    /// Fails if the temporary store cannot commit the definitions.
    pub fn replace_lost_definitions(
        &mut self,
        placeholder: impl Fn(&QueueName) -> RecordChange,
    ) -> Result<(), CommitError> {
        let recovered = self.store.recovered();
        let defined: HashSet<&str> = recovered
            .records
            .iter()
            .filter(|(kind, _, _)| *kind == RecordKind::Queue)
            .map(|(_, name, _)| name.as_str())
            .collect();
        let (mut unit, mut queues) = (Unit::default(), Vec::new());
        for (queue, counts) in &recovered.counts {
            if counts.depth() > 0 && !defined.contains(queue.as_str()) {
                unit.records.push(placeholder(queue));
                // The saved trigger state belongs to the lost definition.
                unit.records.push(RecordChange {
                    kind: RecordKind::Control,
                    name: queue.as_str().to_owned(),
                    value: None,
                });
                queues.push(format!("queue={queue} messages={}", counts.depth()));
            }
        }
        if queues.is_empty() {
            return Ok(());
        }
        let commit = self.store.commit(unit);
        while self.store.step_committer() {}
        commit.wait()?;
        self.warnings.push(format!(
            "these queues have lost their definitions. Their messages are in the backup, and the \
             queues will be restored with default attributes and paused, except for system queues. \
             A queue that has also lost its name is called recovered-N. After the restore, define \
             each paused queue again, then run \"oncue resume --queue NAME\":\n  {}",
            queues.join("\n  ")
        ));
        Ok(())
    }

    #[must_use]
    pub fn store(&self) -> &EmbeddedStore {
        &self.store
    }

    /// Returns warnings that describe the data that the copy lacks or may lack.
    #[must_use]
    pub fn warnings(&self) -> &[String] {
        &self.warnings
    }

    /// Returns the time of the last `--accept-loss` that this replica knows about.
    ///
    /// If another host has been started with `--accept-loss` since then, this replica is out of
    /// date. The replica cannot detect that by itself.
    #[must_use]
    pub fn loss_accepted(&self) -> Option<Timestamp> {
        self.loss_accepted
    }
}

fn last_accepted_loss(dir: &DataDir) -> io::Result<Option<Timestamp>> {
    // Reading the mark would create its file.
    if !dir.path().join(HIGH_WATER_FILE).exists() {
        return Ok(None);
    }
    let time = Mark::read(dir.disk.as_ref())?.map(|mark| mark.loss_accepted);
    Ok(time.filter(|time| time.0 > 0))
}

/// Flushes the memtable to disk before this host closes its replica of a shared store. If the
/// shared database is later lost, the messages can only be recovered from a replica, so its files
/// should be complete.
pub(crate) fn flush_before_closing(dir: &DataDir, engine: &Engine) {
    let room = dir.free_bytes().map_or(u64::MAX, |free| free / 2);
    if let Err(error) = engine.flush(Extent::All, room) {
        tracing::warn!(%error, "this host's copy of the store may lack recent commits. The host \
            could not save them to disk before closing the copy. They must be fetched from the \
            database again");
    }
}

fn link_tables(from: &Path, to: &Path) -> io::Result<()> {
    unless_missing(fs::remove_dir_all(to))?;
    Space::ALL.into_iter().try_for_each(|space| {
        let tree = Path::new(TABLES_FOLDER).join(space.name());
        copy_folder(&from.join(&tree), &to.join(&tree))
    })
}

fn read_flush_row(store: &Path, options: &EmbeddedOptions) -> Result<Option<FlushRow>, OpenError> {
    let dir = DataDir::acquire(store, options)?;
    let tables = trees::open_checked(&dir, &store.join(TABLES_FOLDER), options)?;
    recovery::stored(&dir, &tables, FLUSH_KEY)
}

impl Drop for Scratch {
    fn drop(&mut self) {
        if let Err(error) = unless_missing(fs::remove_dir_all(&self.0)) {
            tracing::warn!(%error, "\"{}\" cannot be removed", self.0.display());
        }
    }
}
