//! Rebuilds all indexes and counts from the message bodies and state rows, after a loss was
//! accepted.
//!
//! A body row names the queue to which the message was put. A state row, if there is one, gives its
//! current queue and state. A message whose removal was lost is delivered again, and a message
//! whose body was lost is dropped. Messages of a lost queue go to a queue named `recovered-N`.
//! Unlike normal startup, this takes time proportional to the number of messages.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use oncue_core::message::Attempts;
use oncue_core::names::QueueName;
use oncue_core::queue::Counts;
use oncue_core::unit_of_work::RecordKind;

use super::losses::{self, Losses, SuspectKeyspaces};
use super::names::QueueNames;
use super::{scan, states};
use crate::StoreError;
use crate::embedded::batch::groups::GroupWork;
use crate::embedded::batch::{Batch, Planned, Progress};
use crate::embedded::directory::archive::Archive;
use crate::embedded::engine::layers::Extent;
use crate::embedded::engine::{Change, Engine, View, WriteFault};
use crate::embedded::format::body_row::BodyRow;
use crate::embedded::format::codec::{
    BoundsRow, GroupCountsRow, Location, PlaceRow, ProgressRow, QueueRow, split_state,
};
use crate::embedded::format::layout::{self, Key, QueueNo, Space};
use crate::embedded::index::message::{MessageInfo, Placement};

/// The number of rows or messages that a repair writes in one batch.
const CHUNK: usize = 4096;

/// The amount that a repair adds to the commit number, to skip any numbers that lost commits may
/// have used.
///
/// Plugins see commit numbers as revisions of their state, so a number must never be reused.
const LOST_COMMITS_MAX: u64 = 1 << 32;

/// The keyspaces that can be rebuilt entirely from the message bodies and state rows.
const DERIVED: [Space; 7] = [
    Space::Ready,
    Space::Requeued,
    Space::Group,
    Space::Due,
    Space::Expiry,
    Space::Parked,
    Space::Correlation,
];

struct Rebuild<'a> {
    engine: &'a Engine,
    /// The queue of each message that has a row in the `Place` keyspace, as sorted `(sequence
    /// number, queue)` pairs. A message has that row once it has been delayed, leased, requeued or
    /// moved.
    places: Vec<(u64, QueueNo)>,
    progress: ProgressRow,
    queues: BTreeMap<QueueNo, QueueRow>,
    names: QueueNames,
    counts_by_group: HashMap<Key, GroupCountsRow>,
}

/// Deletes what is left of the unrecoverable messages in `lost`, and rebuilds all indexes and queue
/// counts from the surviving messages.
///
/// Adds a queue to the repair report if its depth has changed or its definition is lost. The call
/// can be retried after an error.
pub(crate) fn rebuild(
    engine: &Engine,
    lost: &Losses,
    suspects: &SuspectKeyspaces,
    archive: &Archive,
) -> Result<(), StoreError> {
    write_in_chunks(engine, &lost.marks)?;
    remove_lost(engine, lost)?;
    if suspects.stale.contains(&Space::Place) {
        write_in_chunks(engine, &states::recover(engine, suspects, archive)?)?;
    }
    engine.flush(Extent::All, u64::MAX)?;
    let view = engine.snapshot();
    let mut queues = scan::read_queues(engine, &view)?;
    let names = QueueNames::read(engine, &view)?;
    let mut depths = BTreeMap::new();
    for (number, row) in &mut queues {
        depths.insert(*number, std::mem::take(&mut row.counts).depth());
        row.cursors.clear();
        row.name = names.of(*number);
    }
    let mut places = Vec::new();
    scan::scan_entries(engine, &view, Space::Place, |queue, sequence| {
        places.push((sequence, queue));
    })?;
    places.sort_unstable();
    let mut progress: ProgressRow = engine.meta(layout::PROGRESS_KEY).unwrap_or_default();
    progress.next_queue = progress.next_queue.max(lost.next_queue);
    let mut rebuild = Rebuild {
        engine,
        places,
        progress,
        queues,
        names,
        counts_by_group: HashMap::new(),
    };
    for space in DERIVED {
        engine.tables.clear(space).map_err(WriteFault::from)?;
    }
    rebuild.index_messages(&view)?;
    rebuild.drop_stale_places(&view)?;
    rebuild.add_defined_queues(&view)?;
    // Report first, because the old counts are overwritten next and a resumed repair could not
    // compare them.
    rebuild.report(&view, &depths, archive)?;
    rebuild.finish(&view)?;
    engine.flush(Extent::All, u64::MAX)?;
    Ok(())
}

/// Deletes the idempotency keys of the unrecoverable messages in `lost`, and then any surviving
/// parts of their bodies.
fn remove_lost(engine: &Engine, lost: &Losses) -> Result<(), StoreError> {
    let keys = lost.keys.iter();
    let mut rows: Vec<Change> = keys
        .map(|key| ((Space::Dedup, key.as_slice().into()), None))
        .collect();
    for sequence in lost.messages.keys() {
        let start = layout::body(*sequence);
        let end = layout::after_prefix(&start);
        let remains = engine.view().scan(Space::Body, &start, &end).flatten();
        rows.extend(remains.map(|(key, _)| ((Space::Body, key), None)));
    }
    write_in_chunks(engine, &rows)
}

fn write_in_chunks(engine: &Engine, rows: &[Change]) -> Result<(), StoreError> {
    let mut chunks = rows.chunks(CHUNK);
    Ok(chunks.try_for_each(|rows| engine.write(rows.to_vec()))?)
}

/// Returns the text for the repair report when a queue's rebuilt `depth` differs from `counted`,
/// the depth that was stored before the repair.
fn explain_difference(counted: i64, depth: i64) -> &'static str {
    if depth > counted {
        "That count may be outdated, or removed messages may have reappeared and will be delivered \
         again. A higher count does not rule out lost messages"
    } else {
        "Messages put after that count was saved may be lost too, so the loss may be larger than \
         the difference"
    }
}

fn empty_queue(name: String) -> QueueRow {
    QueueRow {
        name,
        counts: Counts::default(),
        cursors: Vec::new(),
    }
}

impl Rebuild<'_> {
    /// Returns the queue that a message is in according to the `Place` keyspace, or `None` if the
    /// message has no row there.
    fn placed_in(&self, sequence: u64) -> Option<QueueNo> {
        // After data loss, a message may have rows for several queues. The queue with the highest
        // id is then chosen.
        let behind = self.places.partition_point(|(it, _)| *it <= sequence);
        let (found, queue) = self.places[..behind].last()?;
        (*found == sequence).then_some(*queue)
    }

    fn index_messages(&mut self, view: &View) -> Result<(), StoreError> {
        let new_batch = || Batch::new(Progress::default());
        let (mut batch, mut planned) = (new_batch(), 0);
        scan::scan_bodies(self.engine, view, |_, body| {
            self.plan(&mut batch, view, &body.map_err(StoreError::Corrupt)?)?;
            planned += 1;
            if planned % CHUNK == 0 {
                self.write(std::mem::replace(&mut batch, new_batch()))?;
            }
            Ok(())
        })?;
        self.write(batch)
    }

    /// Deletes obsolete records of delivery state. A record is obsolete if its message no longer
    /// exists or is now in a different queue.
    fn drop_stale_places(&self, view: &View) -> Result<(), StoreError> {
        let mut stale = Vec::new();
        for key in self.engine.keys(view, Space::Place) {
            let key = key?;
            let Some((queue, _, sequence)) = layout::split_place(&key) else {
                continue;
            };
            let body = || self.engine.get(view, Space::Body, &layout::body(sequence));
            if self.placed_in(sequence) != Some(queue) || body()?.is_none() {
                stale.push(((Space::Place, key.into()), None));
            }
        }
        write_in_chunks(self.engine, &stale)
    }

    fn report(
        &self,
        view: &View,
        depths: &BTreeMap<QueueNo, i64>,
        archive: &Archive,
    ) -> Result<(), StoreError> {
        let (mut changes, mut undefined) = (Vec::new(), Vec::new());
        for (number, row) in &self.queues {
            let (name, depth) = (&row.name, row.counts.depth());
            let noun = if depth == 1 { "message" } else { "messages" };
            match depths.get(number) {
                Some(counted) if *counted == depth => {}
                // Later commits may be lost too, so this count need not be the queue's last depth.
                Some(counted) => changes.push(format!(
                    "queue \"{name}\" has {depth} {noun} after the repair; its last readable count \
                     was {counted}. {meaning}",
                    meaning = explain_difference(*counted, depth)
                )),
                None => changes.push(format!(
                    "queue \"{name}\" has {depth} {noun} after the repair; its depth before the \
                     damage is unknown"
                )),
            }
            if !scan::is_defined(self.engine, view, name)? {
                undefined.push(format!("{} queue={name}", losses::DEFINITION));
            }
        }
        archive.report(&changes).map_err(WriteFault::from)?;
        losses::record(archive, undefined)
    }

    /// Recreates each queue that still has a definition but has lost its stored metadata. The queue
    /// starts out empty.
    fn add_defined_queues(&mut self, view: &View) -> Result<(), StoreError> {
        let known: BTreeSet<String> = self.queues.values().map(|row| row.name.clone()).collect();
        for key in self.engine.keys(view, Space::Meta) {
            if let Some((RecordKind::Queue, name)) = layout::split_record(&key?)
                && !known.contains(name)
                && name.parse::<QueueName>().is_ok()
            {
                let next = self.queues.last_key_value().map_or(0, |(last, _)| last + 1);
                self.queues.insert(
                    next.max(self.progress.next_queue),
                    empty_queue(name.to_owned()),
                );
            }
        }
        Ok(())
    }

    /// Adds the rebuilt index entries for one message to `batch`.
    fn plan(&mut self, batch: &mut Batch, view: &View, body: &BodyRow) -> Result<(), StoreError> {
        let sequence = body.header.id.sequence.0;
        let placed_in = self.placed_in(sequence);
        let queue = placed_in.unwrap_or(body.queue);
        let info = MessageInfo::new(queue, &body.header, body.parts);
        let key = layout::place(queue, info.priority, sequence);
        let place = match placed_in {
            Some(_) => self.engine.get(view, Space::Place, &key)?,
            None => None,
        };
        self.queues
            .entry(queue)
            .or_insert_with(|| empty_queue(self.names.of(queue)));
        let dead_record = layout::dead_letter(sequence);
        let dead = match self.engine.get(view, Space::Place, &dead_record) {
            Err(StoreError::Corrupt(_)) => false,
            read => read?.is_some(),
        };
        let placement = match place
            .map(|row| row.decode(Space::Place, &key))
            .transpose()?
        {
            Some(PlaceRow {
                location, attempts, ..
            }) => Placement {
                location,
                attempts,
                placed: true,
                dead,
            },
            None => Placement {
                location: Location::Free,
                attempts: Attempts::default(),
                placed: false,
                dead,
            },
        };
        if let Some(name) = &info.group {
            let key = layout::group_counts(queue, name);
            let group_counts = || self.counts_by_group.get(&key).cloned().unwrap_or_default();
            let work = || GroupWork::new(queue, name.clone(), group_counts());
            batch.groups.entry(key.clone()).or_insert_with(work);
        }
        if let Some(id) = &info.correlation {
            let key = layout::correlation(queue, id, info.priority, sequence);
            batch.set(Space::Correlation, key, Planned::KeyOnly);
        }
        batch.plan_enter(&info, &placement);
        Ok(())
    }

    fn write(&mut self, mut batch: Batch) -> Result<(), StoreError> {
        batch.finish_groups(self.engine, &self.engine.view())?;
        for (key, work) in &batch.groups {
            self.counts_by_group
                .insert(key.clone(), work.group_counts.clone());
        }
        for (number, delta) in &batch.queues {
            if let Some(row) = self.queues.get_mut(number) {
                row.counts += delta;
            }
        }
        batch.lower_cursors(&mut self.queues);
        self.engine.write(batch.changes())?;
        Ok(())
    }

    fn finish(&self, view: &View) -> Result<(), StoreError> {
        let mut batch = Batch::new(Progress::default());
        for (number, row) in &self.queues {
            batch.put_row(Space::Meta, layout::queue(*number), row);
        }
        for space in layout::BOUNDED {
            let total = if space == Space::Tasks {
                self.task_bytes(view)
            } else {
                0
            };
            batch.put_row(
                Space::Meta,
                layout::bounds(space),
                &BoundsRow { low: (0, 0), total },
            );
        }
        let progress = ProgressRow {
            commit: self.progress.commit.max(self.last_revision(view)) + LOST_COMMITS_MAX,
            ..self.progress
        };
        batch.put_row(Space::Meta, layout::PROGRESS_KEY.to_vec(), &progress);
        self.engine.write(batch.changes())?;
        Ok(())
    }

    /// Returns the highest revision in the stored plugin state.
    ///
    /// Revisions are commit numbers, so the result is a lower bound for rebuilding a lost commit
    /// counter.
    fn last_revision(&self, view: &View) -> u64 {
        let rows = self
            .engine
            .scan(view, Space::State, &[], layout::PAST_ALL_KEYS);
        let revisions = rows.flatten().filter_map(|(key, record)| {
            let (revision, _) = split_state(&key, record.payload()).ok()?;
            Some(revision.0)
        });
        revisions.max().unwrap_or(0)
    }

    fn task_bytes(&self, view: &View) -> u64 {
        let rows = self
            .engine
            .scan(view, Space::Tasks, &[], layout::PAST_ALL_KEYS)
            .flatten();
        rows.map(|(_, record)| record.payload().len() as u64).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_grown_queue_is_reported_with_reappeared_messages() {
        assert!(explain_difference(3, 4).contains("reappeared"));
        assert!(!explain_difference(4, 3).contains("reappeared"));
    }
}
