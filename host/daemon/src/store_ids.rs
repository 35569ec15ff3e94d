//! Refuses a local store that an operator gave up with `--accept-loss`.
//!
//! If such a store returned, for example because its volume is mounted again, it would hide every
//! message that was put in the meantime. A file in the data directory therefore lists the id of the
//! current store, followed by the ids of the stores that were given up.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;

use oncue_core::code::Code;
use oncue_terminal::exit::Failure;

use crate::home::STORE;

const FILE: &str = "store-ids";

/// The maximum number of ids in the file. The oldest ids are dropped first.
const MAX_IDS: usize = 256;

/// Records `id` as the current store of the data directory. If `accepts_loss` is set, the previous
/// store is recorded as given up.
///
/// # Errors
/// Fails if the store `id` was given up earlier.
pub(crate) fn admit(data: &Path, id: u32, accepts_loss: bool) -> Result<(), Failure> {
    let (path, id) = (data.join(FILE), format!("{id:08x}"));
    let text = fs::read_to_string(&path).unwrap_or_else(|error| {
        if error.kind() != io::ErrorKind::NotFound {
            tracing::warn!(%error, "\"{}\" cannot be read", path.display());
        }
        String::new()
    });
    match text.lines().position(|line| line == id) {
        Some(0) => return Ok(()),
        Some(_) if !accepts_loss => {
            let message = format!(
                "\"{store}\" holds a store that was given up with --accept-loss, so it lacks the \
                 messages that were put since then; put the newer store back, or delete \
                 \"{file}\" to continue without those messages",
                store = data.join(STORE).display(),
                file = path.display()
            );
            return Err(Failure::coded(Code::StoreCorrupt, message));
        }
        _ => {}
    }
    let mut ids = vec![id.as_str()];
    let given_up = text.lines().skip(usize::from(!accepts_loss));
    ids.extend(given_up.take(MAX_IDS - 1));
    // A host must be able to start on a full disk, and the next start tries again.
    if let Err(error) = write(data, &ids) {
        tracing::warn!(%error, "\"{}\" cannot be written", path.display());
    }
    Ok(())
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
        let starts = |id, accepts_loss| admit(folder.path(), id, accepts_loss).is_ok();
        assert!(starts(1, false) && starts(2, true) && starts(3, true));
        assert!(!starts(1, false) && !starts(2, false) && starts(3, false));
        // A restore replaces the store without the flag, and can be undone.
        assert!(starts(4, false) && starts(3, false));
        assert!(!starts(1, false));
    }
}
