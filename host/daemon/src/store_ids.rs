//! Remembers the local stores that a data directory has had, so that an earlier one is refused.
//!
//! If an earlier store returned, for example because its volume is mounted again, it would hide
//! every message that was put in the meantime. A file in the data directory therefore lists the id
//! of the current store, followed by the ids of the earlier stores. Only a host's start adds an id,
//! so a restore can be undone until a host has run on the restored store.
//!
//! If `store-high-water` is a link to another volume, a second list is kept next to its target. An
//! older copy of the whole data directory brings back its own outdated list, and the high-water
//! file says nothing about an earlier store.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use oncue_store::embedded::EmbeddedOptions;

use crate::home::WITNESS;
use crate::put_back;

pub(crate) const FILE: &str = "store-ids";

/// The maximum number of store ids that the `store-ids` file lists. The oldest ids are dropped
/// first.
const MAX_IDS: usize = 256;

/// The parsed contents of a `store-ids` file, which lists the ids of a data directory's current and
/// earlier stores.
#[derive(Default)]
struct List {
    /// The ids read from the `store-ids` file: first the data directory's current store, then the
    /// stores that it held earlier.
    ids: Vec<u32>,
    /// A description of the problem if the file is damaged or unreadable. `ids` may then be
    /// incomplete.
    fault: Option<String>,
}

/// Records that the data directory `data` now holds the store `id`.
///
/// The ids of earlier stores are kept. The host can then refuse an old store that reappears, for
/// example because its volume is mounted again.
pub(crate) fn record(data: &Path, id: u32) {
    let paths = list_paths(data);
    let lists: Vec<List> = paths.iter().map(|path| read(path)).collect();
    let mut ids = vec![id];
    for earlier in lists.iter().flat_map(|list| &list.ids) {
        if !ids.contains(earlier) {
            ids.push(*earlier);
        }
    }
    ids.truncate(MAX_IDS);
    for (path, list) in paths.iter().zip(&lists) {
        if list.ids == ids && list.fault.is_none() {
            continue;
        }
        // A host must be able to start on a full disk, and the next start tries again.
        if let Err(error) = write(path, &ids) {
            tracing::warn!(%error, "\"{}\" cannot be written", path.display());
        }
    }
}

/// Configures `options` so that opening the store fails if it has been replaced with an older copy
/// or an earlier store.
///
/// The check uses files in the data directory `data`, which record the last commit and the ids of
/// earlier stores.
#[must_use]
pub fn with_loss_checks(data: &Path, options: EmbeddedOptions) -> EmbeddedOptions {
    let paths = list_paths(data);
    let earlier = paths
        .iter()
        .flat_map(|path| read(path).ids.into_iter().skip(1));
    EmbeddedOptions {
        witness: Some(data.join(WITNESS)),
        superseded: earlier.collect(),
        ..options
    }
}

/// Returns a warning for each damaged or unreadable file among those that detect a rollback of the
/// store to an older copy.
#[must_use]
pub fn loss_check_warnings(data: &Path) -> Vec<String> {
    // Missing lists are not reported, because earlier releases did not write them.
    let warning = |path: PathBuf| {
        let fault = read(&path).fault?;
        Some(format!(
            "cannot fully check whether an earlier store has replaced the current one, because the \
             list of store ids in \"{file}\" {fault}. Make sure that no old volume or copy is in \
             the store's place. Starting a host rewrites the file",
            file = path.display()
        ))
    };
    let lists = list_paths(data).into_iter().filter_map(warning);
    let others = [put_back::warning(data), missing_witness_warning(data)];
    lists.chain(others.into_iter().flatten()).collect()
}

/// Returns a warning if the record of the store's last commit has been deleted from `data`.
fn missing_witness_warning(data: &Path) -> Option<String> {
    // Every host that writes the marker also writes the record. A restore writes neither.
    let path = data.join(WITNESS);
    (data.join(put_back::FILE).exists() && path.symlink_metadata().is_err()).then(|| {
        format!(
            "cannot check whether the store was replaced by an older copy, because \"{file}\" (the \
             record of the last commit) is missing. Make sure that no old volume or copy is in the \
             store's place. Starting a host rewrites the file",
            file = path.display()
        )
    })
}

/// Returns the paths of the files that list the ids of the current and earlier stores in the data
/// directory `data`.
fn list_paths(data: &Path) -> Vec<PathBuf> {
    // If `store-high-water` is a symbolic link to another volume, keep a second list on that
    // volume. It survives a rollback of the data directory.
    let (mut paths, witness) = (vec![data.join(FILE)], data.join(WITNESS));
    let is_linked = witness.is_symlink() && witness.is_file();
    if let (true, Ok(mut target)) = (is_linked, fs::canonicalize(&witness)) {
        target.as_mut_os_string().push(".ids");
        paths.push(target);
    }
    paths
}

fn read(path: &Path) -> List {
    let bytes = match fs::read(path) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return List::default(),
        Err(error) => {
            return List {
                ids: Vec::new(),
                fault: Some(format!("cannot be read ({error})")),
            };
        }
    };
    let text = String::from_utf8_lossy(&bytes);
    let parse = |line: &str| u32::from_str_radix(line.get(..8)?, 16).ok();
    let ids: Vec<u32> = text.lines().filter_map(parse).collect();
    let is_damaged = ids.is_empty() || text != format_ids(&ids);
    let fault = is_damaged.then(|| "is damaged".to_owned());
    List { ids, fault }
}

fn format_ids(ids: &[u32]) -> String {
    let lines: Vec<String> = ids.iter().map(|id| format!("{id:08x}\n")).collect();
    lines.concat()
}

fn write(path: &Path, ids: &[u32]) -> io::Result<()> {
    let mut partial = path.to_path_buf();
    partial.as_mut_os_string().push(".new");
    let mut file = File::create(&partial)?;
    file.write_all(format_ids(ids).as_bytes())?;
    file.sync_all()?;
    fs::rename(&partial, path)?;
    File::open(path.with_file_name("."))?.sync_all()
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

    #[test]
    fn a_deleted_record_of_the_last_commit_is_reported() {
        let folder = tempfile::tempdir().expect("a directory");
        let data = folder.path();
        assert!(loss_check_warnings(data).is_empty());
        fs::write(data.join(put_back::FILE), "1\nhere\n").expect("written");
        assert!(loss_check_warnings(data).concat().contains(WITNESS));
        fs::write(data.join(WITNESS), "").expect("written");
        assert!(loss_check_warnings(data).is_empty());
    }

    #[test]
    fn a_damaged_list_is_reported_until_it_is_rewritten() {
        let folder = tempfile::tempdir().expect("a directory");
        let (data, target) = (folder.path(), folder.path().join("outside"));
        fs::write(&target, "").expect("written");
        std::os::unix::fs::symlink(&target, data.join(WITNESS)).expect("linked");
        assert!(loss_check_warnings(data).is_empty());
        record(data, 1);
        for name in [FILE, "outside.ids"] {
            for text in ["", "junk\n", "00000001\n0000", "00000001x00000002\n"] {
                fs::write(data.join(name), text).expect("written");
                let warnings = loss_check_warnings(data);
                assert_eq!(warnings.len(), 1, "{name}: {text:?}");
                assert!(warnings[0].contains(name), "{warnings:?}");
                record(data, 1);
                assert!(loss_check_warnings(data).is_empty());
            }
        }
    }

    #[test]
    fn a_linked_high_water_file_keeps_the_list_when_the_data_directory_is_rolled_back() {
        let folder = tempfile::tempdir().expect("a directory");
        let (data, target) = (folder.path().join("data"), folder.path().join(WITNESS));
        fs::create_dir(&data).expect("created");
        record(&data, 1);
        let snapshot = fs::read(data.join(FILE)).expect("readable");
        fs::write(&target, "").expect("written");
        std::os::unix::fs::symlink(&target, data.join(WITNESS)).expect("linked");
        record(&data, 2);
        fs::write(data.join(FILE), snapshot).expect("written");
        let options = with_loss_checks(&data, EmbeddedOptions::default());
        assert_eq!(options.superseded, [1]);
    }
}
