//! Finds the messages whose timers have fired, and the oldest ready message of a queue.

use std::ops::Bound;

use oncue_core::message::MAX_PRIORITY;
use oncue_core::time::Timestamp;
use oncue_core::unit_of_work::OwnerId;

use super::lookup::FoundMessage;
use super::select::SKIPPED_ROWS_MAX;
use super::{Index, IndexKind};
use crate::embedded::engine::Engine;
use crate::embedded::format::codec::Location;
use crate::embedded::format::layout::{QueueNo, Space};
use crate::{Due, DueWhat, StoreError};

impl Index {
    /// Takes up to `max` messages whose delay or lease has ended or that have expired, earliest
    /// first, and assigns them to `owner`. A read error is returned only if no message could be
    /// taken.
    pub(crate) fn claim_due(
        &mut self,
        engine: &Engine,
        owner: OwnerId,
        now: Timestamp,
        max: usize,
    ) -> Result<Vec<Due>, StoreError> {
        let mut claimed = Vec::new();
        let mut fault = None;
        let mut after = None;
        while claimed.len() < max {
            let Some((time, number, sequence)) = self.first_due(engine, after)? else {
                break;
            };
            if time > now.0 {
                break;
            }
            after = Some((time, sequence));
            let found = match self.locate_listed(engine, number, sequence) {
                Ok(Some(found)) => found,
                Ok(None) => continue,
                Err(error @ StoreError::Corrupt(_)) => {
                    self.damaged.skip(number, sequence);
                    fault = Some(error);
                    continue;
                }
                Err(error) => {
                    fault = Some(error);
                    break;
                }
            };
            let FoundMessage {
                info,
                placement,
                message,
                ..
            } = found;
            let expired = info.expires.is_some_and(|time| time <= now);
            let what = match placement.location {
                Location::Waiting(wait, _) if !expired => DueWhat::Wait(wait),
                Location::Leased { .. } if !expired => DueWhat::Lease,
                _ => DueWhat::Expiry,
            };
            let was_leased = matches!(placement.location, Location::Leased { .. });
            self.hold(engine, owner, info, placement)?;
            let queue = self.queue(number).name.clone();
            claimed.push(Due {
                queue,
                message,
                what,
                was_leased,
            });
        }
        match fault {
            Some(error) if claimed.is_empty() => Err(error),
            _ => Ok(claimed),
        }
    }

    /// Returns the earliest message timer after `position`, as `(time, queue, sequence number)`. A
    /// timer marks the end of a delay or lease, or a message's expiry.
    ///
    /// `position` is a `(time, sequence number)` pair. Pass `None` to start at the beginning.
    pub(crate) fn first_due(
        &mut self,
        engine: &Engine,
        position: Option<(u64, u64)>,
    ) -> Result<Option<(u64, QueueNo, u64)>, StoreError> {
        let mut first: Option<(u64, u64, QueueNo)> = None;
        for space in [Space::Due, Space::Expiry] {
            let mut position = position;
            while let Some(((time, sequence), address)) =
                self.peek_timed(engine, space, position)?
            {
                if self.damaged.is_skipped(sequence) {
                    position = Some((time, sequence));
                    continue;
                }
                let candidate = (time, sequence, address.queue);
                first = Some(first.map_or(candidate, |best| best.min(candidate)));
                break;
            }
        }
        let start = position.map_or(Bound::Unbounded, Bound::Excluded);
        let non_persistent = self
            .non_persistent
            .due
            .range((start, Bound::Unbounded))
            .next();
        if let Some((time, sequence)) = non_persistent
            && let Some(message) = self.non_persistent.messages.get(sequence)
        {
            let candidate = (*time, *sequence, message.info.queue);
            first = Some(first.map_or(candidate, |best| best.min(candidate)));
        }
        Ok(first.map(|(time, sequence, queue)| (time, queue, sequence)))
    }

    /// Returns the put time of a queue's oldest ready message with at least the given priority.
    pub(crate) fn oldest(
        &mut self,
        engine: &Engine,
        number: QueueNo,
        priority: u8,
    ) -> Result<Option<Timestamp>, StoreError> {
        let mut oldest = None;
        for priority in priority..=MAX_PRIORITY {
            let ready = self
                .queue(number)
                .counts
                .ready
                .get(usize::from(priority))
                .copied();
            if ready.unwrap_or(0) == 0 {
                continue;
            }
            let (mut open, mut grouped) = (None, None);
            let mut position = None;
            // The trigger rule counts both the first deliverable message and the first ready member
            // of any group.
            for _ in 0..SKIPPED_ROWS_MAX {
                let kinds = [IndexKind::Ready, IndexKind::Requeued, IndexKind::Member];
                let Some((sequence, row)) =
                    self.peek(engine, number, priority, position, &kinds)?
                else {
                    break;
                };
                position = Some(sequence);
                match &row.group {
                    None => open = open.or(Some(row.put_time)),
                    Some(name) => {
                        let group = self.group(engine, number, name)?;
                        if group.is_ready(sequence) {
                            grouped = grouped.or(Some(row.put_time));
                            if group.open() == Some(sequence) {
                                open = open.or(Some(row.put_time));
                            }
                        }
                    }
                }
                if open.is_some() {
                    break;
                }
            }
            oldest = [oldest, open, grouped].into_iter().flatten().min();
        }
        Ok(oldest)
    }
}
