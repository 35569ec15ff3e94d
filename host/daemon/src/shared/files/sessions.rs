//! Passes console login sessions from an owner that steps down to its successor. The sessions exist
//! in only one place at a time, so a logout is never undone. A crash ends them.

use std::io;

use oncue_access::Access;
use oncue_postgres::{Document, Files};
use oncue_store::cluster::Member;

const NAME: &str = "sessions";

/// Removes all console login sessions from this host. Returns the serialized sessions if this host
/// still holds the store's lease.
pub(super) fn take(member: &Member, access: &Access) -> Option<Vec<u8>> {
    access
        .take_sessions(now(member))
        .filter(|_| member.is_confirmed())
}

pub(super) fn resume(files: &mut Files, member: &Member, access: &Access) -> io::Result<()> {
    access.resume_sessions(&swap(files, member, &[])?, now(member));
    Ok(())
}

fn now(member: &Member) -> u64 {
    member.database_now().unwrap_or_default().0
}

/// Writes `body`, the web console's serialized login sessions, to the database and returns the
/// sessions that it replaced.
///
/// Returns an empty vector if nothing was written, because `body` is already stored or because this
/// host is not the shared store's owner (its single writer).
pub(super) fn swap(files: &mut Files, member: &Member, body: &[u8]) -> io::Result<Vec<u8>> {
    let (revision, before) = files.read(NAME, "")?.unwrap_or_default();
    let new = Document {
        name: NAME,
        body,
        replaces: &revision,
        owner: Some(member.nonce()),
        ..Document::default()
    };
    let is_swapped = before != body && files.write(&new)?.is_some();
    Ok(if is_swapped { before } else { Vec::new() })
}
