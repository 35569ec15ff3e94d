//! Keeps the state revisions that clients see from repeating after a restore.
//!
//! A revision in the store is a commit number, and a restored store counts its commits from the
//! beginning. Clients therefore see the commit number plus a base, which is the time of the first
//! start after the restore, in microseconds. Every start also skips a random amount of commit
//! numbers, so a new revision can be lower than one from before the restore, but it equals that
//! revision only by a chance of about one in a billion.

use oncue_core::time::Timestamp;
use oncue_core::unit_of_work::StateWrite;
use oncue_store::{Store, StoreError};

const NAMESPACE: &str = "oncue/restore";
const KEY: &str = "revision-base";

/// Returns the revision base, which is added to a commit number to get the state revision that
/// clients see. It is 0 for a store that was never restored.
pub(crate) fn read(store: &dyn Store) -> Result<u64, StoreError> {
    let stored = store.state(NAMESPACE, KEY)?;
    let bytes = stored.and_then(|(bytes, _)| bytes.first_chunk::<8>().copied());
    Ok(bytes.map_or(0, u64::from_be_bytes))
}

/// Returns a store write that sets a new offset for the revision numbers of key-value state, so
/// that clients do not see a revision repeat after a restore. `now` is the wall-clock time of the
/// first start after the restore.
pub(crate) fn renewal(now: Timestamp) -> StateWrite {
    let base = now.0.saturating_mul(1000);
    StateWrite {
        namespace: NAMESPACE.to_owned(),
        key: KEY.to_owned(),
        value: Some(base.to_be_bytes().to_vec().into()),
    }
}
