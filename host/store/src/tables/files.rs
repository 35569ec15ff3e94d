//! The files of one tree, looked at before it opens.
//!
//! A tree takes a missing `current` for a new tree, does not check its manifest, and deletes all
//! files that the manifest does not name.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use xxhash_rust::xxh3::xxh3_128;

use crate::disk::{entries, unless_missing};

pub(crate) const BLOBS: &str = "blobs";
pub(crate) const TABLES: &str = "tables";
const CURRENT: &str = "current";

/// Why a tree must not be opened.
pub(crate) enum Flaw {
    /// A file that it needs is missing, damaged or of an earlier time.
    Broken(PathBuf),
    /// It would stumble over a file that is not its own.
    Stray(PathBuf),
}

/// The first flaw of a tree that was complete once. Changes nothing.
pub(crate) fn check(tree: &Path) -> io::Result<Option<Flaw>> {
    if !tree.try_exists()? {
        return Ok(Some(Flaw::Broken(tree.to_owned())));
    }
    let number = |path: &PathBuf| name(path).strip_prefix('v')?.parse::<u64>().ok();
    let newest = entries(tree)?.iter().filter_map(number).max().unwrap_or(0);
    // A manifest is written before `current` names it, but only one at a time.
    let Some((id, checksum)) = current(tree)?.filter(|(id, _)| newest <= id.saturating_add(1))
    else {
        return Ok(Some(Flaw::Broken(tree.join(CURRENT))));
    };
    let manifest = manifest(tree, id);
    if checksum != xxh3_128(&unless_missing(fs::read(&manifest))?) {
        return Ok(Some(Flaw::Broken(manifest)));
    }
    let is_known =
        |name: &str| name.parse::<u64>().is_ok() || name == ".DS_Store" || name.starts_with("._");
    let mut files = of_rows(tree)?.into_iter();
    Ok(files
        .find(|path| !is_known(name(path)) || path.is_dir())
        .map(Flaw::Stray))
}

/// The number and the checksum of the present manifest.
pub(super) fn current(tree: &Path) -> io::Result<Option<(u64, u128)>> {
    let bytes = unless_missing(fs::read(tree.join(CURRENT)))?;
    Ok(bytes.split_first_chunk().and_then(|(id, rest)| {
        Some((
            u64::from_le_bytes(*id),
            u128::from_le_bytes(*rest.first_chunk()?),
        ))
    }))
}

pub(super) fn has_manifest(tree: &Path, id: u64) -> bool {
    manifest(tree, id).try_exists().unwrap_or(true)
}

/// Tables and blob files, whether a manifest names them or not.
pub(crate) fn of_rows(tree: &Path) -> io::Result<Vec<PathBuf>> {
    Ok([entries(&tree.join(TABLES))?, entries(&tree.join(BLOBS))?].concat())
}

fn manifest(tree: &Path, id: u64) -> PathBuf {
    tree.join(format!("v{id}"))
}

pub(crate) fn name(path: &Path) -> &str {
    path.file_name()
        .and_then(|name| name.to_str())
        .unwrap_or_default()
}
