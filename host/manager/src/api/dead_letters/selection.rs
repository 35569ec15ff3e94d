//! The two passes that redrives and discards share. The first selects the oldest matching dead
//! letters, and the second moves or removes them.

use std::collections::{BTreeMap, BTreeSet};

use oncue_core::channel::envelope;
use oncue_core::message::{DeadLetter, Message, MessageId, Sequence};
use oncue_core::names::QueueName;
use oncue_core::time::Timestamp;
use oncue_core::unit_of_work::Disposition;
use oncue_store::Browsed;

use super::skips::has_place_in_group;
use super::{DeadLetterFilter, DeadLettersDone};
use crate::api::bulk::{BULK_PAGE, check_none_damaged, interrupted};
use crate::api::handle::DeadLetters;
use crate::api::scan::Scan;
use crate::contract::error::ApiError;
use crate::contract::original_put::OriginalPut;

/// A source queue and the name of a message group on that queue.
pub(super) type MessageGroup = (QueueName, String);

/// Returns the message's group. For a message that a channel could not send, that is the group at
/// its destination.
pub(in crate::api) fn group_of(message: &Message, record: &DeadLetter) -> Option<MessageGroup> {
    let header = &message.header;
    match &header.group {
        Some(name) => Some((record.queue.clone(), name.clone())),
        None => Some((
            envelope::target(header)?,
            envelope::group(header)?.to_owned(),
        )),
    }
}

/// Returns the message's group on the queue where it first failed, if it has since failed again on
/// another queue.
pub(super) fn first_group_of(message: &Message, record: &DeadLetter) -> Option<MessageGroup> {
    let first = record.first.as_deref()?;
    group_of(message, first).filter(|_| has_place_in_group(message, first))
}

/// The dead letters that were selected to be redriven or discarded.
#[derive(Default)]
pub(super) struct Selection {
    /// The monotonic time at which the scan for matching dead letters began.
    began: Timestamp,
    /// The selected dead letters, as `sequence number -> (id, source queue, message group)`. If too
    /// many match, only the oldest are kept, at most [`super::MAX_REDRIVE`].
    pub(super) oldest: BTreeMap<Sequence, (MessageId, QueueName, Option<MessageGroup>)>,
    /// The selected dead letters that a redrive must keep in order within their message groups.
    pub(super) grouped: BTreeMap<Sequence, (MessageGroup, OriginalPut)>,
    /// The number of messages that were skipped because their stored data is corrupt.
    damaged: u64,
    /// The partial result of the redrive or discard. At this stage, it has the counts of dead
    /// letters that were skipped as expired or already resent.
    answer: DeadLettersDone,
}

impl Selection {
    fn add(&mut self, message: &Message, record: &DeadLetter, filter: &DeadLetterFilter) {
        // Skipped messages do not count toward `max`, or they could hide all later messages.
        if !filter.skips(record) {
            let (id, group) = (message.header.id, group_of(message, record));
            self.oldest
                .insert(id.sequence, (id, record.queue.clone(), group));
            if filter.ids.is_empty()
                && filter.frees(record)
                && let Some(group) = group_of(message, record)
            {
                let put = OriginalPut::of(&message.header);
                self.grouped.insert(id.sequence, (group, put));
            }
            if self.oldest.len() > filter.max()
                && let Some((newest, _)) = self.oldest.pop_last()
            {
                self.grouped.remove(&newest);
            }
        } else if self.oldest.len() < filter.max() {
            self.answer.expired += u64::from(record.expired && !filter.include_expired);
            self.answer.resent += u64::from(record.resent && !filter.include_resent);
        }
    }
}

impl DeadLetters<'_> {
    /// Selects the oldest dead letters on `queue` that match the filter. Selecting by age keeps the
    /// messages of a group in order.
    pub(super) async fn select_dead_letters(
        self,
        queue: &QueueName,
        filter: &DeadLetterFilter,
    ) -> Result<Selection, ApiError> {
        // The store returns messages in priority order, so finding the oldest takes a full scan.
        let (began, mut selection) = (self.shared.now(), Selection::default());
        selection.began = began;
        let mut scan = Scan::new(self.handle, queue);
        while let Some(page) = scan.next_page().await? {
            selection.damaged += page.damaged;
            let meanwhile = self.handle.wall_period_since(began);
            for Browsed { message, .. } in page.messages.iter().filter(|it| filter.wants(it)) {
                let record = message.dead_letter.as_deref();
                if let Some(record) = record.filter(|_| !meanwhile.covers(record)) {
                    selection.add(message, record, filter);
                }
            }
        }
        Ok(selection)
    }

    /// Moves or removes each dead letter in `selection`, as `decide` specifies. Commits one page of
    /// messages at a time.
    ///
    /// A dead letter stays in place if `decide` returns `None`. It also stays if it has failed
    /// again since this operation started, because the operator has not seen that failure.
    pub(super) async fn settle_dead_letters(
        self,
        queue: &QueueName,
        filter: &DeadLetterFilter,
        selection: Selection,
        mut decide: impl FnMut(&Message, &DeadLetter) -> Option<Disposition> + Send,
    ) -> Result<DeadLettersDone, ApiError> {
        let Selection {
            began,
            oldest,
            damaged,
            mut answer,
            ..
        } = selection;
        answer.started = self.shared.to_wall(began);
        let ids = Vec::from_iter(oldest.into_values().map(|(id, ..)| id));
        let mut busy = BTreeSet::<MessageGroup>::new();
        for (index, ids) in ids.chunks(BULK_PAGE).enumerate() {
            let settle = async {
                if index > 0 {
                    self.handle.give_way().await?;
                }
                // A message may have been removed, marked or replaced since it was selected.
                let (mut page, meanwhile) = (Vec::new(), self.handle.wall_period_since(began));
                for id in ids {
                    let found = self.shared.to_wall(self.shared.store.find(queue, *id)?);
                    page.extend(found.filter(|found| filter.wants(found)));
                }
                let settles = page.iter().filter_map(|browsed| {
                    let record = browsed.message.dead_letter.as_deref()?;
                    let has_changed = filter.skips(record) || meanwhile.covers(Some(record));
                    let decision = (!has_changed).then(|| decide(&browsed.message, record));
                    Some((browsed, decision??))
                });
                let done = self.handle.settle_page(queue, settles, &mut busy).await?;
                Ok::<_, ApiError>((done, page.len() as u64 - done))
            };
            let settled = settle.await;
            let (done, stayed) = settled.map_err(|error| interrupted(error, queue, answer.done))?;
            answer.done += done;
            answer.stayed += stayed;
        }
        // A damaged message may match the filter, unless every requested id was found.
        if filter.ids.is_empty() || ids.len() < filter.ids.len() {
            check_none_damaged(queue, damaged)
                .map_err(|error| interrupted(error, queue, answer.done))?;
        }
        Ok(answer)
    }
}
