//! Checks that a directory holds a store that this version can open. No file is modified.

use std::io;
use std::path::Path;

use super::{
    BALLAST_FILE, DAMAGE_FILE, DIVERGED_FILE, ENGINE_FOLDER, FORMAT, FORMAT_FILE, FORMAT_WORDS,
    LOCK_FILE, NEW_TABLES_FOLDER, REBUILDING_FILE, RUNNING_FILE, TABLES_FOLDER, archive,
};
use crate::embedded::options::OpenError;
use crate::log::{HIGH_WATER_FILE, is_segment};

/// Fails if the directory is not a store and contains unrelated files.
pub(super) fn check_contents(path: &Path) -> Result<(), OpenError> {
    let known = [
        FORMAT_FILE,
        "format.new",
        LOCK_FILE,
        RUNNING_FILE,
        REBUILDING_FILE,
        HIGH_WATER_FILE,
        BALLAST_FILE,
        DIVERGED_FILE,
        DAMAGE_FILE,
        ENGINE_FOLDER,
        TABLES_FOLDER,
        NEW_TABLES_FOLDER,
        "lost+found",
    ];
    let disk = |error| OpenError::Disk {
        path: path.to_owned(),
        error,
    };
    if path.join(FORMAT_FILE).exists() {
        return Ok(());
    }
    let mut strange = Vec::new();
    for entry in std::fs::read_dir(path).map_err(disk)? {
        let name = entry
            .map_err(disk)?
            .file_name()
            .to_string_lossy()
            .into_owned();
        if !known.contains(&name.as_str())
            && !name.starts_with(archive::PREFIX)
            && !is_segment(&name)
        {
            strange.push(name);
        }
    }
    strange.sort();
    match strange.first() {
        None => Ok(()),
        Some(first) => Err(OpenError::Foreign {
            path: path.to_owned(),
            found: match strange.len() {
                1 => format!("\"{first}\""),
                count => format!("\"{first}\" and {} more", count - 1),
            },
        }),
    }
}

/// Returns whether the directory has a `format` file. Fails if this version cannot read that
/// format.
pub(super) fn check_format(path: &Path) -> Result<bool, OpenError> {
    let has_rows = || path.join(TABLES_FOLDER).exists() || path.join(ENGINE_FOLDER).exists();
    let text = match std::fs::read(path.join(FORMAT_FILE)) {
        Ok(text) if text.is_empty() && has_rows() => return Ok(false),
        Ok(text) => String::from_utf8_lossy(&text).into_owned(),
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
        Err(error) => {
            return Err(OpenError::Disk {
                path: path.join(FORMAT_FILE),
                error,
            });
        }
    };
    let found = text.strip_prefix(FORMAT_WORDS).unwrap_or(&text).trim();
    match found.parse::<u32>() {
        Ok(version) if (1..=FORMAT).contains(&version) => Ok(true),
        Ok(0) | Err(_) if has_rows() => Err(OpenError::FormatFile {
            path: path.join(FORMAT_FILE),
        }),
        _ => {
            let found = found.chars().take(40).collect();
            Err(OpenError::Version {
                path: path.to_owned(),
                found,
                known: FORMAT,
            })
        }
    }
}
