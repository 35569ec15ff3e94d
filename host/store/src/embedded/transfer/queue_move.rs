//! Moves a queue between stores: reads its messages and idempotency keys from the source store, and
//! plans their rows in the destination store.

use std::collections::{BTreeMap, BTreeSet};

use oncue_core::message::{Attempts, MAX_PRIORITY};
use oncue_core::names::QueueName;
use oncue_core::unit_of_work::{Adopted, IdempotencyKey, Past, Put, PutAnswer, UsedKey};

use crate::embedded::batch::Batch;
use crate::embedded::engine::Engine;
use crate::embedded::format::codec::{DedupRow, Location};
use crate::embedded::format::layout::{self, QueueNo, Space};
use crate::embedded::index::Index;
use crate::embedded::index::by_lane::ByLane;
use crate::embedded::index::message::Placement;
use crate::{Browsed, StoreError};

impl Index {
    /// Returns up to `max` of a queue's oldest messages, whatever their state. See
    /// [`crate::Store::earliest`].
    pub(crate) fn earliest(
        &mut self,
        engine: &Engine,
        queue: &QueueName,
        max: usize,
        max_bytes: u64,
    ) -> Result<Vec<Browsed>, StoreError> {
        let Some(number) = self.number(queue) else {
            return Ok(Vec::new());
        };
        let (mut messages, mut bytes) = (Vec::new(), 0);
        for sequence in self.fronts(engine, number, max)?.into_iter().take(max) {
            let Some(found) = self.locate_listed(engine, number, sequence)? else {
                continue;
            };
            bytes += found.message.body.len();
            if bytes > max_bytes && !messages.is_empty() {
                break;
            }
            let (location, held) = (found.placement.location, found.holder.is_some());
            messages.push(Browsed {
                state: self.state_of(engine, &found.info, location, held)?,
                message: found.message,
            });
        }
        Ok(messages)
    }

    /// Returns a set of sequence numbers that includes those of the queue's `max` oldest messages.
    /// It may also include newer ones.
    fn fronts(
        &self,
        engine: &Engine,
        number: QueueNo,
        max: usize,
    ) -> Result<BTreeSet<u64>, StoreError> {
        // Each index is in arrival order within a priority, so the first `max` entries at each
        // priority are enough. In-flight messages are all included.
        let held = self.held.values().filter(|held| held.info.queue == number);
        let mut sequences: BTreeSet<u64> = held.map(|held| held.info.sequence).collect();
        let Some(queue) = self.queues.get(&number) else {
            return Ok(sequences);
        };
        let counts = &queue.counts;
        let blocking = counts.delayed + counts.retrying + counts.deferred + counts.parked;
        for priority in 0..=MAX_PRIORITY {
            let inverse = MAX_PRIORITY - priority;
            let in_memory = queue
                .non_persistent
                .range((inverse, 0)..=(inverse, u64::MAX));
            sequences.extend(in_memory.take(max).map(|(_, sequence)| sequence));
            let lane = queue
                .lanes
                .get(usize::from(priority))
                .and_then(|lane| lane.as_deref());
            for (kind, low) in [
                (ByLane::Ready, lane.and_then(|lane| lane.ready.low())),
                (ByLane::Requeued, lane.and_then(|lane| lane.requeued.low())),
                (ByLane::Member, lane.and_then(|lane| lane.member.low())),
                (ByLane::Place, (blocking + counts.leased > 0).then_some(0)),
            ] {
                let Some(low) = low else { continue };
                let [start, end] = [low, u64::MAX].map(|it| kind.key(number, (inverse, it)));
                for row in engine
                    .scan(&self.view, kind.space(), &start, &end)
                    .take(max)
                {
                    sequences.extend(layout::last_number(&row?.0));
                }
            }
        }
        Ok(sequences)
    }

    /// Returns up to `max` of a queue's idempotency keys that sort after `after`.
    pub(crate) fn used_keys(
        &self,
        engine: &Engine,
        queue: &QueueName,
        after: &str,
        max: usize,
    ) -> Result<Vec<UsedKey>, StoreError> {
        let Some(number) = self.number(queue) else {
            return Ok(Vec::new());
        };
        let mut start = layout::dedup(number, after);
        start.push(0);
        let end = layout::after_prefix(&layout::dedup(number, ""));
        let mut found = BTreeMap::new();
        for row in engine
            .scan(&self.view, Space::Dedup, &start, &end)
            .take(max)
        {
            let (key, record) = row?;
            let row: DedupRow = record.decode(Space::Dedup, &key)?;
            if let Some((_, text)) = layout::split_dedup(&key) {
                found.insert(text.to_owned(), (row.id, row.digest, row.until, true));
            }
        }
        for ((of, text), (known, until)) in &self.non_persistent.keys {
            if *of == number && text.as_str() > after {
                found.insert(text.clone(), (known.id, known.body_digest, *until, false));
                if found.len() > max {
                    found.pop_last();
                }
            }
        }
        let used = |(key, (id, body_digest, until, is_durable))| UsedKey {
            key: IdempotencyKey {
                key,
                body_digest,
                until,
            },
            id,
            is_durable,
        };
        Ok(found.into_iter().map(used).collect())
    }
}

impl Batch {
    #[cold]
    pub(crate) fn plan_adopted(
        &mut self,
        index: &Index,
        adopted: Adopted,
        puts: Vec<Put>,
        answers: &[PutAnswer],
    ) {
        for (queue, used) in adopted.keys {
            if let Some(number) = self.number(index, &queue) {
                self.plan_key(number, used.key, used.id, used.is_durable);
            }
        }
        for (place, (put, answer)) in puts.into_iter().zip(answers).enumerate() {
            if let (Some(number), false) = (self.number(index, &put.queue), answer.repeated) {
                self.plan_put(put, number, None, adopted.pasts.get(place));
            }
        }
    }
}

impl Placement {
    /// Restores the attempt counts and the waiting or parked state that an imported message had in
    /// its previous store.
    pub(crate) fn adopt(&mut self, past: &Past) {
        self.attempts = past.attempts;
        self.location = match past.waits {
            _ if past.is_parked => Location::Parked,
            Some((wait, until)) => Location::Waiting(wait, until),
            None => Location::Free,
        };
        self.placed = self.location != Location::Free || past.attempts != Attempts::default();
    }
}
