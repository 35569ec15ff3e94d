//! Refuses a local store that an operator gave up with `--accept-loss`.
//!
//! If such a store returned, for example because its volume is mounted again, it would hide every
//! message that was put in the meantime. A file in the data directory therefore lists the id of the
//! current store, followed by the ids of the earlier stores. The return of a store that was
//! replaced in another way, such as a restore, is only logged, because a restore may be undone.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;

use oncue_store::embedded::EmbeddedOptions;

use crate::home::{STORE, WITNESS};

const FILE: &str = "store-ids";

/// The maximum number of ids in the file. The oldest ids are dropped first.
const MAX_IDS: usize = 256;

/// The suffix of the id of a store that was replaced without `--accept-loss`.
const REPLACED: &str = " replaced";

/// Records `id` as the current store of the data directory. The previous store is recorded as given
/// up if `accepts_loss` is set, and as replaced otherwise.
pub(crate) fn record(data: &Path, id: u32, accepts_loss: bool) {
    let (path, id, text) = (data.join(FILE), format!("{id:08x}"), read(data));
    if text.lines().next() == Some(id.as_str()) {
        return;
    }
    let is_own = |line: &str| line.strip_suffix(REPLACED) == Some(id.as_str());
    if text.lines().any(is_own) {
        tracing::warn!(
            "\"{store}\" holds an earlier store that a restore or a repair had replaced. It lacks \
             the messages that were put since then, and messages that were handled since then are \
             handled again. If a volume was mounted over the newer store by mistake, stop the \
             host and unmount it",
            store = data.join(STORE).display()
        );
    }
    let suffix = if accepts_loss { "" } else { REPLACED };
    let mut earlier = text.lines().filter(|line| !is_own(line));
    let previous = earlier.next().map(|line| format!("{line}{suffix}"));
    let mut ids = vec![id.as_str()];
    ids.extend(previous.as_deref());
    ids.extend(earlier.take(MAX_IDS - 2));
    // A host must be able to start on a full disk, and the next start tries again.
    if let Err(error) = write(data, &ids) {
        tracing::warn!(%error, "\"{}\" cannot be written", path.display());
    }
}

/// Adds to `options` what the data directory knows about newer stores and commits, so that the
/// store in `data` is refused if it lacks them.
#[must_use]
pub fn with_loss_checks(data: &Path, options: EmbeddedOptions) -> EmbeddedOptions {
    let text = read(data);
    let parse = |line: &str| u32::from_str_radix(line, 16).ok();
    EmbeddedOptions {
        witness: Some(data.join(WITNESS)),
        superseded: text.lines().skip(1).filter_map(parse).collect(),
        ..options
    }
}

fn read(data: &Path) -> String {
    let path = data.join(FILE);
    fs::read_to_string(&path).unwrap_or_else(|error| {
        if error.kind() != io::ErrorKind::NotFound {
            tracing::warn!(%error, "\"{}\" cannot be read", path.display());
        }
        String::new()
    })
}

fn write(data: &Path, ids: &[&str]) -> io::Result<()> {
    let path = data.join(FILE);
    let partial = path.with_extension("new");
    let mut file = File::create(&partial)?;
    writeln!(file, "{}", ids.join("\n"))?;
    file.sync_all()?;
    fs::rename(&partial, &path)?;
    File::open(data)?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_store_that_was_given_up_is_refused() {
        let folder = tempfile::tempdir().expect("a directory");
        for (id, accepts_loss) in [(1, false), (2, true), (3, true), (4, false)] {
            record(folder.path(), id, accepts_loss);
        }
        let options = with_loss_checks(folder.path(), EmbeddedOptions::default());
        assert_eq!(options.superseded, [2, 1]);
    }

    #[test]
    fn a_replaced_store_is_remembered_until_it_returns() {
        let folder = tempfile::tempdir().expect("a directory");
        let ids_after = |id| {
            record(folder.path(), id, false);
            fs::read_to_string(folder.path().join(FILE)).expect("readable")
        };
        assert_eq!(ids_after(1), "00000001\n");
        assert_eq!(ids_after(2), "00000002\n00000001 replaced\n");
        assert_eq!(ids_after(1), "00000001\n00000002 replaced\n");
    }
}
