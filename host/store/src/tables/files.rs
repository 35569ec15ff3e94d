//! Checks the files of an LSM tree before it is opened.
//!
//! The checks are needed because `lsm-tree` treats a missing `current` file as a new tree, does not
//! verify its manifest, and deletes all files that the manifest does not list.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use xxhash_rust::xxh3::xxh3_128;

use crate::disk::{entries, unless_missing};

pub(crate) const BLOBS: &str = "blobs";
pub(crate) const TABLES: &str = "tables";
const CURRENT: &str = "current";

/// A problem that makes it unsafe to open an LSM tree.
pub(crate) enum Flaw {
    /// A required file is missing, damaged or outdated.
    Broken(PathBuf),
    /// The file `current`, which stores the number and checksum of the LSM tree's active manifest,
    /// matches no manifest on disk. Either `current` or the manifest may be at fault.
    Mismatch { manifest: PathBuf, current: PathBuf },
    /// The LSM tree's folder contains an unrelated file, which would prevent the tree from opening.
    Stray(PathBuf),
}

/// Returns the first problem with an existing LSM tree's manifest or file names. It changes
/// nothing.
pub(crate) fn check(tree: &Path) -> io::Result<Option<Flaw>> {
    if !tree.try_exists()? {
        return Ok(Some(Flaw::Broken(tree.to_owned())));
    }
    let number = |path: &PathBuf| name(path).strip_prefix('v')?.parse::<u64>().ok();
    let newest = entries(tree)?.iter().filter_map(number).max().unwrap_or(0);
    // A manifest is written before `current` refers to it, so at most one can be newer.
    let Some((id, checksum)) = current(tree)?.filter(|(id, _)| newest <= id.saturating_add(1))
    else {
        return Ok(Some(Flaw::Broken(tree.join(CURRENT))));
    };
    let manifest = manifest(tree, id);
    if checksum != xxh3_128(&unless_missing(fs::read(&manifest))?) {
        let current = tree.join(CURRENT);
        return Ok(Some(Flaw::Mismatch { manifest, current }));
    }
    let is_known =
        |name: &str| name.parse::<u64>().is_ok() || name == ".DS_Store" || name.starts_with("._");
    let mut files = of_rows(tree)?.into_iter();
    Ok(files
        .find(|path| !is_known(name(path)) || path.is_dir())
        .map(Flaw::Stray))
}

/// Returns the number and checksum of a tree's current manifest.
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

/// Returns the paths of all data files (SSTables and blob files) in the LSM tree folder `tree`.
/// This includes files that the tree no longer references.
pub(crate) fn of_rows(tree: &Path) -> io::Result<Vec<PathBuf>> {
    Ok([entries(&tree.join(TABLES))?, entries(&tree.join(BLOBS))?].concat())
}

pub(super) fn manifest(tree: &Path, id: u64) -> PathBuf {
    tree.join(format!("v{id}"))
}

pub(crate) fn name(path: &Path) -> &str {
    path.file_name()
        .and_then(|name| name.to_str())
        .unwrap_or_default()
}
