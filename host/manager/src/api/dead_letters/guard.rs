//! Keeps a redrive from reordering a message group.
//!
//! A redrive without ids moves a dead letter only if it can prove two things. No earlier dead
//! letter that matches the filter stays behind, and the message regains its position among the
//! group's waiting messages. Later messages that were already delivered are not considered.

use std::collections::BTreeMap;

use oncue_core::message::{DeadLetter, Message, Sequence};
use oncue_core::names::QueueName;

use super::DeadLetterFilter;
use super::selection::{MessageGroup, Selection, group_of};
use super::skips::{SkipReason, has_place_in_group};
use crate::api::handle::DeadLetters;
use crate::contract::error::ApiError;

/// The message groups that one redrive must not move, or may move only in part.
pub(super) struct OrderGuard {
    /// The groups whose order cannot be proven.
    unproven: BTreeMap<MessageGroup, SkipReason>,
    /// The first dead letter of each group that would arrive behind a later message.
    overtaken: BTreeMap<MessageGroup, Sequence>,
    /// The first dead letter of each group that this redrive does not return to the group's queue.
    left_behind: BTreeMap<MessageGroup, Sequence>,
    /// The first skipped dead letter of each group whose sender lacked permission. It holds back
    /// only the group's other `not-permitted` dead letters.
    forbidden: BTreeMap<MessageGroup, Sequence>,
}

impl OrderGuard {
    /// Fails if the dead letter might not regain its position in its group.
    pub(super) fn check(&self, message: &Message, record: &DeadLetter) -> Result<(), SkipReason> {
        let Some(group) = group_of(message, record) else {
            return Ok(());
        };
        if let Some(reason) = self.unproven.get(&group) {
            return Err(*reason);
        }
        match self.overtaken.get(&group) {
            Some(first) if *first <= message.header.id.sequence => Err(SkipReason::ReordersGroup),
            _ => Ok(()),
        }
    }

    /// Returns whether an earlier dead letter of the message's group stays behind.
    pub(super) fn holds_back(&self, message: &Message, record: &DeadLetter) -> bool {
        let Some(group) = group_of(message, record) else {
            return false;
        };
        let is_earlier = |first: &Sequence| *first < message.header.id.sequence;
        self.left_behind.get(&group).is_some_and(is_earlier)
            || (!has_place_in_group(message, record)
                && self.forbidden.get(&group).is_some_and(is_earlier))
    }

    /// Records that a dead letter was skipped, so that it holds back the rest of its group.
    pub(super) fn leave_behind(&mut self, message: &Message, record: &DeadLetter) {
        let skipped = match has_place_in_group(message, record) {
            true => &mut self.left_behind,
            false => &mut self.forbidden,
        };
        if let Some(group) = group_of(message, record) {
            let sequence = message.header.id.sequence;
            let first = skipped.entry(group).or_insert(sequence);
            *first = sequence.min(*first);
        }
    }
}

impl DeadLetters<'_> {
    /// Builds the guard for a redrive of `selection`, which `filter` selected on `queue`.
    pub(super) async fn order_guard(
        self,
        queue: &QueueName,
        filter: &DeadLetterFilter,
        selection: &Selection,
    ) -> Result<OrderGuard, ApiError> {
        let left_behind = self.oldest_left_behind(queue, filter, selection).await?;
        let overtaken = self.first_overtaken(queue, selection).await?;
        let unproven = self.unproven_groups(queue, filter, selection).await?;
        Ok(OrderGuard {
            unproven,
            overtaken,
            left_behind,
            forbidden: BTreeMap::new(),
        })
    }
}
