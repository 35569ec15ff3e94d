//! Finds the message groups whose order is in doubt because of a resent copy, an import or a move.
//!
//! A redriven message keeps its id, but a resent copy has a new id, so the copy is delivered last.
//! The copy's property `oncue-resent-from` cannot show where the copy belongs. It may name another
//! copy, any producer can set it, and its id means nothing after an import, a move or a transfer.
//! This module therefore ignores the property's value, and assumes that a copy may belong before
//! any message with a lower id.

use std::collections::{BTreeMap, BTreeSet};

use oncue_core::channel::envelope;
use oncue_core::message::{DeadLetter, DeadLetterReason, Header, Sequence};
use oncue_core::names::QueueName;

use super::DeadLetterFilter;
use super::selection::{MessageGroup, Selection, first_group_of, group_of};
use super::skips::{SkipReason, has_place_in_group};
use crate::api::handle::DeadLetters;
use crate::api::scan::Scan;
use crate::contract::error::ApiError;
use crate::contract::original_put::OriginalPut;
use crate::queues::redriven::RESENT_FROM;

/// The maximum number of dead letters whose positions one redrive keeps in memory.
const MAX_MEMBERS: usize = 1_000_000;

fn has_property(header: &Header, name: &str) -> bool {
    header.properties.iter().any(|it| it.0 == name)
}

/// The dead letters of one message group.
#[derive(Default)]
struct Group {
    /// Sorted by sequence number once the scan has ended.
    members: Vec<(Sequence, OriginalPut)>,
    oldest: Option<Sequence>,
    newest_copy: Option<Sequence>,
    /// The oldest member that a redrive gives a new id on a transmission queue, and the newest that
    /// returns there with its old id. The second would overtake the first.
    oldest_renumbered: Option<Sequence>,
    newest_unsent: Option<Sequence>,
    /// Whether a member has had another id.
    has_new_id: bool,
    /// Whether members were omitted because of [`MAX_MEMBERS`].
    is_truncated: bool,
}

impl Group {
    fn add(&mut self, header: &Header, record: &DeadLetter, has_room: bool) {
        let sequence = header.id.sequence;
        if record.reason != DeadLetterReason::InDoubt && envelope::target(header).is_some() {
            self.newest_unsent = self.newest_unsent.max(Some(sequence));
        } else {
            self.oldest_renumbered = Some(self.oldest_renumbered.unwrap_or(sequence).min(sequence));
        }
        self.oldest = Some(self.oldest.map_or(sequence, |it| it.min(sequence)));
        if has_property(header, RESENT_FROM) {
            self.newest_copy = self.newest_copy.max(Some(sequence));
        }
        let put = OriginalPut::of(header);
        self.has_new_id |= put.has_new_id();
        self.is_truncated |= !has_room;
        if has_room {
            self.members.push((sequence, put));
        }
    }

    /// Returns whether a dead letter with a new id may belong before one with a lower id.
    fn is_uncertain(&self) -> bool {
        let mut pairs = self.members.iter().zip(self.members.iter().skip(1));
        self.newest_copy > self.oldest
            || self
                .oldest_renumbered
                .is_some_and(|it| Some(it) < self.newest_unsent)
            || (self.has_new_id
                && (self.is_truncated || pairs.any(|(first, next)| !first.1.precedes(next.1))))
    }

    /// Returns the reason to skip the group if the order of its dead letters and `waiting` cannot
    /// be proven. `waiting` is a message of the group on its original queue.
    fn conflict_with(&self, waiting: &Header) -> Option<SkipReason> {
        let sequence = waiting.id.sequence;
        if has_property(waiting, RESENT_FROM) && self.oldest.is_some_and(|it| it < sequence) {
            return Some(SkipReason::AwaitsResentCopy);
        }
        let put = OriginalPut::of(waiting);
        let may_be_overtaken = put.has_new_id() && {
            let ahead = self.members.partition_point(|it| it.0 < sequence);
            let last = self.members[..ahead].last();
            self.is_truncated || last.is_some_and(|it| !it.1.precedes(put))
        };
        let is_ahead_of_copy = self.newest_copy.is_some_and(|copy| sequence < copy);
        (may_be_overtaken || is_ahead_of_copy).then_some(SkipReason::UncertainOrder)
    }
}

impl DeadLetters<'_> {
    /// Finds the groups in `selection` whose order is uncertain because of a new id. Maps each
    /// to the reason for skipping its dead letters.
    pub(super) async fn unproven_groups(
        self,
        queue: &QueueName,
        filter: &DeadLetterFilter,
        selection: &Selection,
    ) -> Result<BTreeMap<MessageGroup, SkipReason>, ApiError> {
        let (mut skips, mut groups) = (BTreeMap::new(), BTreeMap::new());
        for (key, group) in self.whole_groups(queue, filter, selection).await? {
            if group.is_uncertain() {
                skips.insert(key, SkipReason::UncertainOrder);
            } else {
                groups.insert(key, group);
            }
        }
        let origins: BTreeSet<QueueName> = groups.keys().map(|it| it.0.clone()).collect();
        for origin in origins {
            let local = self.shared.localized(&origin);
            // A copy is at the end of a backlog, so this scan cannot stop early.
            let mut scan = Scan::new(self.handle, &local);
            while local != *queue
                && self.shared.depth(&local) > 0
                && let Some(page) = scan.next_page().await?
            {
                // A copy in flight counts too, because it may be backed out.
                for browsed in &page.messages {
                    let header = &browsed.message.header;
                    if let Some(name) = &header.group
                        && let key = (origin.clone(), name.clone())
                        && let Some(group) = groups.get(&key)
                        && let Some(reason) = group.conflict_with(header)
                    {
                        skips.entry(key).or_insert(reason);
                    }
                }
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
        let mut count = 0;
        for holder in &self.holders_with(queue) {
            let mut scan = Scan::new(self.handle, holder);
            while let Some(page) = scan.next_page().await? {
                for browsed in &page.messages {
                    let message = &browsed.message;
                    let record = message.dead_letter.as_deref();
                    let Some(record) = record.filter(|it| !filter.skips(it)) else {
                        continue;
                    };
                    let has_place = has_place_in_group(message, record);
                    let latest = group_of(message, record).filter(|_| has_place);
                    for key in latest.into_iter().chain(first_group_of(message, record)) {
                        if let Some(group) = groups.get_mut(&key) {
                            group.add(&message.header, record, count < MAX_MEMBERS);
                            count += 1;
                        }
                    }
                }
            }
        }
        for group in groups.values_mut() {
            group.members.sort_unstable_by_key(|it| it.0);
        }
        Ok(groups)
    }
}
