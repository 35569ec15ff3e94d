//! From a directory to its tables: they are there, or are made, or are taken over from an older
//! format. New tables are prepared under another name, so the folder is complete or missing.

use std::fs;
use std::sync::Arc;

use super::data_dir::{DataDir, ENGINE_FOLDER, NEW_TABLES_FOLDER, TABLES_FOLDER};
use super::legacy;
use super::options::{EmbeddedOptions, OpenError};
use crate::disk::unless_missing;
use crate::fail_point;
use crate::log::FileLog;
use crate::tables::{LsmTables, Space, files};

pub(super) fn open_tables(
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
    let is_unused = FileLog::is_unused(dir.disk.as_ref()).map_err(disk)?;
    if !is_unused && engine.exists() {
        // A copy of the older format was put over this store: neither may replace the other.
        return Err(OpenError::Stray { path: engine });
    }
    if is_unused && !folder.try_exists().map_err(disk)? {
        make_tables(dir, options)?;
    }
    for space in Space::ALL {
        dir.refuse(files::check(&folder.join(space.name())).map_err(disk)?)?;
    }
    let tables = LsmTables::open(&folder, options.cache_bytes).map_err(|it| dir.read_error(it))?;
    dir.write_format().map_err(disk)?;
    if is_unused {
        dir.disk.sync_directory().map_err(disk)?;
        unless_missing(fs::remove_dir_all(engine)).map_err(disk)?;
        fail_point::abort_at(fail_point::UPGRADE_ABORT);
    }
    Ok(Arc::new(tables))
}

fn make_tables(dir: &DataDir, options: &EmbeddedOptions) -> Result<(), OpenError> {
    let disk = |error| dir.disk_error(error);
    let new = dir.path().join(NEW_TABLES_FOLDER);
    unless_missing(fs::remove_dir_all(&new)).map_err(disk)?;
    if legacy::is_there(dir).map_err(disk)? {
        legacy::take_over(dir, options, &new)?;
        // From here on an older version must not add to its engine.
        dir.write_format().map_err(disk)?;
    } else if dir.has_format {
        return Err(dir.beyond_repair("its tables and its log are missing".to_owned()));
    } else {
        LsmTables::open(&new, 0).map_err(disk)?;
    }
    fail_point::abort_at(fail_point::UPGRADE_ABORT);
    fs::rename(new, dir.path().join(TABLES_FOLDER)).map_err(disk)?;
    fail_point::abort_at(fail_point::UPGRADE_ABORT);
    dir.disk.sync_directory().map_err(disk)
}
