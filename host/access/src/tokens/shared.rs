//! Keeps one set of tokens for all hosts of a shared store.
//!
//! Each host merges its tokens file with a [`TokenSet`] in the database, and saves the result in
//! `tokens-shared.json`. Only [`revoke`](super::revoke) removes a token, and it does so
//! permanently. An outdated, truncated or missing file can therefore neither restore a revoked
//! token nor lock anyone out.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{fs, io};

use serde::{Deserialize, Serialize};

use super::file::{lock, replace};
use super::format::{TokenEntry, read_token, text_of};
use super::{MAX_TOKENS, Tokens, TokensError, revocations};
use crate::files::Stamp;

/// The interval at which a host checks its tokens file and the database for changes.
pub const POLL: Duration = Duration::from_millis(200);

/// How long a command that changes a token waits for the change to reach the shared store and the
/// other hosts.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(5);

/// The number of revoked tokens at which the shared token set stops accepting new tokens.
///
/// This bounds the growth of the revocation list without ever refusing a revocation.
const MAX_REVOKED: usize = 100_000;

/// The access tokens that all hosts of a shared store use, as stored in the database.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct TokenSet {
    /// The valid tokens, or `None` if authentication has never been set up on any of the hosts.
    tokens: Option<Vec<TokenEntry>>,
    /// The revoked tokens, each identified by the last 16 hexadecimal digits of its hash.
    revoked: BTreeSet<String>,
}

impl TokenSet {
    /// Returns the identifiers of the revoked tokens.
    #[must_use]
    pub fn revoked(&self) -> &BTreeSet<String> {
        &self.revoked
    }

    /// Adds the revocations from a restored backup to this set's revocation list.
    ///
    /// This does not remove the tokens themselves. The next call to [`Local::merge`] does that.
    pub fn add_revoked(&mut self, revoked: BTreeSet<String>) {
        self.revoked.extend(revoked);
    }

    /// Marks this set as requiring authentication, even if it contains no tokens. The requirement
    /// applies to every host that reads the set from the shared database.
    pub fn require(&mut self) {
        self.tokens.get_or_insert_default();
    }

    /// Returns whether authentication has been set up, even if no token is left.
    #[must_use]
    pub fn is_required(&self) -> bool {
        self.tokens.is_some()
    }

    /// Returns the access tokens that this host should accept, or `None` if authentication has
    /// never been set up.
    ///
    /// The result is this shared set, updated with any changes in the local tokens file at `path`.
    /// An unreadable file is ignored.
    pub(crate) fn in_effect(&self, path: &Path) -> Option<Tokens> {
        let local = Local {
            path: path.to_owned(),
            stamps: [None; 2],
            file: Tokens::read_with_revoked(path).map(|tokens| tokens.map(|it| it.written())),
            remembered: remembered(path).ok().flatten(),
            revoked: revocations::read(path).unwrap_or_default(),
        };
        let mut tokens = Tokens::default();
        for token in local.merge(self).tokens?.into_iter().flat_map(read_token) {
            tokens.insert(token);
        }
        Some(tokens)
    }
}

fn hash_suffix(token: &TokenEntry) -> String {
    let from = token.hash.len().saturating_sub(16);
    token.hash.get(from..).unwrap_or_default().to_owned()
}

fn merged_set_path(path: &Path) -> PathBuf {
    path.with_file_name("tokens-shared.json")
}

fn remembered(path: &Path) -> Result<Option<TokenSet>, TokensError> {
    let path = merged_set_path(path);
    let bytes = match fs::read(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        read => read.map_err(|error| TokensError::io(&path, "read", error))?,
    };
    serde_json::from_slice(&bytes)
        .map_err(|error| TokensError::Malformed(path, format!("{error}; delete the file")))
}

fn remember(path: &Path, set: &TokenSet) -> Result<(), TokensError> {
    let text = serde_json::to_string(set).expect("names, numbers and lists can be written");
    replace(&merged_set_path(path), &text)
}

/// Records a token's revocation so that it is propagated to the other hosts of a shared store. The
/// caller must hold the data directory's lock.
pub(super) fn note_revoked(path: &Path, tokens: &Tokens, name: &str) -> Result<(), TokensError> {
    let Some(mut set) = remembered(path)? else {
        return Ok(());
    };
    for token in tokens.written().into_iter().filter(|it| it.name == name) {
        set.revoked.insert(hash_suffix(&token));
        // This makes the saved set differ from the file, which marks the change as pending.
        set.tokens.get_or_insert_default().push(token);
    }
    remember(path, &set)
}

/// Returns whether the local tokens file has a change that has not reached the shared store's
/// database yet. Always returns false on a host with a local store.
#[must_use]
pub fn is_pending(path: &Path) -> bool {
    let tokens = Tokens::read_with_revoked(path)
        .ok()
        .flatten()
        .map(|it| it.written());
    is_of_shared_store(path)
        && remembered(path)
            .ok()
            .flatten()
            .is_none_or(|it| it.tokens != tokens)
}

/// Returns whether the token `name` is revoked on this host but may still work on other hosts.
pub(super) fn is_revocation_pending(path: &Path, name: &str) -> bool {
    let set = remembered(path).ok().flatten().unwrap_or_default();
    let mut tokens = set.tokens.iter().flatten();
    is_of_shared_store(path)
        && tokens.any(|it| it.name == name && set.revoked.contains(&hash_suffix(it)))
}

/// Returns whether the tokens file at `path` has ever been synchronised with a database that
/// several hosts share.
#[must_use]
pub fn was_shared(path: &Path) -> bool {
    merged_set_path(path).exists()
}

/// Returns whether the tokens file at `path` is missing even though tokens were in use.
#[must_use]
pub fn is_lost(path: &Path) -> bool {
    // A separate file keeps a copy of the shared database's token set, which shows whether tokens
    // were in use.
    let set = remembered(path).ok().flatten();
    !path.exists() && set.is_some_and(|it| it.tokens.is_some())
}

/// Removes the `revoked` tokens from the tokens file at `path`, and returns the names of the
/// removed tokens. Also saves the revocations, for a later return to a shared store.
///
/// Each entry in `revoked` is the last 16 hexadecimal digits of a token's hash.
///
/// # Errors
/// Fails if the file cannot be read or written.
pub fn remove_revoked(path: &Path, revoked: &BTreeSet<String>) -> Result<Vec<String>, TokensError> {
    let _lock = lock(path)?;
    let all = Tokens::read_with_revoked(path)?.map(|it| it.written());
    let (removed, kept): (Vec<TokenEntry>, Vec<TokenEntry>) = all
        .into_iter()
        .flatten()
        .partition(|it| revoked.contains(&hash_suffix(it)));
    if !removed.is_empty() {
        replace(path, &text_of(kept))?;
    }
    let mut set = remembered(path).ok().flatten().unwrap_or_default();
    set.add_revoked(revoked.clone());
    remember(path, &set)?;
    Ok(removed.into_iter().map(|it| it.name).collect())
}

fn is_of_shared_store(path: &Path) -> bool {
    merged_set_path(path).exists() && path.with_file_name("copy").exists()
}

/// Waits until the running host has written a token change to the shared database, and the other
/// hosts have had time to read it.
pub(super) fn wait(path: &Path) {
    if !is_of_shared_store(path) {
        return;
    }
    let end = Instant::now() + CONFIRM_TIMEOUT;
    while is_pending(path) && Instant::now() < end {
        std::thread::sleep(POLL / 8);
    }
    std::thread::sleep(POLL * 2);
}

/// A snapshot of this host's two token files: `tokens.toml`, and the cached copy of the shared
/// token set in `tokens-shared.json`.
#[derive(Debug)]
pub struct Local {
    path: PathBuf,
    stamps: [Option<Stamp>; 2],
    file: Result<Option<Vec<TokenEntry>>, TokensError>,
    remembered: Option<TokenSet>,
    /// The tokens that were revoked on this host, possibly before it joined the shared store.
    revoked: BTreeSet<String>,
}

impl Local {
    /// Reads this host's two token files while holding the lock on the data directory:
    ///
    /// - the tokens file at `path`;
    /// - `tokens-shared.json`, which caches the tokens from the shared database.
    ///
    /// # Errors
    /// Fails if `tokens-shared.json` cannot be read.
    pub fn read(path: &Path) -> Result<Self, TokensError> {
        let _lock = lock(path)?;
        Ok(Self {
            path: path.to_owned(),
            stamps: [Stamp::of(path), Stamp::of(&merged_set_path(path))],
            file: Tokens::read_with_revoked(path).map(|tokens| tokens.map(|it| it.written())),
            remembered: match remembered(path) {
                // A damaged file is rewritten, so that it cannot block revocations on this host.
                Err(TokensError::Malformed(..)) => None,
                read => read?,
            },
            // An unreadable list must not block revocations that come from other hosts.
            revoked: revocations::read(path).unwrap_or_default(),
        })
    }

    /// Returns whether `tokens.toml` and `tokens-shared.json` are unchanged on disk since
    /// [`Self::read`] read them.
    #[must_use]
    pub fn is_current(&self) -> bool {
        self.stamps
            == [
                Stamp::of(&self.path),
                Stamp::of(&merged_set_path(&self.path)),
            ]
    }

    /// Returns whether a token revocation made on this host still has to be synchronised with the
    /// shared database.
    ///
    /// Calling [`Self::adopt`] marks the revocation as complete, which lets `oncue token revoke`
    /// report success.
    #[must_use]
    pub fn has_new_revocation(&self) -> bool {
        self.remembered.as_ref().is_some_and(|set| {
            let mut tokens = set.tokens.iter().flatten();
            tokens.any(|token| set.revoked.contains(&hash_suffix(token)))
        })
    }

    fn tokens(&self) -> Option<&Vec<TokenEntry>> {
        self.file.as_ref().ok()?.as_ref()
    }

    /// Merges this host's token additions, edits and revocations into `shared`, the token set that
    /// all hosts use, and returns the result.
    #[must_use]
    pub fn merge(&self, shared: &TokenSet) -> TokenSet {
        let (mut set, before) = (shared.clone(), self.remembered.clone().unwrap_or_default());
        set.revoked.extend(before.revoked);
        set.revoked.extend(self.revoked.iter().cloned());
        let before = before.tokens.unwrap_or_default();
        if self.tokens().is_none() && set.tokens.is_none() {
            return set;
        }
        let all = set.tokens.get_or_insert_default();
        let is_valid = |token: &TokenEntry| !set.revoked.contains(&hash_suffix(token));
        all.retain(is_valid);
        for token in self
            .tokens()
            .into_iter()
            .flatten()
            .filter(|it| is_valid(it))
        {
            if all
                .iter()
                .any(|it| it.name == token.name && it.hash != token.hash)
            {
                continue;
            }
            let is_altered = before.iter().any(|it| it.hash == token.hash && it != token);
            let has_room = all.len() < MAX_TOKENS && set.revoked.len() < MAX_REVOKED;
            match all.iter_mut().find(|it| it.hash == token.hash) {
                Some(known) if is_altered => known.clone_from(token),
                None if has_room => all.push(token.clone()),
                _ => {}
            }
        }
        set
    }

    /// Rewrites this host's token files to match `set`, the tokens in the shared database. Does
    /// nothing if the files have changed since [`Self::read`] read them.
    ///
    /// # Errors
    /// Fails if the files cannot be written.
    pub fn adopt(&self, set: &TokenSet) -> Result<(), TokensError> {
        let _lock = lock(&self.path)?;
        let has_changed = self.remembered.as_ref() != Some(set);
        // A malformed file is left for its editor to fix, until it would block a new change.
        if !self.is_current() || (self.file.is_err() && !has_changed) {
            return Ok(());
        }
        if let Some(all) = set
            .tokens
            .as_ref()
            .filter(|all| self.tokens() != Some(*all))
        {
            if let Err(error) = &self.file {
                let aside = self.path.with_extension("faulty");
                let moved = fs::rename(&self.path, &aside);
                moved.map_err(|error| TokensError::io(&self.path, "written", error))?;
                tracing::warn!(
                    "{error}; the file was renamed to \"{new_path}\"",
                    new_path = aside.display()
                );
            }
            replace(&self.path, &text_of(all.clone()))?;
            self.warn_of_undone(all, &set.revoked);
        }
        if has_changed {
            remember(&self.path, set)
        } else {
            Ok(())
        }
    }

    fn warn_of_undone(&self, all: &[TokenEntry], revoked: &BTreeSet<String>) {
        let Some(here) = self.tokens() else { return };
        let has =
            |list: &[TokenEntry], token: &TokenEntry| list.iter().any(|it| it.hash == token.hash);
        for token in here
            .iter()
            .filter(|it| !has(all, it) && !revoked.contains(&hash_suffix(it)))
        {
            tracing::warn!(
                "token \"{name}\" in this host's tokens file is not in effect, because the shared \
                 store did not accept it. If the store has a different token of that name, create \
                 a token with another name. If the store has reached its limit of tokens, revoke \
                 an unused token first",
                name = token.name
            );
        }
        let before = self.remembered.iter().flat_map(|set| &set.tokens).flatten();
        for token in before.filter(|it| has(all, it) && !has(here, it)) {
            let name = &token.name;
            tracing::warn!(
                "token \"{name}\" was missing from this host's tokens file and was restored from \
                 the shared store, so it is still valid; to remove it, use \"oncue token revoke\""
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn restored_revocations_reach_the_next_shared_store() {
        let data = tempfile::tempdir().expect("a directory");
        let (path, revoked) = (Tokens::path(data.path()), BTreeSet::from(["0".repeat(16)]));
        remove_revoked(&path, &revoked).expect("saved");
        let merged = Local::read(&path)
            .expect("readable")
            .merge(&TokenSet::default());
        assert_eq!(merged.revoked, revoked);
    }
}
