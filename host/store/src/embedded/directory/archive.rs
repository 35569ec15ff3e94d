//! The folder `damaged-N`, in which a repair keeps its report and the files that it replaces.
//!
//! A repair creates the folder when it finds the first loss. An interrupted repair continues in the
//! same folder, so that its report is complete. The store never deletes the folder.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::fs::{self, File};
use std::io::{self, BufRead, Write};
use std::path::{Path, PathBuf};

use parking_lot::Mutex;

use crate::disk::{entries, sync_folder, unless_missing};
use crate::tables::files;

pub(crate) const PREFIX: &str = "damaged-";

const REPORT_FILE: &str = "report.txt";
pub(crate) const LIST_FILE: &str = "lost.txt";
/// The name of the marker file that exists while a repair is unfinished.
const UNFINISHED_FILE: &str = "unfinished";

/// The severity of a finding in a repair report: whether data was lost, or only an index was
/// damaged.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Harm {
    /// An index is damaged, and the repair rebuilds it from the messages.
    IndexOnly,
    DataLost,
}

impl Harm {
    fn summary(self) -> &'static str {
        match self {
            Self::IndexOnly => "only indexes had to be rebuilt, and the repair found no lost data",
            Self::DataLost => {
                "the store was damaged or incomplete, so messages, state and definitions may be \
                 missing, and removed messages may have reappeared"
            }
        }
    }
}

/// Returns the summary of the report in a repair's `folder`, or `None` if it cannot be read.
pub fn repair_summary(folder: &Path) -> Option<&'static str> {
    let lines = read_lines(&folder.join(REPORT_FILE)).ok()?;
    let first = lines.first()?;
    let summaries = [Harm::DataLost, Harm::IndexOnly].map(Harm::summary);
    summaries.into_iter().find(|it| first.starts_with(it))
}

/// Keeps the record of a store repair: a report of the damage, and the damaged files themselves.
/// Both are saved in a `damaged-N` folder.
///
/// `Archive::default()` has no folder, and keeps only the report, in memory.
#[derive(Default)]
pub(crate) struct Archive {
    store: Option<PathBuf>,
    folder: Mutex<Option<PathBuf>>,
    lines: Mutex<Vec<String>>,
}

impl Archive {
    pub(crate) fn within(store: &Path) -> Self {
        Self {
            store: Some(store.to_owned()),
            ..Self::default()
        }
    }

    /// Returns the folders of all repairs of this store.
    pub(crate) fn folders(&self) -> io::Result<Vec<PathBuf>> {
        let mut found = self.store.as_deref().map_or(Ok(Vec::new()), entries)?;
        found.retain(|path| files::name(path).starts_with(PREFIX) && path.is_dir());
        Ok(found)
    }

    /// Resumes an interrupted repair, if there is one, by reusing its folder and report.
    pub(crate) fn resume(&self) -> io::Result<()> {
        let mut folders = self.folders()?.into_iter();
        let Some(folder) = folders.rfind(|folder| folder.join(UNFINISHED_FILE).exists()) else {
            return Ok(());
        };
        let lines = read_lines(&folder.join(REPORT_FILE))?;
        for line in &lines {
            tracing::error!("{line}");
        }
        *self.folder.lock() = Some(folder);
        *self.lines.lock() = lines;
        Ok(())
    }

    /// Marks the current repair as finished. The next repair then creates its own report folder
    /// instead of reusing this one.
    pub(crate) fn finish(&self) -> io::Result<()> {
        let Some(folder) = self.folder() else {
            return Ok(());
        };
        unless_missing(fs::remove_file(folder.join(UNFINISHED_FILE)))?;
        sync_folder(&folder)
    }

    /// Returns the folder that holds this repair's report and damaged files, or `None` if it has
    /// not been created. The folder is created only when there is something to report.
    pub(crate) fn folder(&self) -> Option<PathBuf> {
        self.folder.lock().clone()
    }

    fn make_folder(&self) -> io::Result<Option<PathBuf>> {
        let mut folder = self.folder.lock();
        if let (None, Some(store)) = (&*folder, &self.store) {
            *folder = Some(create_next(store)?);
        }
        Ok(folder.clone())
    }

    /// Writes descriptions of lost data to the host's log and to the repair report, skipping those
    /// that the report already contains.
    pub(crate) fn report(&self, losses: &[String]) -> io::Result<()> {
        self.report_as(Harm::DataLost, losses)
    }

    /// Adds `findings` to the repair report and logs them, skipping duplicates.
    ///
    /// `harm` is their severity. The report starts with a summary of the worst severity found so
    /// far.
    pub(crate) fn report_as(&self, harm: Harm, findings: &[String]) -> io::Result<()> {
        let mut reported = self.lines.lock();
        let mut lines = findings.to_vec();
        lines.retain(|line| !reported.contains(line));
        if lines.is_empty() {
            return Ok(());
        }
        let folder = self.make_folder()?;
        if let Some(folder) = &folder {
            let (summary, folder) = (harm.summary(), folder.display());
            let first = format!("{summary}; a report and any replaced files are in \"{folder}\"");
            // The other summary is not logged, because a later step may still find a loss.
            if harm == Harm::DataLost && reported.first() != Some(&first) {
                tracing::error!("{first}");
            }
            if reported.is_empty() {
                reported.push(first);
            } else if harm == Harm::DataLost {
                reported[0] = first;
            }
        }
        for line in &lines {
            tracing::error!("{line}");
        }
        reported.extend(lines);
        folder.map_or(Ok(()), |it| replace(&it, REPORT_FILE, reported.iter()))
    }

    /// Adds entries to the file that lists lost messages and keys, and returns the whole list.
    pub(crate) fn list(&self, entries: Vec<String>) -> io::Result<BTreeSet<String>> {
        let mut all = BTreeSet::from_iter(entries);
        if !all.is_empty()
            && let Some(folder) = self.make_folder()?
        {
            all.extend(read_lines(&folder.join(LIST_FILE))?);
            replace(&folder, LIST_FILE, all.iter())?;
        }
        Ok(all)
    }

    /// Streams `entries` to the file `name`, unless this repair has already written that file.
    /// Returns the number of entries in the file. The file is created even if there are no entries.
    pub(crate) fn list_once(
        &self,
        name: &str,
        entries: impl Iterator<Item = io::Result<String>>,
    ) -> io::Result<usize> {
        let Some(folder) = self.make_folder()? else {
            return count(entries);
        };
        let path = folder.join(name);
        if !path.try_exists()? {
            try_replace(&folder, name, entries)?;
        }
        count(io::BufReader::new(File::open(path)?).lines())
    }

    /// Returns the entries that this repair has added to its list of lost data so far.
    pub(crate) fn listed(&self) -> io::Result<Vec<String>> {
        self.folder()
            .map_or(Ok(Vec::new()), |it| read_lines(&it.join(LIST_FILE)))
    }

    /// Returns whether this repair has archived a file or folder with the given name.
    pub(crate) fn has(&self, name: &str) -> bool {
        self.folder().is_some_and(|it| it.join(name).exists())
    }

    /// Preserves a damaged file in the repair's folder under `name`, with a numeric suffix if the
    /// name is taken.
    ///
    /// Calls `place` with the destination path, and `place` must link or move the file there. Does
    /// nothing if the folder does not exist, as is the case until damage is reported.
    pub(crate) fn keep(
        &self,
        name: &str,
        place: impl FnOnce(PathBuf) -> io::Result<()>,
    ) -> io::Result<()> {
        let Some(folder) = self.folder() else {
            return Ok(());
        };
        let (mut path, mut number) = (folder.join(name), 1);
        while path.try_exists()? {
            number += 1;
            path = folder.join(format!("{name}.{number}"));
        }
        place(path)?;
        sync_folder(&folder)
    }

    /// Returns whether the repair has reported damage to anything other than indexes, which can be
    /// rebuilt.
    pub(crate) fn may_have_lost_data(&self) -> bool {
        let lines = self.lines.lock();
        let harmless = Harm::IndexOnly.summary();
        lines.first().is_some_and(|it| !it.starts_with(harmless))
    }

    /// Returns the lines of the report.
    pub(crate) fn lines(&self) -> Vec<String> {
        self.lines.lock().clone()
    }
}

fn create_next(store: &Path) -> io::Result<PathBuf> {
    let mut number = 1_u32;
    loop {
        let folder = store.join(format!("{PREFIX}{number}"));
        match fs::create_dir(&folder) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => number += 1,
            made => {
                made?;
                File::create(folder.join(UNFINISHED_FILE))?;
                return sync_folder(store).map(|()| folder);
            }
        }
    }
}

fn read_lines(path: &Path) -> io::Result<Vec<String>> {
    let bytes = unless_missing(fs::read(path))?;
    let text = String::from_utf8_lossy(&bytes);
    Ok(text.lines().map(str::to_owned).collect())
}

fn count(mut lines: impl Iterator<Item = io::Result<String>>) -> io::Result<usize> {
    lines.try_fold(0, |total, line| line.map(|_| total + 1))
}

/// Atomically replaces the file `name` in `folder` with `lines`, so that a crash cannot leave it
/// partly written.
fn replace<'a>(
    folder: &Path,
    name: &str,
    lines: impl Iterator<Item = &'a String>,
) -> io::Result<()> {
    try_replace(folder, name, lines.map(Ok))
}

/// Works like [`replace`], but leaves the file unchanged if one of `lines` is an error.
fn try_replace<T: Display>(
    folder: &Path,
    name: &str,
    lines: impl Iterator<Item = io::Result<T>>,
) -> io::Result<()> {
    let temporary = folder.join(name).with_extension("new");
    let mut file = io::BufWriter::new(File::create(&temporary)?);
    for line in lines {
        writeln!(file, "{}", line?)?;
    }
    file.into_inner()?.sync_all()?;
    fs::rename(temporary, folder.join(name))?;
    sync_folder(folder)
}
