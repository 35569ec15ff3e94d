//! Keeps the list of revoked tokens in `tokens-revoked`, so that an old copy of the tokens file
//! cannot make them valid again.
//!
//! The list is a separate file because operators replace the tokens file as a whole, and because
//! older versions of oncue reject unknown fields in it.

use std::collections::BTreeSet;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use super::file::{lock, replace};
use super::{Hash, TokensError};

/// The number of hexadecimal digits in a token's id.
const ID_DIGITS: usize = 16;

/// The number of revocations that the file keeps. Beyond that, the oldest are dropped.
const MAX_IDS: usize = 100_000;

/// The first line of a rewritten list that was damaged. It keeps the alarm raised, because the lost
/// revocations are still missing.
const DAMAGE_MARK: &str = "# This list was damaged, so revocations may be missing.\n";

/// The number of bytes that are read from the file, which allows for CRLF line endings.
const MAX_BYTES: usize = MAX_IDS * (ID_DIGITS + 2) + DAMAGE_MARK.len();

/// Returns the id by which a revoked token is listed, which is the end of its hash.
pub(crate) fn id_of(hash: &Hash) -> String {
    let end = hash.iter().skip(hash.len() - ID_DIGITS / 2);
    end.map(|byte| format!("{byte:02x}")).collect()
}

/// Returns the path of the list that belongs to the tokens file at `tokens_path`.
pub(crate) fn list_path(tokens_path: &Path) -> PathBuf {
    tokens_path.with_file_name("tokens-revoked")
}

/// The contents of `tokens-revoked`.
#[derive(Default)]
pub(crate) struct List {
    /// The readable ids, oldest first.
    pub(crate) ids: Vec<String>,
    /// Whether the file is empty or has other contents. Damage is skipped, because it must neither
    /// lock out all clients nor block a revocation.
    pub(crate) is_damaged: bool,
}

impl List {
    /// Reads the list that belongs to the tokens file at `tokens_path`.
    pub(crate) fn read(tokens_path: &Path) -> Result<Self, TokensError> {
        let path = list_path(tokens_path);
        let mut bytes = Vec::new();
        let file = std::fs::File::open(&path);
        match file.and_then(|file| file.take(MAX_BYTES as u64).read_to_end(&mut bytes)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Self::default()),
            read => read.map_err(|error| TokensError::io(&path, "read", error))?,
        };
        let text = String::from_utf8_lossy(&bytes).to_ascii_lowercase();
        let words = text.split(|character: char| !character.is_ascii_hexdigit());
        let ids = words.filter(|word| word.len() == ID_DIGITS);
        let ids: Vec<_> = ids.map(str::to_owned).collect();
        let lines = text.trim_start_matches('\u{feff}').split_whitespace();
        let is_damaged = ids.is_empty() || !lines.eq(&ids);
        Ok(Self { ids, is_damaged })
    }

    pub(crate) fn is_full(&self) -> bool {
        self.ids.len() >= MAX_IDS
    }
}

/// Returns the ids of the revoked tokens for the tokens file at `tokens_path`.
///
/// # Errors
/// Fails if the list exists but cannot be read.
pub fn read(tokens_path: &Path) -> Result<BTreeSet<String>, TokensError> {
    List::read(tokens_path).map(|list| BTreeSet::from_iter(list.ids))
}

/// Returns the revoked ids that can be read, and whether others may be missing because the list is
/// damaged or unreadable.
#[must_use]
pub fn salvage(tokens_path: &Path) -> (BTreeSet<String>, bool) {
    match List::read(tokens_path) {
        Ok(list) => (BTreeSet::from_iter(list.ids), list.is_damaged),
        Err(_) => (BTreeSet::new(), true),
    }
}

/// Adds `ids` to the revoked tokens for the tokens file at `tokens_path`. The caller must hold the
/// data directory's lock.
///
/// # Errors
/// Fails if the list cannot be read or written.
pub fn add(tokens_path: &Path, mut ids: BTreeSet<String>) -> Result<(), TokensError> {
    let list = List::read(tokens_path)?;
    let mut all = list.ids;
    for known in &all {
        ids.remove(known);
    }
    if ids.is_empty() {
        return Ok(());
    }
    all.extend(ids);
    all.drain(..all.len().saturating_sub(MAX_IDS));
    let mark = if list.is_damaged { DAMAGE_MARK } else { "" };
    let text = format!("{mark}{}\n", all.join("\n"));
    replace(&list_path(tokens_path), &text)
}

/// Like [`add`], but takes the data directory's lock.
pub(crate) fn lock_and_add(tokens_path: &Path, ids: BTreeSet<String>) -> Result<(), TokensError> {
    let _lock = lock(tokens_path)?;
    add(tokens_path, ids)
}

/// Returns the warning about the revoked token `name`, which the tokens file still lists.
#[must_use]
pub fn notice(name: &str) -> String {
    format!(
        "token \"{name}\" in tokens.toml is ignored because it was revoked, so the file may be an \
         old copy; if its client needs access, create a new token with \"oncue token create\""
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_damaged_list_stays_damaged_after_further_revocations() {
        let data = tempfile::tempdir().expect("a directory");
        let path = crate::tokens::Tokens::path(data.path());
        std::fs::write(list_path(&path), "0123").expect("written");
        let ids = ["a", "b"].map(|digit| digit.repeat(ID_DIGITS));
        for id in ids.clone() {
            add(&path, BTreeSet::from([id])).expect("saved");
            assert!(List::read(&path).expect("readable").is_damaged);
        }
        assert_eq!(read(&path).expect("readable"), BTreeSet::from(ids));
    }

    #[test]
    fn a_full_list_drops_its_oldest_revocation() {
        let data = tempfile::tempdir().expect("a directory");
        let path = crate::tokens::Tokens::path(data.path());
        let (oldest, ids) = ("f".repeat(ID_DIGITS), 0..MAX_IDS);
        let newer: BTreeSet<String> = ids.map(|id| format!("{id:016x}")).collect();
        add(&path, BTreeSet::from([oldest])).expect("saved");
        add(&path, newer.clone()).expect("saved");
        assert!(read(&path).expect("readable") == newer);
    }
}
