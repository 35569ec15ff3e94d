//! Notices when the list of revoked tokens is replaced or damaged while the host runs, and puts
//! back the revocations that it has lost.
//!
//! Requests check only the tokens file, because `oncue token revoke` changes that file too.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::{Mutex, PoisonError};

use crate::files::Stamp;
use crate::tokens::Tokens;
use crate::tokens::revocations::{self, List, id_of, list_path};

const DAMAGED: &str = "the list of revoked tokens, \"tokens-revoked\", is damaged, so an old \
    tokens.toml could make a revoked token valid again. Check \"oncue token list\" for such \
    tokens. Then restore the list, or remove the lines that are not ids. Delete the file if no id \
    is left";

const LOST: &str = "\"tokens-revoked\" has lost revocations, which the host cannot put back";

#[derive(Default)]
pub(super) struct RevocationWatch(Mutex<LastRead>);

#[derive(Default)]
struct LastRead {
    stamp: Option<Stamp>,
    is_damaged: bool,
    ids: BTreeSet<String>,
    /// Why lost revocations could not be written back, if the last attempt failed.
    failure: Option<String>,
}

impl RevocationWatch {
    /// Reads the list for the tokens file at `path` if it has changed. Returns whether it revokes
    /// one of the tokens `in_effect`, or cannot be read.
    pub(super) fn poll(&self, path: &Path, in_effect: &Tokens) -> bool {
        let stamp = Stamp::of(&list_path(path));
        let mut last = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if last.stamp == stamp && last.failure.is_none() {
            return false;
        }
        let Ok(list) = List::read(path) else {
            return true;
        };
        (last.stamp, last.is_damaged, last.failure) = (stamp, list.is_damaged, None);
        let is_full = list.is_full();
        let mut revoked = BTreeSet::from_iter(list.ids);
        let lost = &last.ids - &revoked;
        // A full list drops its oldest ids on purpose.
        if !lost.is_empty() && !is_full {
            revoked.extend(lost.iter().cloned());
            let count = lost.len();
            match revocations::lock_and_add(path, lost) {
                Ok(()) => {
                    tracing::warn!(count, "put back revocations that tokens-revoked had lost");
                }
                Err(error) => last.failure = Some(format!("{LOST}: {error}")),
            }
        }
        last.ids = revoked;
        let mut ids = in_effect.all().iter().map(|token| id_of(&token.hash));
        ids.any(|id| last.ids.contains(&id))
    }

    /// Returns the reason for an alarm if the list was damaged at the last poll.
    pub(super) fn damage(&self) -> Option<String> {
        let last = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let damage = last.is_damaged.then(|| DAMAGED.to_owned());
        last.failure.clone().or(damage)
    }
}
