//! Remembers the local stores that a data directory has had, so that an earlier one is refused.
//!
//! If an earlier store returned, for example because its volume is mounted again, it would hide
//! every message that was put in the meantime. A file in the data directory therefore lists the id
//! of the current store, followed by the ids of the earlier stores. Only a host's start adds an id,
//! so a restore can be undone until a host has run on the restored store.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;

use oncue_store::embedded::EmbeddedOptions;

use crate::home::WITNESS;

const FILE: &str = "store-ids";

/// The maximum number of ids in the file. The oldest ids are dropped first.
const MAX_IDS: usize = 256;

/// Records `id` as the current store of the data directory, which supersedes all earlier stores.
pub(crate) fn record(data: &Path, id: u32) {
    let mut ids = read(data);
    if ids.first() == Some(&id) {
        return;
    }
    ids.insert(0, id);
    ids.truncate(MAX_IDS);
    // A host must be able to start on a full disk, and the next start tries again.
    if let Err(error) = write(data, &ids) {
        tracing::warn!(%error, "\"{}\" cannot be written", data.join(FILE).display());
    }
}

/// Adds to `options` what the data directory knows about newer stores and commits, so that the
/// store in `data` is refused if it lacks them.
#[must_use]
pub fn with_loss_checks(data: &Path, options: EmbeddedOptions) -> EmbeddedOptions {
    EmbeddedOptions {
        witness: Some(data.join(WITNESS)),
        superseded: read(data).into_iter().skip(1).collect(),
        ..options
    }
}

fn read(data: &Path) -> Vec<u32> {
    let path = data.join(FILE);
    let text = fs::read_to_string(&path).unwrap_or_else(|error| {
        if error.kind() != io::ErrorKind::NotFound {
            tracing::warn!(%error, "\"{}\" cannot be read", path.display());
        }
        String::new()
    });
    let parse = |line: &str| u32::from_str_radix(line.get(..8)?, 16).ok();
    text.lines().filter_map(parse).collect()
}

fn write(data: &Path, ids: &[u32]) -> io::Result<()> {
    let path = data.join(FILE);
    let partial = path.with_extension("new");
    let mut file = File::create(&partial)?;
    for id in ids {
        writeln!(file, "{id:08x}")?;
    }
    file.sync_all()?;
    fs::rename(&partial, &path)?;
    File::open(data)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_store_but_the_current_one_is_superseded() {
        let folder = tempfile::tempdir().expect("a directory");
        let superseded_after = |id| {
            record(folder.path(), id);
            with_loss_checks(folder.path(), EmbeddedOptions::default()).superseded
        };
        assert!(superseded_after(1).is_empty());
        assert_eq!(superseded_after(2), [1]);
        assert_eq!(superseded_after(2), [1]);
        assert_eq!(superseded_after(3), [2, 1]);
    }
}
