//! What is kept when a loss is accepted: a folder `damaged-N` with the files as they were, and a
//! report. Nothing reads or deletes it.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use crate::disk::sync_folder;

pub(super) const PREFIX: &str = "damaged-";

const MEANING: &str = "messages, state and definitions that the lost commits wrote may be gone, \
                       and messages that they removed may be back";

pub(super) struct Archive(PathBuf);

impl Archive {
    pub(super) fn create(store: &Path) -> io::Result<Self> {
        let mut number = 1_u32;
        let folder = loop {
            let folder = store.join(format!("{PREFIX}{number}"));
            match fs::create_dir(&folder) {
                Err(error) if error.kind() == io::ErrorKind::AlreadyExists => number += 1,
                made => break made.map(|()| folder)?,
            }
        };
        sync_folder(store)?;
        tracing::error!(
            "{MEANING}; a report and the original files are in \"{}\"",
            folder.display()
        );
        let archive = Self(folder);
        archive.report(&[MEANING.to_owned()])?;
        Ok(archive)
    }

    /// Keeps a file under `name`. That lasts with the next report.
    pub(super) fn keep(&self, file: &Path, name: &str) -> io::Result<()> {
        fs::hard_link(file, self.0.join(name))
    }

    /// Adds lines to the report.
    pub(super) fn report(&self, lines: &[String]) -> io::Result<()> {
        let mut file = File::options()
            .append(true)
            .create(true)
            .open(self.0.join("report.txt"))?;
        for line in lines {
            writeln!(file, "{line}")?;
        }
        file.sync_all()?;
        sync_folder(&self.0)
    }
}
