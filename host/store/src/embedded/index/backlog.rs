//! Finds the oldest message of a queue's backlog. See [`crate::Store::oldest_in_backlog`].
//!
//! The search reads index rows, so passing a delayed message does not read that message. It is
//! split into steps of bounded length, between which the caller releases the index.

use oncue_core::message::MAX_PRIORITY;
use oncue_core::names::QueueName;
use oncue_core::time::Timestamp;
use oncue_core::unit_of_work::Wait;

use super::Index;
use super::by_lane::ByLane;
use crate::StoreError;
use crate::embedded::engine::Engine;
use crate::embedded::format::codec::Location;
use crate::embedded::format::layout::{self, QueueNo};

/// The maximum number of index rows that the search for a queue's oldest message scans before it
/// releases the index lock.
const STEP_ROWS: usize = 2_000;

/// The indexes that together list every message of a queue. `None` stands for the in-memory list of
/// non-persistent messages.
const INDEXES: [Option<ByLane>; 5] = [
    None,
    Some(ByLane::Ready),
    Some(ByLane::Requeued),
    Some(ByLane::Member),
    Some(ByLane::Place),
];

/// An iterator over one of a queue's indexes, in arrival order. It yields each message's sequence
/// number and delivery state.
type Rows<'a> = Box<dyn Iterator<Item = Result<(u64, Location), StoreError>> + 'a>;

/// A resumable position in the search for a queue's oldest message: an index, a priority, and the
/// next sequence number to read.
struct Scan {
    index: Option<ByLane>,
    priority: u8,
    from: u64,
}

/// A resumable search for the oldest message in a queue's backlog. It runs in short steps, so that
/// the index can be unlocked between them.
pub(crate) struct BacklogSearch {
    remaining: Vec<Scan>,
    /// The earliest put time found so far.
    pub(crate) oldest: Option<Timestamp>,
}

impl BacklogSearch {
    pub(crate) fn new() -> Self {
        let scans = (0..=MAX_PRIORITY).flat_map(|priority| {
            INDEXES.map(|index| Scan {
                index,
                priority,
                from: 0,
            })
        });
        Self {
            remaining: scans.collect(),
            oldest: None,
        }
    }

    /// Continues the search for the queue's oldest message, scanning at most [`STEP_ROWS`] index
    /// rows. Returns whether the search is complete.
    pub(crate) fn step(
        &mut self,
        engine: &Engine,
        index: &Index,
        queue: &QueueName,
    ) -> Result<bool, StoreError> {
        let Some(number) = index.number(queue) else {
            return Ok(true);
        };
        let mut scanned = 0;
        while let Some(scan) = self.remaining.pop() {
            for row in rows(engine, index, number, &scan).into_iter().flatten() {
                let (from, location) = row?;
                if scanned >= STEP_ROWS {
                    self.remaining.push(Scan { from, ..scan });
                    return Ok(false);
                }
                scanned += 1;
                if !matches!(location, Location::Waiting(Wait::Delay | Wait::Defer, _))
                    && !index.held.contains_key(&from)
                    && let Some(found) = index.locate(engine, number, from)?
                {
                    let time = found.message.header.put_time;
                    self.oldest = Some(self.oldest.map_or(time, |oldest| oldest.min(time)));
                    break;
                }
            }
        }
        Ok(true)
    }
}

/// Returns an iterator that resumes `scan` over an index of the queue with id `number`. It yields
/// each message's sequence number and state.
///
/// Returns `None` if the index is known to have no entries of interest.
fn rows<'a>(engine: &Engine, index: &'a Index, number: QueueNo, scan: &Scan) -> Option<Rows<'a>> {
    // The search is for the queue's oldest message. `Place` and `Parked` matter to it only if some
    // message is leased, retrying or parked.
    let (queue, inverse) = (index.queues.get(&number)?, MAX_PRIORITY - scan.priority);
    let Some(kind) = scan.index else {
        let ranks = (queue.non_persistent).range((inverse, scan.from)..=(inverse, u64::MAX));
        return Some(Box::new(ranks.filter_map(move |(_, sequence)| {
            let message = index.non_persistent.messages.get(sequence)?;
            Some(Ok((*sequence, message.placement.location)))
        })));
    };
    let lane = queue.lanes.get(usize::from(scan.priority));
    let (lane, counts) = (lane.and_then(|lane| lane.as_deref()), &queue.counts);
    let low = match kind {
        ByLane::Ready => lane?.ready.low(),
        ByLane::Requeued => lane?.requeued.low(),
        ByLane::Member => lane?.member.low(),
        ByLane::Place | ByLane::Parked => {
            (counts.leased + counts.retrying + counts.parked > 0).then_some(0)
        }
    }?;
    let [start, end] = [low.max(scan.from), u64::MAX].map(|it| kind.key(number, (inverse, it)));
    let rows = engine.scan(&index.view, kind.space(), &start, &end);
    Some(Box::new(rows.filter_map(move |row| {
        let read = row.and_then(|(key, record)| {
            let (location, _) = kind.read(&key, &record)?;
            Ok(layout::last_number(&key).map(|sequence| (sequence, location)))
        });
        read.transpose()
    })))
}
