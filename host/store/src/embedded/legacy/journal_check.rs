//! Checks all journals from end to end before the engine replays them.
//!
//! The engine takes whatever it cannot parse for the end of a journal, cuts the file there and
//! goes on with the next one. So it only gets journals in which every checksum is right, its own
//! numbers rise, and each commit names the one before it.

use std::fs::OpenOptions;
use std::io;
use std::path::{Path, PathBuf};

use super::journal;
use super::journal_reader::{JournalReader, Next};
use super::marks::MetaMarkRow;

/// Gaps that are described; more of them would tell nothing new.
const GAPS_MAX: usize = 16;

/// What is wrong with the journals of a folder.
#[derive(Default)]
pub(crate) struct JournalFindings {
    /// Files that must be cut, each with the length of its good front.
    cuts: Vec<(PathBuf, u64)>,
    damage: Vec<String>,
    gaps: Vec<String>,
}

impl JournalFindings {
    /// What is lost of acknowledged commits. A torn last batch is no loss: nobody was answered.
    pub(crate) fn loss(&self) -> Option<String> {
        let all = [self.damage.as_slice(), self.gaps.as_slice()].concat();
        (!all.is_empty()).then(|| all.join("; "))
    }

    /// Counts a torn last batch as a loss.
    pub(super) fn distrust_torn_end(&mut self) {
        if self.loss().is_none() && !self.cuts.is_empty() {
            self.damage
                .push("the newest journal ends within a batch".to_owned());
        }
    }

    /// Cuts each journal before its first batch that is damaged or torn.
    pub(crate) fn cut(&self) -> io::Result<()> {
        for (path, length) in &self.cuts {
            tracing::warn!(journal = %path.display(), length, "cut behind its last whole batch");
            let file = OpenOptions::new()
                .write(true)
                .create(true)
                .truncate(false)
                .open(path)?;
            file.set_len(*length)?;
            file.sync_all()?;
        }
        Ok(())
    }
}

/// Reads all journals of the engine's folder.
pub(crate) fn check(folder: &Path) -> io::Result<JournalFindings> {
    let journals = journal::numbered(folder)?;
    let mut check = JournalCheck::default();
    if journals.is_empty() && folder.try_exists()? {
        check.gap("all journals are missing".to_owned());
        // Without one the engine would begin its numbers anew.
        check.findings.cuts.push((folder.join("0.jnl"), 0));
    }
    let mut expected = None;
    for (place, (number, path)) in journals.iter().enumerate() {
        if let Some(missing) = expected.filter(|expected| expected != number) {
            check.gap(format!("journal \"{missing}.jnl\" is missing"));
        }
        expected = number.checked_add(1);
        check.journal(path, place + 1 == journals.len())?;
    }
    Ok(check.findings)
}

/// False when the journals hold no more than a first opening writes.
pub(super) fn may_hold_commits(folder: &Path) -> io::Result<bool> {
    for (number, path) in journal::numbered(folder)? {
        let mut reader = JournalReader::open(&path)?;
        loop {
            match reader.read()? {
                Next::Batch(batch) if batch.mark.is_none() => {}
                Next::End | Next::Torn if number == 0 => break,
                _ => return Ok(true),
            }
        }
    }
    Ok(false)
}

/// Where a batch starts, and the last numbers before it.
#[derive(Clone, Copy)]
struct Start<'a> {
    path: &'a Path,
    position: u64,
    sequence: Option<u64>,
    commit: Option<u64>,
}

#[derive(Default)]
struct JournalCheck<'a> {
    findings: JournalFindings,
    sequence: Option<u64>,
    commit: Option<u64>,
    last: Option<Start<'a>>,
}

impl<'a> JournalCheck<'a> {
    fn journal(&mut self, path: &'a Path, is_newest: bool) -> io::Result<()> {
        let mut reader = JournalReader::open(path)?;
        let damaged = loop {
            let here = Start {
                path,
                position: reader.position(),
                sequence: self.sequence,
                commit: self.commit,
            };
            let batch = match reader.read()? {
                Next::Batch(batch) => batch,
                Next::End => {
                    if here.position == 0 && !is_newest {
                        let name = path.file_name().unwrap_or_default().display();
                        self.gap(format!("journal \"{name}\" is empty"));
                    }
                    return Ok(());
                }
                Next::Torn if is_newest => {
                    self.findings.cuts.push((path.to_owned(), here.position));
                    return Ok(());
                }
                Next::Torn | Next::Damaged => break here,
            };
            let sequence = Some(batch.sequence);
            if sequence <= self.sequence {
                // If this number would fit without the last batch, that one's is the wrong one.
                match self.last.filter(|last| last.sequence < sequence) {
                    Some(last) if last.path != path => self.damaged(last),
                    Some(last) => break last,
                    None => break here,
                }
            }
            (self.sequence, self.last) = (sequence, Some(here));
            if let Some(mark) = &batch.mark {
                self.follow(mark);
            }
        };
        self.damaged(damaged);
        Ok(())
    }

    fn follow(&mut self, mark: &MetaMarkRow) {
        if mark.ends_rebuild() {
            // The loss was accepted.
            self.findings.gaps.clear();
        } else if let (Some(found), Some(previous)) = (self.commit, mark.previous())
            && found < previous
        {
            self.gap(format!(
                "commits {} to {previous} cannot be replayed",
                found + 1
            ));
        }
        self.commit = Some(mark.commit);
    }

    fn gap(&mut self, text: String) {
        if self.findings.gaps.len() < GAPS_MAX {
            self.findings.gaps.push(text);
        }
    }

    fn damaged(&mut self, start: Start<'_>) {
        let Start {
            path,
            position,
            sequence,
            commit,
        } = start;
        let name = path.file_name().unwrap_or_default().display();
        let after = commit
            .map(|commit| format!(", after commit {commit}"))
            .unwrap_or_default();
        let text = format!("journal \"{name}\" is unreadable from byte {position} on{after}");
        self.findings.damage.push(text);
        self.findings.cuts.push((path.to_owned(), position));
        (self.sequence, self.commit, self.last) = (sequence, commit, None);
    }
}
