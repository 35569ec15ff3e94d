//! When a host's file differs from the shared one: which of the two is the newer. No clocks are
//! compared.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::listing::{Entry, plugin_file};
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

/// What holds for one file, without regard to the others of its plugin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Newer,
    /// An earlier content: stale by itself, but meant if it comes with a newer file.
    Earlier,
    /// Another host changed it first.
    Conflict,
    Nothing,
}

pub(super) fn judge(
    local: Option<&Digest>,
    entry: Option<&Entry>,
    seen: &Seen,
    found: Found,
) -> Verdict {
    let shared = entry.and_then(|entry| entry.content.as_ref());
    if is_newer(local, entry, seen, found) {
        Verdict::Newer
    } else if local.is_none() || local == shared || local == seen.local.as_ref() {
        Verdict::Nothing
    } else if found == Found::Deployed || shared == seen.shared.as_ref() {
        Verdict::Earlier
    } else {
        Verdict::Conflict
    }
}

/// The files to share. Those of one plugin win or lose together, or a component would run with
/// the manifest or signature of another version.
pub(super) fn winners(files: &[(String, Verdict)]) -> Vec<String> {
    let plugin = |name: &str| plugin_file(name).map(|(stem, _)| stem.to_owned());
    let plugins_with = |wanted: Verdict| -> BTreeSet<Option<String>> {
        let judged = files.iter().filter(|(_, verdict)| *verdict == wanted);
        judged.map(|(name, _)| plugin(name)).collect()
    };
    let winning = &plugins_with(Verdict::Newer) - &plugins_with(Verdict::Conflict);
    files
        .iter()
        .filter(|(name, verdict)| *verdict != Verdict::Nothing && winning.contains(&plugin(name)))
        .map(|(name, _)| name.clone())
        .collect()
}

/// Whether the host's side is to replace the shared one.
fn is_newer(local: Option<&Digest>, entry: Option<&Entry>, seen: &Seen, found: Found) -> bool {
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
