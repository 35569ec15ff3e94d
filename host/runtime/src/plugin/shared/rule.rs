//! When a host's file differs from the shared one: which of the two is the newer. No clocks are
//! compared.

use serde::{Deserialize, Serialize};

use super::listing::Entry;
use crate::plugin::digest::Digest;

/// Both sides, as they were when this host compared them last.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Seen {
    pub(super) local: Option<Digest>,
    pub(super) shared: Option<Digest>,
}

/// How the host came to know its file, or that it is gone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Found {
    /// It was watching.
    Running,
    /// It saw somebody write the file, perhaps with the same bytes.
    Rewritten,
    /// At its start. The directory may be a new one, or come from an old image or backup.
    AtStart,
    /// At its start, in a read-only directory that is not empty: a deployment.
    Deployed,
}

/// Whether the host's side is to replace the shared one.
pub(super) fn is_newer(
    local: Option<&Digest>,
    entry: Option<&Entry>,
    seen: &Seen,
    found: Found,
) -> bool {
    let Some(entry) = entry else {
        return local.is_some();
    };
    let is_changed = local != seen.local.as_ref() || found == Found::Rewritten;
    let is_alone = entry.content == seen.shared;
    let is_unknown = local.is_some_and(|digest| !entry.had(digest));
    let counts = match found {
        Found::Running | Found::Rewritten => is_alone,
        Found::AtStart => is_alone && is_unknown,
        Found::Deployed => is_unknown || (seen.local.is_some() && seen.local == entry.content),
    };
    local != entry.content.as_ref() && is_changed && counts
}
