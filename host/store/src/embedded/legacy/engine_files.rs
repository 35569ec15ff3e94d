//! Checks the engine's small files before it opens.
//!
//! fjall 3.1 takes a missing one for a creation that was interrupted: it deletes a keyspace without
//! `current`, all of them when that is keyspace 0, and makes a new database where `version` lacks.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

use crate::disk::{entries, unless_missing};
use crate::tables::Space;
use crate::tables::files::{self, Flaw};

const KEYSPACES: &str = "keyspaces";
const BODIES: &str = "keyspaces/1";
const VERSION: &[u8] = b"FJL\x03";

/// The first flaw of an engine's folder that was complete once. Changes nothing.
pub(super) fn check(folder: &Path) -> io::Result<Option<Flaw>> {
    let root = folder.join(KEYSPACES);
    let mut keyspaces = entries(&root)?;
    keyspaces.retain(|path| path.is_dir());
    // Keyspace 0 names the others.
    let required = if keyspaces.len() > Space::ALL.len() {
        0
    } else {
        Space::ALL.len()
    };
    let mut required = (0..=required).map(|number| root.join(number.to_string()));
    if let Some(missing) = required.find(|path| !keyspaces.contains(path)) {
        return Ok(Some(Flaw::Broken(missing)));
    }
    for keyspace in keyspaces {
        if files::name(&keyspace).parse::<u64>().is_err() {
            return Ok(Some(Flaw::Stray(keyspace)));
        }
        if let Some(flaw) = files::check(&keyspace)? {
            return Ok(Some(flaw));
        }
    }
    Ok(None)
}

/// Makes those files again that are the same in every store.
pub(super) fn restore_constants(folder: &Path) -> io::Result<()> {
    for (name, content) in [("version", VERSION), ("lock", &[])] {
        let path = folder.join(name);
        if !path.try_exists()? || unless_missing(fs::read(&path))?.len() < content.len() {
            tracing::warn!(file = %path.display(), "a missing or empty file is made again");
            let mut file = File::create(path)?;
            file.write_all(content)?;
            file.sync_all()?;
        }
    }
    // Without this folder the engine does not look whether blob files are missing.
    if folder.join(BODIES).try_exists()? {
        fs::create_dir_all(folder.join(BODIES).join("blobs"))?;
    }
    Ok(())
}

/// Whether bodies were ever written from the journal to a table.
pub(super) fn has_bodies(folder: &Path) -> io::Result<bool> {
    Ok(!entries(&folder.join(BODIES).join("tables"))?.is_empty())
}
