//! What is kept when a loss is accepted: a folder `damaged-N` with the files as they were, and a
//! report. The first loss of an opening makes it. Nothing reads or deletes it.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use parking_lot::Mutex;

use crate::disk::sync_folder;

pub(super) const PREFIX: &str = "damaged-";

const MEANING: &str = "messages, state and definitions that the lost commits wrote may be gone, \
                       and messages that they removed may be back";

/// The default keeps no files.
#[derive(Default)]
pub(super) struct Archive {
    store: Option<PathBuf>,
    folder: Mutex<Option<PathBuf>>,
    lines: Mutex<Vec<String>>,
}

impl Archive {
    pub(super) fn within(store: &Path) -> Self {
        Self {
            store: Some(store.to_owned()),
            ..Self::default()
        }
    }

    /// Tells of losses in the host's log and in the report.
    pub(super) fn report(&self, losses: &[String]) -> io::Result<()> {
        if losses.is_empty() {
            return Ok(());
        }
        let (mut lines, mut folder) = (losses.to_vec(), self.folder.lock());
        if let (None, Some(store)) = (&*folder, &self.store) {
            let made = folder.insert(make_folder(store)?).display();
            lines.insert(
                0,
                format!("{MEANING}; a report and the originals are in \"{made}\""),
            );
        }
        for line in &lines {
            tracing::error!("{line}");
        }
        if let Some(folder) = &*folder {
            let mut file = File::options()
                .append(true)
                .create(true)
                .open(folder.join("report.txt"))?;
            writeln!(file, "{}", lines.join("\n"))?;
            file.sync_all()?;
            sync_folder(folder)?;
        }
        self.lines.lock().extend(lines);
        Ok(())
    }

    /// Has `place` link or move an original to the path that it is given, once a loss is reported.
    pub(super) fn keep(
        &self,
        name: &str,
        place: impl FnOnce(PathBuf) -> io::Result<()>,
    ) -> io::Result<()> {
        match &*self.folder.lock() {
            Some(folder) => place(folder.join(name)).and_then(|()| sync_folder(folder)),
            None => Ok(()),
        }
    }

    /// All that was reported.
    pub(super) fn lines(&self) -> Vec<String> {
        self.lines.lock().clone()
    }
}

fn make_folder(store: &Path) -> io::Result<PathBuf> {
    let mut number = 1_u32;
    loop {
        let folder = store.join(format!("{PREFIX}{number}"));
        match fs::create_dir(&folder) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => number += 1,
            made => return made.and_then(|()| sync_folder(store)).map(|()| folder),
        }
    }
}
