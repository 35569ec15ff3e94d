//! Opens the tables of a data directory, creating them or upgrading an older format if necessary.
//! New tables are prepared under a temporary name, so their folder is either complete or absent.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::disk::{entries, is_damage, sync_folder, unless_missing};
use crate::embedded::directory::archive::Harm;
use crate::embedded::directory::{
    DataDir, ENGINE_FOLDER, Marker, NEW_TABLES_FOLDER, TABLES_FOLDER,
};
use crate::embedded::format::codec::has_valid_checksum;
use crate::embedded::legacy;
use crate::embedded::options::{EmbeddedOptions, OpenError};
use crate::fail_point;
use crate::log::FileLog;
use crate::tables::{self, LsmTables, Space, files};

/// The maximum number of bytes that are read from each keyspace at startup to verify the checksums
/// of its files.
const INSPECTED_BYTES_MAX: u64 = 64 * 1024 * 1024;

pub(crate) fn open_tables(
    dir: &DataDir,
    options: &EmbeddedOptions,
) -> Result<Arc<LsmTables>, OpenError> {
    let disk = |error| dir.disk_error(error);
    if dir.free_bytes().is_ok_and(|free| dir.is_full(free)) {
        dir.drop_ballast();
    }
    let (folder, engine) = (
        dir.path().join(TABLES_FOLDER),
        dir.path().join(ENGINE_FOLDER),
    );
    let is_unused = is_log_unused(dir)?;
    let repairs = || {
        let is_interrupted = dir.has(Marker::Rebuilding).map_err(disk);
        is_interrupted.map(|it| it || options.accept_loss)
    };
    if repairs()? {
        dir.archive.resume().map_err(disk)?;
    }
    if is_unused && !folder.try_exists().map_err(disk)? {
        make_tables(dir, options)?;
    }
    if repairs()? {
        salvage_damaged(dir, &folder)?;
    }
    let tables = open_checked(dir, &folder, options)?;
    dir.write_format().map_err(disk)?;
    if is_unused {
        dir.disk.sync_directory().map_err(disk)?;
        unless_missing(fs::remove_dir_all(engine)).map_err(disk)?;
        fail_point::abort_at(fail_point::UPGRADE_ABORT);
    }
    Ok(Arc::new(tables))
}

pub(crate) fn is_log_unused(dir: &DataDir) -> Result<bool, OpenError> {
    let is_unused = FileLog::is_unused(dir.disk.as_ref()).map_err(|error| dir.disk_error(error))?;
    let engine = dir.path().join(ENGINE_FOLDER);
    if !is_unused && engine.exists() {
        // A store of the older format was copied over this one. Neither may replace the other.
        return Err(OpenError::Stray { path: engine });
    }
    Ok(is_unused)
}

pub(crate) fn open_checked(
    dir: &DataDir,
    folder: &Path,
    options: &EmbeddedOptions,
) -> Result<LsmTables, OpenError> {
    let unreadable = |error: io::Error| match is_damage(&error) {
        true => dir.damaged(error.to_string()),
        false => dir.disk_error(error),
    };
    let refuse = |flaw| {
        dir.describe(flaw)?
            .map_or(Ok(()), |what| Err(dir.damaged(what)))
    };
    for space in Space::ALL {
        let tree = folder.join(space.name());
        refuse(files::check(&tree).map_err(unreadable)?)?;
        refuse(tables::find_misplaced(&tree, space, has_valid_checksum, 1).map_err(unreadable)?)?;
    }
    let tables = LsmTables::open(folder, options.cache_bytes).map_err(unreadable)?;
    for space in Space::ALL {
        // Skip the two large keyspaces. A row that is missing from them is detected when it is
        // read.
        let is_counted = matches!(space, Space::Body | Space::Ready);
        let bytes_max = if is_counted { 0 } else { INSPECTED_BYTES_MAX };
        refuse(
            tables
                .inspect(space, has_valid_checksum, bytes_max)
                .map_err(unreadable)?,
        )?;
    }
    Ok(tables)
}

/// Replaces each damaged LSM tree with a new one that holds its readable rows, and moves the
/// original to the repair archive.
fn salvage_damaged(dir: &DataDir, folder: &Path) -> Result<(), OpenError> {
    let disk = |error| dir.disk_error(error);
    let mut damaged = Vec::new();
    for space in Space::ALL {
        let tree = folder.join(space.name());
        let new = tree.with_extension("new");
        if !tree.exists() && new.exists() {
            // An earlier attempt was interrupted between its two renames.
            fs::rename(&new, &tree).map_err(disk)?;
        }
        let flaw = tables::inspect(&tree, space, has_valid_checksum).map_err(disk)?;
        damaged.extend(dir.describe(flaw)?.map(|what| (space, what)));
    }
    for (index, (space, what)) in damaged.iter().enumerate() {
        // A file of this tree may be in another damaged tree, whether that is archived yet or not.
        let archived = dir.archive.folder();
        let archived = archived.as_deref().map_or(Ok(Vec::new()), entries);
        let mut others = archived.map_err(disk)?;
        others.retain(|path| path.is_dir());
        let later = damaged[index + 1..].iter();
        others.extend(later.map(|(space, _)| folder.join(space.name())));
        salvage(dir, folder, *space, what, &others).map_err(disk)?;
    }
    Ok(())
}

fn salvage(
    dir: &DataDir,
    folder: &Path,
    space: Space,
    what: &str,
    others: &[PathBuf],
) -> io::Result<()> {
    let (name, tree) = (space.name(), folder.join(space.name()));
    let new = tree.with_extension("new");
    unless_missing(fs::remove_dir_all(&new))?;
    fs::create_dir_all(&tree)?;
    let rows =
        tables::salvage((&tree, others), &new, space, has_valid_checksum).inspect_err(|_| {
            // Remove the partial tree, because it may have filled the disk.
            let _ = fs::remove_dir_all(&new);
        })?;
    sync_folder(folder)?;
    fail_point::abort_at(fail_point::SALVAGE_ABORT);
    if let Some(risk) = risk(space) {
        let line = format!(
            "{what}. The repair salvaged {rows} rows from the rest of the store's \
            \"{name}\" table, but {risk}"
        );
        dir.archive.report(&[line])?;
    } else {
        let line = format!("{what}; this index is rebuilt from the readable messages");
        dir.archive.report_as(Harm::IndexOnly, &[line])?;
    }
    dir.set(Marker::Rebuilding)?;
    dir.archive.keep(name, |to| fs::rename(&tree, to))?;
    fail_point::abort_at(fail_point::SALVAGE_ABORT);
    fs::rename(&new, &tree)?;
    fail_point::abort_at(fail_point::SALVAGE_ABORT);
    sync_folder(folder)
}

/// Describes the consequences of losing rows of a keyspace. Returns `None` for an index that can be
/// rebuilt.
pub(super) fn risk(space: Space) -> Option<&'static str> {
    Some(match space {
        Space::Body => "messages may be missing, and removed ones may have reappeared",
        Space::Place => {
            "leases, attempt counts and dead-letter records may be missing. If an index is damaged \
             too, delays may be lost, and dead letters may be back in their original queue"
        }
        Space::Dedup => "idempotency keys may be missing, so a repeated put may be stored twice",
        Space::Tasks => "task records may be missing",
        Space::State => {
            "plugins' stored state values may be missing or outdated. Channels may have forgotten \
             which groups wait behind a dead letter, so redrive those before you reset a channel"
        }
        Space::Meta => {
            "definitions, pause settings and the last run times of schedules may be missing or \
             outdated; a queue may also have lost its name and its idempotency keys"
        }
        Space::Ready
        | Space::Requeued
        | Space::Group
        | Space::Due
        | Space::Expiry
        | Space::Parked
        | Space::Correlation => return None,
    })
}

fn make_tables(dir: &DataDir, options: &EmbeddedOptions) -> Result<(), OpenError> {
    let disk = |error| dir.disk_error(error);
    let new = dir.path().join(NEW_TABLES_FOLDER);
    unless_missing(fs::remove_dir_all(&new)).map_err(disk)?;
    if legacy::exists(dir).map_err(disk)? {
        legacy::upgrade(dir, options, &new)?;
        // From here on, an older version must refuse the store instead of writing to it.
        dir.write_format().map_err(disk)?;
    } else if dir.has_format {
        return Err(dir.beyond_repair("the store's tables and log are missing".to_owned()));
    } else {
        tracing::info!("no store found; creating an empty one");
        LsmTables::open(&new, 0).map_err(disk)?;
    }
    fail_point::abort_at(fail_point::UPGRADE_ABORT);
    fs::rename(new, dir.path().join(TABLES_FOLDER)).map_err(disk)?;
    fail_point::abort_at(fail_point::UPGRADE_ABORT);
    dir.disk.sync_directory().map_err(disk)
}
