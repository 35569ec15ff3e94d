//! After an accepted loss: every index and every count is made anew from bodies and places.
//!
//! A body says in which queue its message was put; a place row says where it stands when that is
//! not simply there and ready. A message whose removal was lost with the rest comes again; one
//! whose body was lost does not. One whose queue was lost stands in `recovered-N`. Takes time with
//! the number of messages: nothing else in the store does.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Range;

use oncue_core::message::Attempts;
use oncue_core::names::QueueName;
use oncue_core::queue::Counts;
use oncue_core::unit_of_work::RecordKind;

use super::body_row::BodyRow;
use super::codec::{BoundsRow, GroupCountsRow, Location, PlaceRow, ProgressRow, QueueRow};
use super::engine::{Engine, View, WriteFault};
use super::facts::{Facts, Placement};
use super::group_plan::GroupWork;
use super::layers::Extent;
use super::layout::{self, Key, QueueNo, Space};
use super::look::{PART_BYTES, read_body_row, read_parts};
use super::plan::{Batch, Planned, Progress};
use crate::StoreError;

/// Rows or messages in one batch.
const CHUNK: usize = 4096;

/// Commit numbers that are passed over, so that no revision of a state is given twice.
const LOST_COMMITS_MAX: u64 = 1 << 32;

/// Keyspaces that hold nothing but what follows from bodies and places.
pub(super) const DERIVED: [Space; 7] = [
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
    places: HashMap<u64, (QueueNo, PlaceRow)>,
    queues: BTreeMap<QueueNo, QueueRow>,
    counts_by_group: HashMap<Key, GroupCountsRow>,
}

/// Makes everything anew.
/// Describes each queue whose depth is not what it was counted as, and what was left out.
///
/// # Errors
/// A failed read or write; it can be tried again.
pub(super) fn rebuild(engine: &Engine) -> Result<Vec<String>, StoreError> {
    engine.fold(Extent::All, u64::MAX)?;
    let view = engine.frozen();
    let mut queues = read_queues(engine, &view)?;
    rename_twins(&mut queues);
    let mut depths = BTreeMap::new();
    for (number, row) in &mut queues {
        depths.insert(*number, std::mem::take(&mut row.counts).depth());
        row.cursors.clear();
    }
    let mut rebuild = Rebuild {
        engine,
        places: read_places(engine, &view)?,
        queues,
        counts_by_group: HashMap::new(),
    };
    for space in DERIVED {
        engine.tables.clear(space).map_err(WriteFault::from)?;
    }
    let mut lost = 0_u64;
    let mut batch = Batch::new(Progress::default());
    let mut planned = 0;
    for key in engine.keys(&view, Space::Body) {
        let Ok(sequence) = key?.try_into().map(u64::from_be_bytes) else {
            continue;
        };
        let body = match read_whole(engine, &view, sequence) {
            Err(StoreError::Corrupt(_) | StoreError::Gone) => {
                rebuild.drop_body(&view, sequence)?;
                lost += 1;
                continue;
            }
            read => read?,
        };
        rebuild.plan(&mut batch, &view, &body)?;
        planned += 1;
        if planned % CHUNK == 0 {
            rebuild.write(std::mem::replace(
                &mut batch,
                Batch::new(Progress::default()),
            ))?;
        }
    }
    rebuild.write(batch)?;
    rebuild.drop_stale_places(&view)?;
    rebuild.add_defined_queues(&view)?;
    rebuild.finish(&view)?;
    engine.fold(Extent::All, u64::MAX)?;
    let mut changes = Vec::new();
    for (number, row) in &rebuild.queues {
        let counted = depths.get(number).copied().unwrap_or(0);
        let (name, depth) = (&row.name, row.counts.depth());
        if depth != counted {
            changes.push(format!(
                "queue \"{name}\" has depth {depth}; its last readable count was {counted}"
            ));
        }
    }
    if lost > 0 {
        changes.push(format!("messages left out as unreadable: {lost}"));
    }
    Ok(changes)
}

fn empty_queue(name: String) -> QueueRow {
    QueueRow {
        name,
        counts: Counts::default(),
        cursors: Vec::new(),
    }
}

/// A queue whose deletion was lost has the name of the one that was defined after it.
fn rename_twins(queues: &mut BTreeMap<QueueNo, QueueRow>) {
    let mut names = BTreeSet::new();
    for (number, row) in queues.iter_mut().rev() {
        if !names.insert(row.name.clone()) {
            row.name = format!("recovered-{number}");
        }
    }
}

/// The rows of a range, but for damaged ones. A read that fails is no reason to give a row up.
fn read_rows<T: serde::de::DeserializeOwned>(
    engine: &Engine,
    view: &View,
    space: Space,
    range: Range<Key>,
    mut keep: impl FnMut(&[u8], T),
) -> Result<(), StoreError> {
    for row in engine.scan(view, space, &range.start, &range.end) {
        match row.and_then(|(key, record)| Ok((record.decode(space, &key)?, key))) {
            Ok((row, key)) => keep(&key, row),
            Err(StoreError::Corrupt(why)) => tracing::error!(why, "a damaged row is left out"),
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

pub(super) fn read_places(
    engine: &Engine,
    view: &View,
) -> Result<HashMap<u64, (QueueNo, PlaceRow)>, StoreError> {
    let all = layout::place(0, u8::MAX, 0)..layout::place(QueueNo::MAX, 0, u64::MAX);
    let mut places = HashMap::new();
    read_rows(engine, view, Space::Place, all, |key, row| {
        places
            .extend(layout::split_place(key).map(|(queue, _, sequence)| (sequence, (queue, row))));
    })?;
    Ok(places)
}

pub(super) fn read_queues(
    engine: &Engine,
    view: &View,
) -> Result<BTreeMap<QueueNo, QueueRow>, StoreError> {
    let all = layout::queues_prefix()..layout::after_prefix(&layout::queues_prefix());
    let mut queues = BTreeMap::new();
    read_rows(engine, view, Space::Meta, all, |key, row| {
        queues.extend(layout::tagged_queue(key).map(|number| (number, row)));
    })?;
    Ok(queues)
}

/// The row of a body all of whose parts can be read.
pub(super) fn read_whole(
    engine: &Engine,
    view: &View,
    sequence: u64,
) -> Result<BodyRow, StoreError> {
    let row = read_body_row(engine, view, sequence)?.ok_or(StoreError::Gone)?;
    for part in 0..u64::from(row.parts) {
        read_parts(engine, view, sequence, part * PART_BYTES, 1)?;
    }
    Ok(row)
}

impl Rebuild<'_> {
    /// Removes what is left of a message that cannot be read.
    fn drop_body(&self, view: &View, sequence: u64) -> Result<(), StoreError> {
        let start = layout::body(sequence);
        let pairs = view.scan(Space::Body, &start, &layout::after_prefix(&start));
        let rows: Vec<_> = pairs
            .flatten()
            .map(|(key, _)| ((Space::Body, key), None))
            .collect();
        Ok(self.engine.write(rows)?)
    }

    /// Removes places whose messages are gone, or stand in another queue too.
    fn drop_stale_places(&self, view: &View) -> Result<(), StoreError> {
        let mut stale = Vec::new();
        for key in self.engine.keys(view, Space::Place) {
            let key = key?;
            if let Some((queue, _, sequence)) = layout::split_place(&key)
                && (self
                    .places
                    .get(&sequence)
                    .is_none_or(|(chosen, _)| *chosen != queue)
                    || read_body_row(self.engine, &self.engine.view(), sequence)?.is_none())
            {
                stale.push(((Space::Place, key.into()), None));
            }
        }
        Ok(stale
            .chunks(CHUNK)
            .try_for_each(|rows| self.engine.write(rows.to_vec()))?)
    }

    /// A queue whose definition has outlived its row is there, and empty.
    fn add_defined_queues(&mut self, view: &View) -> Result<(), StoreError> {
        let known: BTreeSet<String> = self.queues.values().map(|row| row.name.clone()).collect();
        let progress: ProgressRow = self.engine.meta(layout::PROGRESS_KEY).unwrap_or_default();
        for key in self.engine.keys(view, Space::Meta) {
            if let Some((RecordKind::Queue, name)) = layout::split_record(&key?)
                && !known.contains(name)
                && name.parse::<QueueName>().is_ok()
            {
                let next = self.queues.last_key_value().map_or(0, |(last, _)| last + 1);
                self.queues
                    .insert(next.max(progress.next_queue), empty_queue(name.to_owned()));
            }
        }
        Ok(())
    }

    /// Plans the indexes of one message.
    fn plan(&mut self, batch: &mut Batch, view: &View, body: &BodyRow) -> Result<(), StoreError> {
        let sequence = body.header.id.sequence.0;
        let place = self.places.get(&sequence);
        let queue = place.map_or(body.queue, |(queue, _)| *queue);
        self.queues
            .entry(queue)
            .or_insert_with(|| empty_queue(format!("recovered-{queue}")));
        let dead_record = layout::dead_letter(sequence);
        let dead = match self.engine.get(view, Space::Place, &dead_record) {
            Err(StoreError::Corrupt(_)) => false,
            read => read?.is_some(),
        };
        let placement = match place {
            Some((
                _,
                PlaceRow {
                    location, attempts, ..
                },
            )) => Placement {
                location: *location,
                attempts: *attempts,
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
        let facts = Facts::new(queue, &body.header, body.parts);
        if let Some(name) = &facts.group {
            let key = layout::group_counts(queue, name);
            let group_counts = || self.counts_by_group.get(&key).cloned().unwrap_or_default();
            let work = || GroupWork::new(queue, name.clone(), group_counts());
            batch.groups.entry(key.clone()).or_insert_with(work);
        }
        if let Some(id) = &facts.correlation {
            let key = layout::correlation(queue, id, facts.priority, sequence);
            batch.set(Space::Correlation, key, Planned::Bare);
        }
        batch.plan_enter(&facts, &placement);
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
        let mut progress: ProgressRow = self.engine.meta(layout::PROGRESS_KEY).unwrap_or_default();
        progress.commit += LOST_COMMITS_MAX;
        batch.put_row(Space::Meta, layout::PROGRESS_KEY.to_vec(), &progress);
        self.engine.write(batch.changes())?;
        Ok(())
    }

    fn task_bytes(&self, view: &View) -> u64 {
        let rows = self
            .engine
            .scan(view, Space::Tasks, &[], layout::PAST_ALL_KEYS)
            .flatten();
        rows.map(|(_, record)| record.payload().len() as u64).sum()
    }
}
