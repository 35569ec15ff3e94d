//! Checks the engine's small files before it opens.
//!
//! fjall 3.1 takes a missing one for a creation that was interrupted: it deletes a keyspace without
//! `current`, all of them when that is keyspace 0, and makes a new database where `version` lacks.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use xxhash_rust::xxh3::xxh3_128;

use super::layout::Space;

const KEYSPACES: &str = "keyspaces";
const BODIES: &str = "keyspaces/1";
const VERSION: &[u8] = b"FJL\x03";

/// Why the engine must not see its folder.
pub(super) enum Flaw {
    /// A file that it needs is missing or damaged.
    Broken(PathBuf),
    /// It would stumble over a file that is not its own.
    Stray(PathBuf),
}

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
        if let Some(flaw) = check_keyspace(keyspace)? {
            return Ok(Some(flaw));
        }
    }
    Ok(None)
}

/// `current` holds the number of a manifest (8 bytes) and its checksum (16), little-endian.
fn check_keyspace(keyspace: PathBuf) -> io::Result<Option<Flaw>> {
    if name(&keyspace).parse::<u64>().is_err() {
        return Ok(Some(Flaw::Stray(keyspace)));
    }
    let current = keyspace.join("current");
    let bytes = read(&current)?;
    let Some((number, checksum)) = bytes
        .split_first_chunk()
        .filter(|(_, rest)| rest.len() >= 16)
    else {
        return Ok(Some(Flaw::Broken(current)));
    };
    let manifest = keyspace.join(format!("v{}", u64::from_le_bytes(*number)));
    if !checksum.starts_with(&xxh3_128(&read(&manifest)?).to_le_bytes()) {
        return Ok(Some(Flaw::Broken(manifest)));
    }
    let is_known =
        |name: &str| name.parse::<u64>().is_ok() || name == ".DS_Store" || name.starts_with("._");
    let mut files = entries(&keyspace.join("tables"))?;
    files.extend(entries(&keyspace.join("blobs"))?);
    Ok(files
        .into_iter()
        .find(|path| !is_known(name(path)))
        .map(Flaw::Stray))
}

/// Makes those files again that are the same in every store.
pub(super) fn restore_constants(folder: &Path) -> io::Result<()> {
    for (name, content) in [("version", VERSION), ("lock", &[])] {
        let path = folder.join(name);
        if !path.try_exists()? || read(&path)?.len() < content.len() {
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

fn name(path: &Path) -> &str {
    path.file_name()
        .and_then(|name| name.to_str())
        .unwrap_or_default()
}

fn read(path: &Path) -> io::Result<Vec<u8>> {
    empty_if_missing(fs::read(path))
}

fn entries(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let list = || {
        fs::read_dir(folder)?
            .map(|entry| Ok(entry?.path()))
            .collect()
    };
    empty_if_missing(list())
}

fn empty_if_missing<T>(result: io::Result<Vec<T>>) -> io::Result<Vec<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        other => other,
    }
}
