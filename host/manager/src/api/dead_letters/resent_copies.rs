//! Finds the message groups whose order is in doubt because of a resent copy or an import.
//!
//! A redriven message keeps its id, but a resent copy has a new id, so the copy is delivered last.
//! The copy's property `oncue-resent-from` is only a hint. Any producer can set it, and its id
//! means nothing after an import, a move or a transfer. This module therefore never uses the
//! property to let a dead letter go ahead of one with a lower id.

use std::collections::{BTreeMap, BTreeSet};

use oncue_core::message::{Header, MessageId, Sequence};
use oncue_core::names::QueueName;

use super::DeadLetterFilter;
use super::order::OriginalPut;
use super::selection::{MessageGroup, Selection, group_of};
use super::skips::{SkipReason, has_place_in_group};
use crate::api::bulk::MAX_BULK_PAGES;
use crate::api::handle::DeadLetters;
use crate::api::import::IMPORTED_FROM;
use crate::contract::error::ApiError;
use crate::queues::redriven::RESENT_FROM;

/// The maximum number of dead letters whose positions one redrive keeps in memory.
const MAX_MEMBERS: usize = 1_000_000;

/// Returns the id of the message from which this message claims to have been resent.
fn original_of(header: &Header) -> Option<MessageId> {
    let property = header.properties.iter().find(|it| it.0 == RESENT_FROM)?;
    property.1.parse().ok()
}

/// A dead letter of a message group.
struct Member {
    sequence: Sequence,
    /// The sequence number of the original if this is a resent copy, and otherwise its own.
    position: Sequence,
    /// Whether the original's id is from another store, so that `position` cannot be compared.
    is_foreign: bool,
    put: OriginalPut,
}

/// The dead letters of one message group.
#[derive(Default)]
struct Group {
    /// Sorted by sequence number once the scan has ended.
    members: Vec<Member>,
    has_copy: bool,
    has_import: bool,
    /// Whether members were omitted because of [`MAX_MEMBERS`].
    is_truncated: bool,
}

impl Group {
    fn add(&mut self, header: &Header, has_room: bool) {
        let (sequence, original) = (header.id.sequence, original_of(header));
        self.has_copy |= original.is_some();
        self.has_import |= header.properties.iter().any(|it| it.0 == IMPORTED_FROM);
        self.is_truncated |= !has_room;
        if has_room {
            self.members.push(Member {
                sequence,
                position: original.map_or(sequence, |id| id.sequence.min(sequence)),
                is_foreign: original.is_some_and(|id| id.origin != header.id.origin),
                put: OriginalPut::of(header),
            });
        }
    }

    /// Returns whether a resent or imported dead letter may belong before one with a lower id.
    fn is_uncertain(&self) -> bool {
        let mut pairs = self.members.iter().zip(self.members.iter().skip(1));
        (self.has_copy && self.is_truncated)
            || pairs.any(|(first, next)| {
                next.is_foreign
                    || next.position < first.position
                    || (self.has_import && first.put.is_after(next.put))
            })
    }

    /// Returns the first dead letter that may belong after `copy`, but would be delivered before
    /// it. The group's order must not be uncertain.
    fn first_overtaking(&self, copy: Sequence, original: Sequence) -> Option<Sequence> {
        if self.is_truncated {
            return Some(original);
        }
        let index = self.members.partition_point(|it| it.position <= original);
        let first = self.members.get(index)?.sequence;
        (first < copy).then_some(first)
    }
}

impl DeadLetters<'_> {
    /// Finds the groups in `selection` that a resent copy or an import affects. Maps each to the
    /// sequence number from which its dead letters must be skipped, and to the reason.
    pub(super) async fn skips_for_copies(
        self,
        queue: &QueueName,
        filter: &DeadLetterFilter,
        selection: &Selection,
    ) -> Result<BTreeMap<MessageGroup, (Sequence, SkipReason)>, ApiError> {
        let (mut skips, mut groups) = (BTreeMap::new(), BTreeMap::new());
        for (key, group) in self.whole_groups(queue, filter, selection).await? {
            if group.is_uncertain() {
                skips.insert(key, (Sequence(0), SkipReason::UncertainOrder));
            } else {
                groups.insert(key, group);
            }
        }
        let origins: BTreeSet<QueueName> = groups.keys().map(|it| it.0.clone()).collect();
        for origin in origins {
            let (local, mut cursor) = (self.shared.localized(&origin), None);
            // A copy is at the end of a backlog, so this scan cannot stop early.
            for _ in 0..MAX_BULK_PAGES {
                if local == *queue || self.shared.depth(&local) == 0 {
                    break;
                }
                let page = self.handle.bulk_page(&local, cursor)?;
                // A copy in flight counts too, because it may be backed out.
                for browsed in &page.messages {
                    let header = &browsed.message.header;
                    if let Some(original) = original_of(header)
                        && let Some(name) = &header.group
                        && let key = (origin.clone(), name.clone())
                        && let Some(group) = groups.get(&key)
                        && let Some(first) =
                            group.first_overtaking(header.id.sequence, original.sequence)
                    {
                        let reason = SkipReason::AwaitsResentCopy;
                        let known = skips.entry(key).or_insert((first, reason));
                        known.0 = first.min(known.0);
                    }
                }
                cursor = page.next;
                if cursor.is_none() {
                    break;
                }
                self.handle.give_way().await?;
            }
        }
        Ok(skips)
    }

    /// Returns the dead letters of the groups in `selection`, including those that are on other
    /// queues or were not selected. Omits the expired and resent ones that `filter` skips.
    async fn whole_groups(
        self,
        queue: &QueueName,
        filter: &DeadLetterFilter,
        selection: &Selection,
    ) -> Result<BTreeMap<MessageGroup, Group>, ApiError> {
        let mut groups = BTreeMap::<MessageGroup, Group>::new();
        for (key, _) in selection.grouped.values() {
            groups.entry(key.clone()).or_default();
        }
        if groups.is_empty() {
            return Ok(groups);
        }
        let (mut holders, mut count) = (self.backout_queues(), 0);
        holders.extend([QueueName::dead_letter(), queue.clone()]);
        holders.retain(|holder| self.shared.depth(holder) > 0);
        for holder in &holders {
            let mut cursor = None;
            for _ in 0..MAX_BULK_PAGES {
                let page = self.handle.bulk_page(holder, cursor)?;
                for browsed in &page.messages {
                    let message = &browsed.message;
                    if let Some(record) = message.dead_letter.as_deref()
                        && !filter.skips(record)
                        && has_place_in_group(message, record)
                        && let Some(key) = group_of(message, record)
                        && let Some(group) = groups.get_mut(&key)
                    {
                        group.add(&message.header, count < MAX_MEMBERS);
                        count += 1;
                    }
                }
                cursor = page.next;
                if cursor.is_none() {
                    break;
                }
                self.handle.give_way().await?;
            }
        }
        for group in groups.values_mut() {
            group.members.sort_unstable_by_key(|it| it.sequence);
        }
        Ok(groups)
    }
}
