//! Finds the dead letters that a redrive of one queue leaves behind, so that it can hold back the
//! newer members of their message groups.

use std::collections::{BTreeMap, BTreeSet};

use oncue_core::backout::blocks_group;
use oncue_core::message::DeadLetterReason::NotPermitted;
use oncue_core::message::Sequence;
use oncue_core::names::QueueName;
use oncue_store::Browsed;

use super::DeadLetterFilter;
use super::selection::{MessageGroup, Selection, first_group_of, group_of};
use super::skips::has_place_in_group;
use crate::api::handle::DeadLetters;
use crate::api::scan::Scan;
use crate::contract::error::ApiError;
use crate::queues::damage::check_complete;

/// Returns the message groups in which a dead letter must go before those with higher ids.
/// `is_selected` says whether the redrive will move this dead letter. `between` returns the backout
/// queues that lead from a queue to the one that holds the dead letter.
fn blocked_groups(
    browsed: &Browsed,
    filter: &DeadLetterFilter,
    is_selected: bool,
    between: impl FnOnce(&QueueName) -> Vec<QueueName>,
) -> Vec<MessageGroup> {
    let message = &browsed.message;
    let record = message.dead_letter.as_deref();
    let Some(record) = record.filter(|it| !filter.skips(it)) else {
        return Vec::new();
    };
    // A channel diverts the rest of a group with another error text, which a filter could select.
    // A sender without the right to the queue must not be able to hold up the group.
    let is_permitted =
        record.reason != NotPermitted || filter.reason.as_deref() == Some(NotPermitted.words().0);
    let is_blocker = filter.ids.is_empty() && blocks_group(record) && is_permitted;
    let is_due = !is_selected && (is_blocker || filter.wants(browsed)) && filter.frees(record);
    // A message that failed again returns only to its backout queue, so it blocks its first group
    // even if it is selected. Filters describe the latest failure, so they cannot rule it out.
    let is_named = filter.ids.is_empty() || filter.ids.contains(&message.header.id);
    let mut groups = Vec::from_iter(group_of(message, record).filter(|_| is_due));
    groups.extend(first_group_of(message, record).filter(|_| is_named));
    // A record names only the first and the latest failure. The message may also have failed on the
    // queues in between, and may reach them again after it has returned to its first queue.
    let first = record.first.as_deref().unwrap_or(record);
    if let Some((origin, name)) = group_of(message, first)
        && is_named
        && has_place_in_group(message, first)
    {
        let passed = between(&origin)
            .into_iter()
            .filter(|it| *it != record.queue);
        groups.extend(passed.map(|queue| (queue, name.clone())));
    }
    groups
}

impl DeadLetters<'_> {
    /// Maps each message group in `selection` to the sequence number of its oldest dead letter that
    /// this redrive of `queue` does not return to the group's queue.
    pub(super) async fn oldest_left_behind(
        self,
        queue: &QueueName,
        filter: &DeadLetterFilter,
        selection: &Selection,
    ) -> Result<BTreeMap<MessageGroup, Sequence>, ApiError> {
        let groups: BTreeSet<MessageGroup> = (selection.oldest.values())
            .filter_map(|(_, _, group)| group.clone())
            .collect();
        let mut oldest = BTreeMap::new();
        if groups.is_empty() {
            return Ok(oldest);
        }
        for holder in &self.holders_with(queue) {
            let is_own = holder == queue;
            let mut filter = match is_own {
                true => filter.clone(),
                false => filter.for_other_queue(holder),
            };
            // An earlier request of the same command may have just returned a dead letter to its
            // backout queue, which renews its time of failure.
            filter.failed_before = None;
            // A channel's dead letters of one group can have two origins.
            filter.from = None;
            let mut scan = Scan::new(self.handle, holder);
            while let Some(page) = scan.next_page().await? {
                if !is_own || filter.ids.is_empty() {
                    // A damaged dead letter may be an older member of one of the groups.
                    check_complete(holder, page.damaged)?;
                }
                for browsed in &page.messages {
                    let sequence = browsed.message.header.id.sequence;
                    let is_selected = is_own && selection.oldest.contains_key(&sequence);
                    let between = |origin: &QueueName| self.backout_queues_between(origin, holder);
                    for group in blocked_groups(browsed, &filter, is_selected, between) {
                        if groups.contains(&group) {
                            let known = oldest.entry(group).or_insert(sequence);
                            *known = sequence.min(*known);
                        }
                    }
                }
            }
        }
        Ok(oldest)
    }

    /// Returns the chain of backout queues that follows `origin`, up to but excluding `holder`.
    fn backout_queues_between(self, origin: &QueueName, holder: &QueueName) -> Vec<QueueName> {
        let mut chain = Vec::new();
        while let Some(next) = self.backout_queue(chain.last().unwrap_or(origin))
            && next != *holder
            && next != *origin
            && !chain.contains(&next)
        {
            chain.push(next);
        }
        chain
    }

    /// Returns `queue`, the dead-letter queue and the backout queues, except those that are empty.
    pub(super) fn holders_with(self, queue: &QueueName) -> BTreeSet<QueueName> {
        let mut holders = self.backout_queues();
        holders.extend([QueueName::dead_letter(), queue.clone()]);
        holders.retain(|holder| self.shared.depth(holder) > 0);
        holders
    }
}
