//! Lists and restores the version archive, including its rollbacks and rollouts, as paths and
//! digests.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::Path;

use oncue_core::names::PluginName;

use super::contents::Contents;
use crate::plugin::digest::Digest;
use crate::plugin::signatures::SUFFIX;
use crate::plugin::storage::{remove, replace};

const RECORDS: &str = "records/";

fn component(path: &str) -> Option<Digest> {
    Digest::parse(path.strip_suffix(".wasm")?)
}

pub(super) fn is_kept_path(path: &str) -> bool {
    let record = path.strip_prefix(RECORDS);
    let plugin = record.and_then(|name| name.strip_suffix(".json"));
    plugin.is_some_and(|plugin| PluginName::new(plugin).is_ok())
        || component(path.strip_suffix(SUFFIX).unwrap_or(path)).is_some()
}

/// Returns the digest of each file in the archive of old plugin versions. The history files are
/// read before the components. A history file that is written during the scan therefore cannot
/// refer to a component that the result lacks.
pub(super) fn list(folder: &Path) -> io::Result<BTreeMap<String, Digest>> {
    let mut all = BTreeMap::new();
    for part in [RECORDS, ""] {
        for entry in if_there(fs::read_dir(folder.join(part)))?
            .into_iter()
            .flatten()
        {
            let path = format!("{part}{}", entry?.file_name().to_string_lossy());
            if let Some(digest) = component(&path) {
                all.insert(path, digest);
            } else if is_kept_path(&path)
                && let Some(bytes) = if_there(fs::read(folder.join(&path)))?
            {
                all.insert(path, Digest::of(&bytes));
            }
        }
    }
    Ok(all)
}

/// Makes the local version archive match that of the host that owns the store. Files that are
/// missing from the database are skipped.
pub(super) fn lay_out(
    folder: &Path,
    wanted: &BTreeMap<String, Digest>,
    contents: &Contents,
) -> io::Result<()> {
    let there = list(folder)?;
    for (path, digest) in wanted {
        if there.get(path) != Some(digest) && contents.has(digest) {
            replace(&folder.join(path), &contents.read(digest)?, true)?;
        }
    }
    let mut unwanted = there.keys().filter(|path| !wanted.contains_key(*path));
    unwanted.try_for_each(|path| remove(&folder.join(path)))
}

pub(super) fn if_there<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}
