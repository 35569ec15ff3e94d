//! Notices when the list of revoked tokens is replaced or damaged while the host runs.
//!
//! Requests check only the tokens file, because `oncue token revoke` changes that file too.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::{Mutex, PoisonError};

use crate::files::Stamp;
use crate::tokens::Tokens;
use crate::tokens::revocations::{List, id_of, list_path};

const DAMAGED: &str = "the list of revoked tokens, \"tokens-revoked\", is damaged, so an old \
    tokens.toml could make a revoked token valid again. Check \"oncue token list\" for such \
    tokens. Then restore the list, or remove the lines that are not ids. Delete the file if no id \
    is left";

#[derive(Default)]
pub(super) struct RevocationWatch(Mutex<LastRead>);

#[derive(Default)]
struct LastRead {
    stamp: Option<Stamp>,
    is_damaged: bool,
}

impl RevocationWatch {
    /// Reads the list for the tokens file at `path` if it has changed. Returns whether it revokes
    /// one of the tokens `in_effect`, or cannot be read.
    pub(super) fn poll(&self, path: &Path, in_effect: &Tokens) -> bool {
        let stamp = Stamp::of(&list_path(path));
        let mut last = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if last.stamp == stamp {
            return false;
        }
        let Ok(list) = List::read(path) else {
            return true;
        };
        (last.stamp, last.is_damaged) = (stamp, list.is_damaged);
        let revoked = BTreeSet::from_iter(list.ids);
        let mut ids = in_effect.all().iter().map(|token| id_of(&token.hash));
        ids.any(|id| revoked.contains(&id))
    }

    /// Returns the reason for an alarm if the list was damaged at the last poll.
    pub(super) fn damage(&self) -> Option<String> {
        let last = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        last.is_damaged.then(|| DAMAGED.to_owned())
    }
}
