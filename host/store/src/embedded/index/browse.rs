//! Lists a queue's messages page by page, ordered by state, then priority, then arrival.
//!
//! A browse reads the indexes on disk directly and bypasses the cached windows, so that it does not
//! increase the store's memory use.

use std::iter::Peekable;
use std::ops::Bound;

use oncue_core::cursor;
use oncue_core::message::MAX_PRIORITY;
use oncue_core::message_limits::PageSize;
use oncue_core::names::QueueName;

use super::Index;
use super::by_lane::{ByLane, Rank};
use super::lookup::FoundMessage;
use crate::embedded::engine::Engine;
use crate::embedded::format::codec::{Location, Record, corrupt};
use crate::embedded::format::layout::{Key, QueueNo};
use crate::{Browse, Browsed, MessageState, Page, StoreError};

/// The maximum number of rows scanned for one page, which bounds its latency. The next page
/// continues where the scan stopped.
const SCANNED_ROWS_MAX: usize = 20_000;

/// The message states by which a queue's browse results are sorted. The results have one section
/// per state, in the order of these variants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Section {
    Ready,
    InUnit,
    Leased,
    Waiting,
    GroupHeld,
    Parked,
}

const SECTIONS: [Section; 6] = [
    Section::Ready,
    Section::InUnit,
    Section::Leased,
    Section::Waiting,
    Section::GroupHeld,
    Section::Parked,
];

/// The result of advancing a browse by one message.
enum Next {
    Found(Box<FoundMessage>),
    /// The message at this position cannot be read.
    Damaged(Rank),
    /// The scan reached its row limit at this position without finding a message.
    ScanLimit(Rank),
    End,
}

/// A row from an index scan: the message's position in browse order, the row's storage key, and its
/// value.
type LaneRow = Result<(Rank, Key, Record), StoreError>;

type LaneScan = Peekable<Box<dyn Iterator<Item = LaneRow>>>;

/// An iterator for browsing a queue's messages in one state, such as ready. Those messages can be
/// spread over several on-disk indexes, which it merges.
///
/// A browse keeps the iterator open for a whole page of results, so that each row is read only
/// once.
struct Lanes {
    section: Section,
    scans: Vec<(ByLane, LaneScan)>,
    /// The last result of [`Index::next_stored`], kept until the browse has passed it. The flag is
    /// `true` if there is a message at that position, and `false` if the scan merely paused there.
    ahead: Option<(Rank, bool)>,
}

impl Lanes {
    /// Returns the next row of the merged indexes, by priority and then sequence number, and the
    /// index that it came from. A pending read error is returned before any row.
    fn next(&mut self) -> Option<(ByLane, LaneRow)> {
        let heads = self.scans.iter_mut().filter_map(|(kind, scan)| {
            let rank = scan.peek()?.as_ref().ok().map(|(rank, ..)| *rank);
            Some((rank, *kind, scan))
        });
        let (_, kind, scan) = heads.min_by_key(|(rank, ..)| *rank)?;
        Some((kind, scan.next()?))
    }
}

/// A pagination cursor for browsing a queue. It marks where the previous page ended, and is valid
/// only for that queue.
///
/// Its text form is `SECTION.INVERSE.SEQUENCE`:
///
/// - `SECTION` is the message state being listed, such as ready.
/// - `INVERSE` is the maximum priority minus the message's priority.
/// - `SEQUENCE` is the message's sequence number in hexadecimal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Cursor {
    section: Section,
    rank: Rank,
}

impl Cursor {
    fn write(self, queue: &QueueName) -> String {
        let (section, (inverse, sequence)) = (self.section as u8, self.rank);
        cursor::seal(
            &[queue.as_str()],
            &format!("{section}.{inverse}.{sequence:x}"),
        )
    }

    fn read(text: &str, queue: &QueueName) -> Result<Self, StoreError> {
        let read = || {
            let mut parts = cursor::open(&[queue.as_str()], text)?.splitn(3, '.');
            let section = *SECTIONS.get(parts.next()?.parse::<usize>().ok()?)?;
            let inverse = parts.next()?.parse().ok()?;
            let sequence = u64::from_str_radix(parts.next()?, 16).ok()?;
            Some(Self {
                section,
                rank: (inverse, sequence),
            })
        };
        read().ok_or(StoreError::BadCursor)
    }
}

impl Index {
    /// Returns one page of a queue's messages. See [`crate::Store::browse`].
    pub(crate) fn browse(&mut self, engine: &Engine, browse: &Browse) -> Result<Page, StoreError> {
        let number = self
            .number(&browse.queue)
            .ok_or_else(|| StoreError::UnknownQueue(browse.queue.clone()))?;
        let from = browse.cursor.as_deref();
        let from = from.map(|text| Cursor::read(text, &browse.queue));
        let from = from.transpose()?;
        let (mut page, mut size) = (Page::default(), PageSize::default());
        let mut last = from;
        let mut scanned = 0;
        // The damaged messages after `last`. If the page ends there, the next page counts them.
        let mut damaged_ahead = 0;
        for section in SECTIONS {
            if from.is_some_and(|cursor| section < cursor.section)
                || (browse.ready_only && section != Section::Ready)
                || self.section_size(number, section) == 0
            {
                continue;
            }
            let mut rank = from
                .filter(|cursor| cursor.section == section)
                .map(|cursor| cursor.rank);
            let mut lanes = self.open_lanes(engine, number, section, rank);
            // Search for one more message than requested, so that the last page has no cursor.
            loop {
                let found =
                    match self.next_in(engine, number, &mut lanes, rank, browse, &mut scanned)? {
                        Next::End => break,
                        Next::Damaged(here) => {
                            rank = Some(here);
                            damaged_ahead += 1;
                            continue;
                        }
                        Next::ScanLimit(rank) => {
                            page.damaged += damaged_ahead;
                            page.next = Some(Cursor { section, rank }.write(&browse.queue));
                            return Ok(page);
                        }
                        Next::Found(found) => found,
                    };
                let here = (MAX_PRIORITY - found.info.priority, found.info.sequence);
                if page.messages.len() >= browse.max || size.is_full() {
                    page.next = last.map(|cursor| cursor.write(&browse.queue));
                    return Ok(page);
                }
                page.damaged += std::mem::take(&mut damaged_ahead);
                rank = Some(here);
                last = Some(Cursor {
                    section,
                    rank: here,
                });
                let state = self.state_of(
                    engine,
                    &found.info,
                    found.placement.location,
                    found.holder.is_some(),
                )?;
                size.add(&found.message);
                page.messages.push(Browsed {
                    message: found.message,
                    state,
                });
            }
        }
        page.damaged += damaged_ahead;
        Ok(page)
    }

    fn section_size(&self, number: QueueNo, section: Section) -> i64 {
        let Some(queue) = self.queues.get(&number) else {
            return 0;
        };
        let counts = &queue.counts;
        match section {
            Section::Ready => counts.ready.iter().sum(),
            Section::InUnit => counts.in_unit,
            Section::Leased => counts.leased,
            Section::Waiting => counts.delayed + counts.retrying + counts.deferred,
            Section::GroupHeld => counts.group_held,
            Section::Parked => counts.parked,
        }
    }

    /// Advances a browse to the first unexpired message after position `rank`. An unreadable
    /// message is returned as `Next::Damaged`.
    ///
    /// Only messages in the state `lanes.section` are considered. `scanned` counts the rows read,
    /// so that the scan can stop at its row limit.
    fn next_in(
        &mut self,
        engine: &Engine,
        number: QueueNo,
        lanes: &mut Lanes,
        mut rank: Option<Rank>,
        browse: &Browse,
        scanned: &mut usize,
    ) -> Result<Next, StoreError> {
        while let Some((next, fits)) = self.rank_after(engine, number, lanes, rank, scanned)? {
            if !fits {
                return Ok(Next::ScanLimit(next));
            }
            rank = Some(next);
            let found = match self.locate_listed(engine, number, next.1) {
                Ok(Some(found)) => found,
                Ok(None) => continue,
                Err(StoreError::Corrupt(why)) => {
                    tracing::warn!(why, sequence = next.1, "a browse skipped a damaged message");
                    return Ok(Next::Damaged(next));
                }
                Err(error) => return Err(error),
            };
            if found.info.expires.is_none_or(|time| time > browse.now) {
                return Ok(Next::Found(Box::new(found)));
            }
        }
        Ok(Next::End)
    }

    /// Returns the position of the next message to list after `rank`, or `None` if there is none.
    /// Only messages in the state that `lanes` was opened for count.
    ///
    /// The returned flag is `false` if the scan reached its row limit first. The position is then
    /// where it stopped.
    fn rank_after(
        &mut self,
        engine: &Engine,
        number: QueueNo,
        lanes: &mut Lanes,
        rank: Option<Rank>,
        scanned: &mut usize,
    ) -> Result<Option<(Rank, bool)>, StoreError> {
        if lanes.section == Section::InUnit {
            let held = self.held.values().filter(|held| held.info.queue == number);
            let ranks = held.map(|held| (MAX_PRIORITY - held.info.priority, held.info.sequence));
            let first = ranks.filter(|one| Some(*one) > rank).min();
            return Ok(first.map(|rank| (rank, true)));
        }
        let non_persistent = self
            .non_persistent_after(engine, number, lanes.section, rank)?
            .map(|rank| (rank, true));
        if lanes.ahead.is_none_or(|(ahead, _)| Some(ahead) <= rank) {
            lanes.ahead = self.next_stored(engine, number, lanes, scanned)?;
        }
        Ok([non_persistent, lanes.ahead].into_iter().flatten().min())
    }

    fn non_persistent_after(
        &mut self,
        engine: &Engine,
        number: QueueNo,
        section: Section,
        rank: Option<Rank>,
    ) -> Result<Option<Rank>, StoreError> {
        let mut position = rank;
        loop {
            let start = position.map_or(Bound::Unbounded, Bound::Excluded);
            let non_persistent = self.queues.get(&number).map(|queue| &queue.non_persistent);
            let next = non_persistent.and_then(|non_persistent| {
                non_persistent
                    .range((start, Bound::Unbounded))
                    .next()
                    .copied()
            });
            let Some(rank) = next else { return Ok(None) };
            position = Some(rank);
            let Some(message) = self.non_persistent.messages.get(&rank.1) else {
                continue;
            };
            let (info, location) = (message.info.clone(), message.placement.location);
            let held = self.held.contains_key(&rank.1);
            if section_of(self.state_of(engine, &info, location, held)?) == section {
                return Ok(Some(rank));
            }
        }
    }

    /// Opens an iterator for browsing a queue's persistent messages in one state, such as ready.
    /// `section` selects the state, and `rank` is the position after which to start.
    fn open_lanes(
        &self,
        engine: &Engine,
        number: QueueNo,
        section: Section,
        rank: Option<Rank>,
    ) -> Lanes {
        let kinds: &[ByLane] = match section {
            Section::Ready => &[ByLane::Ready, ByLane::Requeued, ByLane::Member],
            Section::InUnit => &[],
            Section::GroupHeld => &[ByLane::Requeued, ByLane::Member],
            Section::Leased | Section::Waiting => &[ByLane::Place],
            Section::Parked => &[ByLane::Parked],
        };
        let mut scans = Vec::new();
        for &kind in kinds {
            let low = self.lowest_rank(number, kind);
            if low.is_none() && !matches!(kind, ByLane::Place | ByLane::Parked) {
                // The index is empty, and scanning it would walk over all its tombstones.
                continue;
            }
            let (start, end) = kind.range(number, rank, low);
            let rows = engine.scan(&self.view, kind.space(), &start, &end);
            let rows: Box<dyn Iterator<Item = LaneRow>> = Box::new(rows.filter_map(move |row| {
                let placed = row.map(|(key, record)| {
                    let (_, priority, sequence) = kind.split(&key)?;
                    Some(((MAX_PRIORITY - priority, sequence), key, record))
                });
                placed.transpose()
            }));
            scans.push((kind, rows.peekable()));
        }
        Lanes {
            section,
            scans,
            ahead: None,
        }
    }

    /// Advances `lanes` to the next persistent message to list, and returns its position. Returns
    /// `None` if there is none.
    ///
    /// The returned flag is `false` if the scan reached its row limit first. The position is then
    /// where it stopped.
    fn next_stored(
        &mut self,
        engine: &Engine,
        number: QueueNo,
        lanes: &mut Lanes,
        scanned: &mut usize,
    ) -> Result<Option<(Rank, bool)>, StoreError> {
        let section = lanes.section;
        while let Some((kind, row)) = lanes.next() {
            let (here @ (_, sequence), key, record) = row?;
            *scanned += 1;
            if sequence == u64::MAX {
                // A later scan could not start after this sequence number.
                return Err(corrupt(
                    kind.space(),
                    &key,
                    "has an invalid sequence number",
                ));
            }
            if self.held.contains_key(&sequence) {
                continue;
            }
            let (location, group) = kind.read(&key, &record)?;
            let fits = match (location, section) {
                (Location::Leased { .. }, Section::Leased)
                | (Location::Waiting(..), Section::Waiting)
                | (Location::Parked, Section::Parked) => true,
                (Location::Free, Section::Ready | Section::GroupHeld) => {
                    let ready = match &group {
                        Some(name) => self.group(engine, number, name)?.is_ready(sequence),
                        None => true,
                    };
                    ready == (section == Section::Ready)
                }
                _ => false,
            };
            if fits || *scanned > SCANNED_ROWS_MAX {
                return Ok(Some((here, fits)));
            }
        }
        Ok(None)
    }

    /// Returns a lower bound on the positions of the live entries in the queue's index `kind`, so
    /// that a scan can skip the tombstones before it.
    ///
    /// Returns `None` if the index is empty. Also returns `None` for `Place` and `Parked`, which
    /// track no such bound.
    fn lowest_rank(&self, number: QueueNo, kind: ByLane) -> Option<Rank> {
        if matches!(kind, ByLane::Place | ByLane::Parked) {
            return None;
        }
        let queue = self.queues.get(&number)?;
        let lanes = queue.lanes.iter().enumerate().rev();
        let mut lows = lanes.filter_map(|(priority, lane)| {
            let lane = lane.as_deref()?;
            let low = match kind {
                ByLane::Ready => lane.ready.low(),
                ByLane::Requeued => lane.requeued.low(),
                ByLane::Member | ByLane::Place | ByLane::Parked => lane.member.low(),
            }?;
            Some((MAX_PRIORITY - u8::try_from(priority).ok()?, low))
        });
        lows.next()
    }
}

fn section_of(state: MessageState) -> Section {
    match state {
        MessageState::Ready => Section::Ready,
        MessageState::InUnit => Section::InUnit,
        MessageState::Leased(_) => Section::Leased,
        MessageState::Waiting(..) => Section::Waiting,
        MessageState::GroupHeld => Section::GroupHeld,
        MessageState::Parked => Section::Parked,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cursor_reads_back_and_nothing_else_does() {
        let at = Cursor {
            section: Section::Waiting,
            rank: (4, 0xabc),
        };
        let q = QueueName::new("q").expect("a name");
        assert_eq!(Cursor::read(&at.write(&q), &q), Ok(at));
        // First valid seals around malformed positions, then a cursor of another queue.
        for place in ["", "3", "3.4", "9.0.0", "3.4.g", "-1.0.0"] {
            let text = cursor::seal(&["q"], place);
            let read = Cursor::read(&text, &q);
            assert_eq!(read, Err(StoreError::BadCursor), "{text}");
        }
        let other = QueueName::new("r").expect("a name");
        let read = Cursor::read(&at.write(&other), &q);
        assert_eq!(read, Err(StoreError::BadCursor));
    }
}
