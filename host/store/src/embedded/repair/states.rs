//! Recovers lost or outdated state rows from the indexes, before a repair clears those indexes.
//!
//! Without its state row, a message would be ready in the queue to which it was first put. The
//! indexes hold neither lease tokens nor dead-letter records. A lease therefore becomes a delay
//! that ends at the same time, and a dead letter stays in its queue without a record.

use std::collections::BTreeMap;

use oncue_core::message::Attempts;
use oncue_core::time::Timestamp;
use oncue_core::unit_of_work::Wait;

use super::losses::{self, RECOVERED_STATE, SuspectKeyspaces};
use super::names::QueueNames;
use super::scan;
use crate::StoreError;
use crate::embedded::directory::archive::Archive;
use crate::embedded::engine::{Change, Engine, View};
use crate::embedded::format::codec::{Address, IndexRow, Location, PlaceRow, encode};
use crate::embedded::format::layout::{self, PAST_ALL_KEYS, QueueNo, Space};
use crate::embedded::index::lookup::read_body_row;
use crate::embedded::index::message::{MessageInfo, Placement};

/// A message's queue and delivery state, as inferred from its index entries during a repair.
struct IndexedState {
    queue: QueueNo,
    row: PlaceRow,
    /// Whether the message's state was inferred from an intact index. If so, it takes precedence
    /// over any state salvaged from damaged files.
    is_current: bool,
}

/// Reconstructs lost or outdated message states, such as delayed or parked, from the indexes that
/// list the messages. Returns the writes that save those states.
///
/// Also lists the affected messages in the repair's output, `archive`.
pub(super) fn recover(
    engine: &Engine,
    suspects: &SuspectKeyspaces,
    archive: &Archive,
) -> Result<Vec<Change>, StoreError> {
    let view = engine.view();
    let names = QueueNames::read(engine, &view)?;
    let mut salvaged: BTreeMap<(u64, QueueNo), PlaceRow> = BTreeMap::new();
    let places = scan::tagged(layout::PLACE);
    scan::scan_rows(engine, &view, Space::Place, places, |key, row| {
        if let Some((queue, _, sequence)) = layout::split_place(key) {
            salvaged.insert((sequence, queue), row);
        }
    })?;
    let (mut changes, mut entries) = (Vec::<Change>::new(), Vec::new());
    for (sequence, state) in read_indexes(engine, &view, suspects)? {
        let mut rows = salvaged.range((sequence, 0)..=(sequence, QueueNo::MAX));
        if !state.is_current && rows.next().is_some() {
            continue;
        }
        let Some(body) = read_body_row(engine, &view, sequence)? else {
            continue;
        };
        let info = MessageInfo::new(state.queue, &body.header, body.parts);
        for ((_, queue), _) in rows.filter(|((_, queue), _)| *queue != state.queue) {
            let key = layout::place(*queue, info.priority, sequence);
            changes.push(((Space::Place, key.into()), None));
        }
        let found = salvaged.get(&(sequence, state.queue));
        if found.is_some_and(|found| agree(found, &state.row, &info)) {
            continue;
        }
        let key = layout::place(state.queue, info.priority, sequence);
        let row = encode(Space::Place, &key, &state.row);
        changes.push(((Space::Place, key.into()), Some(row)));
        let (id, name) = (body.header.id, names.of(state.queue));
        entries.push(format!("{RECOVERED_STATE} id={id} queue={name}"));
    }
    losses::record(archive, entries)?;
    Ok(changes)
}

/// Returns whether a message's state as salvaged from damaged files is consistent with its state as
/// inferred from an index.
fn agree(salvaged: &PlaceRow, indexed: &PlaceRow, info: &MessageInfo) -> bool {
    let placement = Placement {
        location: salvaged.location,
        attempts: salvaged.attempts,
        placed: true,
        dead: salvaged.dead,
    };
    match indexed.location {
        Location::Waiting(_, until) => {
            placement.due(info) == Some((Space::Due, (until.0, info.sequence)))
        }
        Location::Free if salvaged.attempts != indexed.attempts => false,
        location => salvaged.location == location,
    }
}

/// Infers messages' delivery states from their index entries, and returns them by sequence number.
///
/// Only messages that were delayed, leased, parked, requeued or moved are included. Other messages
/// need no stored state.
fn read_indexes(
    engine: &Engine,
    view: &View,
    suspects: &SuspectKeyspaces,
) -> Result<BTreeMap<u64, IndexedState>, StoreError> {
    let mut states = BTreeMap::new();
    let mut add =
        |space: Space, queue: QueueNo, sequence: u64, location: Location, attempts: Attempts| {
            let is_current = !suspects.has(space);
            if is_current || !states.contains_key(&sequence) {
                // The rebuild sets `dead` if the dead-letter record still exists.
                let row = PlaceRow {
                    location,
                    attempts,
                    dead: false,
                };
                states.insert(
                    sequence,
                    IndexedState {
                        queue,
                        row,
                        is_current,
                    },
                );
            }
        };
    let all = || Vec::new()..PAST_ALL_KEYS.to_vec();
    scan::scan_rows(engine, view, Space::Due, all(), |key, at: Address| {
        if let Some(time) = layout::first_number(key) {
            let location = Location::Waiting(Wait::Delay, Timestamp(time));
            add(
                Space::Due,
                at.queue,
                at.sequence,
                location,
                Attempts::default(),
            );
        }
    })?;
    for key in engine.keys(view, Space::Parked) {
        if let Some((queue, _, sequence)) = layout::split_ordered(&key?) {
            add(
                Space::Parked,
                queue,
                sequence,
                Location::Parked,
                Attempts::default(),
            );
        }
    }
    let grouped = scan::tagged(layout::FREE_IN_GROUP);
    for (space, range) in [(Space::Requeued, all()), (Space::Group, grouped)] {
        scan::scan_rows(engine, view, space, range, |key, row: IndexRow| {
            let queue = match space {
                Space::Group => layout::tagged_queue(key),
                _ => layout::split_ordered(key).map(|(queue, ..)| queue),
            };
            if row.placed
                && let Some((queue, sequence)) = queue.zip(layout::last_number(key))
            {
                add(space, queue, sequence, Location::Free, row.attempts);
            }
        })?;
    }
    Ok(states)
}
