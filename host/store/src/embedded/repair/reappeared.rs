//! Lists the messages that a repair returns to their queues although no index lists them.
//!
//! Such a message was probably removed, and the deletion of its body was lost. The repair keeps the
//! message, because its index entry may have been lost instead. The list can be as long as the
//! store, so it is streamed to its own file.

use std::io;

use super::losses::SuspectKeyspaces;
use super::scan::{self, INDEXES};
use crate::StoreError;
use crate::embedded::directory::archive::Archive;
use crate::embedded::engine::{Engine, View, WriteFault};
use crate::embedded::format::layout::{QueueNo, Space};
use crate::embedded::index::lookup::read_body_row;

pub(crate) const FILE: &str = "reappeared.txt";

/// The keyword that starts each line of the list.
pub(crate) const MESSAGE: &str = "reappeared-message";

/// The end of the report's line about reappeared messages, which refers to the list.
pub(crate) const HINT: &str = ", listed in reappeared.txt. Keep consumers away, start the host \
    with \"oncue serve --paused\", and check each message against your application's records. \
    Before you resume, remove each handled message with \"oncue message remove QUEUE ID\"";

/// Lists the messages in `intact` that have no index entry, and adds their number to the report.
/// `intact` holds sorted sequence numbers. Call this before the indexes are rebuilt.
pub(super) fn list(
    engine: &Engine,
    view: &View,
    intact: &[u64],
    queue_name: impl Fn(QueueNo) -> String,
    suspects: &SuspectKeyspaces,
    archive: &Archive,
) -> Result<(), StoreError> {
    // If the bodies are as recent as the indexes, a missing entry shows only a damaged index.
    let has_newer_index = INDEXES.iter().any(|space| suspects.ahead.contains(space));
    if !suspects.stale.contains(&Space::Body) && !has_newer_index {
        return Ok(());
    }
    let mut has_entry = vec![false; intact.len()];
    for space in INDEXES {
        scan::scan_entries(engine, view, space, |_, sequence| {
            if let Ok(position) = intact.binary_search(&sequence) {
                has_entry[position] = true;
            }
        })?;
    }
    let unindexed = intact.iter().zip(has_entry).filter(|(_, found)| !found);
    let bodies = unindexed.filter_map(|(it, _)| read_body_row(engine, view, *it).transpose());
    let entries = bodies.map(|body| -> io::Result<String> {
        let body = body.map_err(io::Error::other)?;
        let (id, queue) = (body.header.id, queue_name(body.queue));
        Ok(format!("{MESSAGE} id={id} queue={queue}"))
    });
    // An interrupted repair has already cleared the indexes, so its list must not be replaced.
    let count = archive.list_once(FILE, entries).map_err(WriteFault::from)?;
    if count > 0 {
        let line = format!(
            "messages that will be delivered although they may already have been handled or \
             removed: {count}{HINT}"
        );
        archive.report(&[line]).map_err(WriteFault::from)?;
    }
    Ok(())
}
