//! Turns the repair report of a salvaged copy into warnings.
//!
//! The report's files are deleted with the temporary store, so the warnings name the affected
//! messages instead of referring to those files.

use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::path::Path;

use crate::embedded::EmbeddedStore;
use crate::embedded::directory::archive::LIST_FILE;
use crate::embedded::repair::{losses, reappeared};
use crate::log::ALL_FILES_MISSING;

/// The maximum number of messages that one warning names.
const NAMED_MAX: usize = 100;

/// The lists of messages in a repair's folder, as `(file, keyword, heading)`.
const LISTS: [(&str, &str, &str); 3] = [
    (LIST_FILE, losses::MESSAGE, "these messages are lost"),
    (
        LIST_FILE,
        losses::DOUBTFUL_MESSAGE,
        "these messages may be lost or may already have been handled",
    ),
    (
        reappeared::FILE,
        reappeared::MESSAGE,
        "these messages are in the backup, but may already have been handled or removed",
    ),
];

/// Returns warnings about the damage that was found when the temporary `store` was repaired.
pub(super) fn warnings(store: &EmbeddedStore) -> Vec<String> {
    let (lines, hint) = (store.accepted_losses(), losses::list_hint());
    let mut warnings: Vec<String> = lines
        .iter()
        .skip(1)
        // A copy never has a log, so its absence is not damage.
        .filter(|line| line.as_str() != ALL_FILES_MISSING)
        .map(|line| line.replace(&hint, "").replace(reappeared::HINT, ""))
        .collect();
    let Some(folder) = store.repair_folder() else {
        return warnings;
    };
    for (file, keyword, heading) in LISTS {
        match read_entries(&folder.join(file), keyword) {
            Ok(entries) if entries.is_empty() => {}
            Ok(entries) => warnings.push(format!("{heading}:\n  {}", entries.join("\n  "))),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            // An unreadable list must not prevent the backup.
            Err(error) => warnings.push(format!("cannot list the affected messages: {error}")),
        }
    }
    warnings
}

/// Returns the first [`NAMED_MAX`] lines of a list that start with `keyword`. If there are more, a
/// last line gives their number.
fn read_entries(path: &Path, keyword: &str) -> io::Result<Vec<String>> {
    let (mut entries, mut omitted) = (Vec::new(), 0_u64);
    for line in BufReader::new(File::open(path)?).lines() {
        let line = line?;
        if !line.starts_with(keyword) {
            continue;
        }
        if entries.len() < NAMED_MAX {
            entries.push(line);
        } else {
            omitted += 1;
        }
    }
    if omitted > 0 {
        entries.push(format!("and {omitted} more"));
    }
    Ok(entries)
}
